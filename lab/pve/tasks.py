"""Run PVE tasks. Each has a worker process, a UPID, a log, and an entry in the lists of active and finished tasks.

The worker writes to its log and to the command's output. If that output is a pipe whose reader has exited, the next
line ends the task with `broken pipe`. A worker that prints nothing, or whose output is a file, always finishes.
"""

from __future__ import annotations

import contextlib
import fcntl
import io
import os
import re
import signal
import sys
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path

from . import cfs, durations
from .cfs import CommandError
from .layout import node_name

DIRECTORY = Path("/var/log/pve/tasks")
MAX_RECENT = 25
UNEXPECTED = "unexpected status"
_USER = "root@pam"
_WARNINGS = re.compile(r"WARNINGS: (\d+)")


@dataclass(slots=True)
class Task:
    """The running task, which is passed to the worker's body.

    Attributes:
        kind: the task type, such as `qmsnapshot`.
        upid: the task's unique ID.
        warnings: the number of warnings printed so far.
    """

    kind: str
    upid: str
    warnings: int = field(default=0)

    def work(self) -> None:
        """Sleep for the duration that is configured for this task type on this node."""
        time.sleep(durations.seconds(self.kind))

    def warn(self, text: str) -> None:
        """Print a warning and count it."""
        self.warnings += 1
        print(f"WARN: {text}", flush=True)


class _Tee(io.TextIOBase):
    """A worker's standard output. It writes to the task log first, and then to the command's output."""

    def __init__(self, log: int) -> None:
        self._log, self._line = log, ""

    def write(self, text: str) -> int:
        lines, newline, self._line = (self._line + text).rpartition("\n")
        if newline:
            # The log is written first, so that it also has the line that fails with a broken pipe.
            os.write(self._log, f"{lines}\n".encode())
            os.write(1, f"{lines}\n".encode())
        return len(text)

    def flush(self) -> None:
        """Write an incomplete line, such as a prompt or a progress message."""
        part, self._line = self._line.encode(), ""
        if part:
            os.write(self._log, part)
            os.write(1, part)


def start_ticks(pid: int) -> int | None:
    """Return a process's start time in clock ticks since boot, or None if the process does not exist."""
    try:
        return int(Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()[19])
    except (OSError, IndexError, ValueError):
        return None


def name(kind: str, ident: str, pid: int) -> str:
    """Return the UPID for a task that the process *pid* starts now."""
    ticks = start_ticks(pid) or 0
    return f"UPID:{node_name()}:{pid:08X}:{ticks:08X}:{int(time.time()):08X}:{kind}:{ident}:{_USER}:"


def log_file(upid: str, directory: Path = DIRECTORY) -> Path:
    """Return the path of a task's log. Its directory is named after the last hex digit of the start time."""
    return directory / upid.split(":")[4][-1] / upid


Body = Callable[[Task], None]
"""The function that a worker runs. It raises CommandError to fail the task."""


def run(kind: str, ident: str, body: Body, *, tag: str) -> int:
    """Run a task and wait for it, as a PVE command does.

    Args:
        kind: the task type.
        ident: the ID in the UPID, such as a VMID. It may be empty.
        body: the function that the worker runs.
        tag: the command's name, for the journal.

    Returns:
        The command's exit code.
    """
    return _report_status(run_for_status(kind, ident, body, tag=tag))


def run_for_status(kind: str, ident: str, body: Body, *, tag: str) -> str:
    """Run a task as :func:`run` does, and return its status: `OK`, `WARNINGS: N`, or an error message."""
    sys.stdout.flush()
    reader, writer = os.pipe()
    worker = os.fork()
    if worker == 0:
        os.close(reader)
        status = _run_worker(kind, ident, body, tag)
        os.write(writer, status.encode())
        os._exit(0)
    os.close(writer)
    with contextlib.suppress(PermissionError):
        os.setpgid(worker, worker)
    for number in (signal.SIGHUP, signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda received, _frame: _abort_worker(worker, received))
    with os.fdopen(reader) as pipe:
        status = pipe.read() or UNEXPECTED
    os.waitpid(worker, 0)
    update_lists()
    return status


