"""Memory and I/O pressure of a node and its containers, and how busy the disks are while I/O pressure is high."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from pvefleet.facts.single_source import section_of
from pvefleet.facts.sources import Source, expecting

HIGH_IO_PERCENT = 30

# A node that itself runs in a container sees the pressure of the outer host.
_READ = f"""\
[ ! -e /run/systemd/container ] || exit 0
{{ read -r _ && read -r _ _ _ share _; }} 2>/dev/null </proc/pressure/io || exit 0
grep -sHE '^(full |Mem(Total|Available):)' /proc/pressure/io /proc/pressure/memory /proc/meminfo \\
  /sys/fs/cgroup/lxc/*/memory.pressure
share=${{share#*=}}
[ "${{share%.*}}" -ge {HIGH_IO_PERCENT} ] || exit 0
grep -H '' /proc/uptime /proc/diskstats && sleep 1 && grep -H '' /proc/uptime /proc/diskstats
"""
_STALL = re.compile(r"full avg10=(\d+\.\d+) avg60=\S+ avg300=(\d+\.\d+) .*")
_CONTAINER = re.compile(r"/sys/fs/cgroup/lxc/(\d{1,9})/memory\.pressure")
_DISK = re.compile(r"(?:sd|vd|xvd)[a-z]+|nvme\d+n\d+|(?:rbd|mmcblk)\d+")


@dataclass(frozen=True, slots=True)
class Stalled:
    """The share of time, in percent, in which all tasks that were not idle waited for one resource."""

    ten_seconds: float = 0.0
    five_minutes: float = 0.0

    @property
    def sustained(self) -> float:
        """The share that has lasted for minutes and has not ended."""
        return min(self.ten_seconds, self.five_minutes)


@dataclass(frozen=True, slots=True)
class DiskLoad:
    """The load of one disk during a second. *latency_ms* is the average per request; None if none was completed."""

    name: str
    busy_percent: float
    latency_ms: float | None


@dataclass(frozen=True, slots=True)
class Pressure:
    """The pressure on one node; all zero if its kernel does not measure pressure.

    Attributes:
        containers: the memory pressure of each running container, by VMID.
        disks: only measured under I/O pressure.
    """

    memory: Stalled = Stalled()
    io: Stalled = Stalled()
    total_bytes: int = 0
    available_bytes: int = 0
    containers: Mapping[int, Stalled] = field(default_factory=dict)
    disks: tuple[DiskLoad, ...] = ()


def _parse(text: str) -> Pressure:
    stalls: dict[str, Stalled] = {}
    memory: dict[str, int] = {}
    times: list[float] = []
    counters: dict[str, list[tuple[int, int, int]]] = {}
    for line in text.splitlines():
        path, _, content = line.partition(":")
        words = content.split()
        with expecting("/proc/pressure", "expected pressure, memory or disk figures", line):
            if path == "/proc/meminfo":
                memory[words[0]] = int(words[1]) * 1024
            elif path == "/proc/uptime":
                times.append(float(words[0]))
            elif path == "/proc/diskstats":
                reads, _, _, read_ms, writes, _, _, write_ms, _, busy_ms = map(int, words[3:13])
                counters.setdefault(words[2], []).append((reads + writes, read_ms + write_ms, busy_ms))
            elif stall := _STALL.fullmatch(content):
                stalls[path] = Stalled(float(stall[1]), float(stall[2]))
            else:
                raise ValueError(line)
    seconds = times[-1] - times[0] if times else 0.0
    return Pressure(
        memory=stalls.get("/proc/pressure/memory", Stalled()),
        io=stalls.get("/proc/pressure/io", Stalled()),
        total_bytes=memory.get("MemTotal:", 0),
        available_bytes=memory.get("MemAvailable:", 0),
        containers={int(match[1]): stall for path, stall in stalls.items() if (match := _CONTAINER.fullmatch(path))},
        disks=tuple(
            _load(name, rows, seconds) for name, rows in counters.items() if seconds > 0 and _DISK.fullmatch(name)
        ),
    )


def _load(name: str, samples: Sequence[tuple[int, int, int]], seconds: float) -> DiskLoad:
    requests, waited_ms, busy_ms = (last - first for first, last in zip(samples[0], samples[-1], strict=True))
    return DiskLoad(name, min(busy_ms / seconds / 10, 100), waited_ms / requests if requests else None)


PRESSURE = section_of(Source("pressure", _READ, 8), "/proc/pressure", _parse, notes_only=True)
