"""``runbook.drill``: predict how each guest would recover from the loss of its node, by the rules of a failover.

A saved configuration passes through the same rules. Its nodes are assumed to be online, and its times are unknown.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial

from parsers.storage_cfg import Storage
from pvefleet.core.advice import Fix
from pvefleet.core.finding import Finding
from pvefleet.core.findings import drill as kinds
from pvefleet.core.findings.ha import REMAINING_NODES_LOSE_QUORUM
from pvefleet.core.findings.kind import Kind, PlaceholderValue
from pvefleet.core.findings.output import SOURCE_NOT_RECORDED
from pvefleet.core.findings.restore_tests import LAST_RESTORE_TEST_FAILED
from pvefleet.core.formatting import duration, span, utc_time
from pvefleet.core.storage.types import is_sharing_unknown
from pvefleet.facts.agent.black_box import BLACK_BOX
from pvefleet.facts.backup.backups import BACKUPS
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.last_samples import LAST_SAMPLES
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.facts.guests.replication import REPLICATION
from pvefleet.facts.guests.room import ROOM
from pvefleet.facts.host.neighbors import NEIGHBORS
from pvefleet.facts.observation import polled
from pvefleet.facts.pve.ha import HA
from pvefleet.facts.pve.node_logins import TRANSFER_NETWORKS
from pvefleet.facts.storage.zfs import ZFS
from pvefleet.features.drill.backups import (
    BackupSource,
    offline_names,
    remaining_backups,
    restore_obstacles,
    why_backups_are_unknown,
)
from pvefleet.features.drill.fixes import BACKUP_TOO_OLD, BLOCKER_FIXES, START_TOO_LATE, protection_fix, replication_fix
from pvefleet.features.drill.providers import StorageLoss, drill_with_providers
from pvefleet.features.drill.report import DrillMethod, DrillReport, GuestDrill, RestoreTest
from pvefleet.features.failover.decide import decide_default_failover
from pvefleet.features.failover.decision import NotMoved, Relocated
from pvefleet.features.failover.forecast import later_start_obstacles
from pvefleet.features.failover.start_steps import failover_waves
from pvefleet.features.failover.starts import DEFAULT_START, forecast_states, is_wanted_running
from pvefleet.features.guests.backup.backups import newest_backups
from pvefleet.features.guests.backup.restore_tests import is_test_guest, last_conclusive_test
from pvefleet.features.guests.needs import Needs, needs_from_config
from pvefleet.features.guests.placement.fit import Doubt, doubt_findings
from pvefleet.features.guests.placement.host_tuning import host_tuning_findings
from pvefleet.features.guests.placement.node_fit import can_recover
from pvefleet.features.guests.placement.target_node import TargetNode, target_node
from pvefleet.features.guests.provider_findings import explain_lost_quorum, lost_storage_findings
from pvefleet.features.guests.providers import current_providers, keeps_quorum, outage_of
from pvefleet.features.guests.sources.trials import RESTORE_TESTS, TrialOutcome, TrialResult
from pvefleet.features.ha.forecast import OutcomeKind
from pvefleet.features.ha.manual_moves import undecided_targets
from pvefleet.features.ha.what_if import predict_ha_guests
from pvefleet.features.ha.what_if_report import GuestForecast
from pvefleet.features.reporting.fields import common_fields
from pvefleet.model.cached_per_facts import cached_per_facts
from pvefleet.model.cluster import Cluster
from pvefleet.model.copies.copy import best_copy
from pvefleet.model.guests.guest import Guest
from pvefleet.model.guests.owed import held_guests
from pvefleet.model.ha.state import is_wanted_by_ha
from pvefleet.model.nodes.health import unread_source_findings
from pvefleet.model.nodes.unreachable import unreachable_node_findings
from pvefleet.model.quorum.timers import cluster_timers
from pvefleet.model.replicas.jobs import ReplicationView, cluster_time, effective_target

DRILL_SECTIONS = (
    *(GUESTS, GUEST_CONFIGS, REPLICATION, HA, BLACK_BOX, LAST_SAMPLES),
    *(ZFS, ROOM, BACKUPS, RESTORE_TESTS, TRANSFER_NETWORKS, NEIGHBORS),
)

_HA_SECONDS, _HA_SECONDS_CRM_LOST = 141, 187
"""Seconds until HA has restarted a dead node's guest on a real cluster. The second applies if the CRM ran there."""
_CONFIRM_AND_MOVE_SECONDS, _START_SECONDS, _PARALLEL_STARTS = 15, 5, 4
"""Seconds to confirm that a node is down and move its guests, seconds per start, and parallel starts per node."""
_RESTORE_RATE, _RESTORE_OVERHEAD = 100e6, 60
"""The restore rate in bytes per second, and the fixed overhead of a restore in seconds."""


