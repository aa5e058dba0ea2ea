"""The task queue of a node. This source is sent to the node's python3; use only the standard library.

There may be hundreds of tasks. One background process, which outlives the SSH connection, waits for free slots, runs
the native commands, and removes the record of each task that succeeds. A process per task would cost the node more than
all the other work in this module.
"""

from __future__ import annotations

import fcntl
import os
import select
import sys
import time

# Every additional import costs time on every node, on every call.
TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Generator, Sequence

BASE = "/var/lib/pvefleet"
FOLDER = f"{BASE}/tasks"
"""Contains a directory per task, a lock file per slot, and a FIFO that is written to whenever a slot is released."""
RUNNING = ".running"
"""Every process with unfinished tasks holds a shared lock on this file. Lock it exclusively to wait for them all."""
BACKLOG = ".next"
"""A process holds the lock on this file until all its tasks have started."""
FAILED, REFUSED, TIMED_OUT, MISSING = 1, 75, 124, 127
"""Exit statuses: general failure, certainly nothing done, timeout, and program not found."""
_PRECHECK_TIMEOUT = 10
_PRECHECK_ATTEMPTS = 30
_POLL_SECONDS = 1.0
"""Seconds between two checks for unannounced changes, such as a slot that is free because its process was killed."""
_IGNORED_BY_PYTHON = (13, 25)
"""SIGPIPE and SIGXFSZ."""
_TERM, _KILL, _GRACE_SECONDS = 15, 9, 5.0
"""The signals that stop a command, and the seconds between them."""
_LOCK = 9
"""The descriptor of the node's lock file. It is held until all tasks are submitted, and tasks must not inherit it."""


class Task:
    """One native command. ``Queued`` in engine/commands.py describes the options."""

    def __init__(
        self,
        name: str,
        argv: Sequence[str],
        seconds: float,
        max_parallel: int,
        unless: str,
        keep_record: bool,
        revocable: bool,
        on_failure: Sequence[str],
    ) -> None:
        self.name, self.argv, self.seconds, self.max_parallel = name, argv, seconds, max_parallel
        self.unless, self.keep_record, self.revocable, self.on_failure = unless, keep_record, revocable, on_failure
        self.folder = f"{FOLDER}/{name}"


class Step:
    """The tasks of one step, of which all or none are submitted. *result* is printed once they are."""

    def __init__(self, number: int, result: str, *tasks: Task) -> None:
        self.number, self.result, self.tasks = number, result, tasks


def main(*steps: Step) -> None:
    """Submit the steps' tasks. The command line has the file for the results, a nonce and the step numbers to run."""
    output_path, nonce, *numbers = sys.argv[1:]
    if os.path.exists(f"/proc/self/fd/{_LOCK}"):
        os.set_inheritable(_LOCK, False)
    selected = [step for step in steps if str(step.number) in numbers]
    # This can hang with /etc/pve, and a late answer would record a new state, such as a returned node, as the baseline.
    # So both the command and this program have a timeout, and no task is submitted before the answers are in.
    before = {
        text: shell_output(text) for text in dict.fromkeys(task.unless for step in selected for task in step.tasks)
    }
    os.makedirs(FOLDER, 0o700, exist_ok=True)
    if not os.path.exists(f"{FOLDER}/.bell"):
        os.mkfifo(f"{FOLDER}/.bell")
    refusals = {
        step: next(filter(None, (_submit_refusal(task, before) for task in step.tasks)), "") for step in selected
    }
    failed = _submit(
        [task for step in selected if not refusals[step] for task in step.tasks], before, os.path.dirname(output_path)
    )
    with open(output_path, "a") as out:
        for step in selected:
            if refusals[step]:
                out.write(f"{refusals[step]}\nexit {REFUSED}\n@{nonce} {step.number} yes\n")
                continue
            for task in step.tasks:
                reason = failed.get(task.name, "the process exited immediately")
                out.write(f"{task.name} could not be started: {reason}\nexit {FAILED}\n" if reason else "exit 0\n")
            out.write(f"@{nonce} {step.number} \n")
            os.write(1, f"{step.result}\n".encode())


def shell_output(text: str) -> str | None:
    """Return the output of a shell command, or None if it fails or times out."""
    if not text:
        return ""
    read, write = os.pipe()
    argv = ("timeout", "-k", "1", str(_PRECHECK_TIMEOUT), "/bin/sh", "-c", text)
    pid = os.posix_spawnp(argv[0], argv, os.environ, file_actions=[(os.POSIX_SPAWN_DUP2, write, 1)])
    os.close(write)
    with os.fdopen(read) as pipe:
        output = pipe.read().strip()
    return None if os.waitpid(pid, 0)[1] else output


