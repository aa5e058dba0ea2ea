"""The run journal, which records the plan and the outcome of each step as JSON lines. All copies share one format."""

from __future__ import annotations

import json
import shlex
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from functools import lru_cache
from typing import Any

from pvefleet.core.fingerprint import UNKNOWN_FINGERPRINT, ClusterFingerprint
from pvefleet.engine.codec import BadJournal, decode, encode
from pvefleet.engine.reports.runs import CLOSED, RunState, TakenRisk
from pvefleet.engine.reports.step_failure import StepFailure
from pvefleet.engine.state_machine import COMPLETED_PHASES, History, Phase

FORMAT = 2
"""Increase this if different versions of pvefleet could misread each other's journals. Older formats stay readable."""

_AWAITS, _BY, _LEFTOVERS = "it waits for: ", " by ", "leftovers of: "
"""Part of the journal format: three values are stored inside ``Entry.why``, and other releases read them there."""


@dataclass(frozen=True, slots=True)
class Header:
    """The description of a run, written before its first intent.

    Attributes:
        id: the run's name, which sorts by start time.
        options: the procedure's fields, as JSON text.
        premise: the premise, as JSON text.
        nodes: the nodes that hold the lease and the journal.
        owner: who started the run, as ``user@host``.
        fingerprint: identifies the run's cluster. Empty in a format 1 journal until the operator confirms the cluster.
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
    fingerprint: ClusterFingerprint = UNKNOWN_FINGERPRINT

    @property
    def rebuilds_cluster(self) -> bool:
        """Whether this is the run of a runbook that reinstalls all nodes, and so changes the fingerprint."""
        try:
            return self.procedure == RUNBOOK and json.loads(self.options)[REBUILDS] is True
        except (ValueError, KeyError, TypeError):
            return False

    @property
    def line(self) -> str:
        """One line of JSON. The identifying keys come first, because the rest may be long."""
        data = encode(self)
        return _line({name: data[name] for name in ("format", "id", "cluster", "fingerprint")} | data)


@dataclass(frozen=True, slots=True)
class Entry:
    """One event in a run journal.

    Attributes:
        epoch: the attempt: 1 for the first process, increased by each process that takes over.
        number: the sequence number within the epoch.
        at: the UTC time in ISO 8601 format, by the writer's clock.
        step: the step's id. Empty for an entry about the run itself, such as its end, a pause or a takeover.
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
    def goal(self) -> RunState | None:
        """Whether the attempt resumes, undoes or aborts the run, for an entry of phase :data:`TAKEN`."""
        goal = self.why.partition(_BY)[0] if self.phase == TAKEN else ""
        return next((state for state in RunState if state == goal), None)

    @property
    def reason(self) -> str:
        """``why`` in the form that is shown to the operator."""
        return f"waiting for --confirm {shlex.quote(self.awaits)}" if self.awaits else self.why


def awaiting(text: str) -> str:
    """Return the ``why`` of a paused step that waits for this ``--confirm`` text."""
    return f"{_AWAITS}{text}"


def with_leftovers(steps: Iterable[str]) -> str:
    """Return the ``why`` of the entry that closes an undo, after which the leftovers of these *steps* remain."""
    return f"{_LEFTOVERS}{json.dumps(list(steps))}"


def steps_with_leftovers(entries: Iterable[Entry]) -> tuple[str, ...]:
    """Return the IDs that :func:`with_leftovers` has stored in the last entry about the run itself."""
    why = next((entry.why for entry in reversed(list(entries)) if not entry.step), "")
    return decode(tuple[str, ...], _json(why.removeprefix(_LEFTOVERS))) if why.startswith(_LEFTOVERS) else ()


def taken_by(goal: RunState, owner: str) -> str:
    """Return the ``why`` of the entry with which *owner* starts or takes over a run."""
    return f"{goal}{_BY}{owner}"


TAKEN = "taken"
"""The phase of the entry that a process writes when it starts or takes over a run."""

OBJECTS = "objects"
"""The step of the entries that record the run's objects. Their phase is RESULT, so older releases ignore them."""

AWAITED = "awaited"
"""The step of the entry that lists the guests which block a stopped attempt. Its phase is RESULT too."""