def _report_status(status: str) -> int:
    warned = _WARNINGS.fullmatch(status)
    if warned:
        print(f"Task finished with {warned[1]} warning(s)!", file=sys.stderr)
    if warned or status == "OK":
        return 0
    print(status.rstrip(), file=sys.stderr)
    return 255


def _abort_worker(worker: int, number: int) -> None:
    """Kill the worker and exit, after the command has received SIGHUP, SIGINT or SIGTERM."""
    with contextlib.suppress(ProcessLookupError):
        os.killpg(worker, signal.SIGKILL)
    os.waitpid(worker, 0)
    update_lists()
    print("received interrupt", file=sys.stderr, flush=True)
    os._exit(128 + number)


def _run_worker(kind: str, ident: str, body: Body, tag: str) -> str:
    """Run *body* in the worker process, and return the task's status."""
    with contextlib.suppress(PermissionError):
        os.setpgid(0, 0)
    task = Task(kind, name(kind, ident, os.getpid()))
    file = log_file(task.upid)
    file.parent.mkdir(parents=True, exist_ok=True)
    log = os.open(file, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o640)
    update_lists(task.upid)
    _log_to_cluster(f"starting task {task.upid}", tag)
    sys.stdout = sys.stderr = _Tee(log)
    status = _run_body(task, body)
    end = f"TASK {status}" if status == "OK" or status.startswith("WARNINGS:") else f"\nTASK ERROR: {status}"
    os.write(log, f"{end}\n".encode())
    _log_to_cluster(f"end task {task.upid} {status}", tag)
    return status


def _run_body(task: Task, body: Body) -> str:
    try:
        body(task)
        sys.stdout.flush()
    except CommandError as error:
        return str(error)
    except BrokenPipeError:
        return "broken pipe "
    except OSError as error:
        return str(error)
    return f"WARNINGS: {task.warnings}" if task.warnings else "OK"


def _log_to_cluster(message: str, tag: str) -> None:
    # The task continues even if pmxcfs has died in the meantime.
    with contextlib.suppress(OSError):
        cfs.log(message, tag=tag)


def update_lists(new: str = "", directory: Path = DIRECTORY) -> None:
    """Update the task lists. Finished tasks are appended to `index`, and `active` lists running and recent tasks.

    Args:
        new: the UPID of a task that is starting.
        directory: the directory of the lists.
    """
    with _lock_lists(directory):
        active = directory / "active"
        lines = active.read_text().splitlines() if active.exists() else []
        running, ended = ([new] if new else []), []
        for line in lines:
            upid, _, rest = line.partition(" ")
            if rest != "0":
                ended.append(line)
            elif _is_running(upid):
                running.append(upid)
            else:
                when, status = _read_result(upid, directory)
                ended.insert(0, f"{upid} 1 {when:08X} {status}")
                with (directory / "index").open("a") as index:
                    index.write(f"{upid} {when:08X} {status}\n")
        temporary = directory / "active.tmp"
        temporary.write_text("".join(f"{line}\n" for line in [*(f"{upid} 0" for upid in running), *ended[:MAX_RECENT]]))
        temporary.rename(active)


@contextlib.contextmanager
def _lock_lists(directory: Path) -> Iterator[None]:
    directory.mkdir(parents=True, exist_ok=True)
    with (directory / ".active.lock").open("w") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        yield


def _is_running(upid: str) -> bool:
    _, _, pid, ticks, *_ = upid.split(":")
    return start_ticks(int(pid, 16)) == int(ticks, 16)


def _read_result(upid: str, directory: Path) -> tuple[int, str]:
    """Read a task's end time and status from its log. The log of a killed task has no final status line."""
    file = log_file(upid, directory)
    try:
        last = file.read_text(errors="replace").splitlines()[-1]
        when = int(file.stat().st_mtime)
    except (OSError, IndexError):
        return int(time.time()), UNEXPECTED
    if not last.startswith("TASK "):
        return when, UNEXPECTED
    return when, last.removeprefix("TASK ").removeprefix("ERROR: ")
