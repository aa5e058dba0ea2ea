"""``node.power status`` and ``off``: read a node's power state, or power it off after a typed confirmation."""

from __future__ import annotations

from dataclasses import replace

from pvefleet.app.change import run_context_for
from pvefleet.app.consent import require_confirmation_text
from pvefleet.app.registry import view_of
from pvefleet.core.advice import AdviceLine
from pvefleet.core.bmc import Bmc, Power, PowerReading
from pvefleet.core.errors import Refused, UsageError
from pvefleet.core.inventory import NodeEntry
from pvefleet.engine import journal_copies
from pvefleet.evidence import power as rules
from pvefleet.evidence import power_off
from pvefleet.evidence.bmc import require_bmc
from pvefleet.evidence.power import PowerOutcome, PowerReport
from pvefleet.evidence.power_log import log_power_action
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.fleet.fleet import Fleet
from pvefleet.views.present import present_plan

_ACTIONS = ("status", "off")


def read_or_power_off(fleet: Fleet, action: str, *, confirm: str, plan: bool) -> PowerReport:
    """Read the power state of the target node, or power it off. *action* is ``status`` or ``off``."""
    if action not in _ACTIONS:
        raise UsageError(f"invalid action {action!r}: node.power accepts {' or '.join(_ACTIONS)}")
    (entry,) = fleet.targets
    bmc = require_bmc(fleet, entry)
    if action == "status":
        with fleet.waits.waiting_for([f"the BMC of {entry.name}"]):
            reading = bmc.status()
        findings = tuple(rules.power_off_findings(entry, reading, ()))
        return PowerReport(
            fleet.cluster, entry.name, entry.pve_name, bmc.where, PowerOutcome.READ, (reading,), findings=findings
        )
    return _power_off(fleet, entry, bmc, confirm=confirm, plan=plan)


def _power_off(fleet: Fleet, entry: NodeEntry, bmc: Bmc, *, confirm: str, plan: bool) -> PowerReport:
    first_reading = bmc.status()
    facts = fleet.facts()
    if first_reading.power is Power.OFF:
        power_off.wait_between_readings(first_reading, clock=fleet.environment.monotonic, pause=fleet.environment.pause)
    report = _plan_power_off(
        fleet, entry, bmc, facts, (first_reading, power_off.read_power(bmc, fleet.environment.monotonic))
    )
    if plan or report.outcome is PowerOutcome.ALREADY:
        return report
    present_plan(report, view_of)
    blockers = [finding for finding in report.findings if not finding.acceptable]
    if blockers:
        raise Refused(f"refused, no changes were made: {blockers[0].message}", hint=AdviceLine(*blockers[0].advice))
    environment = fleet.environment
    require_confirmation_text(report.confirmation, f"power off {entry.name}", confirm=confirm, environment=environment)
    log_power_action(fleet, facts, entry.name, f"powering off {entry.pve_name} through its BMC")
    result = power_off.power_off(bmc, clock=environment.monotonic, pause=environment.pause)
    log_power_action(fleet, facts, entry.name, f"powering off {entry.pve_name}: {result.outcome.value}")
    readings = (*report.readings, *result.readings)
    return replace(report, outcome=result.outcome, readings=readings, confirmation="", note=result.note)


def _plan_power_off(
    fleet: Fleet, entry: NodeEntry, bmc: Bmc, facts: ClusterFacts, readings: tuple[PowerReading, ...]
) -> PowerReport:
    viewers, needed_for_quorum = rules.quorate_viewers(facts, entry), rules.quorum_loss_reason(facts, entry)
    findings = tuple(
        rules.power_off_findings(entry, readings[-1], viewers, needed=needed_for_quorum, run=_open_run_on(fleet, entry))
    )
    already_off = (
        power_off.is_confirmed_off(list(readings)) and not viewers and all(finding.acceptable for finding in findings)
    )
    return PowerReport(
        cluster=fleet.cluster,
        node=entry.name,
        pve_name=entry.pve_name,
        bmc=bmc.where,
        outcome=PowerOutcome.ALREADY if already_off else PowerOutcome.WOULD,
        readings=readings,
        member=viewers,
        guests=rules.guests_of(facts, entry),
        confirmation="" if already_off else rules.power_off_confirmation(entry, viewers, needed_for_quorum),
        note=""
        if facts.responding_nodes
        else f"no node could be read, so it is unknown whether {entry.name} is a cluster member",
        findings=findings,
    )


def _open_run_on(fleet: Fleet, entry: NodeEntry) -> str:
    """Return the ID of the open run that includes the node, or an empty string. Reads local and remote journals."""
    known = journal_copies.read_runs(run_context_for(fleet))
    changes = (run for run in known.runs if not (run.closed or run.is_runbook))
    return next((run.header.id for run in changes if entry.name in run.header.nodes), "")
