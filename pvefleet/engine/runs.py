"""Start, resume, undo and abort runs. A start polls, takes the lease, polls again if needed, journals and acts."""

from __future__ import annotations

import json
from collections.abc import Collection, Sequence
from dataclasses import replace
from functools import partial
from typing import Any

from pvefleet.core.errors import NotNow, Refused
from pvefleet.core.fingerprint import ClusterMatch, compare_with_cluster
from pvefleet.core.node import Node
from pvefleet.engine import guard, journal_copies, lease, lease_storage, manual_changes, split_brain, stopped_runs
from pvefleet.engine.acceptance import Accept
from pvefleet.engine.codec import encode
from pvefleet.engine.demands import Forecast, decide, missing_from
from pvefleet.engine.guard import GuardStatus
from pvefleet.engine.journal import FORMAT, OBJECTS, TAKEN, Header, step_history, taken_by
from pvefleet.engine.journal_copies import KnownRun
from pvefleet.engine.lanes import Lane, steps_and_undo_steps, steps_of
from pvefleet.engine.lease import Lease, LeaseHeld
from pvefleet.engine.object_states import Observation, clocks_of, observe_objects, sections_for, targets_of
from pvefleet.engine.planning import Planned, plan_reads, plan_with_retry
from pvefleet.engine.poller import Poller
from pvefleet.engine.procedure import Procedure
from pvefleet.engine.reports.runs import RunReport, RunState, TakenRisk
from pvefleet.engine.review import Review, poll_for_review
from pvefleet.engine.run_context import RunContext
from pvefleet.engine.run_execution import execute_run
from pvefleet.engine.run_report import first_titles, irreversible_steps, premise_of
from pvefleet.engine.scheduler import Scheduler
from pvefleet.engine.stale_leases import take_lease
from pvefleet.engine.state_machine import History, Phase
from pvefleet.engine.step_guard import with_step_guard
from pvefleet.engine.steps import Step
from pvefleet.engine.unreplicated_data import DataGuard
from pvefleet.model.cluster import Cluster
from pvefleet.model.ha.possible_moves import possible_moves
from pvefleet.model.membership import in_no_cluster
from pvefleet.model.nodes.identity import identity_findings
from pvefleet.model.runs.storage import prefer_writable


def start(
    planned: Planned, context: RunContext, run: str, *, confirmed: str = "", poller: Poller | None = None
) -> RunReport:
    """Execute a plan that has no refusals and that the operator has confirmed.

    Pass no *poller* if another process made the plan.

    Raises:
        Refused: nothing was changed.
        Interrupted: the operator interrupted the run, which can be resumed if it is still open.
        Superseded: another process has taken over the run.
    """
    try:
        return _start(planned, context, run, confirmed, poller)
    except LeaseHeld as held:
        borrowed = stopped_runs.borrow_lease(held, planned, context)
    try:
        report = _start(planned, context, run, confirmed, poller)
    finally:
        returned = stopped_runs.return_lease(borrowed, context, quorate=_writable_members(planned.facts))
    if returned:
        stopped_runs.journal_stop(borrowed, report, context)
    return stopped_runs.with_stopped_run(report, borrowed, returned=returned)


