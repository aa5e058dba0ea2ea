"""Open a descriptor that becomes readable when a process exits."""

from __future__ import annotations

import ctypes
import os

_PIDFD_OPEN = 434
"""The number of the system call, which is the same on x86, Arm, RISC-V and Power."""
_libc = ctypes.CDLL(None, use_errno=True)


def open_pidfd(pid: int) -> int:
    """Return the descriptor of the process *pid*. Portable builds of Python, such as conda's, lack os.pidfd_open."""
    descriptor: int = _libc.syscall(_PIDFD_OPEN, pid, 0)
    if descriptor < 0:
        error = ctypes.get_errno()
        raise OSError(error, os.strerror(error))
    return descriptor
