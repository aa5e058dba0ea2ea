"""Decide which alerts to send: a pure function of the shared state and one snapshot of the cluster."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from math import inf

from pvefleet.core.finding import Finding, Severity
from pvefleet.core.findings.agent import GUARD_HAS_ACTED
from pvefleet.core.findings.quorum import QUORUM_LOST
from pvefleet.core.grouping import grouped
from pvefleet.features.agent.alerts.causes import (
    CAUSE_CODES,
    NO_LOGIN,
    Located,
    cause_rank,
    explains,
    is_logged_after,
    is_unknown_given,
)
from pvefleet.features.agent.alerts.data_fate import Fate, data_of_older_alert, ending, loss_finding, watch
from pvefleet.features.agent.alerts.event import AlertEvent, EventState, abridged
from pvefleet.features.agent.alerts.snapshot import Snapshot
from pvefleet.features.agent.alerts.state import AlertState, InFlight, Tracked

CHECK_INTERVAL = 285.0
"""Seconds between two checks if nothing is waiting. All times in this module are in seconds."""
_INTERVAL_DURING_RUN = 60.0
_MIN_INTERVAL = 10.0
_PERSISTENCE = {Severity.CRITICAL: 20.0, Severity.WARNING: 60.0, Severity.INFO: 60.0}
_ABSENCE = 60.0
_ABSENCE_IF_FLAPPING = 900.0
_RECENT = 3600.0
"""An alert that fires again within this time is flapping. Corosync's log is also evaluated for this long."""
_FORGOTTEN_AFTER = 30 * 86400.0
"""A resolved alert is kept this long, so that a node that returns with an old state does not resolve it again."""
_HANDOVER = 120.0
"""The time that a courier has to queue or deliver its messages."""
_MAX_IN_FLIGHT = 200
_MAX_ITEMS = 20


@dataclass(frozen=True, slots=True)
class Decision:
    """The new state, the messages that the observer must deliver, and the seconds until the next check."""

    state: AlertState
    events: tuple[AlertEvent, ...]
    next_check: float


def decide(state: AlertState, snapshot: Snapshot, outboxes: Mapping[str, bool]) -> Decision:
    """Advance *state* to *snapshot*. *outboxes* says for each reachable node whether it has undelivered messages."""
    elapsed = _elapsed(state, snapshot)
    if elapsed is None:
        return Decision(state, (), _MIN_INTERVAL)
    present: dict[str, Located] = {}
    for located in snapshot.findings:
        present.setdefault(located.key, located)
    tracked = {key: replace(entry, resolved_for=entry.resolved_for + elapsed) for key, entry in state.tracked.items()}
    causes = _present_causes(present, tracked, elapsed)
    for key in tracked.keys() - present.keys():
        tracked[key] = _absent(tracked[key], snapshot, elapsed, is_masked=bool(_cause_of(tracked[key].located, causes)))
    recovering = [entry for entry in tracked.values() if entry.absent_for is not None and entry.absent_for <= _ABSENCE]
    causes += [(entry.located, 0.0) for entry in recovering if entry.located.key not in present]
    recent = [entry.located for entry in tracked.values() if entry.is_firing or _was_resolved_recently(entry)]
    consequences: dict[str, str] = {}
    spreading = []
    for key, located in present.items():
        if cause := _cause_of(located, causes):
            consequences[key] = cause
        is_quiet = bool(cause) or key in snapshot.silenced or any(is_logged_after(old, located) for old in recent)
        if key in tracked and not is_quiet and _has_spread(tracked[key], located, elapsed):
            spreading.append(key)
        tracked[key] = _present(tracked.get(key, Tracked(located)), located, snapshot, elapsed, is_quiet=is_quiet)
    tracked = {key: _with_data(entry, snapshot, elapsed) for key, entry in tracked.items()}
    events = [*_report_losses(tracked, present.keys(), snapshot), *_resolve(tracked, snapshot)]
    waiting = [key for key in present if _is_waiting(tracked[key], tracked)]
    if not snapshot.is_booting:
        due = [key for key in waiting if _seconds_until_firing(tracked[key]) <= 0]
        # A new alert comes first, so that a receiver never sees an all-clear between two faults.
        events[:0] = _fire([*due, *spreading], tracked, _related(consequences, present, snapshot), snapshot)
    in_flight, orphans = _hand_over(state.in_flight, outboxes, elapsed)
    events[:0] = orphans
    in_flight += [InFlight(event, snapshot.observer) for event in events]
    tracked = {key: entry for key, entry in tracked.items() if _is_worth_keeping(entry)}
    delays = (
        *(_seconds_until_firing(tracked[key]) for key in waiting if _is_waiting(tracked[key], tracked)),
        *map(_seconds_until_resolved, tracked.values()),
        _INTERVAL_DURING_RUN if snapshot.has_open_run else CHECK_INTERVAL,
    )
    new_state = AlertState(state.generation + 1, snapshot.uptimes, tracked, tuple(in_flight[-_MAX_IN_FLIGHT:]))
    return Decision(new_state, tuple(events), max(_MIN_INTERVAL, min(delays)))