def _start(planned: Planned, context: RunContext, run: str, confirmed: str, poller: Poller | None) -> RunReport:
    procedure = planned.procedure
    run_lease = Lease(run, 1, context.owner, planned.facts.fingerprint)
    # A node that leaves before the run ends gets no lease, because that lease would outlive the run.
    departing = procedure.special_hosts.departing
    holders = tuple(context.nodes[node.name] for node in planned.facts.responding_nodes if node.name not in departing)
    optional = planned.optional_nodes
    taken = take_lease(run_lease, holders, context, quorate=_writable_members(planned.facts), optional=optional)
    holders = tuple(node for node in holders if node.name not in taken.left_out)
    poller = poller or Poller(context)
    try:
        # Reuse the plan if its poll is still fresh (there was no prompt) and no other run has held the lease since.
        current = (
            planned
            if poller.cached(plan_reads(procedure), idle_seconds=taken.idle_seconds) is planned.facts
            else _replan(planned, poller)
        )
        if current.report.refusals:
            raise NotNow(
                f"the cluster has changed since the plan was shown: {current.report.reasons[0]}",
                hint=current.report.advice,
            )
        if current.premise != planned.premise:
            raise _outdated_plan()
        objects = _planned_objects(planned, poller)
        _require_unchanged(steps_of(planned.lanes), objects, shown=planned.facts, now=current.facts, poller=poller)
        if procedure.traits.keeps_backup:
            context.back_up_nodes(procedure, context, run_lease, holders)
        header = _header(planned, context, run_lease, holders, confirmed)
        guarded = partial(with_step_guard, procedure, planned.lanes, header.accepted)
        lanes = decide(guarded, current.facts, current.facts.nodes[0].sections | procedure.extra_reads, poller.poll)
        announcer = context.new_announcer(context, run_lease) if taken.has_alerts else None
        scheduler = Scheduler(context, run_lease, holders, poller, Forecast(current.facts), header, announcer=announcer)
        scheduler.split_brain.exempt = procedure.allowed_in_split_brain
        scheduler.data_guard = DataGuard(header.accepted, possible_moves(current.facts.ha))
        scheduler.shown_steps.update(step.id for step in planned.report.steps)
        scheduler.expected.states.update(objects.objects)
        _start_journal(scheduler, objects, optional)
    except BaseException:
        lease.release(run_lease, holders, context.on_nodes)
        raise
    return execute_run(scheduler, procedure, lanes, History(), RunState.DONE, _lease_notes(taken, planned.facts))


def _planned_objects(planned: Planned, poller: Poller) -> Observation:
    """Return the targets of the plan as the operator saw them. Poll only if the plan's facts do not show them."""
    steps = steps_and_undo_steps(planned.lanes)
    targets = list(targets_of(steps))
    reads = sections_for([target for _, target in targets])
    is_missing = missing_from(planned.facts.nodes[0].sections, reads)
    return observe_objects(poller.poll(reads) if is_missing else planned.facts, targets)


def _require_unchanged(
    steps: Sequence[Step], objects: Observation, *, shown: Cluster, now: Cluster, poller: Poller
) -> None:
    """Raise NotNow if a target of *steps* has changed while the plan from the facts *shown* waited at a prompt."""
    targets = list(targets_of(steps))
    if not targets or manual_changes.seconds_since(shown.taken_at, now) <= manual_changes.PROMPT_SECONDS:
        return
    cluster = poller.poll(sections_for([target for _, target in targets]) | manual_changes.READS)
    as_shown = replace(objects, clocks=clocks_of(shown))
    if why := next(manual_changes.why_outdated(targets, as_shown, shown.taken_at, cluster), ""):
        raise _outdated_plan(why)


def _outdated_plan(why: str = "") -> NotNow:
    message = "the cluster has changed since the plan was shown"
    return NotNow(f"{message}: {why}" if why else message, hint="run the command again and review the new plan")


def _replan(planned: Planned, poller: Poller) -> Planned:
    """Poll the cluster and plan again, with the same accepted risks."""
    accepts = [Accept(risk.code, risk.subject, risk.reason) for risk in planned.report.accepted]
    return plan_with_retry(
        planned.procedure, poller.poll(plan_reads(planned.procedure) | poller.reads), accepts, poller
    )


def review(known: KnownRun, procedure: Procedure[Any], context: RunContext, goal: RunState) -> Review:
    """Poll the cluster, and return what a resume (DONE), an undo (UNDONE) or an abort (CLEANED) would do now.

    Raises:
        Refused: the nodes are not those of the run, the cluster is split, or a required node cannot store the lease.
    """
    header, lanes = known.header, lanes_of(known.header, procedure)
    poll = partial(poll_for_review, context.observe, plan_reads(procedure), (header, known.entries, lanes), goal)
    # A source may have timed out once.
    current = poll() if (first := poll()).lapsed or first.changed else first
    cluster = current.facts
    if (mismatch := next(identity_findings(cluster), None)) is not None:
        raise Refused(f"{mismatch.code}: {mismatch.message}", hint=mismatch.advice)
    if not _is_allowed_in_split_brain(procedure, current) and (split := split_brain.find_split_brain(cluster)):
        raise split_brain.refusal(split, lease_of="" if known.closed or goal is RunState.CLEANED else header.id)
    judgement = compare_with_cluster(
        header.fingerprint, {node.name: node.fingerprint for node in cluster.responding_nodes}, header.nodes
    )
    if judgement.match is ClusterMatch.ANOTHER:
        raise Refused(f"run {header.id} is from another cluster: {judgement.reason}")
    lease_storage.require_writable(cluster, _required_nodes(header, procedure, current))
    return current