FAILURES = "failures"
"""The step of the entry with the evidence about the failed steps of an attempt. Its phase is RESULT too."""

RUNBOOK = "runbook.run"
"""The procedure name in the header of a runbook run."""
REBUILDS = "rebuilds"
"""The key in the options of a runbook run for :attr:`Header.rebuilds_cluster`."""

CLOSED_PATTERN = rf'"step":"","phase":"({"|".join(sorted(CLOSED))})"'
"""An extended regular expression for the journal line that closes a run."""


def read_header(text: str) -> Header:
    """Parse a journal header. Raise BadJournal if it is invalid or has a newer format."""
    data = _json(text)
    if not isinstance(data, dict) or type(data.get("format")) is not int:
        raise BadJournal("invalid journal header")
    if data["format"] > FORMAT:
        raise BadJournal("the journal was written by a newer version of pvefleet")
    # Format 1 has no fingerprint, so that field gets its default.
    return decode(Header, data | {"format": FORMAT})


def read_entries(text: str) -> tuple[Entry, ...]:
    """Parse journal entries. Raise BadJournal if a complete line is invalid.

    A line that a full disk or a power cut has truncated is skipped, because nothing has relied on it.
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
    """Parse one journal line. The result is cached, because the copies on all nodes contain the same lines."""
    return decode(Entry, _json(line))


def merge(copies: Iterable[tuple[Entry, ...]]) -> tuple[Entry, ...]:
    """Return the union of all copies, in order. A copy lacks the entries written while its node was down."""
    known = {(entry.epoch, entry.number, entry.phase): entry for copy in copies for entry in copy}
    return tuple(sorted(known.values(), key=lambda entry: (entry.epoch, entry.number, entry.phase == Phase.RESULT)))


def step_history(entries: Iterable[Entry]) -> History:
    """Return which steps are in progress, have acted and have ended, according to the entries.

    A refusal or pause cancels a preceding intent of the same epoch, because the node has run nothing. An intent may
    be stored only on the nodes that acted, which may be down now, so DONE and STUCK count as an intent too.
    """
    intents: dict[str, set[int]] = {}
    ended: set[str] = set()
    skipped: set[str] = set()
    for entry in (entry for entry in entries if entry.step):
        if entry.phase in (Phase.INTENT, Phase.DONE, Phase.STUCK):
            intents.setdefault(entry.step, set()).add(entry.epoch)
            ended.discard(entry.step)
        elif entry.phase in (Phase.REFUSED, Phase.PAUSED):
            intents.get(entry.step, set()).discard(entry.epoch)
        if entry.phase in COMPLETED_PHASES:
            ended.add(entry.step)
        if entry.phase == Phase.SKIPPED:
            skipped.add(entry.step)
    acted = frozenset(step for step, epochs in intents.items() if epochs)
    return History(acted - ended, acted, frozenset(ended), frozenset(skipped))


def step_failures(entries: Sequence[Entry]) -> tuple[StepFailure, ...]:
    """Return the evidence about the failed steps of the last attempt. A record that cannot be decoded is left out."""
    epoch = last_epoch(entries)
    text = next((entry.why for entry in entries if entry.step == FAILURES and entry.epoch == epoch), "[]")
    try:
        return decode(tuple[StepFailure, ...], _json(text))
    except BadJournal:
        return ()


def run_state(entries: Iterable[Entry]) -> RunState:
    """Return the state of the run, according to the last entry about the run itself."""
    about_run = [entry.phase for entry in entries if not entry.step]
    return RunState(about_run[-1]) if about_run and about_run[-1] != TAKEN else RunState.RUNNING


def last_epoch(entries: Iterable[Entry]) -> int:
    """Return the highest epoch of the entries, or 0 if there are none."""
    return max((entry.epoch for entry in entries), default=0)


def _line(data: Any) -> str:
    return json.dumps(data, ensure_ascii=True, separators=(",", ":"))


def _json(text: str) -> Any:
    try:
        return json.loads(text)
    except json.JSONDecodeError as error:
        raise BadJournal(f"invalid JSON: {error.msg}") from None
