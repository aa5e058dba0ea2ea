"""An outage: the time between the end of a boot and the next boot, with everything that was recorded about it."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import pairwise

from pvefleet.core.bmc import Power
from pvefleet.features.diagnosis.reboot_cause.bmc_events import BmcRecord, Condition, asserted
from pvefleet.features.diagnosis.reboot_cause.report import Event
from pvefleet.features.diagnosis.reboot_cause.sources import Boot

UNSYNCED_SECONDS = 360
"""journald writes to disk every five minutes, so a crash can lose that much of the journal."""
_SHUTDOWN_SECONDS = 600
"""Corosync can stop this long before the last line of a shutdown."""
_FENCE_SECONDS = 120
"""A node that HA fences is reset within this time after it has left the cluster."""
_NOTICED_SECONDS = 30
"""The peers may notice that a node has left only after its next boot has started."""
MAX_BMC_CLOCK_ERROR = 5.0
"""A smaller offset of the BMC's clock is within the measurement error, and is not corrected."""
_LEFT = re.compile(r"new membership .* left:((?: \d+)+)")
_JOINED = re.compile(r"new membership .* joined:((?: \d+)+)")
_FAILED = re.compile(r"Failed to receive the leave message. failed:((?: \d+)+)")


@dataclass(frozen=True, slots=True)
class Departure:
    """The node left a peer's membership. It is orderly if corosync announced it."""

    events: tuple[Event, ...]
    is_orderly: bool

    @property
    def when(self) -> float:
        """When the peer formed a membership without the node."""
        return self.events[0].when


@dataclass(frozen=True, slots=True)
class Outage:
    """One outage. All times are by the local clock.

    Attributes:
        boot: the boot that ended, with the node's own times; None if the node's journal does not have it.
        shift: the node's clock during that boot minus the local clock.
        back_at: when the next boot began; None while the node is down.
        joined: when the node last joined a peer's membership before the outage.
        early_departure: a peer lost the node without notice, well before the boot ended.
        journal: the end of the node's journal; None if it was not read.
        reset_reasons: what the firmware reported to the next boot.
        operations: pvefleet's messages on the peers, and the node's entries in the cluster log.
        requests: logins and API requests that may have led to a shutdown.
        peers_down: the peers that were between two boots at the same time.
        names: the name of each corosync node ID.
    """

    number: int
    node: str
    pve_name: str
    now: float
    boot: Boot | None = None
    next_boot: Boot | None = None
    shift: float = 0.0
    back_at: float | None = None
    departure: Departure | None = None
    joined: float | None = None
    early_departure: Event | None = None
    journal: tuple[Event, ...] | None = None
    reset_reasons: tuple[Event, ...] = ()
    pstore: tuple[Event, ...] = ()
    bmc: tuple[BmcRecord, ...] = ()
    is_bmc_clock_known: bool = True
    power: Power = Power.UNKNOWN
    peers: tuple[Event, ...] = ()
    operations: tuple[Event, ...] = ()
    requests: tuple[Event, ...] = ()
    black_box: tuple[Event, ...] = ()
    peers_down: tuple[str, ...] = ()
    names: Mapping[int, str] = field(default_factory=dict)

    @property
    def started(self) -> float:
        """The time of the first journal entry; 0 if it is unknown."""
        return self.boot.first_entry - self.shift if self.boot else 0.0

    @property
    def last_entry(self) -> float | None:
        """The time of the last journal entry."""
        return self.boot.last_entry - self.shift if self.boot else None

    @property
    def ended(self) -> float | None:
        """The best estimate of when the node stopped."""
        times = (self.last_entry, self.departure.when if self.departure else None)
        latest = max((time for time in times if time is not None), default=None)
        return latest if latest is None or self.back_at is None else min(latest, self.back_at)

    @property
    def last_seen(self) -> float | None:
        """The latest sign of life in a peer's journal or a black box."""
        return max(filter(None, (self.joined, *(event.when for event in self.black_box))), default=None)

    @property
    def since(self) -> float:
        """The earliest time at which the node can have stopped. Without any evidence, a day is assumed."""
        return self.ended or self.last_seen or self.until - 86400

    @property
    def until(self) -> float:
        """The end of the outage, or the current time."""
        return self.now if self.back_at is None else self.back_at

    @property
    def alive_until(self) -> float:
        """The time until which the node certainly ran, even by the BMC's clock; 0 if it is unknown."""
        departed = self.departure.when - _NOTICED_SECONDS if self.departure else 0.0
        return max(departed, (self.last_entry or 0.0) - MAX_BMC_CLOCK_ERROR)

    def bmc_events(self, *conditions: Condition) -> list[Event]:
        """Return the BMC's events that report the start of one of *conditions*."""
        return [record.event for record in asserted(self.bmc, *conditions)]

    def is_at_the_end(self, event: Event) -> bool:
        """Check whether *event* coincides with the moment at which the node stopped."""
        if self.ended is None:
            return False
        is_witnessed = self.departure is not None and self.departure.when >= self.ended
        return -60 <= event.when - self.ended <= (10 if is_witnessed else UNSYNCED_SECONDS)

    def last_lines(self, seconds: float) -> tuple[Event, ...]:
        """Return the journal entries of the last *seconds* of the boot."""
        return tuple(event for event in self.journal or () if event.when >= (self.last_entry or 0.0) - seconds)


