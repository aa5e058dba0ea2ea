"""The faults in a node's kernel log since its boot. The node filters the log, which can have millions of lines."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, replace

from parsers.errors import ParseError
from pvefleet.core.node_runtime.scripts import shell_script
from pvefleet.facts.observation import Seen
from pvefleet.facts.section import ParsedSection
from pvefleet.facts.sources import Answers, Source
from pvefleet.features.diagnosis.sources.kernel_messages import KEYWORDS, Fault, KernelFault, classify

MAX_MESSAGES = 20_000
"""Only the newest messages of priority warning or higher are read."""
MAX_REPEATS = 25
"""Of messages that differ only in numbers such as the sector, only the newest are kept."""

_READ = shell_script(
    __package__, "kernel_log.sh", KEYWORDS=KEYWORDS, MAX_MESSAGES=MAX_MESSAGES, MAX_REPEATS=MAX_REPEATS
)
_ENTRY = re.compile(r"(\d{1,12}\.\d+) \S+ [^:]+: (.*)")
_TRUNCATED = re.compile(r"truncated (\d{1,12}\.\d+)")
_PROCESS = re.compile(r"/proc/(\d{1,9})/\w+:(Name|State|0):[:\t](.*)")
_KILLS = (Fault.OOM_KILL, Fault.LIMIT_OOM_KILL)


@dataclass(frozen=True, slots=True)
class KernelEvent:
    """A fault that the kernel logged *age* seconds ago. *is_still_blocked* is for a hung task that is in state D."""

    age: float
    fault: KernelFault
    is_still_blocked: bool = False


@dataclass(frozen=True, slots=True)
class KernelLog:
    """The faults since the boot, newest first. *covered_seconds* is set if only the end of the log was read."""

    events: tuple[KernelEvent, ...] = ()
    covered_seconds: float | None = None


def parse_kernel_log(answers: Answers) -> Seen[KernelLog]:
    """Return the faults in the node's kernel log."""
    return answers.read("kernel-log", "journalctl -k", lambda text: _parse(text, now=answers.ended))


def _parse(text: str, *, now: float) -> KernelLog:
    events: list[KernelEvent] = []
    processes: dict[int, dict[str, str]] = {}
    covered = None
    for line in filter(None, text.split("\n")):
        if entry := _ENTRY.fullmatch(line):
            if fault := classify(entry[2].strip()):
                events.append(KernelEvent(max(now - float(entry[1]), 0.0), fault))
        elif process := _PROCESS.fullmatch(line):
            processes.setdefault(int(process[1]), {})[process[2]] = process[3]
        elif truncated := _TRUNCATED.fullmatch(line):
            covered = max(now - float(truncated[1]), 0.0)
        else:
            raise ParseError("journalctl -k", "expected a kernel message", excerpt=line[:80])
    victims = {event.fault.pid: event.fault for event in events if event.fault.cgroup}
    joined = (_with_process(event, victims, processes) for event in events if not event.fault.cgroup)
    return KernelLog(tuple(sorted(joined, key=lambda event: event.age)), covered)


def _with_process(
    event: KernelEvent, victims: Mapping[int | None, KernelFault], processes: Mapping[int, Mapping[str, str]]
) -> KernelEvent:
    """Return *event* with the cgroup of its killed or blocked process. The name guards against a reused PID."""
    fault = event.fault
    victim, process = victims.get(fault.pid), processes.get(fault.pid or 0, {})
    if fault.type in _KILLS and victim and victim.name == fault.name:
        return replace(event, fault=replace(fault, cgroup=victim.cgroup, limited_cgroup=victim.limited_cgroup))
    if fault.type is Fault.HUNG_TASK and process.get("Name", "").startswith(fault.name):
        is_blocked = process.get("State", "").startswith("D")
        return KernelEvent(event.age, replace(fault, cgroup=process.get("0", "")), is_blocked)
    return event


KERNEL_LOG = ParsedSection("kernel-log", (Source("kernel-log", _READ, 8),), parse_kernel_log, notes_only=True)