def after_delivery(state: AlertState, courier: str, *, is_queued: bool) -> AlertState:
    """Record that the messages of *courier* have been delivered or, with *is_queued*, are waiting in its outbox."""
    in_flight = tuple(
        replace(message, is_queued=True) if message.courier == courier else message
        for message in state.in_flight
        if is_queued or message.courier != courier
    )
    return replace(state, generation=state.generation + 1, in_flight=in_flight)


def _elapsed(state: AlertState, snapshot: Snapshot) -> float | None:
    """Return the time since the last check: 0 if every node has rebooted, None if that check is the newer one."""
    passed = [uptime - state.uptimes[boot] for boot, uptime in snapshot.uptimes.items() if boot in state.uptimes]
    elapsed = min(passed, default=0.0)
    return None if -CHECK_INTERVAL < elapsed < 0 else max(0.0, elapsed)


def _present_causes(
    present: Mapping[str, Located], tracked: Mapping[str, Tracked], elapsed: float
) -> list[tuple[Located, float]]:
    """Return the findings that may explain others, each with its age, the most fundamental first."""
    causes = sorted((located for located in present.values() if located.finding.code in CAUSE_CODES), key=cause_rank)
    ages = {key: entry.present_for + elapsed for key, entry in tracked.items() if entry.present_for is not None}
    return [(cause, ages.get(cause.key, 0.0)) for cause in causes]


def _cause_of(effect: Located, causes: Sequence[tuple[Located, float]]) -> str:
    return next((cause.key for cause, age in causes if explains(cause, effect, cause_age=age)), "")


def _present(entry: Tracked, located: Located, snapshot: Snapshot, elapsed: float, *, is_quiet: bool) -> Tracked:
    """Update a finding that is present. While it is explained or silenced, it does not get closer to firing."""
    finding = located.finding
    witnesses = located.nodes or snapshot.responding
    entry = replace(
        entry,
        located=replace(located, finding=replace(finding, evidence=abridged(finding.evidence, _MAX_ITEMS))),
        witnesses=witnesses,
        gaps=tuple(gap for gap in snapshot.gaps_for(finding.code) if gap.node in witnesses and not gap.timed_out),
        absent_for=None,
    )
    if is_quiet and not entry.is_firing:
        return replace(entry, present_for=None, covered_by="")
    if entry.present_for is None:
        return replace(entry, present_for=0.0, since=snapshot.at)
    return replace(entry, present_for=entry.present_for + elapsed)


