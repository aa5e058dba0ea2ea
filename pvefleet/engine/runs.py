"""Runs: start one, go on with one, take one back, put back what one left. Facts, lock, facts again, journal, act."""

from __future__ import annotations

import contextlib
import json
from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from pvefleet.cluster.identity import identity_findings
from pvefleet.cluster.run import CLOSED, RunEvent, RunReport, RunState
from pvefleet.core.errors import Interrupted, NodeError, NotNow, Refused, Superseded
from pvefleet.core.fingerprint import Whose, judge
from pvefleet.core.node import CommandResult, Node
from pvefleet.core.program import PROGRAM
from pvefleet.core.remote_files import script
from pvefleet.engine import backups, copies, guard, lease
from pvefleet.engine.acceptance import Accept
from pvefleet.engine.codec import decode, encode
from pvefleet.engine.copies import KnownRun
from pvefleet.engine.drive import History, Phase, Stopped
from pvefleet.engine.guard import Guard
from pvefleet.engine.journal import FORMAT, TAKEN, Entry, Header, history, taken_by
from pvefleet.engine.lease import Lease
from pvefleet.engine.observations import Looks
from pvefleet.engine.planning import Planned, plan_calmly
from pvefleet.engine.procedure import Lane, Procedure, Step
from pvefleet.engine.run_context import RunContext
from pvefleet.engine.scheduler import Scheduler
from pvefleet.engine.shown import first_titles, leaves_nothing, left_behind, premise_of, report_of
from pvefleet.facts.cluster_facts import ClusterFacts

_SECONDS = 10.0
_STATES = {Phase.STUCK: RunState.STUCK, Phase.REFUSED: RunState.STOPPED, Phase.PAUSED: RunState.PAUSED}
"""What a run has come to where lanes stopped so; what is worst comes first."""
_ATTEMPTS = {RunState.UNDONE: "undo: ", RunState.CLEANED: "abort: "}
"""What is done with a run that does not go on, before its summary."""


def start(
    planned: Planned, site: RunContext, run: str, *, confirmed: str = "", looks: Looks | None = None
) -> RunReport:
    """Run a plan without refusals that was agreed to. Without *looks* it was made by another process.

    Where it raises Refused, nothing was changed; where Interrupted, the run can be resumed; where Superseded, another
    process has taken it over.
    """
    procedure = planned.procedure
    mine = Lease(run, 1, site.owner, planned.facts.fingerprint)
    # A node that will be gone before the run ends keeps nothing of it: its lease would outlive the run.
    parting = procedure.departing_nodes
    holders = tuple(site.nodes[node.name] for node in planned.facts.responding_nodes if node.name not in parting)
    taken = lease.take(mine, holders, site.on_nodes, quorate=_quorate(planned.facts))
    looks = looks or Looks(site)
    try:
        # Nobody attended to a plan that is as old as this, and nobody else has had a lease since: it is of now.
        again = planned if looks.last(procedure.reads, calm=taken.calm) is planned.facts else _anew(planned, looks)
        if again.report.refusals:
            raise NotNow(f"the cluster has changed since the plan was shown: {again.report.reasons[0]}")
        if again.premise != planned.premise:
            raise NotNow(
                "the cluster has changed since the plan was shown", hint="run the command again and review the new plan"
            )
        if procedure.keeps_backup:
            backups.keep(procedure, site, mine, holders)
        header = _header(planned, site, mine, holders, confirmed)
        conductor = Scheduler(site, mine, holders, looks, header)
        _begin(conductor)
    except BaseException:
        lease.release(mine, holders, site.on_nodes)
        raise
    return _perform(conductor, procedure, planned.lanes, RunState.DONE, taken.notes)


def _anew(planned: Planned, looks: Looks) -> Planned:
    """Return the plan that is made of the cluster as it is now."""
    accepts = [Accept(risk.code, risk.subject, risk.reason) for risk in planned.report.accepted]
    return plan_calmly(planned.procedure, looks.new(planned.procedure.reads), accepts, looks)


