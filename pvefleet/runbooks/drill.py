"""``runbook.drill``: predict how each guest would recover from the loss of its node, by the rules of a failover."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from pvefleet.cluster.guest_inventory import Guest
from pvefleet.cluster.ha_view import ha_view
from pvefleet.cluster.membership import membership
from pvefleet.cluster.node_health import unanswered
from pvefleet.cluster.reach import unread_nodes
from pvefleet.cluster.report_fields import common
from pvefleet.cluster.timers import cluster_timers
from pvefleet.core.finding import Finding
from pvefleet.core.formatting import duration, span
from pvefleet.facts.backups import BACKUPS
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.guest_configs import GUEST_CONFIGS
from pvefleet.facts.guests import GUESTS
from pvefleet.facts.ha import HA
from pvefleet.facts.observation import ProblemKind
from pvefleet.facts.replication import REPLICATION
from pvefleet.facts.room import ROOM
from pvefleet.facts.zfs import ZFS
from pvefleet.failover.checks import Wish, clock_of, decide, storages_of
from pvefleet.failover.decision import NotMoved, Relocated
from pvefleet.findings import drill as kinds
from pvefleet.findings.ha import REST_WITHOUT_QUORUM
from pvefleet.findings.output import SOURCE_NOT_KEPT
from pvefleet.guests.copies import copy_of
from pvefleet.guests.fit import Doubt, doubt_findings
from pvefleet.guests.gates import speaking
from pvefleet.guests.guest_inventory import guest_inventory
from pvefleet.guests.guest_needs import Needs, needs
from pvefleet.guests.node_fit import can_recover
from pvefleet.guests.replica_tail import pool_of
from pvefleet.ha.forecast import Fate
from pvefleet.ha.what_if import keeps_quorum
from pvefleet.ha.what_if_report import GuestFate
from pvefleet.runbooks.backups import newest_backups
from pvefleet.runbooks.drill_report import DrillReport, GuestDrill, Way
from pvefleet.runbooks.ha_fates import ha_fates
from pvefleet.runbooks.values import pool_failures, pools_unread

READS = (
    *(GUESTS, GUEST_CONFIGS, REPLICATION, HA),
    *(ZFS, ROOM, BACKUPS),
)

_BY_HA, _WITH_MANAGER = 141, 187
"""Seconds until HA has restarted a dead node's guest on a real cluster. The second applies if the CRM ran there."""
_PROOF_AND_MOVE, _START, _AT_ONCE = 15, 5, 4
"""Seconds to confirm that a node is down and move its guests, seconds per start, and parallel starts per node."""
_RESTORED, _AROUND_A_RESTORE = 100e6, 60
"""The restore rate in bytes per second, and the fixed overhead of a restore in seconds."""


@dataclass(frozen=True, slots=True)
class Proof:
    """When a guest was recovered on another node, and how long that took; None if the time includes an operator's."""

    at: str
    seconds: int | None = None


@dataclass(frozen=True, slots=True)
class Objectives:
    """The RPO and the RTO in seconds; None means no limit."""

    rpo: float | None = None
    rto: float | None = None


def drill(facts: ClusterFacts, lost: str, objectives: Objectives, proofs: Mapping[int, Proof]) -> DrillReport:
    """Return the drill for the guests of the node *lost*. If *lost* is empty, assume the loss of each node in turn."""
    findings = [*unread_nodes(facts, membership(facts)), *_unread(facts)]
    guests = [guest for guest in guest_inventory(facts).guests if guest.outside is None and not _is_template(guest)]
    rows: list[GuestDrill] = []
    doubts: dict[int, Sequence[Doubt]] = {}
    for node in [lost] if lost else sorted({guest.node for guest in guests}):
        if not keeps_quorum(facts, frozenset({node})):
            findings.append(REST_WITHOUT_QUORUM.finding(node, f"the cluster would lose quorum if {node} failed"))
        node_rows = _of_node(facts, node, [guest for guest in guests if guest.node == node], doubts)
        rows += [_proven(row, proofs.get(row.vmid)) for row in node_rows]
    node_names = [node.name for node in facts.nodes]
    # A source that a recording does not contain is reported once, and does not count as a blocker for any guest.
    sources_not_recorded = any(finding.code == SOURCE_NOT_KEPT for finding in findings)
    findings += () if sources_not_recorded else doubt_findings(doubts, report=True)
    judged = [row for row in rows if not (sources_not_recorded and row.way is Way.UNKNOWN)]
    findings += [finding for row in judged for finding in _missed(row, objectives, node_names)]
    return DrillReport(
        **common(facts, findings), lost=lost, rpo_seconds=objectives.rpo, rto_seconds=objectives.rto, guests=tuple(rows)
    )


