"""Count the processes that a shell script starts, from the output of strace."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import PurePosixPath

STRACE = ("strace", "-f", "-qq", "--seccomp-bpf", "-e", "signal=none", "-e", "trace=%process")
"""The command whose output :func:`count_processes` reads; ``-o FILE`` and the traced command follow."""

_UNFINISHED = " <unfinished ...>"
_FORK = re.compile(r"(?:clone3?|v?fork)\(.* = (?P<child>\d+)$")
_EXEC = re.compile(r'execve\("(?P<path>[^"]*)".* = 0$')
_WRAPPERS = frozenset({"sh", "timeout"})
"""Programs whose children belong to the script. Children of other programs, such as the lab's emulations, do not."""


@dataclass(frozen=True, slots=True)
class ProcessCount:
    """The processes of one script, without the shell that reads it.

    Attributes:
        forks: processes started, including subshells.
        programs: how often each program was executed.
    """

    forks: int
    programs: Counter[str]

    @property
    def execs(self) -> int:
        """The number of programs executed."""
        return self.programs.total()


def count_processes(trace: str) -> ProcessCount:
    """Return the processes that the traced shell started itself or through ``sh`` and ``timeout``."""
    children: dict[str, list[str]] = {}
    executed: dict[str, list[str]] = {}
    foreign: set[str] = set()
    for pid, call in _calls(trace):
        if pid in foreign:
            continue
        if fork := _FORK.match(call):
            children.setdefault(pid, []).append(fork["child"])
        elif execution := _EXEC.match(call):
            program = PurePosixPath(execution["path"]).name
            executed.setdefault(pid, []).append(program)
            if program not in _WRAPPERS:
                foreign.add(pid)
    pids = [trace.split(maxsplit=1)[0]]
    for pid in pids:
        pids.extend(children.get(pid, ()))
    programs = [program for pid in pids for program in executed.get(pid, ())]
    return ProcessCount(len(pids) - 1, Counter(programs[1:]))


def _calls(trace: str) -> Iterator[tuple[str, str]]:
    """Yield each system call with its PID. strace splits a call in two lines if another process interrupts it."""
    unfinished: dict[str, str] = {}
    for line in trace.splitlines():
        pid, _, call = line.partition(" ")
        call = unfinished.pop(pid, "") + call.strip()
        if call.endswith(_UNFINISHED):
            unfinished[pid] = call.removesuffix(_UNFINISHED)
        else:
            yield pid, call