def _submit_refusal(task: Task, before: dict[str, str | None]) -> str:
    if before[task.unless] is None:
        return f"{task.name}: the pre-check command did not respond"
    return f"{task.name} is still running" if _is_running(task.folder) else ""


def _is_running(folder: str) -> bool:
    try:
        if _read(f"{folder}/exit"):
            return False
    except (OSError, ValueError):
        pass
    try:
        recorded = _read(f"{folder}/stat")
        return _start_time(recorded) == _start_time(_read(f"/proc/{recorded.split()[0]}/stat"))
    except (OSError, ValueError, IndexError):
        return False


def _start_time(stat: str) -> str:
    """Return a process's start time from its /proc stat line. The PID alone may have been reused."""
    return stat.rpartition(")")[2].split()[19]


def _submit(tasks: Sequence[Task], before: dict[str, str | None], run: str) -> dict[str, str]:
    """Submit tasks to a background process. Return for each task why it could not start, or an empty string."""
    lease = _read(f"{BASE}/lease")

    def may_act() -> bool:
        """Check that the run has not been paused, closed or taken over."""
        try:
            return not os.path.exists(f"{run}/pause") and _read(f"{BASE}/lease") == lease
        except OSError:
            return False

    read, write = os.pipe()
    if tasks and not os.fork():
        try:
            os.setsid()
            os.umask(0o022)
            with open("/proc/self/comm", "w") as name:
                name.write("pvefleet-tasks")
            process = _read("/proc/self/stat")
            registered = [task for task in tasks if _register(task, process, write)]
            running = os.open(f"{FOLDER}/{RUNNING}", os.O_RDWR | os.O_CREAT, 0o600)
            fcntl.flock(running, fcntl.LOCK_SH)
            devnull = os.open(os.devnull, os.O_RDWR)
            for number in range(3):
                os.dup2(devnull, number)
            os.dup2(running, 3, inheritable=False)
            os.closerange(4, 256)
            _run_queue(registered, before, may_act)
        finally:
            os._exit(0)
    os.close(write)
    with os.fdopen(read) as pipe:
        return dict(line.rstrip("\n").split(" ", 1) for line in pipe)


def _register(task: Task, process: str, write: int) -> bool:
    """Record a task as owned by this process. Write its name and any error to *write*, and return whether it worked."""
    why = ""
    try:
        try:
            os.mkdir(task.folder, 0o700)
        except FileExistsError:
            _remove(task.folder)
            os.mkdir(task.folder, 0o700)
        _write(f"{task.folder}/stat", process)
    except OSError as error:
        why = str(error.strerror)
    os.write(write, f"{task.name} {why}\n".encode())
    return not why


def _run_queue(tasks: Sequence[Task], before: dict[str, str | None], may_act: Callable[[], bool]) -> None:
    """Run each task when a slot is free. Across all processes, the longest-waiting task gets the next slot."""
    runs: list[Run] = []
    with open(f"{FOLDER}/{BACKLOG}", "w") as queue:
        fcntl.flock(queue, fcntl.LOCK_EX)
        bell = os.open(f"{FOLDER}/.bell", os.O_RDWR | os.O_NONBLOCK)
        for index, task in enumerate(tasks):
            while (slot := _acquire_slot(task.max_parallel, index)) is None:
                _wait(runs, bell, _POLL_SECONDS)
            if task.revocable and not may_act():
                _release_slot(slot)
                _record_result(task, 0)
                continue
            runs.append(Run(task, slot, bell, _start_refusal(task, before[task.unless], runs, bell)))
    while any(not run.finished for run in runs):
        _wait(runs, bell)


def _acquire_slot(max_parallel: int, first: int) -> int | None:
    """Lock a free slot, trying *first* first, and return its descriptor.

    Return None if all *max_parallel* slots are taken.
    """
    for number in range(max_parallel):
        slot = os.open(f"{FOLDER}/.turn{(first + number) % max_parallel}", os.O_WRONLY | os.O_CREAT, 0o600)
        try:
            fcntl.flock(slot, fcntl.LOCK_EX | fcntl.LOCK_NB)
            return slot
        except BlockingIOError:
            os.close(slot)
    return None


def _release_slot(slot: int) -> None:
    """Release a slot.

    Closing the descriptor is not enough, because a command that is just being spawned briefly has it open too.
    """
    fcntl.flock(slot, fcntl.LOCK_UN)
    os.close(slot)


def _start_refusal(task: Task, before: str | None, runs: Sequence[Run], bell: int) -> str:
    """Return why a task must no longer run, or an empty string. Retry while its pre-check does not respond."""
    if not task.unless:
        return ""
    for _ in range(_PRECHECK_ATTEMPTS):
        current = shell_output(task.unless)
        if current is not None:
            return "" if current == before else current or "the state has changed since the command was queued"
        _wait(runs, bell, _POLL_SECONDS)
    return "the pre-check command did not respond"


