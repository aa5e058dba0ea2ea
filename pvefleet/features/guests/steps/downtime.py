"""The lines on downtime and data loss that are shown directly above the prompt of a plan."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Protocol

from pvefleet.core.formatting import listed, size, span
from pvefleet.model.guests.guest import TYPE_LABELS

_EXACT_SECONDS = 600
ASSUMED_RATE = 110 * 2**20
"""The bytes per second that a link of 1 Gbit/s carries. Estimates use this rate if no limit is configured."""
LONG_SECONDS = 60
"""A shorter copy counts as part of a restart."""
_MAX_LONG_LINES = 3


@dataclass(frozen=True, slots=True)
class CopyEstimate:
    """The bytes of *disks* and *memory* that a guest's migration copies, and the *seconds* that this takes.

    Attributes:
        downtime: the part of *seconds* for which a guest that cannot migrate live is down; None if unknown.
        limit: the lowest configured limit that applies, in bytes per second; 0 if there is none.
        is_incomplete: the size of a volume is unknown and not included.
    """

    disks: int = 0
    memory: int = 0
    seconds: float = 0.0
    downtime: float | None = 0.0
    limit: float = 0.0
    is_incomplete: bool = False
    is_limit_unread: bool = False

    @property
    def note(self) -> str:
        """The estimate for the guest's row in a plan; empty for a short copy."""
        if self.seconds < LONG_SECONDS:
            return ""
        return f"copies {size(self.disks + self.memory)} in {self.describe_time(self.seconds)}"

    def describe_time(self, seconds: float) -> str:
        """Return *seconds* with the rate that they are based on."""
        rate = f"the limit of {size(int(self.limit))}/s" if self.limit else "an assumed 1 Gbit/s"
        unread = " (bwlimit could not be read)" if self.is_limit_unread else ""
        return f"{'at least' if self.is_incomplete else 'about'} {span(seconds)} at {rate}{unread}"


class Affected(Protocol):
    """A guest that a plan stops, starts or moves."""

    @property
    def vmid(self) -> int:
        """The guest's ID."""

    @property
    def type(self) -> str:
        """``qemu`` or ``lxc``."""


class Migrated(Affected, Protocol):
    """A guest that a plan migrates."""

    @property
    def running(self) -> bool:
        """Whether the guest is running before and after the migration."""


def impact_line(effect: str, guests: Iterable[Affected]) -> tuple[str, ...]:
    """Return one line with *effect* and the guests that it applies to, or no line if there are no guests."""
    labels = [f"{TYPE_LABELS[kind]} {vmid}" for vmid, kind in sorted({(guest.vmid, guest.type) for guest in guests})]
    return (f"{effect}: {listed(labels)}",) if labels else ()


def migration_impact(
    guests: Iterable[Migrated], copies: Mapping[int, CopyEstimate], *, and_back: bool = False
) -> tuple[str, ...]:
    """Return the downtime of the running *guests*, and the data to copy. With *and_back*, they also migrate back."""
    running = [guest for guest in guests if guest.running]
    containers = [guest for guest in running if guest.type == "lxc"]
    restart = "short downtime for each restart migration" if and_back else "short downtime (restart migration)"
    return (
        *impact_line("no downtime (live migration)", (guest for guest in running if guest.type == "qemu")),
        *restart_impact(restart, containers, copies, and_back=and_back),
    )


def restart_impact(
    short: str, guests: Iterable[Affected], copies: Mapping[int, CopyEstimate], *, and_back: bool = False
) -> tuple[str, ...]:
    """Return the downtime of *guests*, which are stopped for their copy, and the total of all *copies*.

    *short* is the effect on the guests with little to copy.
    """
    each_way = ", each way" if and_back else ""
    brief: list[Affected] = []
    unknown: list[Affected] = []
    long: dict[int, tuple[float, Affected]] = {}
    for guest in guests:
        downtime = copies[guest.vmid].downtime if guest.vmid in copies else 0.0
        if downtime is None:
            unknown.append(guest)
        elif downtime < LONG_SECONDS:
            brief.append(guest)
        else:
            long[guest.vmid] = (downtime, guest)
    return (
        *impact_line(short, brief),
        *_long_downtime_lines(long.values(), copies, each_way),
        *impact_line("down while an unknown amount of data is copied", unknown),
        *_total_line(copies.values(), each_way),
    )


def _long_downtime_lines(
    downtimes: Iterable[tuple[float, Affected]], copies: Mapping[int, CopyEstimate], each_way: str
) -> Iterator[str]:
    """Yield a line for each of the longest *downtimes*, and one line for all others."""
    longest_first = sorted(downtimes, key=lambda pair: (pair[0], pair[1].vmid), reverse=True)
    named, others = longest_first[:_MAX_LONG_LINES], longest_first[_MAX_LONG_LINES:]
    for seconds, guest in named:
        yield from impact_line(f"down for {copies[guest.vmid].describe_time(seconds)}{each_way}", (guest,))
    if others:
        longest = max(seconds for seconds, _ in others)
        yield from impact_line(f"down for up to about {span(longest)}{each_way}", (guest for _, guest in others))


def _total_line(copies: Collection[CopyEstimate], each_way: str) -> tuple[str, ...]:
    """Return the line with the amount of data to copy, or no line if only a little memory is copied."""
    is_incomplete = any(copy.is_incomplete for copy in copies)
    disks = sum(copy.disks for copy in copies)
    if not (disks or is_incomplete or any(copy.note for copy in copies)):
        return ()
    parts = []
    if disks:
        parts.append(f"{size(disks)} of disk data")
    if memory := sum(copy.memory for copy in copies):
        parts.append(f"{size(memory)} of memory")
    if is_incomplete:
        parts.append("volumes of unknown size")
    return (f"to copy{each_way}: {', '.join(parts)}",)


def data_loss_line(seconds: Mapping[str, int]) -> str:
    """Return the greatest loss among guests that start from replicas. *seconds* has the loss by guest name."""
    worst = max(seconds, key=seconds.__getitem__)
    amount = f"{seconds[worst]} s" if seconds[worst] < _EXACT_SECONDS else f"about {span(seconds[worst])}"
    return f"worst-case data loss: {amount} of writes ({worst})"