@dataclass(frozen=True, slots=True)
class PastRecovery:
    """When a guest was recovered on another node, and how long that took; None if the time includes an operator's."""

    at: str
    seconds: int | None = None


@dataclass(frozen=True, slots=True)
class Objectives:
    """The RPO and the RTO in seconds; None means no limit."""

    rpo: float | None = None
    rto: float | None = None


def predict_recovery(
    cluster: Cluster,
    lost: str,
    objectives: Objectives,
    history: Mapping[int, PastRecovery],
    foreign_storages: Collection[str] = (),
) -> DrillReport:
    """Return the drill for the guests of the node *lost*. If *lost* is empty, assume the loss of each node in turn.

    *foreign_storages* have the backups of other clusters, in which a VMID denotes another guest.
    """
    findings = [*unreachable_node_findings(cluster, cluster.membership), *unread_findings(cluster)]
    rows: list[GuestDrill] = []
    doubts: dict[int, Sequence[Doubt]] = {}
    providers = current_providers(cluster)
    serving = {provider.node for provider in (*providers.storages.values(), providers.qdevice) if provider}
    for node in [lost] if lost else sorted({guest.node for guest in _guests_to_recover(cluster)} | serving):
        findings += outage_findings(cluster, node, REMAINING_NODES_LOSE_QUORUM)
        for row in drill_guests(cluster, node, doubts, foreign_storages):
            test = last_conclusive_test(cluster, cluster.guests_by_vmid[row.vmid])
            rows.append(with_restore_test(_with_history(row, history.get(row.vmid)), test))
    findings += host_tuning_findings(cluster, {row.vmid: row.target for row in rows})
    # A source that a recording does not contain is reported once, and does not count as a blocker for any guest.
    sources_not_recorded = any(finding.code == SOURCE_NOT_RECORDED for finding in findings)
    findings += () if sources_not_recorded else doubt_findings(doubts, report=True)
    skips_unknown = sources_not_recorded and not cluster.is_config_only
    judged = [row for row in rows if not (skips_unknown and row.way is DrillMethod.UNKNOWN)]
    findings += [finding for row in judged for finding in _guest_findings(cluster, row, objectives)]
    return DrillReport(
        **common_fields(cluster, findings),
        lost=lost,
        rpo_seconds=objectives.rpo,
        rto_seconds=objectives.rto,
        guests=tuple(rows),
        config_only=cluster.is_config_only,
    )


def outage_findings(cluster: Cluster, node: str, lost_quorum: Kind) -> Iterator[Finding]:
    """Yield what the other nodes would lose with *node*: their storages, and quorum, as a finding of that kind."""
    outage = outage_of(cluster, nodes=(node,))
    if not keeps_quorum(cluster, (node,), has_qdevice=outage.qdevice is None):
        evidence, fix = explain_lost_quorum(cluster, outage, (node,))
        yield lost_quorum.finding(node, f"the cluster would lose quorum if {node} failed", evidence, fix=fix)
    yield from lost_storage_findings(cluster, outage, (node,))


