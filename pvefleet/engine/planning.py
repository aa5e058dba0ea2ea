"""From a procedure to a plan: facts, findings, accepted risks, steps, and whether it would be let through."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

from pvefleet.cluster import identity
from pvefleet.cluster.run import PlannedStep, PlanReport
from pvefleet.cluster.unread_sources import plan_findings
from pvefleet.cluster.verdict import Verdict, first_unmet
from pvefleet.core.errors import Refused, UsageError
from pvefleet.core.finding import Finding
from pvefleet.core.program import PROGRAM
from pvefleet.engine.acceptance import Accept, require_fit, weigh
from pvefleet.engine.observations import Looks
from pvefleet.engine.procedure import Lane, NothingToDo, Procedure, SafetyCritical, Step
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.findings.output import REQUIRED_SOURCE_UNREAD, SAFETY_SOURCE_UNREAD

_PATIENCE = 4.0
"""Seconds for which a plan waits for what may come right by itself: a link that missed an answer is back by then."""
_PAUSE = 0.5
_UNREAD = (REQUIRED_SOURCE_UNREAD, SAFETY_SOURCE_UNREAD)


@dataclass(frozen=True, slots=True)
class Planned:
    """A procedure with all that was decided before consent.

    Attributes:
        procedure: with the accepted risks in it.
        premise: None where it could not be stated; then there are no lanes either.
        passing: is it refused for nothing but what may come right by itself?
    """

    procedure: Procedure[Any]
    facts: ClusterFacts
    premise: Any
    lanes: tuple[Lane, ...]
    report: PlanReport
    passing: bool = False


def about(procedure: Procedure[Any], facts: ClusterFacts, accepts: Sequence[Accept]) -> tuple[Accept, ...]:
    """Return those of *accepts* that are about *procedure*, where they were given for several changes."""
    findings = _findings(procedure, facts)
    return tuple(one for one in accepts if any(one.covers(finding) for finding in findings))


def _findings(procedure: Procedure[Any], facts: ClusterFacts) -> tuple[Finding, ...]:
    """Return the procedure's findings, with the timeouts that block it before them and other timeouts after them."""
    for_safety = [path for path in procedure.depends_on if isinstance(path, SafetyCritical)]
    for_safety += procedure.safety_depends_on
    unread = partial(plan_findings, facts, required=procedure.depends_on, for_safety=for_safety)
    try:
        own = tuple(procedure.findings(facts))
    except (Refused, UsageError) as error:
        # An error such as "no such guest" proves nothing while the list of guests is unread.
        if blocking := next((finding for finding in unread(()) if finding.code in _UNREAD), None):
            raise Refused(
                f"refused, no changes were made: {blocking.message}", hint=f"{PROGRAM} cluster.check"
            ) from error
        raise
    found = tuple(unread(own))
    blocking_findings = [finding for finding in found if finding.code in _UNREAD]
    return (*blocking_findings, *own, *(finding for finding in found if finding.code not in _UNREAD))


def plan_calmly(procedure: Procedure[Any], facts: ClusterFacts, accepts: Sequence[Accept], looks: Looks) -> Planned:
    """Return the plan that is made of *facts*, or of new ones where it is only refused for what may pass."""
    time = looks.site.time
    end = time.monotonic() + _PATIENCE
    planned = plan(procedure, facts, accepts)
    while planned.passing and time.monotonic() < end:
        time.pause(_PAUSE)
        planned = plan(procedure, looks.new(procedure.reads), accepts)
    return planned


def plan(procedure: Procedure[Any], facts: ClusterFacts, accepts: Sequence[Accept]) -> Planned:
    """Return the plan that *procedure* makes of *facts*; raise UsageError for an accept that does not fit."""
    findings = (*identity.identity_findings(facts), *_findings(procedure, facts))
    weighed = weigh(findings, accepts, always=identity.CODES)
    require_fit(weighed)
    # What speaks against one guest keeps that guest, and never the others.
    refusals = [f"{one.code}:{one.subject}" for one in weighed.refusing if one.code not in procedure.per_guest_codes]
    if hasattr(procedure, "accepted"):
        keys = tuple(sorted(f"{risk.code}:{risk.subject}" for risk in weighed.taken))
        procedure = replace(procedure, accepted=keys)  # type: ignore[type-var]
    premise: Any = None
    lanes: tuple[Lane, ...] = ()
    idle, way_out = (
        procedure.nothing_to_do_reason,
        f"{PROGRAM} explain {refusals[0].partition(':')[0]}" if refusals else "",
    )
    try:
        premise = procedure.premise(facts)
        lanes = tuple(procedure.lanes(premise))
    except NothingToDo as nothing:
        idle = nothing.message
    except Refused as refused:
        refusals.append(refused.message)
        way_out = way_out or refused.hint
    # A source that timed out once may answer on the next poll.
    passing = any(finding.code in _UNREAD for finding in weighed.refusing)
    if not refusals:
        shut = _first_gates(lanes, facts)
        # Where each lane is a matter of its own, one that cannot begin keeps no other from it.
        if shut and (procedure.stops_all or len(shut) >= sum(not lane.final for lane in lanes)):
            refusals = [f"{step.id}: {verdict.why}" for step, verdict in shut]
            passing = not any(verdict.final for _, verdict in shut)
    steps = planned_steps(lanes, facts)
    if not refusals and all(first_unmet(step.done, facts).met for lane in lanes for step in lane.steps):
        steps = ()
    report = PlanReport(
        cluster=facts.cluster,
        procedure=procedure.name,
        steps=steps,
        findings=findings,
        accepted=weighed.taken,
        refusals=tuple(refusals),
        confirmation=procedure.confirmation if premise is None else procedure.confirmation_text(premise),
        diff=() if premise is None else procedure.diff(premise),
        guests=procedure.guest_moves(facts),
        summary=procedure.summary if premise is None else procedure.summary_of(premise),
        idle="" if steps or refusals else idle,
        next_command=(way_out or procedure.status_command) if refusals else "" if steps else procedure.next_command,
        impact=procedure.impact(premise, facts) if steps and not refusals else (),
    )
    return Planned(procedure, facts, premise, lanes, report, passing)


def planned_steps(lanes: Sequence[Lane], facts: ClusterFacts) -> tuple[PlannedStep, ...]:
    """Return the steps of *lanes* as a plan shows them; those that mend only where there is something to mend."""
    return tuple(
        PlannedStep(step.id, step.title, tuple(f"{one.node}: {one.shown}" for one in step.act), step.timeout, number)
        for number, lane in enumerate(lanes)
        for step in lane.steps
        if not (step.is_cleanup and first_unmet(step.done, facts).met)
    )


def _first_gates(lanes: Sequence[Lane], facts: ClusterFacts) -> list[tuple[Step, Verdict]]:
    """Return lanes' first steps that are not done yet and could not act, now or within their patience, and why."""
    shut = []
    for lane in lanes:
        for step in lane.steps:
            if first_unmet(step.done, facts).met:
                continue
            verdict = first_unmet(step.gate, facts)
            if not verdict.met and (verdict.final or not step.gate_timeout):
                shut.append((step, verdict))
            break
    return shut