def _is_template(guest: Guest) -> bool:
    return guest.conf is not None and guest.conf.get("template") == "1"


def _unread(facts: ClusterFacts) -> Iterator[Finding]:
    for node in facts.responding_nodes:
        yield from unanswered(node, pool_failures(node))
        yield from unanswered(node, (node.backups,) if node.backups else ())
        if node.backups and node.backups.value and (unread_storages := ", ".join(node.backups.value.unread)):
            message = f"{node.name} could not list the backups on storage {unread_storages}"
            yield kinds.BACKUPS_UNREAD.finding(node.name, message)


def _all_backups_seen(facts: ClusterFacts, without: str) -> bool:
    listings = (node.backups for node in facts.nodes if node.name != without)
    return all(listing and listing.value and not listing.value.unread for listing in listings)


def _of_node(
    facts: ClusterFacts, node: str, guests: Sequence[Guest], doubts: dict[int, Sequence[Doubt]]
) -> Iterator[GuestDrill]:
    """Yield the drill of each guest of *node*, and add the unread sources that it depends on to *doubts*."""
    storages, now = storages_of(facts), int(clock_of(facts))
    if not speaking(facts) or storages is None:
        reason = "no quorate node could be read" if storages is not None else "storage.cfg could not be read"
        yield from (
            GuestDrill(guest.vmid, guest.name or "", node, Way.UNKNOWN, obstacles=(reason,)) for guest in guests
        )
        return
    decision = decide(facts, Wish(node), supposed=True)
    going, staying = _timed(facts, decision.going), {guest.vmid: guest for guest in decision.staying}
    predictions, backups = ha_fates(facts, node), newest_backups(facts, without=node)
    doubts.update(decision.doubts)
    manager = ha_view(facts, membership(facts)).manager
    ha_seconds = _WITH_MANAGER if manager and manager.master_node == node else _BY_HA
    # These nodes are not considered as targets, although they may be able to take a guest.
    undecided = [
        other.name
        for other in facts.responding_nodes
        if other.name != node and other.quorum.kind is ProblemKind.TIMED_OUT
    ]
    for guest in guests:
        row = GuestDrill(guest.vmid, guest.name or "", node, Way.NONE)
        if guest.vmid in going:
            moved, seconds = going[guest.vmid]
            row = replace(row, way=Way.FAILOVER, target=moved.target, moment=moved.moment, recovery_seconds=seconds)
        elif guest.conf is None:
            row = replace(row, way=Way.UNKNOWN, obstacles=(staying[guest.vmid].why,))
        else:
            guest_needs = needs(guest.vmid, guest.type, guest.conf, storages)
            prediction = predictions.get(guest.vmid)
            row = _held(facts, row, guest_needs, staying[guest.vmid], prediction, ha_seconds)
            if prediction and prediction.unknown and prediction.target:
                doubts[guest.vmid] = can_recover(facts, guest, prediction.target).doubts
        if row.obstacles and undecided:
            reason = f"the quorum state of {', '.join(undecided)} could not be read"
            row = GuestDrill(guest.vmid, row.name, node, Way.UNKNOWN, obstacles=(reason,))
        if row.way is Way.NONE and guest.vmid in backups:
            backup_node, backup = backups[guest.vmid]
            seconds = _AROUND_A_RESTORE + round(backup.size / _RESTORED)
            row = GuestDrill(guest.vmid, row.name, node, Way.BACKUP, backup_node, backup.taken, backup=backup.volid)
            row = replace(row, recovery_seconds=seconds)
        elif row.way is Way.NONE and not _all_backups_seen(facts, node):
            row = replace(row, way=Way.UNKNOWN, obstacles=(*row.obstacles, "some backup storages could not be read"))
        recoverable = row.way not in (Way.NONE, Way.UNKNOWN)
        yield replace(row, age_seconds=now - (row.moment or now)) if recoverable else row


