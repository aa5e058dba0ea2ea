"""``node.power on`` and ``cycle``: power a node on only if its return is safe.

A cycle includes a normal power-off with all its checks. The checks for the node's return come first, so that a node is
never powered off only to find that it must stay off.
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
from pvefleet.power.command import power as read_or_power_off
from pvefleet.views.present import present_plan

_ACTIONS = ("status", "on", "off", "cycle")


def power(fleet: Fleet, action: str, *, confirm: str, plan: bool, accept: Sequence[str] = ()) -> PowerReport:
    """Read or switch the power of the target node. *accept* applies only to ``on`` and ``cycle``."""
    if action not in _ACTIONS:
        raise UsageError(f"invalid action {action!r}: the actions of node.power are {listed(_ACTIONS)}")
    if action in ("status", "off"):
        if accept:
            hint = "the action off requires a typed confirmation instead; --plan shows the text"
            raise UsageError("--accept only applies to the actions on and cycle", hint=hint)
        return read_or_power_off(fleet, action, confirm=confirm, plan=plan)
    (entry,) = fleet.targets
    status = read_or_power_off(fleet, "status", confirm="", plan=False)
    accepts = read_accepts(accept)
    if action == "cycle":
        return _cycle(fleet, entry, status, accepts, confirm=confirm, plan=plan)
    if status.power is Power.ON:
        return replace(status, outcome=PowerOutcome.ALREADY_ON)
    checked = _judged(fleet, entry, status, accepts, PowerOutcome.WOULD_ON)
    if plan:
        return checked.report
    present_plan(checked.report, view_of)
    _require(checked.report)
    _ask(fleet, entry, confirm)
    # Check again: the operator may have taken an hour to answer.
    checked = _judged(fleet, entry, status, accepts, PowerOutcome.WOULD_ON)
    _require(checked.report)
    return _switch_on(fleet, entry, checked)


@dataclass(frozen=True, slots=True)
class _Judged:
    """A plan to power a node on, and the facts on which it is based."""

    report: PowerReport
    facts: ClusterFacts


def _judged(
    fleet: Fleet, entry: NodeEntry, first: PowerReport, accepts: Sequence[Accept], outcome: PowerOutcome
) -> _Judged:
    facts = fleet.facts(*returning.READS)
    findings = (*first.findings, *returning.return_findings(facts, entry, copies.look(site_of(fleet))))
    acceptance = weigh(findings, accepts, always=returning.REFUSING)
    require_fit(acceptance)
    report = replace(
        first,
        outcome=outcome,
        guests=rules.guests_of(facts, entry),
        confirmation=entry.name,
        findings=findings,
        refusals=tuple(f"{finding.code}:{finding.subject}" for finding in acceptance.refusing),
        accepted=acceptance.taken,
    )
    return _Judged(report, facts)


def _cycle(
    fleet: Fleet, entry: NodeEntry, first: PowerReport, accepts: Sequence[Accept], *, confirm: str, plan: bool
) -> PowerReport:
    checked = _judged(fleet, entry, first, accepts, PowerOutcome.WOULD_CYCLE)
    if plan:
        off_report = read_or_power_off(fleet, "off", confirm="", plan=True)
        return replace(
            checked.report,
            readings=off_report.readings,
            member=off_report.member,
            note=off_report.note,
            confirmation=off_report.confirmation or entry.name,
            findings=tuple(dict.fromkeys((*off_report.findings, *checked.report.findings))),
        )
    if checked.report.refusals:
        present_plan(checked.report, view_of)
        _require(checked.report)
    off_report = read_or_power_off(fleet, "off", confirm=confirm, plan=False)
    if off_report.outcome is PowerOutcome.ALREADY:
        _ask(fleet, entry, confirm)
    elif off_report.outcome is not PowerOutcome.OFF:
        return off_report
    return _switch_on(fleet, entry, replace(checked, report=replace(checked.report, readings=off_report.readings)))


def _require(report: PowerReport) -> None:
    """Raise Refused if a finding blocks the plan."""
    blockers = [finding for finding in report.findings if f"{finding.code}:{finding.subject}" in report.refusals]
    if blockers:
        raise Refused(f"refused, no changes were made: {blockers[0].message}", hint=blockers[0].fix)


def _ask(fleet: Fleet, entry: NodeEntry, confirm: str) -> None:
    typed_text(entry.name, f"power on {entry.name}", confirm=confirm, environment=fleet.environment)


def _switch_on(fleet: Fleet, entry: NodeEntry, found: _Judged) -> PowerReport:
    report, facts, environment = found.report, found.facts, fleet.environment
    accepted_text = "".join(f"; accepted {risk.code}:{risk.subject}: {risk.reason}" for risk in report.accepted)
    leave_note(fleet, facts, entry.name, f"powering on {entry.pve_name} through its BMC{accepted_text}")
    bmc = known_bmc(fleet, entry)
    result = power_off.watched(bmc, bmc.on, Power.ON, clock=environment.monotonic, pause=environment.pause)
    leave_note(fleet, facts, entry.name, f"powering on {entry.pve_name}: {result.outcome.value}")
    readings = (*report.readings, *result.readings)
    return replace(report, outcome=result.outcome, readings=readings, confirmation="", note=result.note)
