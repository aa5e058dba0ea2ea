"""Read processes, their parents and their PID namespaces from /proc."""

from __future__ import annotations

import os
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

PROC = Path("/proc")


@dataclass(frozen=True, slots=True)
class Process:
    """A process, as seen from the caller's PID namespace.

    Attributes:
        pid: the PID in the caller's namespace.
        parent: the parent's PID in the caller's namespace, or 0 if the parent is outside it.
        state: the state letter that ``ps`` shows, such as R, S, D, T or Z.
        pids: the PID in each nested namespace, starting with the caller's.
        command: the command line, with its arguments separated by spaces.
    """

    pid: int
    parent: int
    state: str
    pids: tuple[int, ...]
    command: str


def all_processes() -> Iterator[Process]:
    """Yield every visible process. Skip processes that exit during the scan."""
    for entry in os.scandir(PROC):
        if entry.name.isdigit():
            process = read_process(int(entry.name))
            if process is not None:
                yield process


def read_process(pid: int) -> Process | None:
    """Return the process with this PID, or None if it does not exist."""
    try:
        status = (PROC / str(pid) / "status").read_text(errors="replace")
        command = (PROC / str(pid) / "cmdline").read_bytes()
    except OSError:
        return None
    fields = dict(line.split(":", 1) for line in status.splitlines() if ":" in line)
    return Process(
        pid=pid,
        parent=int(fields["PPid"]),
        state=fields["State"].split()[0],
        pids=tuple(int(number) for number in fields.get("NSpid", str(pid)).split()),
        command=command.replace(b"\0", b" ").decode(errors="replace").strip(),
    )


def namespace(pid: int, kind: str = "pid") -> str | None:
    """Return the identifier of a process's namespace, or None if the process has exited or access is denied."""
    try:
        return str((PROC / str(pid) / "ns" / kind).readlink())
    except OSError:
        return None


def members(init: int) -> tuple[Process, ...]:
    """Return all processes in the PID namespace of *init*, including *init*."""
    init_namespace = namespace(init)
    if init_namespace is None:
        return ()
    return tuple(process for process in all_processes() if namespace(process.pid) == init_namespace)


def child_of(parent: int) -> int | None:
    """Return the PID of the first child of a process, or None."""
    return next((process.pid for process in all_processes() if process.parent == parent), None)


def descendants(ancestor: int) -> dict[int, Process]:
    """Return all descendants of *ancestor*, by PID."""
    by_pid = {process.pid: process for process in all_processes()}
    found: dict[int, Process] = {}
    frontier = {ancestor}
    while frontier:
        frontier = {pid for pid, process in by_pid.items() if process.parent in frontier and pid not in found}
        found.update({pid: by_pid[pid] for pid in frontier})
    return found