def drill_guests(
    cluster: Cluster, node: str, doubts: dict[int, Sequence[Doubt]], foreign_storages: Collection[str] = ()
) -> list[GuestDrill]:
    """Return how each guest of *node* would recover, and add the unread sources that this depends on to *doubts*."""
    own = [guest for guest in _guests_to_recover(cluster) if guest.node == node]
    return drill_with_providers(cluster, node, partial(_drill_node, cluster, node, own, doubts, foreign_storages))


@cached_per_facts
def _guests_to_recover(cluster: Cluster) -> list[Guest]:
    return [guest for guest in cluster.guests if guest.outside is None and needs_recovery(guest)]


def needs_recovery(guest: Guest) -> bool:
    """Check that the guest is neither a template nor the guest of a restore test."""
    return guest.conf is None or not (guest.is_template or is_test_guest(guest))


def estimated_restore_seconds(size: int) -> int:
    """Return how long the restore of a backup of *size* bytes is assumed to take."""
    return _RESTORE_OVERHEAD + round(size / _RESTORE_RATE)


def unread_findings(cluster: Cluster) -> Iterator[Finding]:
    """Yield a finding for each ZFS listing, backup listing and record of restore tests that could not be read."""
    for node in cluster.responding_nodes:
        yield from unread_source_findings(node, polled(*node.zfs_failures, node.newest_backups, node[RESTORE_TESTS]))
        if node.newest_backups.or_none and (unread_storages := ", ".join(node.newest_backups.value.unread)):
            message = f"{node.name} could not list the backups on storage {unread_storages}"
            yield kinds.BACKUPS_UNREAD.finding(node.name, message)


def _why_unpredictable(cluster: Cluster) -> str:
    """Return the unread source on which the recovery of every guest depends, or an empty string."""
    if not cluster.storages_for_change.is_read:
        return "storage.cfg could not be read"
    if not cluster.is_config_only:
        return "" if cluster.quorate_nodes else "no quorate node could be read"
    view = cluster.replication
    files = {
        "corosync.conf": view.nodes,
        "replication.cfg": view.file,
        "ha/resources.cfg": cluster.ha.resources.or_none,
    }
    return next((f"{name} could not be read" for name, content in files.items() if content is None), "")


def _why_storage_is_unknown(guest: Guest, storages: Mapping[str, Storage]) -> str:
    """Return why the configuration alone does not show where the guest's disks are, or an empty string."""
    for name in sorted(needs_from_config(guest.vmid, guest.type, guest.conf, storages).storages) if guest.conf else ():
        if name not in storages:
            return f"storage {name} is not defined in storage.cfg"
        if is_sharing_unknown(storages[name]):
            return f"it is unknown whether storage {name} is shared"
    return ""


