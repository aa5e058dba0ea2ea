"""Build the report of ``node.why`` from the facts and the outages."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from math import inf

from pvefleet.core.bmc import Power
from pvefleet.core.errors import ExitCode
from pvefleet.core.finding import Finding
from pvefleet.core.findings.node import NODE_DOWN, UNREACHABLE_BUT_MEMBER
from pvefleet.core.formatting import span
from pvefleet.core.task_call import TaskCall
from pvefleet.features.diagnosis.reboot_cause.guests import missing_guests
from pvefleet.features.diagnosis.reboot_cause.outage import Outage
from pvefleet.features.diagnosis.reboot_cause.report import (
    Advice,
    Cause,
    EndedBoot,
    MissingGuest,
    NodeState,
    RebootCauseReport,
)
from pvefleet.features.diagnosis.reboot_cause.timeline import build_timeline
from pvefleet.features.diagnosis.reboot_cause.verdict import Recorders, judge
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.outages import guest_outages
from pvefleet.model.node import ClusterNode
from pvefleet.model.nodes.unreachable import unreachable_node_findings
from pvefleet.model.replicas.unreplicated import protection_fix

_RECENT_SECONDS = 7 * 86400
"""An older outage no longer affects the exit code."""
_POWER = {
    Power.OFF: "; its BMC reports that the power is off",
    Power.ON: "; its BMC reports that the power is on",
    Power.UNKNOWN: "",
}


@dataclass(frozen=True, slots=True)
class Investigation:
    """Everything that was read about a node's outages. See :class:`RebootCauseReport` for the fields."""

    outages: tuple[Outage, ...]
    recorders: Recorders
    power: Power
    unread: tuple[str, ...]
    notes: tuple[str, ...]


def node_state(cluster: Cluster, node: ClusterNode) -> tuple[NodeState, Finding | None]:
    """Return the state of *node*, with the finding of ``cluster.status`` if the node was not read."""
    findings = unreachable_node_findings(cluster, cluster.membership)
    finding = next((finding for finding in findings if finding.subject == node.name), None)
    if finding is None:
        return NodeState.UP, None
    return NodeState.DOWN if finding.code == NODE_DOWN else NodeState.UNREACHABLE, finding


def build_report(
    cluster: Cluster, node: ClusterNode, investigation: Investigation, *, selected: int
) -> RebootCauseReport:
    """Return the report, with a verdict and a timeline for each outage."""
    state, finding = node_state(cluster, node)
    machine, outages = node.machine.or_none, investigation.outages
    next_failures = (inf, *(outage.since for outage in outages))
    boots = tuple(
        _ended_boot(cluster, outage, investigation.recorders, until)
        for outage, until in zip(outages, next_failures, strict=False)
    )
    guests: tuple[MissingGuest, ...] | None
    guests, guest_note = None, f"{node.name} could not be read, and its guests may still be running"
    if state is not NodeState.UNREACHABLE:
        guests, guest_note = missing_guests(cluster, node)
    unread = [*investigation.unread]
    unread += [f"the journal of {peer.name}: {peer.error}" for peer in cluster.nodes if peer.error and peer is not node]
    if finding:
        status = finding.message + _POWER[investigation.power]
        code = ExitCode.CRITICAL if cluster.responding_nodes else ExitCode.NO_NODE_READ
    else:
        uptime = outages[0].now - outages[0].until if outages else machine.uptime if machine else None
        status = f"{node.name} is up" + ("" if uptime is None else f" and booted {span(max(0.0, uptime))} ago")
        if machine is None:
            unread.append(f"the boot time of {node.name}")
        is_recent = uptime is None or uptime <= _RECENT_SECONDS
        is_unexpected = any(boot.ended and boot.verdict.cause is not Cause.SHUTDOWN for boot in boots[:1])
        is_unexpected |= any(outage.early_departure for outage in outages[:1])
        code = (
            ExitCode.WARNING if unread or guests is None or (is_recent and (is_unexpected or guests)) else ExitCode.OK
        )
    return RebootCauseReport(
        cluster=cluster.name,
        taken_at=cluster.taken_at,
        node=node.name,
        state=state,
        status=status,
        power=investigation.power,
        boots=boots,
        selected=selected,
        guests=guests,
        guest_note=guest_note,
        unread=tuple(unread),
        notes=investigation.notes,
        next=tuple(_next_steps(cluster, node.name, state, finding, guests or ())),
        findings=(finding,) if finding and state is NodeState.UNREACHABLE else (),
        exit_code=code,
    )


def _ended_boot(cluster: Cluster, outage: Outage, recorders: Recorders, next_failure: float) -> EndedBoot:
    verdict, boot = judge(outage, recorders), outage.boot
    return EndedBoot(
        number=outage.number,
        boot_id=boot.id if boot else "",
        started=outage.started if boot else None,
        ended=outage.ended,
        back_at=outage.back_at,
        verdict=verdict,
        timeline=build_timeline(outage, verdict),
        guests=guest_outages(cluster, outage.node, outage.ended, next_failure) if outage.ended else (),
    )


def _next_steps(
    cluster: Cluster, node: str, state: NodeState, finding: Finding | None, guests: Sequence[MissingGuest]
) -> Iterator[Advice]:
    if state is NodeState.DOWN:
        yield Advice("Confirm that the node is down and not only isolated", TaskCall("node.evidence", node))
        if protection := protection_fix(cluster, node):
            steps = NODE_DOWN.finding(node, "", fix=protection).advice
            yield from (Advice(step.sentence.rstrip(".:"), step.command) for step in steps)
        if any(guest.node == node and not guest.ha_managed for guest in guests):
            yield Advice("Then start its guests on other nodes", TaskCall("guest.failover", node, "--plan"))
    if finding and finding.code == UNREACHABLE_BUT_MEMBER:
        yield Advice(
            f"{node} has not gone down. Corosync runs from memory and survives a failed system disk, so look for I/O "
            "errors and hung tasks on the console before you reset the node"
        )
    if any(guest.ha_managed for guest in guests):
        yield Advice("HA starts its own resources. Check their state", TaskCall("ha.status"))
    manual = (guest for guest in guests if not guest.ha_managed)
    if startable := [str(guest.vmid) for guest in manual if state is NodeState.UP or guest.node != node]:
        yield Advice("Start the guests", TaskCall("guest.start", ",".join(startable), "--was-running"))
