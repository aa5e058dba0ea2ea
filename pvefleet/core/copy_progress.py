"""How far a copy has come, according to the progress lines of the native programs."""

from __future__ import annotations

import re
from dataclasses import dataclass

from pvefleet.core.formatting import size, span
from pvefleet.core.typed_time import parse_age

_SIZE = r"(\d+(?:\.\d+)? ?[KMGTP]?)(?:i?B)?"
_RESTORE = re.compile(r"progress (\d+)% \(read (\d+) bytes, (?:zeroes = .*, )?duration (\d+) sec\)")
_MIRROR = re.compile(rf"(\w+): transferred {_SIZE} of {_SIZE} \((\d+\.\d+)%\) in ([\dwdhms ]+)")
_MEMORY = re.compile(rf"transferred {_SIZE} of {_SIZE} VM-state, {_SIZE}/s")
_DD = re.compile(r"(\d+) bytes .*copied, (\d+(?:\.\d+)?) s")
_ZFS_SEND = re.compile(rf"\d\d:\d\d:\d\d +{_SIZE} +\S+/(\S+)@\S+$")
_ZFS_ESTIMATE = re.compile(rf"estimated size is {_SIZE}")


@dataclass(frozen=True, slots=True)
class CopyProgress:
    """The bytes that were *copied*. The *rate* in bytes per second and the *percent* are None if they are unknown."""

    copied: int
    rate: float | None = None
    percent: float | None = None
    part: str = ""

    @property
    def text(self) -> str:
        """The progress as in ``scsi0 25%, 1.0 GiB at 102.4 MiB/s, about 30s left``."""
        text = f"{self.part} " if self.part else ""
        text += size(self.copied) if self.percent is None else f"{int(self.percent)}%, {size(self.copied)}"
        if self.rate:
            text += f" at {size(int(self.rate))}/s"
        if self.rate and self.percent and self.percent < 100:
            remaining = self.copied * (100 - self.percent) / self.percent
            text += f", about {span(max(1, round(remaining / self.rate)))} left"
        return text


def read_progress(line: str, estimate: str = "") -> CopyProgress | None:
    """Parse a progress line; None for any other line. *estimate* is the line in which ``zfs send`` gives the size."""
    if match := _RESTORE.fullmatch(line):
        return CopyProgress(int(match[2]), average_rate(int(match[2]), int(match[3])), int(match[1]))
    if match := _MIRROR.search(line):
        seconds = parse_age(match[5]) or 0
        return CopyProgress(_bytes(match[2]), average_rate(_bytes(match[2]), seconds), float(match[4]), match[1])
    if match := _MEMORY.search(line):
        copied, total, rate = map(_bytes, match.groups())
        return CopyProgress(copied, rate, percent_of(copied, total), "memory")
    if match := _DD.search(line):
        return CopyProgress(int(match[1]), average_rate(int(match[1]), float(match[2])))
    if match := _ZFS_SEND.search(line):
        copied, expected = _bytes(match[1]), _ZFS_ESTIMATE.search(estimate)
        return CopyProgress(copied, None, percent_of(copied, _bytes(expected[1]) if expected else 0), match[2])
    return None


def describe_progress(line: str) -> str:
    """Return a progress line with its rate and the estimated remaining time. Any other line is returned unchanged."""
    progress = read_progress(line)
    return progress.text if progress else line


def average_rate(copied: int, seconds: float) -> float | None:
    """Return the bytes per second, or None during the first second."""
    return copied / seconds if seconds >= 1 else None


def percent_of(copied: int, total: int) -> float | None:
    """Return the percentage, or None if the total is unknown or exceeded, as when a VM keeps changing its memory."""
    return 100 * copied / total if total and copied <= total else None


def _bytes(text: str) -> int:
    return int(float(text.rstrip("KMGTP")) * 1024 ** ("KMGTP".find(text[-1]) + 1))