def _drill_node(
    cluster: Cluster,
    node: str,
    guests: Sequence[Guest],
    doubts: dict[int, Sequence[Doubt]],
    foreign_storages: Collection[str],
    loss: StorageLoss,
) -> Iterator[GuestDrill]:
    """Yield the drill of each guest of *node*, and add the unread sources that it depends on to *doubts*."""
    if reason := _why_unpredictable(cluster):
        yield from (
            GuestDrill(guest.vmid, guest.known_name, node, DrillMethod.UNKNOWN, obstacles=(reason,)) for guest in guests
        )
        return
    storages, now = cluster.storages_for_change.or_else({}), int(cluster_time(cluster))
    decision = decide_default_failover(cluster, node)
    going, staying = _start_times(cluster, decision.going), {guest.vmid: guest for guest in decision.staying}
    predictions = predict_ha_guests(cluster, node)
    backups = remaining_backups(cluster, node, foreign_storages, loss)
    lost_backups = newest_backups(cluster, excluded_storages=foreign_storages) if loss.lost else {}
    doubts.update(decision.doubts)
    manager = cluster.ha.manager
    ha_seconds = _HA_SECONDS_CRM_LOST if manager and manager.master_node == node else _HA_SECONDS
    undecided = undecided_targets(cluster, {node})
    nodes = cluster.membership.peers if cluster.is_config_only else cluster.responding_nodes
    others = [target_node(cluster, other.name) for other in nodes if other.name != node]
    for guest in guests:
        row = GuestDrill(guest.vmid, guest.known_name, node, DrillMethod.NONE)
        if cluster.is_config_only and (reason := _why_storage_is_unknown(guest, storages)):
            row = replace(row, way=DrillMethod.UNKNOWN, obstacles=(reason,))
        elif guest.vmid in going:
            moved, seconds = going[guest.vmid]
            row = replace(
                row, way=DrillMethod.FAILOVER, target=moved.target, moment=moved.moment, recovery_seconds=seconds
            )
            row = replace(row, start=moved.start, obstacles=later_start_obstacles(cluster, guest, moved))
        elif guest.conf is None:
            row = replace(row, way=DrillMethod.UNKNOWN, obstacles=(staying[guest.vmid].why,))
        else:
            needs = needs_from_config(guest.vmid, guest.type, guest.conf, storages)
            prediction = predictions.get(guest.vmid)
            row = _unmoved_guest_row(cluster, row, needs, staying[guest.vmid], prediction, ha_seconds, others)
            if prediction and prediction.unknown and prediction.target:
                doubts[guest.vmid] = can_recover(cluster, guest, prediction.target).doubts
        if reasons := loss.lost_disks(guest):
            row = GuestDrill(guest.vmid, row.name, node, DrillMethod.NONE, obstacles=reasons)
        row = loss.with_disk_obstacles(row, guest)
        if row.obstacles and undecided:
            reason = f"the quorum state of {', '.join(undecided)} could not be read"
            row = GuestDrill(guest.vmid, row.name, node, DrillMethod.UNKNOWN, obstacles=(reason,))
        if row.way is DrillMethod.NONE and guest.vmid in backups:
            backup = backups[guest.vmid]
            row = loss.with_backup_obstacle(_restored_row(cluster, guest, backup), backup.storage)
        elif row.way is DrillMethod.NONE and (reasons := why_backups_are_unknown(cluster, guest, loss)):
            obstacles = (*reasons, *row.obstacles)
            row = replace(row, way=DrillMethod.UNKNOWN, obstacles=obstacles, is_unprotected=cluster.is_config_only)
        elif row.way is DrillMethod.NONE and guest.vmid in lost_backups:
            reasons = loss.describe([lost_backups[guest.vmid][1].storage])
            row = replace(row, obstacles=(*row.obstacles, *(f"backup {reason}" for reason in reasons)))
        if cluster.is_config_only:
            yield _without_times(cluster.replication, row)
        elif row.way in (DrillMethod.NONE, DrillMethod.UNKNOWN):
            yield row
        else:
            yield replace(row, age_seconds=now - (row.moment or now))


def _without_times(view: ReplicationView, row: GuestDrill) -> GuestDrill:
    """Return the row for a saved configuration. No age shows that a replica is outdated, so a disabled job must."""
    for job in view.jobs_of(row.vmid):
        if job.disabled and effective_target(view, job) == row.target:
            row = replace(row, obstacles=(*row.obstacles, f"replication job {job.id} is disabled"), start=None)
    return replace(row, recovery_seconds=None)


def _restored_row(cluster: Cluster, guest: Guest, source: BackupSource) -> GuestDrill:
    obstacles, resources = tuple(restore_obstacles(cluster, guest, source)), cluster.ha.resources.or_none
    row = GuestDrill(guest.vmid, guest.known_name, guest.node, DrillMethod.BACKUP, obstacles=obstacles)
    if (backup := source.newest) is None:
        return row
    if not obstacles and resources is not None and guest.conf is not None:
        if (resource := resources.get(guest.sid)) and resource.state != "ignored":
            row = replace(row, start=is_wanted_by_ha(resource))
        else:
            needs = needs_from_config(guest.vmid, guest.type, guest.conf, {})
            was_running = forecast_states(cluster, guest.node).get(guest.vmid)
            is_held = guest.vmid in held_guests(cluster).or_else(())
            row = replace(row, start=is_wanted_running(DEFAULT_START, needs, was_running, may_be_held=is_held))
    seconds = estimated_restore_seconds(backup.size)
    return replace(row, target=source.readers[0], moment=backup.taken, backup=backup.volid, recovery_seconds=seconds)