def _absent(entry: Tracked, snapshot: Snapshot, elapsed: float, *, is_masked: bool) -> Tracked:
    """Update a finding that is absent. *is_masked* means that a more fundamental fault may be hiding it."""
    is_unknown = not _is_observable(entry, snapshot)
    if not entry.is_firing:
        # One unread source does not restart the wait, but an outage does: what follows it is a new fault.
        keeps_waiting = is_unknown and not is_masked and entry.witnesses <= snapshot.responding
        return entry if keeps_waiting else replace(entry, present_for=None, covered_by="")
    if is_masked or is_unknown:
        return replace(entry, absent_for=None)
    return replace(entry, absent_for=0.0 if entry.absent_for is None else entry.absent_for + elapsed)


def _is_observable(entry: Tracked, snapshot: Snapshot) -> bool:
    """Check that the snapshot would contain the finding if it still applied."""
    finding = entry.located.finding
    if finding.code == QUORUM_LOST:
        return snapshot.is_quorate
    if is_unknown_given(entry.located, snapshot.findings):
        return False
    if finding.code in NO_LOGIN and finding.subject == snapshot.observer:
        return False
    witnesses = entry.witnesses & snapshot.nodes
    gaps = (gap for gap in snapshot.gaps_for(finding.code) if gap.node in witnesses)
    return witnesses <= snapshot.responding and all(gap in entry.gaps for gap in gaps)


def _has_spread(entry: Tracked, located: Located, elapsed: float) -> bool:
    """Check that a firing alert has come to cover further guests, and that this has persisted."""
    persisting = set(entry.located.finding.affected).intersection(located.finding.affected)
    return entry.is_firing and elapsed >= _PERSISTENCE[located.finding.severity] and not persisting <= entry.reported


def _was_resolved_recently(entry: Tracked) -> bool:
    return entry.sent > 0 and not entry.is_firing and entry.resolved_for < _RECENT


def _is_waiting(entry: Tracked, tracked: Mapping[str, Tracked]) -> bool:
    """Check that a finding fires once it has persisted."""
    is_covered = entry.covered_by in tracked and tracked[entry.covered_by].is_firing
    return entry.present_for is not None and not entry.is_firing and not is_covered


def _seconds_until_firing(entry: Tracked) -> float:
    return _PERSISTENCE[entry.located.finding.severity] - (entry.present_for or 0.0)


def _seconds_until_resolved(entry: Tracked) -> float:
    if entry.absent_for is None or any(data.fate is Fate.ENDANGERED for data in entry.data):
        return inf
    return (_ABSENCE_IF_FLAPPING if entry.is_flapping else _ABSENCE) - entry.absent_for


def _is_worth_keeping(entry: Tracked) -> bool:
    if entry.present_for is not None or any(data.fate is Fate.ENDANGERED for data in entry.data):
        return True
    return entry.sent > 0 and entry.resolved_for < _FORGOTTEN_AFTER


def _with_data(entry: Tracked, snapshot: Snapshot, elapsed: float) -> Tracked:
    finding = entry.located.finding
    watched = watch(entry.data, finding, snapshot.data, snapshot.nodes, elapsed)
    if entry.is_firing and not watched:
        watched = watch(data_of_older_alert(finding, snapshot.data), finding, snapshot.data, snapshot.nodes, elapsed)
    if not entry.is_firing:
        # No alert has to be ended, so only a loss is of interest.
        watched = tuple(data for data in watched if data.fate in (Fate.ENDANGERED, Fate.LOST))
    return replace(entry, data=watched)


def _report_losses(tracked: dict[str, Tracked], present: Collection[str], snapshot: Snapshot) -> Iterator[AlertEvent]:
    """Yield a message for each alert whose data was overwritten, and for a loss that came before any alert."""
    reported: set[tuple[int, str]] = set()
    for key, entry in sorted(tracked.items(), key=lambda item: not item[1].is_firing):
        lost = [data for data in entry.data if data.fate is Fate.LOST]
        if not lost:
            continue
        if entry.is_firing and key not in present:
            tracked[key] = _ended(entry)
        else:
            remaining = tuple(data for data in entry.data if data not in lost)
            tracked[key] = replace(entry, sent=entry.sent + 2, resolved_for=0.0, data=remaining)
        if news := [data for data in lost if entry.is_firing or data.place not in reported]:
            reported.update(data.place for data in news)
            yield _event(EventState.LOST, entry, snapshot, finding=loss_finding(entry.located.finding, news))


