"""Native commands that were started detached on a node, and their results."""

from __future__ import annotations

from dataclasses import dataclass, field
from itertools import pairwise

from parsers import task_log
from parsers.errors import ParseError
from pvefleet.core import failure_reason
from pvefleet.core.node_runtime.scripts import shell_script
from pvefleet.facts.single_source import section_of
from pvefleet.facts.sources import Source
from pvefleet.facts.task_logs import WITHOUT_OPTIONS

FOLDER = "/var/lib/pvefleet/tasks"
"""Holds one directory per task, with its start time, output and exit status."""
UNIT = "pvefleet-task-"
"""The prefix of a task's systemd unit name."""
STAT = "stat"
"""In the directory of a queued task: the content of /proc/PID/stat from when its worker process started."""


@dataclass(frozen=True, slots=True)
class DetachedTask:
    """The state of one detached command.

    Attributes:
        exit: None while the command runs, and if it was killed or the node rebooted.
        upid: the UPID of the Proxmox VE task that the command started; empty if there is none.
        status: the final status of that task, such as ``OK`` or an error; None if it has not ended.
        last_line: the last line of output.
        failure_line: the line that explains a failure; empty if there is none.
        last_lines: the end of the output of a command that has failed.
    """

    name: str
    running: bool
    exit: int | None
    upid: str
    status: str | None
    last_line: str
    failure_line: str = ""
    last_lines: tuple[str, ...] = field(default=(), compare=False)

    @property
    def failure(self) -> str:
        """Why the command failed; empty while it runs and after success.

        The status of the Proxmox VE task takes precedence if there is one, because exit statuses are unreliable.
        """
        if self.running:
            return ""
        if self.status is not None:
            return (
                "" if self.status == "OK" or self.status.startswith("WARNINGS:") else self.failure_line or self.status
            )
        if self.upid or self.exit is None:
            return "the task was interrupted"
        return (
            "" if self.exit == 0 else f"{self.failure_line or self.last_line or 'no output'} (exit status {self.exit})"
        )


_NAME = "detached-tasks"
_SAID = f"said() {{ {WITHOUT_OPTIONS} -e 's/^/said /'; }}"
_READ = shell_script(__package__, "detached.sh", _SAID, TASKS=FOLDER, STAT=STAT, UNIT_PREFIX=UNIT)
SOURCES = (Source(_NAME, _READ, 4),)


def _parse(text: str) -> tuple[DetachedTask, ...]:
    lines = text.splitlines()
    starts = [index for index, line in enumerate(lines) if line.startswith("task ")]
    if lines and starts[:1] != [0]:
        raise ParseError(_NAME, "expected a task name", excerpt=text[:80])
    return tuple(_task(lines[start:end]) for start, end in pairwise((*starts, len(lines))))


def _task(lines: list[str]) -> DetachedTask:
    found = dict(line.partition(" ")[::2] for line in lines if not line.startswith("said "))
    exit_ = found.get("exit", "")
    if "unit" not in found:
        raise ParseError(_NAME, "the state of the task's unit is missing", excerpt="\n".join(lines)[:80])
    printed = [line[5:] for line in lines if line.startswith("said ")]
    log = task_log.read("".join(f"{line}\n" for line in printed))
    upid = found.get("upid", "")
    return DetachedTask(
        name=found["task"],
        running=not exit_ and found["unit"] in ("active", "activating", "deactivating"),
        # An exit file truncated by a full disk counts as unknown, and must not hide the other tasks.
        exit=int(exit_) if exit_.isdecimal() else None,
        upid=upid,
        status=log.status if upid else None,
        last_line=next((line.strip() for line in reversed(log.lines) if line.strip()), ""),
        failure_line=_failure_line(printed, exit_, upid),
        last_lines=tuple(filter(str.strip, printed)) if exit_ not in ("", "0") else (),
    )


def _failure_line(printed: list[str], exit_: str, upid: str) -> str:
    """Return the line that explains a task's failure. For a Proxmox VE task, its status is the fallback."""
    if upid:
        return failure_reason.first_error(printed)
    return failure_reason.failure_reason(printed) if exit_ not in ("", "0") else ""


TASKS = section_of(SOURCES[0], FOLDER, _parse, name="tasks")
"""Native commands that were started detached on the node, and their results."""