def _start_times(cluster: Cluster, going: Sequence[Relocated]) -> dict[int, tuple[Relocated, int]]:
    """Return the guests that a failover moves, in start order, each with the seconds until it is started."""
    timers = cluster_timers(cluster)
    seconds = round(timers.node_loss if timers else 0) + _CONFIRM_AND_MOVE_SECONDS
    times: dict[int, tuple[Relocated, int]] = {}
    started: Counter[str] = Counter()
    for wave in failover_waves(going):
        for guest in wave.guests:
            times[guest.vmid] = guest, seconds + _START_SECONDS * (started[guest.target] // _PARALLEL_STARTS + 1)
            started[guest.target] += 1
        seconds += wave.delay
    return times


def _unmoved_guest_row(
    cluster: Cluster,
    row: GuestDrill,
    guest_needs: Needs,
    not_moved: NotMoved,
    prediction: GuestForecast | None,
    ha_seconds: int,
    others: Sequence[TargetNode],
) -> GuestDrill:
    """Return the row of a guest that a failover does not move, because HA manages it or because it is blocked."""
    now = cluster_time(cluster)
    if prediction is not None and prediction.fate is OutcomeKind.RECOVERED and prediction.target:
        replica = target_node(cluster, prediction.target).replica(guest_needs, now=now)
        if not (guest_needs.node_bound or replica.problem or not_moved.risks):
            moment = replica.time
            # The report on a saved configuration says once that the hardware of the nodes is unknown.
            is_start_known = cluster.is_config_only or not prediction.unknown
            row = replace(row, start=prediction.runs if is_start_known else None)
            return replace(
                row, way=DrillMethod.HA, target=prediction.target, moment=moment, recovery_seconds=ha_seconds
            )
    if prediction and prediction.why:
        obstacles = [f"HA: {prediction.why}"]
    elif prediction and not not_moved.risks:
        obstacles = ["HA would start the guest on a node that does not have its disks"]
    else:
        obstacles = [not_moved.why]
    obstacles += not_moved.further_reasons
    replicas = [(other.replica(guest_needs, now=now), other.name) for other in others if guest_needs.disks]
    best = best_copy(replace(copy, node=name) for copy, name in replicas)
    if guest_needs.node_bound or (guest_needs.disks and not best):
        # A node that was not read may have a replica, but an offline node cannot start a guest.
        offline = {row.node, *offline_names(cluster)}
        is_unread = any(node.has_unknown_replicas for node in cluster.nodes if node.name not in offline)
        pools_unknown = is_unread and not (guest_needs.node_bound or cluster.is_config_only)
        no_replica = f"no other {'online ' if len(offline) > 1 else ''}node has a replica"
        reasons = guest_needs.node_bound or ("some ZFS pools could not be read" if pools_unknown else no_replica,)
        return replace(row, way=DrillMethod.UNKNOWN if pools_unknown else DrillMethod.NONE, obstacles=reasons)
    moment, target = (best.time, best.node) if best else (None, "")
    return replace(
        row,
        way=DrillMethod.HA if prediction else DrillMethod.FAILOVER,
        target=target,
        moment=moment,
        obstacles=tuple(obstacles),
    )


def _with_history(row: GuestDrill, recovery: PastRecovery | None) -> GuestDrill:
    if recovery is None or row.way is not DrillMethod.FAILOVER:
        return row
    if recovery.seconds is None or row.recovery_seconds is None:
        return replace(row, proven_at=recovery.at)
    return replace(row, proven_at=recovery.at, recovery_seconds=recovery.seconds, measured=True)


def with_restore_test(row: GuestDrill, result: TrialResult | None) -> GuestDrill:
    """Return *row* with its restore test, whose time replaces the estimate for a restore."""
    if result is None:
        return row
    test = RestoreTest(
        at=utc_time(result.ended),
        passed=result.outcome is TrialOutcome.PASSED,
        backup=result.archive,
        node=result.node,
        storage=result.storage,
        restore_seconds=result.seconds,
        agent_seconds=result.agent_seconds,
        reason=result.reason,
    )
    if row.way is DrillMethod.BACKUP and test.passed and test.restore_seconds is not None:
        row = replace(row, recovery_seconds=test.restore_seconds, measured=True, proven_at=test.at)
    return replace(row, restore_test=test)


def _guest_findings(cluster: Cluster, row: GuestDrill, objectives: Objectives) -> Iterator[Finding]:
    view = cluster.replication
    subject, reachable_node = str(row.vmid), view.read_from or row.node
    guest = f"guest {subject}"
    if row.way is DrillMethod.NONE:
        message = f"{guest} would be lost if {row.node} failed"
        fix, node = protection_fix(cluster, row)
        yield kinds.GUEST_WOULD_BE_LOST.finding(subject, message, row.obstacles, fix=fix, node=node)
    elif row.is_unprotected:
        message = f"{guest} may be lost if {row.node} fails: {row.obstacles[0]}"
        fix, node = protection_fix(cluster, row)
        yield kinds.RECOVERY_BLOCKED.finding(subject, message, row.obstacles[1:], fix=fix, node=node)
    elif row.obstacles:
        message = f"{guest} would need manual intervention if {row.node} failed: {row.obstacles[0]}"
        if row.way is DrillMethod.UNKNOWN:
            message = f"it is unknown whether {guest} would recover from the loss of {row.node}: {row.obstacles[0]}"
        fix = BLOCKER_FIXES.get(row.way, ())
        yield kinds.RECOVERY_BLOCKED.finding(subject, message, row.obstacles[1:], fix=fix, node=row.node)
    seconds, from_backup = row.recovery_seconds, row.way is DrillMethod.BACKUP
    yield from failed_test_findings(row)
    yield from rpo_findings(row, objectives.rpo, BACKUP_TOO_OLD if from_backup else (), node=reachable_node)
    if objectives.rto is not None and seconds is not None and seconds > objectives.rto:
        message = f"{guest} would take {duration(seconds)} to recover; the RTO is {duration(objectives.rto)}"
        fix, node = replication_fix(view, row.vmid, reachable_node) if from_backup else (START_TOO_LATE, row.node)
        yield kinds.RTO_EXCEEDED.finding(subject, message, fix=fix, node=node)


def failed_test_findings(row: GuestDrill, fix: Fix = (), **names: PlaceholderValue) -> Iterator[Finding]:
    """Yield a finding if the guest's last restore test has failed. *names* fill the placeholders of *fix*."""
    if (test := row.restore_test) and not test.passed:
        message = f"the last restore test of guest {row.vmid} failed on {test.at[:10]}: {test.reason}"
        yield LAST_RESTORE_TEST_FAILED.finding(
            str(row.vmid), message, (f"backup {test.backup}",), fix=fix, affected=(), **names
        )


def rpo_findings(row: GuestDrill, rpo: float | None, fix: Fix, **names: PlaceholderValue) -> Iterator[Finding]:
    """Yield a finding if the guest would lose more data than *rpo* allows. *names* fill the placeholders of *fix*."""
    if rpo is not None and (age := row.age_seconds) is not None and age > rpo:
        kind = kinds.RPO_EXCEEDED_TWICE if age > 2 * rpo else kinds.RPO_EXCEEDED
        message = f"guest {row.vmid} would lose {span(age)} of data; the RPO is {span(rpo)}"
        yield kind.finding(str(row.vmid), message, (), fix=fix, affected=(), **names)