def _resolve(tracked: dict[str, Tracked], snapshot: Snapshot) -> Iterator[AlertEvent]:
    for key, entry in list(tracked.items()):
        if _seconds_until_resolved(entry) <= 0:
            tracked[key] = _ended(entry)
            state, finding = ending(entry.located, entry.data, snapshot.data)
            if finding.code != GUARD_HAS_ACTED:  # An action is no condition that could end.
                yield _event(state, entry, snapshot, finding=finding)


def _ended(entry: Tracked) -> Tracked:
    """Return the entry after its last message. Data that may still be overwritten stays watched."""
    data = tuple(data for data in entry.data if data.fate is Fate.ENDANGERED)
    return replace(entry, sent=entry.sent + 1, present_for=None, absent_for=None, resolved_for=0.0, data=data)


def _fire(
    due: Sequence[str], tracked: dict[str, Tracked], related: Mapping[str, Sequence[Finding]], snapshot: Snapshot
) -> Iterator[AlertEvent]:
    """Yield one message for each code in *due*. Findings of one kind that appear together have a common cause."""
    by_code = grouped((key if tracked[key].is_firing else tracked[key].located.finding.code, key) for key in due)
    for first, *others in by_code.values():
        entry = tracked[first]
        affected = frozenset(entry.located.finding.affected)
        if entry.is_firing:
            tracked[first] = replace(entry, sent=entry.sent + 2, reported=entry.reported | affected)
        else:
            is_flapping = _was_resolved_recently(entry)
            tracked[first] = replace(entry, sent=entry.sent + 1, is_flapping=is_flapping, reported=affected)
        tracked[first] = replace(tracked[first], covered_by="")
        tracked.update({key: replace(tracked[key], covered_by=first) for key in others})
        listed = [tracked[key].located.finding for key in others]
        listed += [finding for key in (first, *others) for finding in related.get(key, ())]
        yield _event(EventState.FIRING, entry, snapshot, listed)


def _related(
    consequences: Mapping[str, str], present: Mapping[str, Located], snapshot: Snapshot
) -> dict[str, list[Finding]]:
    """Return what each alert also lists: findings with its key, such as a second disk, and unsilenced consequences."""
    related = defaultdict(list)
    for located in snapshot.findings:
        if located.finding != present[located.key].finding:
            related[located.key].append(located.finding)
    for key, cause in consequences.items():
        root = cause
        while root in consequences:
            root = consequences[root]
        if key not in snapshot.silenced:
            related[root].append(present[key].finding)
    return related


def _event(
    state: EventState,
    entry: Tracked,
    snapshot: Snapshot,
    related: Sequence[Finding] = (),
    *,
    finding: Finding | None = None,
) -> AlertEvent:
    brief = tuple(replace(other, evidence=()) for other in related[:_MAX_ITEMS])
    since = min(entry.since, snapshot.at)
    return AlertEvent(
        state, snapshot.cluster, snapshot.observer, snapshot.at, finding or entry.located.finding, since, brief
    )


def _hand_over(
    in_flight: Sequence[InFlight], outboxes: Mapping[str, bool], elapsed: float
) -> tuple[list[InFlight], list[AlertEvent]]:
    """Return the messages that their couriers are still delivering, and those that the observer must take over."""
    kept, orphans = [], []
    for message in (replace(message, age=message.age + elapsed) for message in in_flight):
        if message.courier not in outboxes or (not message.is_queued and message.age > _HANDOVER):
            orphans.append(message.event)
        elif outboxes[message.courier] or not message.is_queued:
            kept.append(message)
    return kept, orphans
