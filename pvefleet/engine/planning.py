"""Build the plan of a procedure: its findings, accepted risks and steps, and whether it is refused."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import partial
from itertools import dropwhile
from typing import Any, TypeVar

from pvefleet.core.advice import Ending, Fix, suggest
from pvefleet.core.errors import Refused, UsageError
from pvefleet.core.finding import Finding
from pvefleet.core.findings.failover import MIGRATION_FACTS_UNREAD
from pvefleet.core.findings.guests import IMPORT_PENDING
from pvefleet.core.findings.output import REQUIRED_SOURCE_UNREAD, SAFETY_SOURCE_UNREAD
from pvefleet.core.findings.quorum import SPLIT_BRAIN
from pvefleet.core.task_call import TaskCall
from pvefleet.engine import demands, lease_storage, quorum_gains, split_brain, unreplicated_data, write_checks
from pvefleet.engine.acceptance import SLOW_SOURCE_CODES, Accept, RiskAssessment, assess_risks, require_valid_accepts
from pvefleet.engine.first_polls import first_poll
from pvefleet.engine.lanes import Lane, actions_of, steps_of
from pvefleet.engine.poller import Poller
from pvefleet.engine.procedure import NothingToDo, Procedure, SafetyCritical
from pvefleet.engine.reports.runs import PlannedStep, PlanReport
from pvefleet.engine.run_context import Clock
from pvefleet.engine.steps import DecisionStep, Step, actions_in, commands_of, is_hidden_if_done
from pvefleet.facts.demand import ask, if_polled
from pvefleet.facts.observation import ProblemKind, Unread, observations_in
from pvefleet.facts.section import Reads
from pvefleet.model.advice.fixes import advise
from pvefleet.model.advice.last_line import last_line
from pvefleet.model.cluster import Cluster
from pvefleet.model.nodes import identity
from pvefleet.model.replicas.unreplicated import power_on_findings
from pvefleet.model.unread_sources import findings_until_unread, plan_timeout_findings
from pvefleet.model.verdict import Verdict, first_unmet

_RETRY_TIMEOUT = 4.0
"""Seconds for which planning retries a transient refusal. A link that missed one ping has recovered by then."""
_RETRY_DELAY = 0.5
_UNREAD = (REQUIRED_SOURCE_UNREAD, SAFETY_SOURCE_UNREAD)
_UNREAD_OR_FAILED = (*SLOW_SOURCE_CODES, MIGRATION_FACTS_UNREAD)
_Decision = TypeVar("_Decision")


@dataclass(frozen=True, slots=True)
class Planned:
    """A procedure with everything that was decided before the operator's consent.

    Attributes:
        procedure: the procedure, including the accepted risks.
        premise: None if the premise could not be determined. There are no lanes in that case.
        refusal_is_transient: whether the plan is refused only for reasons that may clear by themselves.
        optional_nodes: the nodes that the run leaves out if they cannot store the lease.
    """

    procedure: Procedure[Any]
    facts: Cluster
    premise: Any
    lanes: tuple[Lane, ...]
    report: PlanReport
    refusal_is_transient: bool = False
    optional_nodes: frozenset[str] = frozenset()


def plan_reads(procedure: Procedure[Any]) -> Reads:
    """Return what to poll first for a plan of *procedure*. Such a poll always includes the corosync membership."""
    return first_poll(procedure.name) | procedure.extra_reads


def accepts_for(procedure: Procedure[Any], cluster: Cluster, accepts: Sequence[Accept]) -> tuple[Accept, ...]:
    """Return the *accepts* that match a finding of *procedure*, for a command that makes several changes."""
    findings = _findings(procedure, cluster)
    return tuple(accept for accept in accepts if any(accept.covers(finding) for finding in findings))


def _findings(procedure: Procedure[Any], cluster: Cluster) -> tuple[Finding, ...]:
    """Return the procedure's findings. A split brain and blocking timeouts come before them, other timeouts after."""
    split = None if procedure.allowed_in_split_brain else split_brain.find_split_brain(cluster)
    for_safety = [path for path in procedure.traits.depends_on if isinstance(path, SafetyCritical)]
    unread = partial(plan_timeout_findings, cluster, required=procedure.traits.depends_on, for_safety=for_safety)
    try:
        own_findings = tuple(findings_until_unread(procedure.findings, cluster, SAFETY_SOURCE_UNREAD))
    except (Refused, UsageError) as error:
        # An error such as "no such guest" proves nothing while there are two lists of guests, or the list is unread.
        if split:
            raise split_brain.refusal(split) from error
        if blocking := next((finding for finding in unread(()) if finding.code in _UNREAD), None):
            raise Refused(
                f"refused, no changes were made: {blocking.message}", hint=suggest(TaskCall("cluster.check"))
            ) from error
        raise
    found = tuple(unread(own_findings))
    blocking_findings = [*([split] if split else []), *(finding for finding in found if finding.code in _UNREAD)]
    return (*blocking_findings, *own_findings, *(finding for finding in found if finding.code not in _UNREAD))