def resume(
    known: KnownRun, procedure: Procedure[Any], site: RunContext, epoch: int, holders: Sequence[Node]
) -> RunReport:
    """Go on with a run where its journal ends. *epoch* is higher than any before; the *holders* have the lease."""
    return _take_over(known, procedure, site, epoch, holders, lanes_of(known.header, procedure), RunState.DONE)


def undo(
    known: KnownRun, procedure: Procedure[Any], site: RunContext, epoch: int, holders: Sequence[Node]
) -> RunReport:
    """Take back what a run has done: the last step first, each by its own undo, through its own gates."""
    lanes, past = lanes_of(known.header, procedure), history(known.entries)
    back = tuple(lane for lane in (_backwards(one, past) for one in lanes) if lane.steps)
    report = _take_over(known, procedure, site, epoch, holders, back, RunState.UNDONE)
    stays = [title for one in lanes for title in _for_good(one, past)]
    if not stays:
        return report
    return replace(report, notes=(*report.notes, f"these steps cannot be undone: {first_titles(stays)}"))


def clean(
    known: KnownRun, procedure: Procedure[Any], site: RunContext, epoch: int, holders: Sequence[Node]
) -> RunReport:
    """Put back what a run has set for a time, and no more; what it did for good stays done."""
    lanes, past = lanes_of(known.header, procedure), history(known.entries)
    back = tuple(Lane(steps, one.uses) for one in lanes if (steps := _put_back(one, past)))
    return _take_over(known, procedure, site, epoch, holders, back, RunState.CLEANED)


def lanes_of(header: Header, procedure: Procedure[Any]) -> tuple[Lane, ...]:
    """Return the steps of a run, rebuilt from its header."""
    return tuple(procedure.lanes(premise_of(header, procedure)))


def procedure_of(header: Header, kind: type[Any]) -> Procedure[Any]:
    """Return the procedure of a run, with the options it was started with; raise BadJournal where they do not fit."""
    procedure: Procedure[Any] = decode(kind, json.loads(header.options))
    return procedure


def _header(planned: Planned, site: RunContext, mine: Lease, holders: Sequence[Node], confirmed: str) -> Header:
    return Header(
        format=FORMAT,
        id=mine.run,
        procedure=planned.procedure.name,
        cluster=site.cluster,
        options=json.dumps(encode(planned.procedure)),
        premise=json.dumps(encode(planned.premise)),
        nodes=tuple(node.name for node in holders),
        owner=site.owner,
        started=site.time.timestamp(),
        accepted=planned.report.accepted,
        confirmed=confirmed,
        fingerprint=mine.cluster,
    )


def _begin(conductor: Scheduler) -> None:
    """Keep the header and the first entry here and on every node, before the first intent."""
    site, mine, holders, header = conductor.site, conductor.lease, conductor.holders, conductor.header
    first = conductor.entry("", TAKEN, taken_by(RunState.DONE, site.owner))
    try:
        copies.keep_header(site.folder, header)
        copies.keep(site.folder, header.id, [first])
    except OSError as error:
        raise Refused(
            f"cannot write the run journal to {site.folder}: {error.strerror or error}",
            hint="set PVEFLEET_STATE to a writable directory",
        ) from error
    text = guard.begin(header.line, first.line)
    summary = f"run {header.id}: {header.procedure} on {header.cluster} started by {header.owner}"

    def write(node: Node) -> CommandResult:
        return script(node, text, *mine.arguments(), summary, timeout=_SECONDS)

    for outcome in site.on_nodes(write, holders, _SECONDS):
        unasked, result = outcome.error, outcome.value
        if result is None or result.exit != Guard.OK:
            why = unasked.message if unasked else result.text.strip() if result else "no response"
            raise Refused(f"cannot write the run journal on {outcome.node}: {why}", hint="no changes were made")


