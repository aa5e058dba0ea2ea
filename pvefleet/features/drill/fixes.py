"""The fixes of a drill, which depend on how the guest is protected today."""

from __future__ import annotations

from shlex import join

from pvefleet.core.advice import Fix, manual_step, native_step, pvefleet_step, remark
from pvefleet.core.findings import guest_restore, standby
from pvefleet.core.findings.drill import REPEAT_DRILL
from pvefleet.core.storage.types import is_shared
from pvefleet.core.task_call import TaskCall
from pvefleet.features.drill.report import DrillMethod, GuestDrill
from pvefleet.features.guests.providers import outage_of
from pvefleet.features.guests.replicas.coverage import free_replica_target
from pvefleet.model.cluster import Cluster
from pvefleet.model.replicas.jobs import ReplicationView
from pvefleet.model.replicas.volumes import replicated_volumes

LIST_BACKUP_JOBS = (native_step("List the backup jobs on {node}", "pvesh get /cluster/backup", node="{node}"),)
BACKUP_TOO_OLD = (
    remark("The guest would be restored from a backup"),
    manual_step("Back it up more often"),
    *LIST_BACKUP_JOBS,
)
START_TOO_LATE = (
    remark("The guest already has a replica or shared storage"),
    remark("Most of the time is needed to confirm that the node is down, and to start other guests first"),
    manual_step("Shorten their startup delays, or raise rto_seconds in hosts.toml"),
    REPEAT_DRILL,
)
_PROVIDE = "Give another node the storage, device or file that the guest needs"
BLOCKER_FIXES: dict[DrillMethod, Fix] = {
    DrillMethod.HA: (manual_step(f"{_PROVIDE}, or correct its HA state, HA rule or replication job"), REPEAT_DRILL),
    DrillMethod.FAILOVER: (manual_step(f"{_PROVIDE}, or correct its replication job"), REPEAT_DRILL),
    DrillMethod.BACKUP: (manual_step(f"{_PROVIDE}, and keep a valid backup of all its disks"), REPEAT_DRILL),
}

# In the fixes for a lost site, {here} is the standby and {site} is the other cluster. {arguments} repeat the drill, and
# {source} are the corresponding arguments of guest.restore.
_REPEAT = pvefleet_step("Then repeat the drill", TaskCall("-H @{here} runbook.drill {arguments}"))
_CHECK_BACKUPS = pvefleet_step("Check the backups on the standby", TaskCall("-H @{here} guest.backups {subject}"))
CHECK_STANDBY = (pvefleet_step("Check the standby", TaskCall("-H @{here} cluster.check")),)
COPY_BACKUPS = (
    manual_step("Check that a backup job of {site} includes the guest, and that its backups reach storage {storage}"),
    _CHECK_BACKUPS,
)
INCLUDE_DISKS = (
    manual_step("Set backup=1 on these disks in {site} and back up the guest again, or copy their data separately"),
    _REPEAT,
)
START_AT_BOOT = (
    manual_step("Set onboot on the guest in {site} and back it up again, or plan to start it with guest.start"),
    _REPEAT,
)
MAKE_GUEST_FIT = (manual_step("Add what is missing to {here}, or change the guest or its startup order"), _REPEAT)
PROVIDE_GUEST_LIST = (
    manual_step("Restore access to {site}, or name a file from its cluster.backup with --config-backup PATH"),
    _REPEAT,
)
REPEAT_TEST = (
    manual_step("Correct the cause or make a new backup"),
    pvefleet_step("Then repeat the test", TaskCall("-H @{here} guest.restore {subject} {source} --test")),
)
SHOW_RESTORE_PLAN = (
    pvefleet_step(
        "Show what the restore needs", TaskCall("-H @{here} guest.restore {subject} {source} --start none --plan")
    ),
)
_ADD_SPACE = (manual_step("Free or add space on {here}, or choose another storage with --map-storage"), _REPEAT)
RESTORE_FIXES: dict[str, Fix] = {
    guest_restore.KEY_MISSING: (),
    standby.SITE_UNKNOWN: (),
    standby.SOURCE_BACKUPS_MISSING: (*standby.SOURCE_BACKUPS_MISSING.fix[:-1], _REPEAT),
    standby.MAPPING_MISSING: (),
    standby.VMID_COLLISION: (
        manual_step("Give one of the two guests another VMID, or plan to restore this guest separately with --as"),
        pvefleet_step("Show the guests of the standby", TaskCall("-H @{here} guest.list")),
    ),
    guest_restore.BACKUP_OF_OTHER_GUEST: COPY_BACKUPS,
    guest_restore.TARGET_STORAGE_FULL: _ADD_SPACE,
    guest_restore.THIN_STORAGE_MAY_FILL: _ADD_SPACE,
}
"""The fixes in a drill for the findings of a restore, which would otherwise change guests or need its options.

An empty fix keeps that of the finding. All other findings get :data:`SHOW_RESTORE_PLAN`.
"""


def protection_fix(cluster: Cluster, row: GuestDrill) -> tuple[Fix, str]:
    """Return the steps that give a guest a copy outside its node, and the node for their ``{node}`` placeholder."""
    fix, node = replication_fix(cluster.replication, row.vmid, cluster.replication.read_from or row.node)
    if not fix:
        text = "Back up the guest to a storage that other nodes can access, or replicate it"
        return (pvefleet_step(text, TaskCall("replication.create", row.vmid, node)),), node
    outage, active = outage_of(cluster, nodes=(row.node,)), cluster.node(row.node).free_space.or_else({})
    storages = (storage for storage in cluster.storages.or_else({}).values() if is_shared(storage))
    usable = [found.id for found in storages if "backup" in found.content and found.id not in outage.storages]
    if fix[-1:] == LIST_BACKUP_JOBS and (storage := next((name for name in usable if name in active), "")):
        command = join(("vzdump", str(row.vmid), "--storage", storage, "--remove", "0"))
        now = native_step(f"Then back it up now, on {row.node}", command, node=row.node)
        return (
            fix[0],
            manual_step(f"Check that a backup job for storage {storage} includes guest {row.vmid}"),
            now,
        ), node
    return fix, node


def replication_fix(view: ReplicationView, vmid: int, reachable_node: str) -> tuple[Fix, str]:
    """Return the fix for a guest without a usable replica, and the node for its ``{node}`` placeholder.

    The fix is empty if a replication job to that node can be created.
    """
    conf = view.configs.get(vmid)
    volumes = replicated_volumes(vmid, conf, view.storages.value) if conf and view.storages.or_none else ()
    if not volumes or not all(volume.replicable and not volume.excluded for volume in volumes):
        return (
            remark("Replication cannot protect the guest as it is configured"),
            manual_step(
                "Back it up to a storage that other nodes can access, or move all its disks to shared storage or ZFS"
            ),
            *LIST_BACKUP_JOBS,
        ), reachable_node
    if target := free_replica_target(view, vmid):
        return (), target
    if view.jobs_of(vmid):
        return (
            remark("The guest has a replication job, but no replica that it could start from"),
            pvefleet_step("Find the cause", TaskCall("replication.status", vmid)),
        ), reachable_node
    return (
        remark("No other reachable node has the guest's ZFS pool, so the guest cannot be replicated"),
        manual_step("Back it up to a storage that other nodes can access"),
        *LIST_BACKUP_JOBS,
    ), reachable_node
