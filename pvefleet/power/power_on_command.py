"""``node.power on`` and ``cycle``: a node comes back only where it can do no harm.

A cycle passes all that a cut has to pass, by being one, after all that speaks against the node's return was looked at:
it is not switched off to find that it has to stay so.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

from pvefleet.app.change import site_of
from pvefleet.app.consent import read_accepts, typed_text
from pvefleet.app.registry import view_of
from pvefleet.core.bmc import Power
from pvefleet.core.errors import Refused, UsageError
from pvefleet.core.formatting import listed
from pvefleet.core.inventory import NodeEntry
from pvefleet.engine import copies
from pvefleet.engine.acceptance import Accept, require_fit, weigh
from pvefleet.evidence import power as rules
from pvefleet.evidence import power_off, returning
from pvefleet.evidence.bmc import known_bmc
from pvefleet.evidence.power import PowerOutcome, PowerReport
from pvefleet.evidence.power_note import leave_note
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.fleet.fleet import Fleet
from pvefleet.power.command import power as read_or_cut
from pvefleet.views.present import present_plan

_ACTIONS = ("status", "on", "off", "cycle")


def power(fleet: Fleet, action: str, *, confirm: str, plan: bool, accept: Sequence[str] = ()) -> PowerReport:
    """Read or switch the power of the one target; *accept* is for those actions by which it comes back."""
    if action not in _ACTIONS:
        raise UsageError(f"invalid action {action!r}: the actions of node.power are {listed(_ACTIONS)}")
    if action in ("status", "off"):
        if accept:
            hint = "the action off requires a typed confirmation instead; --plan shows the text"
            raise UsageError("--accept only applies to the actions on and cycle", hint=hint)
        return read_or_cut(fleet, action, confirm=confirm, plan=plan)
    (entry,) = fleet.targets
    first = read_or_cut(fleet, "status", confirm="", plan=False)
    accepts = read_accepts(accept)
    if action == "cycle":
        return _cycle(fleet, entry, first, accepts, confirm=confirm, plan=plan)
    if first.power is Power.ON:
        return replace(first, outcome=PowerOutcome.ALREADY_ON)
    found = _judged(fleet, entry, first, accepts, PowerOutcome.WOULD_ON)
    if plan:
        return found.report
    present_plan(found.report, view_of)
    _require(found.report)
    _ask(fleet, entry, confirm)
    # Whoever was asked may have taken an hour to answer.
    found = _judged(fleet, entry, first, accepts, PowerOutcome.WOULD_ON)
    _require(found.report)
    return _switch_on(fleet, entry, found)


@dataclass(frozen=True, slots=True)
class _Judged:
    """A plan to switch a node on, and what it rests on."""

    report: PowerReport
    facts: ClusterFacts


def _judged(
    fleet: Fleet, entry: NodeEntry, first: PowerReport, accepts: Sequence[Accept], outcome: PowerOutcome
) -> _Judged:
    facts = fleet.facts(*returning.READS)
    found = (*first.findings, *returning.return_findings(facts, entry, copies.look(site_of(fleet))))
    weighed = weigh(found, accepts, always=returning.REFUSING)
    require_fit(weighed)
    report = replace(
        first,
        outcome=outcome,
        guests=rules.guests_of(facts, entry),
        confirmation=entry.name,
        findings=found,
        refusals=tuple(f"{one.code}:{one.subject}" for one in weighed.refusing),
        accepted=weighed.taken,
    )
    return _Judged(report, facts)


def _cycle(
    fleet: Fleet, entry: NodeEntry, first: PowerReport, accepts: Sequence[Accept], *, confirm: str, plan: bool
) -> PowerReport:
    found = _judged(fleet, entry, first, accepts, PowerOutcome.WOULD_CYCLE)
    if plan:
        cut = read_or_cut(fleet, "off", confirm="", plan=True)
        return replace(
            found.report,
            readings=cut.readings,
            member=cut.member,
            note=cut.note,
            confirmation=cut.confirmation or entry.name,
            findings=tuple(dict.fromkeys((*cut.findings, *found.report.findings))),
        )
    if found.report.refusals:
        present_plan(found.report, view_of)
        _require(found.report)
    cut = read_or_cut(fleet, "off", confirm=confirm, plan=False)
    if cut.outcome is PowerOutcome.ALREADY:
        _ask(fleet, entry, confirm)
    elif cut.outcome is not PowerOutcome.OFF:
        return cut
    return _switch_on(fleet, entry, replace(found, report=replace(found.report, readings=cut.readings)))


def _require(report: PowerReport) -> None:
    """Raise Refused where something stands in the way."""
    against = [one for one in report.findings if f"{one.code}:{one.subject}" in report.refusals]
    if against:
        raise Refused(f"refused, no changes were made: {against[0].message}", hint=against[0].fix)


def _ask(fleet: Fleet, entry: NodeEntry, confirm: str) -> None:
    typed_text(entry.name, f"power on {entry.name}", confirm=confirm, environment=fleet.environment)


def _switch_on(fleet: Fleet, entry: NodeEntry, found: _Judged) -> PowerReport:
    report, facts, environment = found.report, found.facts, fleet.environment
    stated = "".join(f"; accepted {one.code}:{one.subject}: {one.reason}" for one in report.accepted)
    leave_note(fleet, facts, entry.name, f"powering on {entry.pve_name} through its BMC{stated}")
    bmc = known_bmc(fleet, entry)
    done = power_off.watched(bmc, bmc.on, Power.ON, clock=environment.monotonic, pause=environment.pause)
    leave_note(fleet, facts, entry.name, f"powering on {entry.pve_name}: {done.outcome.value}")
    readings = (*report.readings, *done.readings)
    return replace(report, outcome=done.outcome, readings=readings, confirmation="", note=done.note)