def _required_nodes(header: Header, procedure: Procedure[Any], takeover: Review) -> frozenset[str]:
    """Return the nodes that a takeover cannot leave out if their disk is full or read-only."""
    if takeover.goal is RunState.CLEANED or lease_storage.is_rescue(procedure, premise_of(header, procedure)):
        return lease_storage.acting_nodes(step for _, step in takeover.remaining)
    return frozenset(header.nodes)


def _is_allowed_in_split_brain(procedure: Procedure[Any], takeover: Review) -> bool:
    # An undo of a procedure that stops guests would start them. An abort with nothing to revert only closes the run.
    if takeover.goal is RunState.DONE:
        return procedure.allowed_in_split_brain
    return takeover.goal is RunState.CLEANED and not takeover.lanes


def resume(
    known: KnownRun,
    procedure: Procedure[Any],
    context: RunContext,
    epoch: int,
    holders: Sequence[Node],
    risks: Sequence[TakenRisk] = (),
    shown: Review | None = None,
) -> RunReport:
    """Continue a run from the end of its journal, taking the lease on *holders*. *epoch* must be the highest yet.

    *risks* were accepted just now, and *procedure* includes them. They are added to the run's header. *shown* is the
    review to which the operator has consented; the run is refused if more has changed since.
    """
    return _take_over(known, procedure, context, epoch, holders, RunState.DONE, shown, risks)


def undo(
    known: KnownRun,
    procedure: Procedure[Any],
    context: RunContext,
    epoch: int,
    holders: Sequence[Node],
    shown: Review | None = None,
) -> RunReport:
    """Revert a run's steps in reverse order. Each is reverted by its own undo step, which has its own gate."""
    report = _take_over(known, procedure, context, epoch, holders, RunState.UNDONE, shown)
    irreversible = irreversible_steps(step_history(known.entries), lanes_of(known.header, procedure))
    if not irreversible:
        return report
    note = f"these steps cannot be undone: {first_titles([step.title for step in irreversible])}"
    return replace(report, notes=(*report.notes, note))


def clean(
    known: KnownRun,
    procedure: Procedure[Any],
    context: RunContext,
    epoch: int,
    holders: Sequence[Node],
    shown: Review | None = None,
) -> RunReport:
    """Abort a run: revert its temporary settings, and keep its lasting changes."""
    return _take_over(known, procedure, context, epoch, holders, RunState.CLEANED, shown)


def lanes_of(header: Header, procedure: Procedure[Any]) -> tuple[Lane, ...]:
    """Rebuild the lanes of a run from its journal header."""
    return tuple(procedure.lanes(premise_of(header, procedure)))


def _header(planned: Planned, context: RunContext, run_lease: Lease, holders: Sequence[Node], confirmed: str) -> Header:
    return Header(
        format=FORMAT,
        id=run_lease.run,
        procedure=planned.procedure.name,
        cluster=context.cluster,
        options=json.dumps(encode(planned.procedure)),
        premise=json.dumps(encode(planned.premise)),
        nodes=tuple(node.name for node in holders),
        owner=context.owner,
        started=context.time.timestamp(),
        accepted=planned.report.accepted,
        confirmed=confirmed,
        fingerprint=run_lease.cluster,
    )


