"""The alert state that the nodes share: what has been seen, what has been sent, and which node is delivering it."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace

from pvefleet.engine.codec import decode, encode
from pvefleet.features.agent.alerts.causes import Located
from pvefleet.features.agent.alerts.data_fate import WatchedData
from pvefleet.features.agent.alerts.event import AlertEvent
from pvefleet.features.agent.alerts.snapshot import Gap


@dataclass(frozen=True, slots=True)
class Tracked:
    """The history of one finding. Durations are in seconds.

    Attributes:
        located: the finding as it was last seen.
        witnesses: the nodes that must be readable before the finding's absence means that it has cleared.
        gaps: the sources that were already failing when the finding was last seen.
        since: when the finding appeared, in seconds since the epoch.
        sent: increases with each message. It is odd while the alert is firing.
        reported: the affected guests that the messages about this alert have covered.
        present_for: how long the finding has persisted; None if it is neither firing nor waiting to fire.
        absent_for: how long a firing finding has been known to be absent; otherwise None.
        resolved_for: the time since the last "resolved" message.
        is_flapping: the alert fired again soon after it was resolved.
        covered_by: the key of the alert whose message has listed this finding.
        data: the unreplicated data that the finding is about. It is watched even if no message has been sent.
    """

    located: Located
    witnesses: frozenset[str] = frozenset()
    gaps: tuple[Gap, ...] = ()
    since: float = 0.0
    sent: int = 0
    reported: frozenset[str] = frozenset()
    present_for: float | None = None
    absent_for: float | None = None
    resolved_for: float = 0.0
    is_flapping: bool = False
    covered_by: str = ""
    data: tuple[WatchedData, ...] = ()

    @property
    def is_firing(self) -> bool:
        """Whether the last message said that the finding had appeared."""
        return self.sent % 2 == 1


@dataclass(frozen=True, slots=True)
class InFlight:
    """A message that the node *courier* has undertaken to deliver, *age* seconds ago.

    *is_queued* is set once the message is in the outbox on the courier's disk.
    """

    event: AlertEvent
    courier: str
    age: float = 0.0
    is_queued: bool = False


@dataclass(frozen=True, slots=True)
class AlertState:
    """The result of the last check. *generation* counts the writes, and *uptimes* is that of the check's snapshot."""

    generation: int = 0
    uptimes: Mapping[str, float] = field(default_factory=dict)
    tracked: Mapping[str, Tracked] = field(default_factory=dict)
    in_flight: tuple[InFlight, ...] = ()


def merge_states(copies: Iterable[AlertState]) -> AlertState:
    """Return the newest copy, together with every message that another copy knows was sent.

    Copies differ after a node was offline, and after a partition in which each side has sent its own messages.
    """
    newest, *older = sorted(copies, key=lambda state: -state.generation) or [AlertState()]
    tracked = dict(newest.tracked)
    for state in older:
        for key, entry in state.tracked.items():
            if entry.sent > (tracked[key].sent if key in tracked else 0):
                tracked[key] = entry
    return replace(newest, tracked=tracked)


def serialize_state(state: AlertState) -> str:
    """Return *state* as one line: a checksum and JSON."""
    text = json.dumps(encode(state), separators=(",", ":"))
    return f"{_checksum(text)} {text}\n"


def parse_state(line: str) -> AlertState | None:
    """Return the state, or None if the line is damaged or was written by an incompatible version."""
    checksum, _, text = line.strip().partition(" ")
    try:
        return decode(AlertState, json.loads(text)) if checksum == _checksum(text) else None
    except ValueError:
        return None


def _checksum(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()