def matching(events: Iterable[Event] | None, pattern: str, *programs: str) -> list[Event]:
    """Return the events whose message contains *pattern*; with *programs*, only those that one of them logged."""
    return [
        event
        for event in events or ()
        if (not programs or event.program in programs) and re.search(pattern, event.message)
    ]


def ended_boots(boots: Sequence[Boot], *, shift: float, booted: float) -> Iterator[tuple[Boot, Boot, float, float]]:
    """Yield each ended boot, the most recent first, with the next boot, the clock shift and when the node was back.

    The last of *boots* is the current boot, which began at *booted*. *shift* is the current error of the node's clock.
    """
    next_shift = shift
    for number, (following, boot) in enumerate(pairwise(reversed(boots))):
        # A clock that was set back between two boots says nothing about the earlier boot.
        shift = 0.0 if following.first_entry < boot.last_entry else next_shift
        is_uptime_usable = number == 0 and booted >= boot.last_entry - shift
        back_at = booted if is_uptime_usable else following.first_entry - next_shift
        yield boot, following, shift, max(back_at, boot.last_entry - shift)
        next_shift = shift


def last_joined(logs: Iterable[Sequence[Event]], nodeid: int, *, before: float) -> float | None:
    """Return when any peer last saw the node join."""
    joins = (event.when for log in logs for event in log if _lists(_JOINED, event, nodeid) and event.when < before)
    return max(joins, default=None)


def find_departure(logs: Sequence[Sequence[Event]], nodeid: int, outage: Outage) -> Departure | None:
    """Return when the last peer lost the node for *outage*, from each peer's membership messages."""
    earliest = last_joined(logs, nodeid, before=outage.until) or 0.0
    if outage.last_entry is not None:
        earliest = max(earliest, outage.started, outage.last_entry - _SHUTDOWN_SECONDS)
    departures = []
    for log in logs:
        period = [event for event in log if earliest < event.when <= outage.until + _NOTICED_SECONDS]
        if left := next((event for event in period if _lists(_LEFT, event, nodeid)), None):
            failed = [event for event in log if 0 <= event.when - left.when < 2 and _lists(_FAILED, event, nodeid)]
            departures.append(Departure((left, *failed[:1]), is_orderly=not failed))
    return max(departures, key=lambda departure: departure.when, default=None)


def find_early_departure(logs: Sequence[Sequence[Event]], nodeid: int, outage: Outage) -> Event | None:
    """Return the message with which the peers permanently lost the node, if it kept running for minutes."""
    since = max(last_joined(logs, nodeid, before=outage.until) or 0.0, outage.started)
    failures = (event for log in logs for event in log if _lists(_FAILED, event, nodeid))
    early = (event for event in failures if since < event.when < (outage.last_entry or 0.0) - _FENCE_SECONDS)
    return min(early, key=lambda event: event.when, default=None)


def was_down_too(boots: Sequence[Boot], outage: Outage, *, shift: float) -> bool:
    """Check whether a peer with these *boots* was between two boots when *outage* began."""
    latest = outage.until if outage.ended is None else min(outage.until, outage.ended + UNSYNCED_SECONDS)
    return any(
        boot.last_entry - shift <= latest and following.first_entry - shift >= outage.since
        for boot, following in pairwise(boots)
    )


def _lists(pattern: re.Pattern[str], event: Event, nodeid: int) -> bool:
    match = pattern.search(event.message)
    return match is not None and str(nodeid) in match[1].split()