def _take_over(
    known: KnownRun,
    procedure: Procedure[Any],
    site: RunContext,
    epoch: int,
    holders: Sequence[Node],
    lanes: Sequence[Lane],
    goal: RunState,
) -> RunReport:
    facts = site.observe(procedure.reads)
    wrong = next(identity_findings(facts), None)
    if wrong is not None:
        raise Refused(f"{wrong.code}: {wrong.message}", hint=wrong.fix)
    header = known.header
    whose = judge(header.fingerprint, {node.name: node.fingerprint for node in facts.responding_nodes}, header.nodes)
    if whose.whose is Whose.ANOTHER:
        raise Refused(f"run {header.id} is from another cluster: {whose.why}")
    claimed = header if header.fingerprint.known else replace(header, fingerprint=facts.fingerprint)
    mine = Lease(header.id, epoch, site.owner, claimed.fingerprint)
    notes = lease.take(mine, holders, site.on_nodes, quorate=_quorate(facts)).notes
    if claimed != header:
        _claim(claimed, site, mine, holders)
    conductor = Scheduler(site, mine, tuple(holders), Looks(site), claimed, known.entries)
    return _perform(conductor, procedure, lanes, goal, notes)


def _claim(header: Header, site: RunContext, mine: Lease, holders: Sequence[Node]) -> None:
    """Write into every copy of a run which cluster it is of. Where one misses that, it is asked for again."""
    with contextlib.suppress(OSError):
        copies.keep_header(site.folder, header)
    text = guard.head(header.line)
    site.on_nodes(lambda node: script(node, text, *mine.arguments(), timeout=_SECONDS), holders, _SECONDS)


def _perform(
    conductor: Scheduler,
    procedure: Procedure[Any],
    lanes: Sequence[Lane],
    goal: RunState,
    notes: Sequence[str],
) -> RunReport:
    """Play the lanes, journal how it ended, give the lease up where nothing is left open, and report."""
    site, run, header, past = conductor.site, conductor.lease.run, conductor.header, conductor.past
    before = history(past) if goal is RunState.DONE else History()
    steps = [step.id for lane in lanes for step in lane.steps if not step.is_cleanup]
    site.tell(
        RunEvent(
            event="begun",
            run=run,
            at=site.time.timestamp(),
            title=header.procedure,
            count=len(steps),
            summary=f"{_ATTEMPTS.get(goal, '')}{procedure.summary_of(premise_of(header, procedure))}",
            over=len(before.ended.intersection(steps)),
        )
    )
    try:
        with copies.at_work(site.folder, run):
            if not conductor.entries:
                conductor.note(TAKEN, taken_by(goal, site.owner))
            stops = conductor.play(lanes, before, stops_all=procedure.stops_all)
            now = _outcome(stops, (*past, *conductor.entries), goal, lanes, stops_all=procedure.stops_all)
            summary = f"run {run}: {header.procedure} {now}"
            why = "; ".join(f"{one.step.id}: {one.why}" for one in stops)
            off = procedure.switched_off if now is RunState.DONE else ()
            kept = conductor.note(now, why, summary=summary, over=now in CLOSED, switched_off=off)
    except KeyboardInterrupt as error:
        raise _interrupted(conductor, past, lanes, goal) from error
    more = [*notes, *(_lease_not_released(name, run) for name in kept if name not in off)]
    more += [backups.note(run)] if procedure.keeps_backup else []
    more += [
        f"the copy of the run journal on {name} is incomplete" for name in sorted(conductor.silent.difference(off))
    ]
    if now is RunState.DONE:
        more += procedure.measured(premise_of(header, procedure), site.observe)
    # What is taken back is told by the steps that the run was begun with.
    shown = lanes if goal is RunState.DONE else lanes_of(header, procedure)
    report = report_of(header, (*past, *conductor.entries), shown, procedure, notes=tuple(more))
    site.tell(RunEvent("ended", run, site.time.timestamp(), title=header.procedure, phase=now))
    return report


def _lease_not_released(nodes: str, run: str) -> str:
    return f"the lease of this run is still held on {nodes}; release it: {PROGRAM} run.clean --run {run}"