def plan_with_retry(procedure: Procedure[Any], cluster: Cluster, accepts: Sequence[Accept], poller: Poller) -> Planned:
    """Plan from *cluster*, the latest poll of *poller*, or from a new poll if the plan asks for more.

    While the plan is refused only for transient reasons, poll and retry for a few seconds.
    """
    return decide_with_retry(
        lambda latest: demands.decide(partial(plan, procedure, accepts=accepts), latest, poller.reads, poller.poll),
        cluster,
        lambda: poller.poll(poller.reads),
        poller.context.time,
        is_transient=lambda planned: planned.refusal_is_transient,
    )


def decide_with_retry(
    decide: Callable[[Cluster], _Decision],
    cluster: Cluster,
    poll: Callable[[], Cluster],
    time: Clock,
    is_transient: Callable[[_Decision], bool] = lambda _: False,
) -> _Decision:
    """Decide from *cluster*. Poll and retry for a few seconds after a transient result, or a refusal with a timeout."""
    end = time.monotonic() + _RETRY_TIMEOUT
    while True:
        try:
            decision = decide(cluster)
        except Refused:
            if not _has_timeout(cluster) or time.monotonic() >= end:
                raise
        else:
            if not is_transient(decision) or time.monotonic() >= end:
                return decision
        time.pause(_RETRY_DELAY)
        cluster = poll()


def _has_timeout(cluster: Cluster) -> bool:
    return any(seen.kind is ProblemKind.TIMED_OUT for node in cluster.nodes for seen in observations_in(node))


def _assess(
    procedure: Procedure[Any], cluster: Cluster, accepts: Sequence[Accept]
) -> tuple[Procedure[Any], tuple[Finding, ...], RiskAssessment]:
    """Return the procedure with its accepted risks, the findings, and their assessment.

    An accepted risk can bring a guest into the plan, and with that guest further findings.
    """
    findings = (*identity.identity_findings(cluster), *_findings(procedure, cluster))
    while True:
        risks = assess_risks(findings, accepts, always=identity.IDENTITY_CODES)
        keys = tuple(sorted(f"{risk.code}:{risk.subject}" for risk in risks.accepted))
        if getattr(procedure, "accepted", keys) == keys:
            return procedure, findings, risks
        procedure = replace(procedure, accepted=keys)  # type: ignore[type-var]
        findings += _new_findings(_findings(procedure, cluster), findings)


def _new_findings(findings: Sequence[Finding], known: Sequence[Finding]) -> tuple[Finding, ...]:
    keys = {(finding.code, finding.subject) for finding in known}
    return tuple(finding for finding in findings if (finding.code, finding.subject) not in keys)


