"""``node.power``: read a node's power state, power it off after a typed confirmation, or power it on safely.

A cycle includes a normal power-off with all its checks. The checks for the node's return come first, so that a node is
never powered off only to find that it must stay off.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from pvefleet.cli.change import run_context_for
from pvefleet.cli.consent import parse_accepts, require_confirmation_text
from pvefleet.cli.evidence import power as rules
from pvefleet.cli.evidence import power_off
from pvefleet.cli.evidence.bmc import other_node_names, require_bmc, switch_power
from pvefleet.cli.evidence.power import PowerOutcome, PowerReport
from pvefleet.cli.fleet import Fleet
from pvefleet.cli.registry import view_of
from pvefleet.cli.views.present import present_plan
from pvefleet.core.advice import pvefleet_step
from pvefleet.core.bmc import Bmc, Power, PowerReading
from pvefleet.core.errors import Refused, UsageError
from pvefleet.core.formatting import listed
from pvefleet.core.inventory import NodeEntry
from pvefleet.core.task_call import TaskCall
from pvefleet.engine import journal_copies
from pvefleet.engine.acceptance import Accept, assess_risks, require_valid_accepts
from pvefleet.features.guests import provider_findings, providers
from pvefleet.features.node_power import power_on_checks
from pvefleet.model.cluster import Cluster

_ACTIONS = ("status", "on", "off", "cycle")


def node_power(fleet: Fleet, action: str, *, confirm: str, plan: bool, accept: Sequence[str] = ()) -> PowerReport:
    """Read or switch the power of the target node. *accept* applies only to ``on`` and ``cycle``."""
    if action not in _ACTIONS:
        raise UsageError(f"invalid action {action!r}: the actions of node.power are {listed(_ACTIONS)}")
    if accept and action in ("status", "off"):
        hint = "the action off requires a typed confirmation instead; --plan shows the text"
        raise UsageError("--accept only applies to the actions on and cycle", hint=hint)
    (entry,) = fleet.targets
    if action == "off":
        return _power_off(fleet, entry, confirm=confirm, plan=plan)
    status = _read_status(fleet, entry)
    if action == "status":
        return status
    accepts = parse_accepts(accept)
    if action == "cycle":
        return _cycle(fleet, entry, status, accepts, confirm=confirm, plan=plan)
    if status.power is Power.ON:
        return replace(status, outcome=PowerOutcome.ALREADY_ON)
    report, _ = _check_return(fleet, entry, status, accepts, PowerOutcome.WOULD_ON)
    if plan:
        return report
    present_plan(report, view_of)
    _refuse_if_blocked(report)
    _confirm_power_on(fleet, entry, confirm)
    # Check again: the operator may have taken an hour to answer.
    report, cluster = _check_return(fleet, entry, status, accepts, PowerOutcome.WOULD_ON)
    _refuse_if_blocked(report)
    return _switch(fleet, entry, require_bmc(fleet, entry), report, cluster, Power.ON)


def _check_return(
    fleet: Fleet, entry: NodeEntry, status: PowerReport, accepts: Sequence[Accept], outcome: PowerOutcome
) -> tuple[PowerReport, Cluster]:
    """Return the plan to power a node on, and the facts on which it is based."""
    cluster = fleet.facts(*power_on_checks.READS)
    findings = (
        *status.findings,
        *power_on_checks.power_on_findings(cluster, entry, journal_copies.read_runs(run_context_for(fleet))),
    )
    acceptance = assess_risks(findings, accepts, always=power_on_checks.BLOCKING_CODES)
    require_valid_accepts(acceptance)
    report = replace(
        status,
        outcome=outcome,
        guests=rules.guests_of(cluster, entry),
        confirmation=entry.name,
        findings=findings,
        refusals=tuple(f"{finding.code}:{finding.subject}" for finding in acceptance.blocking),
        accepted=acceptance.accepted,
    )
    return report, cluster


def _cycle(
    fleet: Fleet, entry: NodeEntry, status: PowerReport, accepts: Sequence[Accept], *, confirm: str, plan: bool
) -> PowerReport:
    report, cluster = _check_return(fleet, entry, status, accepts, PowerOutcome.WOULD_CYCLE)
    if plan:
        off_report = _power_off(fleet, entry, confirm="", plan=True)
        return replace(
            report,
            readings=off_report.readings,
            member=off_report.member,
            note=off_report.note,
            confirmation=off_report.confirmation or entry.name,
            findings=tuple(dict.fromkeys((*off_report.findings, *report.findings))),
        )
    if report.refusals:
        present_plan(report, view_of)
        _refuse_if_blocked(report)
    off_report = _power_off(fleet, entry, confirm=confirm, plan=False)
    if off_report.outcome is PowerOutcome.ALREADY:
        _confirm_power_on(fleet, entry, confirm)
    elif off_report.outcome is not PowerOutcome.OFF:
        return off_report
    report = replace(report, readings=off_report.readings)
    return _switch(fleet, entry, require_bmc(fleet, entry), report, cluster, Power.ON)


def _refuse_if_blocked(report: PowerReport) -> None:
    """Raise Refused if a finding blocks the plan."""
    blockers = [finding for finding in report.findings if f"{finding.code}:{finding.subject}" in report.refusals]
    if blockers:
        raise Refused(f"refused, no changes were made: {blockers[0].message}", hint=blockers[0].advice)


def _confirm_power_on(fleet: Fleet, entry: NodeEntry, confirm: str) -> None:
    require_confirmation_text(entry.name, f"power on {entry.name}", confirm=confirm, environment=fleet.environment)


def _switch(
    fleet: Fleet, entry: NodeEntry, bmc: Bmc, plan: PowerReport, cluster: Cluster, wanted: Power
) -> PowerReport:
    """Carry out the *plan*, and return it with the outcome."""
    accepted = "".join(f"; accepted {risk.code}:{risk.subject}: {risk.reason}" for risk in plan.accepted)
    result = switch_power(fleet, entry, bmc, cluster, wanted, log_suffix=accepted)
    readings = (*plan.readings, *result.readings)
    return replace(plan, outcome=result.outcome, readings=readings, confirmation="", note=result.note)


def _read_status(fleet: Fleet, entry: NodeEntry) -> PowerReport:
    bmc = require_bmc(fleet, entry)
    with fleet.waits.waiting_for([f"the BMC of {entry.name}"]):
        reading = bmc.status()
    findings = tuple(rules.power_off_findings(entry, reading, (), other_nodes=other_node_names(fleet, entry)))
    return PowerReport(
        fleet.cluster, entry.name, entry.pve_name, bmc.where, PowerOutcome.READ, (reading,), findings=findings
    )


def _power_off(fleet: Fleet, entry: NodeEntry, *, confirm: str, plan: bool) -> PowerReport:
    bmc, environment = require_bmc(fleet, entry), fleet.environment
    first_reading = bmc.status()
    cluster = fleet.facts(*providers.READS)
    if first_reading.power is Power.OFF:
        power_off.wait_between_readings(first_reading, clock=environment.monotonic, pause=environment.pause)
    report = _plan_power_off(
        fleet, entry, bmc, cluster, (first_reading, power_off.read_power(bmc, environment.monotonic))
    )
    if plan or report.outcome is PowerOutcome.ALREADY:
        return report
    present_plan(report, view_of)
    blockers = [finding for finding in report.findings if not finding.acceptable]
    if blockers:
        raise Refused(f"refused, no changes were made: {blockers[0].message}", hint=blockers[0].advice)
    require_confirmation_text(report.confirmation, f"power off {entry.name}", confirm=confirm, environment=environment)
    if not confirm:
        cluster = fleet.facts(*providers.READS)
        _refuse_if_needed_again(entry, cluster, report.confirmation)
    return _switch(fleet, entry, bmc, report, cluster, Power.OFF)


def _refuse_if_needed_again(entry: NodeEntry, cluster: Cluster, confirmed: str) -> None:
    """Raise Refused if the node has rejoined, or has become necessary for quorum, while the prompt was open."""
    viewers, needed = rules.quorate_viewers(cluster, entry), _quorum_loss_reason(cluster, entry)
    if rules.power_off_confirmation(entry, viewers, needed) not in (confirmed, entry.name):
        raise Refused(
            f"refused, no changes were made: the cluster has changed while the prompt was open, "
            f"and {entry.name} is {'needed for quorum' if needed else 'a quorate member'} now",
            hint=pvefleet_step("check the cluster", TaskCall("cluster.status")),
        )


def _quorum_loss_reason(cluster: Cluster, entry: NodeEntry) -> str:
    if not rules.quorate_viewers(cluster, entry):
        return ""
    if reason := rules.quorum_loss_reason(cluster, entry):
        return reason
    # The QNetd server may go down with the node.
    nodes = (entry.name,)
    findings = provider_findings.planned_quorum_findings(cluster, providers.outage_of(cluster, nodes=nodes), nodes)
    return next((finding.message for finding in findings), "")


def _plan_power_off(
    fleet: Fleet, entry: NodeEntry, bmc: Bmc, cluster: Cluster, readings: tuple[PowerReading, ...]
) -> PowerReport:
    viewers, needed_for_quorum = rules.quorate_viewers(cluster, entry), _quorum_loss_reason(cluster, entry)
    findings = tuple(
        rules.power_off_findings(
            entry,
            readings[-1],
            viewers,
            other_nodes=other_node_names(fleet, entry),
            needed=needed_for_quorum,
            run=_open_run_on(fleet, entry),
        )
    )
    already_off = (
        power_off.is_power_confirmed(list(readings), Power.OFF)
        and not viewers
        and all(finding.acceptable for finding in findings)
    )
    if not already_off:
        findings += tuple(provider_findings.power_off_findings(cluster, entry.name))
    return PowerReport(
        cluster=fleet.cluster,
        node=entry.name,
        pve_name=entry.pve_name,
        bmc=bmc.where,
        outcome=PowerOutcome.ALREADY if already_off else PowerOutcome.WOULD,
        readings=readings,
        member=viewers,
        guests=rules.guests_of(cluster, entry),
        confirmation="" if already_off else rules.power_off_confirmation(entry, viewers, needed_for_quorum),
        note=""
        if cluster.responding_nodes
        else f"no node could be read, so it is unknown whether {entry.name} is a cluster member",
        findings=findings,
    )


def _open_run_on(fleet: Fleet, entry: NodeEntry) -> str:
    """Return the ID of the open run that includes the node, or an empty string. Reads local and remote journals."""
    known = journal_copies.read_runs(run_context_for(fleet))
    changes = (run for run in known.runs if not (run.closed or run.is_runbook))
    return next((run.header.id for run in changes if entry.name in run.header.nodes), "")