def _outcome(
    stops: Sequence[Stopped], entries: Sequence[Entry], goal: RunState, lanes: Sequence[Lane], *, stops_all: bool
) -> RunState:
    """Return what a run has come to: its *goal* where no lane stopped. With *stops_all* the lanes belong together."""
    if not stops:
        return goal
    if goal is RunState.DONE and not history(entries).acted and all(one.phase is Phase.REFUSED for one in stops):
        return RunState.REFUSED
    if goal is RunState.DONE and not any(one.phase is Phase.PAUSED for one in stops):
        if leaves_nothing(entries, lanes):
            return RunState.PARTLY
        if not stops_all:
            return RunState.STOPPED if left_behind(entries, lanes) else RunState.PARTLY
    return next(state for phase, state in _STATES.items() if any(one.phase is phase for one in stops))


def _interrupted(conductor: Scheduler, past: Sequence[Entry], lanes: Sequence[Lane], goal: RunState) -> Interrupted:
    """Journal that the operator interrupted, and return what to raise. What has nothing left to do is over by that."""
    run, entries = conductor.lease.run, (*past, *conductor.entries)
    acted = history(entries).acted
    begun = {step.id for lane in lanes for step in lane.steps} <= acted | history(entries).ended
    if goal is RunState.DONE and (begun or not acted) and leaves_nothing(entries, lanes):
        with contextlib.suppress(NodeError, Superseded, OSError, KeyboardInterrupt):
            kept = conductor.note(RunState.PARTLY if acted else RunState.REFUSED, "interrupted", over=True)
            what = "commands already started on the nodes keep running" if acted else "no changes were made"
            hint = _lease_not_released(", ".join(kept), run) if kept else ""
            return Interrupted(f"interrupted: run {run} is closed; {what}", hint=hint)
    rest = "and queued commands may still start"
    with contextlib.suppress(NodeError, Superseded, OSError, KeyboardInterrupt):
        conductor.note(RunState.PAUSED, "interrupted", pauses=True)
        rest = rest if conductor.silent else "and no further step starts"
    return Interrupted(
        f"interrupted: run {run} is paused; commands already started on the nodes keep running, {rest}",
        hint=f"undo the run with run.undo, or resume it: {PROGRAM} run.resume {run}",
    )


def _backwards(lane: Lane, past: History) -> Lane:
    """Return the steps that take back what the lane has done, the last first."""
    by_id = {step.id: step for step in lane.steps}
    steps: list[Step] = []
    for step in reversed(lane.steps):
        if step.id not in past.acted:
            continue
        if step.restored_by:
            if step.restored_by not in past.ended:
                steps.append(by_id[step.restored_by])
        elif step.undo is not None:
            steps.append(step.undo)
    return Lane(tuple(dict.fromkeys(steps)), lane.uses)


def _for_good(lane: Lane, past: History) -> list[str]:
    """Return the titles of what the lane has done for good: nothing takes it back."""
    put_back = {step.restored_by for step in lane.steps}
    return [
        step.title
        for step in lane.steps
        if step.act
        and step.id in past.acted
        and not (step.undo or step.restored_by or step.is_cleanup or step.id in put_back)
    ]


def _put_back(lane: Lane, past: History) -> tuple[Step, ...]:
    """Return the steps that put back what the lane has set for a time and not put back yet, the last first."""
    by_id = {step.id: step for step in lane.steps}
    steps = []
    for step in reversed(lane.steps):
        back = by_id[step.restored_by] if step.restored_by else step.undo if step.temporary else None
        if back is not None and step.id in past.acted and back.id not in past.ended:
            steps.append(back)
    return tuple(dict.fromkeys(steps))


def _quorate(facts: ClusterFacts) -> tuple[str, ...]:
    """The members through which /etc/pve can be written now; that of a node on its own is nobody else's."""
    return tuple(
        node.name
        for node in facts.responding_nodes
        if node.pmxcfs.value and node.pmxcfs.value.writable and node.quorum.value and node.quorum.value.quorate
    )
