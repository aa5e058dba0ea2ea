"""What became of a node's power, what speaks against cutting it, and the text that has to be typed for it.

What speaks against switching it on is in :mod:`pvefleet.evidence.returning`.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from enum import StrEnum

from pvefleet.cluster import votes
from pvefleet.cluster.membership import membership
from pvefleet.cluster.run import TakenRisk
from pvefleet.core.bmc import Power, PowerReading
from pvefleet.core.errors import ExitCode
from pvefleet.core.finding import Finding
from pvefleet.core.inventory import NodeEntry
from pvefleet.evidence.checks import is_foreign
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.findings.evidence import (
    CHANGE_UNDER_WAY,
    MEMBER_WITH_QUORUM,
    OTHER_MACHINES_BMC,
    OTHERS_WOULD_LOSE_QUORUM,
)


class PowerOutcome(StrEnum):
    """What became of it."""

    READ = "read"
    """Only the state was asked for."""
    WOULD = "would"
    """A plan: the power would be cut once the text is typed."""
    ALREADY = "already"
    """It read off twice before anything was done."""
    OFF = "off"
    """The power was cut, and read off twice after that."""
    STILL_ON = "still-on"
    """The BMC took the order, and the machine still has power."""
    NOT_PROVEN = "not-proven"
    """The order was given; what became of the power could not be read."""
    WOULD_ON = "would-on"
    """A plan: the node would be switched on once the text is typed."""
    WOULD_CYCLE = "would-cycle"
    """A plan: the power would be cut once the text is typed, and the node switched on again."""
    ALREADY_ON = "already-on"
    """It had power before anything was done."""
    ON = "on"
    """It was switched on, and read on twice after that."""
    STILL_OFF = "still-off"
    """The BMC took the order, and the machine still has no power."""


@dataclass(frozen=True, slots=True)
class PowerCut:
    """What an order brought, and the readings after that; *note* is what went wrong with the order itself."""

    outcome: PowerOutcome
    readings: tuple[PowerReading, ...]
    note: str = ""


@dataclass(frozen=True, slots=True)
class PowerReport:
    """The report of ``node.power``.

    Attributes:
        cluster: its name.
        node: the node's name in hosts.toml.
        pve_name: its name in the cluster.
        bmc: protocol and address of its BMC.
        member: who counts the node as a member of a cluster with quorum; empty where nobody does.
        guests: its guests, by the cluster's list: ``100 (qemu)``.
        confirmation: the text that has to be typed; empty where nothing would be done.
        outcome: what became of it.
        readings: what the BMC said, in order.
        note: what else there is to say.
        findings: what speaks against it.
        refusals: those that stand in the way of switching it on, as ``CODE:SUBJECT``.
        accepted: the risks that were taken for that.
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
        """What the BMC said last."""
        return self.readings[-1].power

    @property
    def exit_code(self) -> ExitCode:
        """0 known, done or would run; 3 refused; 13 the state was not understood; 21 not obeyed; 22 not proven."""
        codes = {
            PowerOutcome.STILL_ON: ExitCode.NEEDS_HANDS,
            PowerOutcome.STILL_OFF: ExitCode.NEEDS_HANDS,
            PowerOutcome.NOT_PROVEN: ExitCode.OUTCOME_UNKNOWN,
        }
        if self.outcome in codes:
            return codes[self.outcome]
        if self.refusals or any(not one.acceptable for one in self.findings):
            return ExitCode.REFUSED
        unread = self.outcome is PowerOutcome.READ and self.power is Power.UNKNOWN
        return ExitCode.NOT_UNDERSTOOD if unread else ExitCode.OK


def quorate_viewers(facts: ClusterFacts, entry: NodeEntry) -> tuple[str, ...]:
    """Return the nodes with quorum, itself included, that count *entry* as a member."""
    known = membership(facts)
    peer = known.by_name(entry.name)
    return tuple(
        viewer
        for part in known.partitions
        if part.quorate and peer is not None and peer.nodeid in part.members
        for viewer in part.viewers
    )


def guests_of(facts: ClusterFacts, entry: NodeEntry) -> tuple[str, ...]:
    """Return the guests that the cluster's list has on *entry*."""
    for node in facts.responding_nodes:
        owned = node.guests_owned.value
        if owned is not None:
            return tuple(f"{guest.vmid} ({guest.type})" for guest in owned.guests if guest.node == entry.pve_name)
    return ()


def quorum_needs(facts: ClusterFacts, entry: NodeEntry) -> str:
    """Return why the others would have no quorum without *entry*; empty where they keep it, or have none now."""
    if not quorate_viewers(facts, entry):
        return ""
    verdict = votes.may_stop(facts, node=entry.name)
    return "" if verdict.met else verdict.why


def confirmation(entry: NodeEntry, viewers: tuple[str, ...], needed: str = "") -> str:
    """Return the text to type: the node's name, and more where it lives and has quorum, or where the others need it.

    A script that cuts the power of dead nodes then fails on a living one.
    """
    if needed:
        return f"kill {entry.name} and quorum"
    return f"kill {entry.name}" if viewers else entry.name


def findings(
    entry: NodeEntry, reading: PowerReading, viewers: tuple[str, ...], *, needed: str = "", run: str = ""
) -> Iterator[Finding]:
    """Yield what speaks against cutting the power of *entry*; *run* is the one that holds its lease, or empty."""
    if is_foreign(reading, entry.pve_name) and reading.machine is not None:
        name = reading.machine.host_name
        message = f"the BMC configured for {entry.name} reports that it belongs to {name}"
        yield OTHER_MACHINES_BMC.finding(entry.name, message, [f"serial number {reading.machine.serial or 'unknown'}"])
    if viewers:
        message = f"{entry.name} is running and is a member of a quorate cluster"
        yield MEMBER_WITH_QUORUM.finding(entry.name, message, [f"in the corosync membership of {', '.join(viewers)}"])
    if needed:
        message = f"the remaining nodes would lose quorum without {entry.name}"
        yield OTHERS_WOULD_LOSE_QUORUM.finding(entry.name, message, [needed])
    if run:
        message = f"run {run} is not finished and holds the lease on {entry.name}"
        yield CHANGE_UNDER_WAY.finding(entry.name, message, run=run)
