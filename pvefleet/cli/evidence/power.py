"""The report of ``node.power``, the pre-checks for a power-off, and its confirmation text.

The pre-checks for a power-on are in :mod:`pvefleet.features.node_power.power_on_checks`.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from dataclasses import dataclass
from enum import StrEnum

from pvefleet.core.bmc import Power, PowerReading
from pvefleet.core.errors import ExitCode
from pvefleet.core.finding import Finding
from pvefleet.core.findings.evidence import (
    BMC_OF_ANOTHER_SERVER,
    POWER_OFF_LOSES_QUORUM,
    POWER_OFF_OF_QUORATE_MEMBER,
    RUN_IN_PROGRESS_ON_NODE,
)
from pvefleet.core.inventory import NodeEntry
from pvefleet.engine.reports.runs import TakenRisk
from pvefleet.model.cluster import Cluster
from pvefleet.model.evidence.checks import is_other_servers_bmc
from pvefleet.model.quorum import votes


class PowerOutcome(StrEnum):
    """The outcome of ``node.power``."""

    READ = "read"
    """Only the power state was requested."""
    WOULD = "would"
    """A plan: the node would be powered off after confirmation."""
    ALREADY = "already"
    """The BMC reported "off" twice before anything was done."""
    OFF = "off"
    """The node was powered off, and the BMC then reported "off" twice."""
    STILL_ON = "still-on"
    """The BMC accepted the command, but the node is still on."""
    NOT_PROVEN = "not-proven"
    """The command was sent, but the resulting power state could not be read."""
    WOULD_ON = "would-on"
    """A plan: the node would be powered on after confirmation."""
    WOULD_CYCLE = "would-cycle"
    """A plan: the node would be powered off and on again after confirmation."""
    ALREADY_ON = "already-on"
    """The node was on before anything was done."""
    ON = "on"
    """The node was powered on, and the BMC then reported "on" twice."""
    STILL_OFF = "still-off"
    """The BMC accepted the command, but the node is still off."""


@dataclass(frozen=True, slots=True)
class PowerCut:
    """The outcome of a power command and the readings after it. *note* describes an error of the command itself."""

    outcome: PowerOutcome
    readings: tuple[PowerReading, ...]
    note: str = ""


@dataclass(frozen=True, slots=True)
class PowerReport:
    """The report of ``node.power``.

    Attributes:
        cluster: the cluster's name.
        node: the node's name in hosts.toml.
        pve_name: the node's name in the cluster.
        bmc: the protocol and address of the BMC.
        member: the quorate nodes that count this node as a member; empty if there are none.
        guests: the node's guests according to the cluster's guest list, such as ``100 (qemu)``.
        confirmation: the text that the operator must type; empty if there is nothing to do.
        outcome: the result of the command.
        readings: the BMC's readings, in order.
        note: a further remark.
        findings: the results of the pre-checks.
        refusals: the findings that block a power-on, as ``CODE:SUBJECT``.
        accepted: the risks that the operator has accepted for a power-on.
    """

    cluster: str
    node: str
    pve_name: str
    bmc: str
    outcome: PowerOutcome
    readings: tuple[PowerReading, ...]
    member: tuple[str, ...] = ()
    guests: tuple[str, ...] = ()
    confirmation: str = ""
    note: str = ""
    findings: tuple[Finding, ...] = ()
    refusals: tuple[str, ...] = ()
    accepted: tuple[TakenRisk, ...] = ()

    @property
    def power(self) -> Power:
        """The BMC's latest reading."""
        return self.readings[-1].power

    @property
    def exit_code(self) -> ExitCode:
        """0 read, done or planned; 3 refused; 13 unparsable state; 21 the command had no effect; 22 outcome unknown."""
        codes = {
            PowerOutcome.STILL_ON: ExitCode.NEEDS_HANDS,
            PowerOutcome.STILL_OFF: ExitCode.NEEDS_HANDS,
            PowerOutcome.NOT_PROVEN: ExitCode.OUTCOME_UNKNOWN,
        }
        if self.outcome in codes:
            return codes[self.outcome]
        if self.refusals or any(not finding.acceptable for finding in self.findings):
            return ExitCode.REFUSED
        unread = self.outcome is PowerOutcome.READ and self.power is Power.UNKNOWN
        return ExitCode.NOT_UNDERSTOOD if unread else ExitCode.OK


def quorate_viewers(cluster: Cluster, entry: NodeEntry) -> tuple[str, ...]:
    """Return the quorate nodes that count *entry* as a member, which may include *entry* itself."""
    members = cluster.membership
    peer = members.by_name(entry.name)
    return tuple(
        viewer
        for part in members.partitions
        if part.quorate and peer is not None and peer.nodeid in part.members
        for viewer in part.viewers
    )


def guests_of(cluster: Cluster, entry: NodeEntry) -> tuple[str, ...]:
    """Return the guests that the cluster's guest list assigns to *entry*."""
    return tuple(f"{vmid} ({kind})" for vmid, kind in cluster.reported_on(entry.name).items())


def quorum_loss_reason(cluster: Cluster, entry: NodeEntry) -> str:
    """Return why the other nodes would lose quorum without *entry*. Empty if they keep it or have none now."""
    if not quorate_viewers(cluster, entry):
        return ""
    verdict = votes.keeps_quorum_without(cluster, node=entry.name)
    return "" if verdict.met else verdict.why


def power_off_confirmation(entry: NodeEntry, viewers: tuple[str, ...], needed: str = "") -> str:
    """Return the confirmation text: the node's name, or more if the node is a quorate member or needed for quorum.

    A script that powers off dead nodes therefore fails on a live node.
    """
    if needed:
        return f"kill {entry.name} and quorum"
    return f"kill {entry.name}" if viewers else entry.name


def power_off_findings(
    entry: NodeEntry,
    reading: PowerReading,
    viewers: tuple[str, ...],
    *,
    other_nodes: Collection[str] = (),
    needed: str = "",
    run: str = "",
) -> Iterator[Finding]:
    """Yield the findings against powering off *entry*. *run* is the run that holds its lease, or empty."""
    if is_other_servers_bmc(reading, entry.pve_name, other_nodes) and reading.machine is not None:
        name = reading.machine.host_name
        message = f"the BMC configured for {entry.name} reports that it belongs to {name}"
        yield BMC_OF_ANOTHER_SERVER.finding(
            entry.name, message, [f"serial number {reading.machine.serial or 'unknown'}"]
        )
    if viewers:
        message = f"{entry.name} is running and is a member of a quorate cluster"
        yield POWER_OFF_OF_QUORATE_MEMBER.finding(
            entry.name, message, [f"in the corosync membership of {', '.join(viewers)}"]
        )
    if needed:
        message = f"the remaining nodes would lose quorum without {entry.name}"
        yield POWER_OFF_LOSES_QUORUM.finding(entry.name, message, [needed])
    if run:
        message = f"run {run} is not finished and holds the lease on {entry.name}"
        yield RUN_IN_PROGRESS_ON_NODE.finding(entry.name, message, run=run)