def _start_journal(scheduler: Scheduler, objects: Observation, optional: Collection[str]) -> None:
    """Write the journal's header and first entries locally and on every node. *optional* nodes may lack the space."""
    site, run_lease, holders, header = scheduler.context, scheduler.lease, scheduler.holders, scheduler.header
    first = [scheduler.new_entry("", TAKEN, taken_by(RunState.DONE, site.owner))]
    first += [scheduler.new_entry(OBJECTS, Phase.RESULT, objects.text)] if objects.objects else []
    try:
        journal_copies.write_header(site.runs_dir, header)
        journal_copies.append_entries(site.runs_dir, header.id, first)
    except OSError as error:
        raise Refused(
            f"cannot write the run journal to {site.runs_dir}: {error.strerror or error}",
            hint="set PVEFLEET_STATE to a writable directory",
        ) from error
    text = guard.start_journal_script(header.line, "\n".join(entry.line for entry in first))
    summary = f"run {header.id}: {header.procedure} on {header.cluster or 'this host'} started by {header.owner}"
    for outcome in site.run_script(holders, text, *run_lease.arguments(), summary):
        unasked, result = outcome.error, outcome.value
        if result is not None and result.exit == GuardStatus.DISK:
            if outcome.node not in optional:
                raise lease.unwritable_error(outcome.node, "cannot write the run journal", result)
        elif result is None or result.exit != GuardStatus.OK:
            why = unasked.message if unasked else result.text.strip() if result else "no response"
            raise Refused(f"cannot write the run journal on {outcome.node}: {why}", hint="no changes were made")


def _take_over(
    known: KnownRun,
    procedure: Procedure[Any],
    context: RunContext,
    epoch: int,
    holders: Sequence[Node],
    goal: RunState,
    shown: Review | None,
    risks: Sequence[TakenRisk] = (),
) -> RunReport:
    current = review(known, procedure, context, goal)
    cluster, header = current.facts, known.header
    if shown and (unconfirmed := next(current.changes_since(shown), "")):
        raise _outdated_plan(unconfirmed)
    claimed = header if header.fingerprint.known else replace(header, fingerprint=cluster.fingerprint)
    if risks:
        claimed = replace(claimed, options=json.dumps(encode(procedure)), accepted=(*header.accepted, *risks))
    guarded = partial(with_step_guard, procedure, current.lanes, claimed.accepted)
    lanes = decide(guarded, cluster, plan_reads(procedure), context.observe)
    run_lease = Lease(header.id, epoch, context.owner, claimed.fingerprint)
    optional = set(header.nodes) - _required_nodes(header, procedure, current)
    taken = take_lease(run_lease, holders, context, quorate=_writable_members(cluster), optional=optional)
    holders = [node for node in holders if node.name not in taken.left_out]
    announcer = context.new_announcer(context, run_lease) if taken.has_alerts else None
    scheduler = Scheduler(
        context, run_lease, tuple(holders), Poller(context), Forecast(cluster), claimed, known.entries, announcer
    )
    if claimed != header:
        scheduler.rewrite_header()
    scheduler.split_brain.exempt = _is_allowed_in_split_brain(procedure, current)
    scheduler.data_guard, scheduler.reverts = DataGuard(claimed.accepted), goal is not RunState.DONE
    scheduler.expected = current.expected
    scheduler.expected.states.update(current.consented.objects)
    notes = (*_lease_notes(taken, cluster), *current.notes)
    return execute_run(scheduler, procedure, lanes, current.history, goal, notes, current.consented)


def _lease_notes(taken: lease.AcquiredLease, cluster: Cluster) -> tuple[str, ...]:
    """Return the notes on the lease. A standalone host has no quorum to lose, and needs no cluster lock."""
    is_standalone = all(in_no_cluster(node) for node in cluster.responding_nodes)
    return tuple(note for note in taken.notes if not (is_standalone and note == lease.NO_CLUSTER_LOCK))


def _writable_members(cluster: Cluster) -> tuple[str, ...]:
    """Return the members that can write to the shared /etc/pve now. A standalone node's /etc/pve is not shared."""
    members = [
        node.name
        for node in cluster.responding_nodes
        if node.pmxcfs.or_none and node.pmxcfs.value.writable and node.is_known_quorate
    ]
    return prefer_writable(cluster, members)
