/*
 * A preloaded library that lets User-Mode Linux 6.12 run on a CPU with AMX.
 *
 * That kernel keeps a process's vector registers in a buffer of fixed size, which is too small for such a CPU, and the
 * workstation's kernel accepts only a complete register set. This wrapper pads the buffer. The padding covers only
 * AMX's registers, which no process in the lab uses. The declarations replace the header files, which the node lacks.
 */

#define PTRACE_GETREGSET 0x4204
#define PTRACE_SETREGSET 0x4205
#define NT_X86_XSTATE 0x202
#define RTLD_NEXT ((void *)-1)

struct iovec {
	void *base;
	unsigned long length;
};

void *dlsym(void *handle, const char *name);
void *memcpy(void *target, const void *source, unsigned long length);

long ptrace(int request, int pid, long address, void *data)
{
	static long (*real_ptrace)(int, int, long, void *);
	static char buffer[1 << 15];
	static struct iovec complete;
	struct iovec *given = data;

	if (!real_ptrace)
		real_ptrace = dlsym(RTLD_NEXT, "ptrace");
	if (request != PTRACE_SETREGSET || address != NT_X86_XSTATE)
		return real_ptrace(request, pid, address, data);

	if (!complete.base) {
		/* This call sets the length to that of the CPU's register set. */
		complete.base = buffer;
		complete.length = sizeof(buffer);
		real_ptrace(PTRACE_GETREGSET, pid, address, &complete);
	}
	memcpy(buffer, given->base, given->length);
	return real_ptrace(request, pid, address, &complete);
}