def _wait(runs: Sequence[Run], bell: int, timeout: float | None = None) -> None:
    """Wait until a command ends or times out, and advance its run.

    With *timeout*, wait at most that many seconds, and return as soon as *bell* signals that a slot was released.
    """
    running = [run for run in runs if not run.finished]
    deadlines = [run.end for run in running if run.end]
    remaining = [max(0.0, min(deadlines) - time.monotonic())] if deadlines else []
    wakeups = [] if timeout is None else [bell]
    limits = remaining if timeout is None else [*remaining, timeout]
    ready = select.select([*wakeups, *(run.process for run in running)], [], [], min(limits, default=None))[0]
    if bell in ready:
        os.read(bell, 4096)
    now = time.monotonic()
    for run in running:
        if run.process in ready or 0 < run.end <= now:
            run.advance(run.process in ready)


class Run:
    """A task that has a slot. As soon as its command ends, the slot is released and this is signaled on *bell*.

    Attributes:
        finished: whether the task has ended.
        process: a pidfd that becomes readable when the current command ends.
        end: the monotonic time at which to send the next signal, or 0 if there is none to send.
    """

    def __init__(self, task: Task, slot: int, bell: int, why_not: str) -> None:
        self.finished, self.process, self.end = False, -1, 0.0
        self._task, self._slot, self._bell = task, slot, bell
        self._course = self._play(why_not)
        self.advance(None)

    def advance(self, ended: bool | None) -> None:
        """Advance the task. *ended* is None at the start, True if its command has ended, and False on a timeout."""
        try:
            self._course.send(ended)
        except StopIteration:
            self.finished = True

    def _play(self, why_not: str) -> Generator[None, bool | None, None]:
        try:
            status = yield from self._act(why_not)
        except OSError:
            # The error cannot be logged, because the log is in the directory that is not writable.
            status = FAILED
        # Let the next task start before this one cleans up.
        _release_slot(self._slot)
        self._ring()
        _record_result(self._task, status)

    def _act(self, why_not: str) -> Generator[None, bool | None, int]:
        task, log = self._task, os.open(f"{self._task.folder}/log", os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o644)
        if why_not:
            os.write(log, f"{why_not}\n".encode())
            status = REFUSED
        else:
            status = yield from self._run(task.argv, log)
            if status and task.on_failure:
                status = yield from self._run(task.on_failure, log, said=str(status))
        os.close(log)
        return status

    def _run(self, argv: Sequence[str], log: int, **variables: str) -> Generator[None, bool | None, int]:
        """Run a native command and return its exit status, as a shell would report it."""
        # A guest would inherit the time zone of the SSH login, and Windows sets its clock by that.
        environment = {name: value for name, value in os.environ.items() if name != "TZ"}
        # Proxmox VE decodes arguments by the locale, and would corrupt a snapshot's description under plain C.
        environment.update(variables, HOME="/root", LC_ALL="C.UTF-8")
        redirects = [(os.POSIX_SPAWN_DUP2, log, number) for number in (1, 2)]
        try:
            pid = os.posix_spawnp(
                argv[0], tuple(argv), environment, file_actions=redirects, setpgroup=0, setsigdef=_IGNORED_BY_PYTHON
            )
        except OSError as error:
            os.write(log, f"{argv[0]}: {error.strerror}\n".encode())
            return MISSING
        self.process, timed_out = os.pidfd_open(pid), False
        for signal, seconds in ((_TERM, self._task.seconds), (_KILL, _GRACE_SECONDS), (0, 0.0)):
            self.end = time.monotonic() + seconds if seconds else 0.0
            if (yield):
                break
            os.killpg(pid, signal)
            timed_out = True
        os.close(self.process)
        status = os.waitpid(pid, 0)[1]
        return TIMED_OUT if timed_out else os.WEXITSTATUS(status) if os.WIFEXITED(status) else 128 + os.WTERMSIG(status)

    def _ring(self) -> None:
        """Wake the processes that wait for a slot. If the FIFO is full, no process is waiting."""
        try:
            os.write(self._bell, b".")
        except BlockingIOError:
            return


def _record_result(task: Task, status: int) -> None:
    """Record a task's result. If that fails, the task appears as interrupted once this process has exited."""
    try:
        if status or task.keep_record:
            _write(f"{task.folder}/exit", f"{status}\n")
        else:
            _remove(task.folder)
    except OSError:
        return


def _read(path: str) -> str:
    with open(path) as file:
        return file.read()


def _write(path: str, text: str) -> None:
    file = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o644)
    try:
        os.write(file, text.encode())
    finally:
        os.close(file)


def _remove(folder: str) -> None:
    try:
        names = os.listdir(folder)
    except FileNotFoundError:
        return
    for name in names:
        os.unlink(f"{folder}/{name}")
    os.rmdir(folder)