def plan(procedure: Procedure[Any], cluster: Cluster, accepts: Sequence[Accept]) -> Planned:
    """Return the plan of *procedure* for *cluster*. Raise UsageError for an invalid ``--accept``."""
    procedure, findings, risks = _assess(procedure, cluster, accepts)
    # These findings can still follow from the steps.
    require_valid_accepts(risks, tolerated=(*unreplicated_data.ACCEPTABLE_CODES, *quorum_gains.ACCEPTABLE_CODES))
    # A per-guest finding excludes only that guest.
    refusing = [finding for finding in risks.blocking if finding.code not in procedure.traits.per_guest_codes]
    premise: Any = None
    lanes: tuple[Lane, ...] = ()
    idle_reason, idle_command = procedure.nothing_to_do_reason, procedure.traits.next_command
    hint: Fix = ()
    refused_premise: list[str] = []
    try:
        premise = procedure.premise(cluster)
        lanes = tuple(procedure.lanes(premise))
    except NothingToDo as nothing:
        idle_reason = nothing.message
        idle_command = next((step.command for step in nothing.advice if step.is_suggestion), idle_command)
        hint = () if all(step.is_suggestion for step in nothing.advice) else nothing.advice
    except Unread as error:
        refused_premise, hint = [cluster.explain(error)], (suggest(TaskCall("cluster.status")),)
    except Refused as refused:
        refused_premise, hint = [refused.message], refused.advice
    with if_polled():
        # A step whose effect is unknown counts as pending.
        pending = [step for lane in lanes for step in _pending_consequences(lane, cluster)]
        gains = quorum_gains.pending_gains(steps_of(lanes), cluster)
        is_all_done = all(step.is_done(cluster) for step in steps_of(lanes))
    follow_ups = quorum_gains.findings_of(gains, cluster)
    # The starts may have happened since the operator accepted their risks, as in a command that repeats its change.
    tolerated = quorum_gains.ACCEPTABLE_CODES if gains else ()
    if unreplicated_data.needs_volumes(cluster, pending):
        ask(*unreplicated_data.READS)
        tolerated += unreplicated_data.ACCEPTABLE_CODES
    else:
        follow_ups += unreplicated_data.overwrite_findings(cluster, pending)
    follow_ups = _new_findings(follow_ups, findings)
    findings += follow_ups
    risks = assess_risks(findings, accepts, always=identity.IDENTITY_CODES)
    require_valid_accepts(risks, tolerated)
    refusing += [finding for finding in follow_ups if finding in risks.blocking]
    explain = TaskCall("explain", refusing[0].code) if refusing else ""
    refusals = [f"{finding.code}:{finding.subject}" for finding in refusing] + refused_premise
    # A source that timed out once may answer on the next poll, and an import may only seem stale because its
    # replication began or ended during the poll.
    transient = any(finding.code in {*_UNREAD, IMPORT_PENDING.code} for finding in risks.blocking)
    lacks_premise = refusals and premise is None and not risks.blocking
    if lacks_premise or any(finding.code in _UNREAD_OR_FAILED for finding in risks.blocking):
        transient |= _has_timeout(cluster)
    failed_gates: tuple[str, ...] = ()
    if not refusals:
        blocked = _blocked_first_steps(lanes, cluster)
        # If the lanes are independent, a lane that cannot start does not block the others.
        if blocked and (procedure.traits.stops_all or len(blocked) >= sum(not lane.final for lane in lanes)):
            refusals = [f"{step.id}: {verdict.why}" for step, verdict in blocked]
            failed_gates = tuple(f"{step.title}: {verdict.why}" for step, verdict in blocked)
            transient = not any(verdict.final for _, verdict in blocked)
    steps = planned_steps(lanes, cluster)
    if not refusals and is_all_done:
        steps = ()
    blocking, details = set(risks.blocking), procedure.plan_details(premise, cluster)
    holders = frozenset(node.name for node in cluster.responding_nodes).difference(procedure.special_hosts.departing)
    optional: frozenset[str] = frozenset()
    if steps:
        ids = {step.id for step in steps}
        actions = [step for step in actions_of(lanes) if step.id in ids]
        if lease_storage.is_rescue(procedure, premise):
            optional = lease_storage.uninvolved_nodes(holders, actions, details.guests)
        unwritable = lease_storage.blocking_findings(cluster, holders - optional)
        unwritable += write_checks.rejected_writes(cluster, procedure, premise, actions, details.guests)
        refusals += [f"{finding.code}:{finding.subject}" for finding in unwritable]
        blocking.update(unwritable)
        # The first blocker gives the advice, and a full disk may be the cause of the procedure's own findings.
        general = sum(finding.code in {*identity.IDENTITY_CODES, SPLIT_BRAIN} for finding in findings)
        left_out = lease_storage.left_out_findings(cluster, optional)
        findings = (*findings[:general], *unwritable, *findings[general:], *left_out)
    elif refusals:
        # Such a node may be the reason why no target was found for a guest.
        findings += lease_storage.blocking_findings(cluster, holders)
    if steps or refusals:
        findings += _new_findings(write_checks.write_faults(cluster), findings)
    findings = tuple(advise(cluster, findings, planned_task=procedure.name, tolerated=set(findings) - blocking))
    is_ready = bool(steps) and not refusals
    report = PlanReport(
        cluster=cluster.name,
        procedure=procedure.name,
        steps=steps,
        findings=findings,
        accepted=risks.accepted,
        refusals=tuple(refusals),
        confirmation=procedure.confirmation(premise).text,
        diff=details.diff,
        guests=details.guests,
        summary=procedure.summary if premise is None else procedure.detailed_summary(premise),
        idle="" if steps or refusals else idle_reason,
        next_command="" if steps else idle_command,
        impact=(*quorum_gains.describe(gains, cluster), *procedure.impact(premise, cluster)) if is_ready else (),
        packages=details.packages,
        similar_lanes=details.similar_lanes,
        failed_gates=failed_gates,
    )
    if refusals:
        report = replace(report, next_command=explain or procedure.traits.status_command)
        blockers = report.blocking_findings
        if premise is None and not blockers:
            # If every guest is excluded, the findings that exclude them are what blocks the change.
            keys = {(finding.code, finding.subject) for finding in blocking}
            blockers = tuple(finding for finding in findings if (finding.code, finding.subject) in keys)
        down = procedure.special_hosts.presumed_down
        hazards = [finding for finding in power_on_findings(cluster) if finding.subject in down] if down else []
        hint = hint or write_checks.fix_for_rejected_writes(cluster)
        hint = last_line(blockers, {Ending.DEFAULT: hint}, is_refusal=True, hazards=hazards)
    return Planned(procedure, cluster, premise, lanes, report.ending_with(hint), transient, optional)


