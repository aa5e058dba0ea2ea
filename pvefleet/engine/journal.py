"""The journal of a run: what was planned, and what became of each step. Lines of JSON, the same on every copy."""

from __future__ import annotations

import json
import shlex
from collections.abc import Iterable
from dataclasses import dataclass
from functools import lru_cache
from typing import Any

from pvefleet.cluster.run import CLOSED, RunState, TakenRisk
from pvefleet.core.fingerprint import UNSAID, ClusterFingerprint
from pvefleet.engine.codec import BadJournal, decode, encode
from pvefleet.engine.drive import ENDED, History, Phase

FORMAT = 2
"""Raised when a journal of an older pvefleet could be misread. Every earlier one is read."""

_AWAITS, _BY = "it waits for: ", " by "
"""Part of the journal format: two values are stored inside ``Entry.why``, and other releases read them there."""


@dataclass(frozen=True, slots=True)
class Header:
    """What a run is, written once before its first intent.

    Attributes:
        id: the run's name; sorts by time.
        options: the procedure's fields, encoded as JSON text; so is the premise.
        nodes: the nodes that hold its lease and its journal.
        owner: who started it, as ``user@host``.
        fingerprint: the cluster that it is of; empty in a journal of format 1, until somebody has said that it is this
            one.
    """

    format: int
    id: str
    procedure: str
    cluster: str
    options: str
    premise: str
    nodes: tuple[str, ...]
    owner: str
    started: str
    accepted: tuple[TakenRisk, ...] = ()
    confirmed: str = ""
    fingerprint: ClusterFingerprint = UNSAID

    @property
    def line(self) -> str:
        """One line of JSON. It begins with what tells runs apart: the rest may be long."""
        data = encode(self)
        return _line({name: data[name] for name in ("format", "id", "cluster", "fingerprint")} | data)


@dataclass(frozen=True, slots=True)
class Entry:
    """One thing that happened.

    Attributes:
        epoch: the attempt: 1 for the first process, one more with each that took over.
        number: counts up within an epoch.
        at: UTC ISO 8601 text, by the clock of who wrote it.
        step: the step's id; empty for an entry about the run: its end, a pause, a process taking over.
        phase: a :class:`Phase`, or for the run itself ``taken`` or a :class:`RunState`.
    """

    epoch: int
    number: int
    at: str
    step: str
    phase: str
    why: str = ""

    @property
    def line(self) -> str:
        """One line of JSON."""
        return _line(encode(self))

    @property
    def awaits(self) -> str:
        """The ``--confirm`` text that a paused runbook step waits for, or empty."""
        is_waiting = self.phase == Phase.PAUSED and self.why.startswith(_AWAITS)
        return self.why.removeprefix(_AWAITS) if is_waiting else ""

    @property
    def owner(self) -> str:
        """Who has taken the run over, for an entry of phase :data:`TAKEN`; otherwise empty."""
        return self.why.partition(_BY)[2] if self.phase == TAKEN else ""

    @property
    def reason(self) -> str:
        """``why`` as an operator is shown it."""
        return f"waiting for --confirm {shlex.quote(self.awaits)}" if self.awaits else self.why


def awaiting(text: str) -> str:
    """Return the ``why`` of a paused step that waits for this ``--confirm`` text."""
    return f"{_AWAITS}{text}"


def taken_by(goal: RunState, owner: str) -> str:
    """Return the ``why`` of the entry with which *owner* starts or takes over a run."""
    return f"{goal}{_BY}{owner}"


TAKEN = "taken"
"""Phase of the entry that a process writes when it has taken a run up."""

RUNBOOK = "runbook.run"
"""What a header has in the place of a procedure, where the run follows a runbook."""

OVER = rf'"step":"","phase":"({"|".join(sorted(CLOSED))})"'
"""An extended regular expression for the line by which a run is over."""


def read_header(text: str) -> Header:
    """Return the header that *text* holds; raise BadJournal where it is none, or of a newer format."""
    data = _json(text)
    if not isinstance(data, dict) or type(data.get("format")) is not int:
        raise BadJournal("invalid journal header")
    if data["format"] > FORMAT:
        raise BadJournal("the journal was written by a newer version of pvefleet")
    # Format 1 did not say which cluster it is of: the fingerprint takes its default.
    return decode(Header, data | {"format": FORMAT})


def read_entries(text: str) -> tuple[Entry, ...]:
    """Return the entries in *text*; raise BadJournal where a whole line is none.

    A line that was cut off (a full disk, a power cut) is left out: what it would have said was never relied on.
    """
    entries = []
    for number, line in enumerate(text.splitlines(), 1):
        if not line.endswith("}"):
            continue
        try:
            entries.append(_entry(line))
        except BadJournal as error:
            raise BadJournal(f"line {number}: {error}") from error
    return tuple(entries)


@lru_cache(maxsize=1 << 15)
def _entry(line: str) -> Entry:
    """Return the entry of a line. The copies on sixteen nodes hold the same lines: each is read once."""
    return decode(Entry, _json(line))


def forget() -> None:
    """Forget the lines that were read: the next reading is a process's first."""
    _entry.cache_clear()


def merge(copies: Iterable[tuple[Entry, ...]]) -> tuple[Entry, ...]:
    """Return what all copies know together, in order. Copies differ in what their node did not live to see."""
    known = {(entry.epoch, entry.number, entry.phase): entry for copy in copies for entry in copy}
    return tuple(sorted(known.values(), key=lambda one: (one.epoch, one.number, one.phase == Phase.RESULT)))


def history(entries: Iterable[Entry]) -> History:
    """Return what the entries mean for the steps.

    A refusal or pause that follows an intent of the same epoch takes that intent back: the node has run nothing.
    Of the nodes only those that act have the intent. Where they are off now, that it is done or stuck tells the same.
    """
    intents: dict[str, set[int]] = {}
    ended: set[str] = set()
    for entry in (one for one in entries if one.step):
        if entry.phase in (Phase.INTENT, Phase.DONE, Phase.STUCK):
            intents.setdefault(entry.step, set()).add(entry.epoch)
            ended.discard(entry.step)
        elif entry.phase in (Phase.REFUSED, Phase.PAUSED):
            intents.get(entry.step, set()).discard(entry.epoch)
        if entry.phase in ENDED:
            ended.add(entry.step)
    acted = frozenset(step for step, epochs in intents.items() if epochs)
    return History(acted - ended, acted, frozenset(ended))


def state(entries: Iterable[Entry]) -> RunState:
    """Return what the run is, by the last entry about the run itself."""
    about_run = [entry.phase for entry in entries if not entry.step]
    return RunState(about_run[-1]) if about_run and about_run[-1] != TAKEN else RunState.RUNNING


def last_epoch(entries: Iterable[Entry]) -> int:
    """Return the highest epoch of the entries, 0 where there is none."""
    return max((entry.epoch for entry in entries), default=0)


def _line(data: Any) -> str:
    return json.dumps(data, ensure_ascii=True, separators=(",", ":"))


def _json(text: str) -> Any:
    try:
        return json.loads(text)
    except json.JSONDecodeError as error:
        raise BadJournal(f"invalid JSON: {error.msg}") from None