def _timed(facts: ClusterFacts, going: Sequence[Relocated]) -> dict[int, tuple[Relocated, int]]:
    """Return the guests that a failover moves, in start order, each with the seconds until it is started."""
    timers = cluster_timers(facts)
    seconds = round(timers.node_loss if timers else 0) + _PROOF_AND_MOVE
    times: dict[int, tuple[Relocated, int]] = {}
    started: Counter[str] = Counter()
    for guest in going:
        times[guest.vmid] = guest, seconds + _START * (started[guest.target] // _AT_ONCE + 1)
        started[guest.target] += 1
        seconds += guest.pause
    return times


def _held(
    facts: ClusterFacts, row: GuestDrill, wants: Needs, stays: NotMoved, fate: GuestFate | None, ha_seconds: int
) -> GuestDrill:
    """Return the row of a guest that a failover does not move, because HA manages it or because it is blocked."""
    if fate is not None and fate.fate is Fate.RECOVERED and fate.target:
        pool = pool_of(facts, fate.target)
        replica = copy_of(wants.disks, pool) if pool else None
        if not wants.bound and (not wants.disks or (replica and not replica.lacks)):
            moment = replica.moment if replica else None
            return replace(row, way=Way.HA, target=fate.target, moment=moment, recovery_seconds=ha_seconds)
    no_disks = "HA would start the guest on a node that does not have its disks"
    obstacles = [f"HA: {fate.why}" if fate.why else no_disks] if fate else [stays.why]
    obstacles += [f"{rejection.node}: {rejection.why}" for rejection in stays.rejected]
    pools = [(node.name, pool_of(facts, node.name)) for node in facts.responding_nodes if node.name != row.node]
    replicas = [(copy_of(wants.disks, pool), name) for name, pool in pools if pool is not None and wants.disks]
    complete = sorted((copy.moment or 0, name) for copy, name in replicas if not copy.lacks)
    if wants.bound or (wants.disks and not complete):
        # A node that was not read may have a replica.
        pools_unknown = not wants.bound and bool(set(pools_unread(facts)) - {row.node})
        reasons = wants.bound[:1] or (
            "some ZFS pools could not be read" if pools_unknown else "no other node has a replica",
        )
        return replace(row, way=Way.UNKNOWN if pools_unknown else Way.NONE, obstacles=reasons)
    moment, target = complete[-1] if complete else (None, "")
    return replace(row, way=Way.HA if fate else Way.FAILOVER, target=target, moment=moment, obstacles=tuple(obstacles))


def _proven(row: GuestDrill, proof: Proof | None) -> GuestDrill:
    if proof is None or row.way is not Way.FAILOVER:
        return row
    if proof.seconds is None or row.recovery_seconds is None:
        return replace(row, proven_at=proof.at)
    return replace(row, proven_at=proof.at, recovery_seconds=proof.seconds, measured=True)


def _missed(row: GuestDrill, objectives: Objectives, nodes: Sequence[str]) -> Iterator[Finding]:
    subject, other = str(row.vmid), row.target or next((node for node in nodes if node != row.node), row.node)
    guest = f"guest {subject}"
    if row.way is Way.NONE:
        message = f"{guest} would be lost if {row.node} failed"
        yield kinds.NO_WAY_BACK.finding(subject, message, row.obstacles, node=other)
    elif row.obstacles:
        message = f"{guest} would need manual intervention if {row.node} failed: {row.obstacles[0]}"
        if row.way is Way.UNKNOWN:
            message = f"it is unknown whether {guest} would recover from the loss of {row.node}: {row.obstacles[0]}"
        yield kinds.HINDERED.finding(subject, message, row.obstacles[1:], node=row.node)
    age, seconds = row.age_seconds, row.recovery_seconds
    if objectives.rpo is not None and age is not None and age > objectives.rpo:
        kind = kinds.FAR_TOO_OLD if age > 2 * objectives.rpo else kinds.TOO_OLD
        yield kind.finding(subject, f"{guest} would lose {span(age)} of data; the RPO is {span(objectives.rpo)}")
    if objectives.rto is not None and seconds is not None and seconds > objectives.rto:
        message = f"{guest} would take {duration(seconds)} to recover; the RTO is {duration(objectives.rto)}"
        yield kinds.TOO_SLOW.finding(subject, message, node=other)