def _pending_consequences(lane: Lane, cluster: Cluster) -> Sequence[Step]:
    """Return the lane's steps with consequences, from the first one whose effect does not exist yet."""
    steps = (step for step in actions_in(lane.steps) if step.consequences)
    return list(dropwhile(lambda step: step.is_done(cluster), steps))


@if_polled()
def planned_steps(lanes: Sequence[Lane], cluster: Cluster) -> tuple[PlannedStep, ...]:
    """Return the steps of *lanes* as a plan shows them, without the hidden steps that have nothing to do."""
    return tuple(
        planned_step(step, number)
        for number, lane in enumerate(lanes)
        for step in lane.steps
        if not (is_hidden_if_done(step) and step.is_done(cluster))
    )


def planned_step(step: Step, lane: int) -> PlannedStep:
    """Return a step of the lane with this number as a plan shows it."""
    if isinstance(step, DecisionStep):
        return PlannedStep(step.id, step.title, (), step.gate_timeout, lane, False)
    actions = tuple((command.node, command.shown) for command in commands_of(step))
    commands = tuple(f"{node}: {line}" for node, line in actions)
    return PlannedStep(step.id, step.title, commands, step.timeout, lane, step.transfers is not None, actions)


def _blocked_first_steps(lanes: Sequence[Lane], cluster: Cluster) -> list[tuple[Step, Verdict]]:
    """Return each lane's first pending step, with the verdict, if its gate fails and will not be waited for."""
    blocked = []
    for lane in lanes:
        for step in lane.steps:
            with if_polled():
                if step.is_done(cluster):
                    continue
            verdict = first_unmet(step.gate, cluster)
            if not verdict.met and (verdict.final or not step.gate_timeout):
                blocked.append((step, verdict))
            break
    return blocked
