"""Find the replicated disks that a guest's configuration lacks, and that replication deletes after a migration.

A run of a job deletes each volume on its target that has a snapshot of the job but is not in the configuration. That
costs only a replica, until a migration reverses the job: the next run then deletes the disk itself.
"""

from __future__ import annotations

from pvefleet.core.advice import Fix, native_step, pvefleet_step, remark
from pvefleet.core.finding import Finding
from pvefleet.core.findings.unexplained_data import UNEXPLAINED_DISKS
from pvefleet.core.formatting import listed
from pvefleet.core.task_call import TaskCall
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.model.replicas.jobs import replication_view
from pvefleet.model.replicas.target_only import other_disks, pool_of
from pvefleet.model.replicas.unsalvaged import awaits_its_disks, job_to
from pvefleet.model.replicas.volumes import dataset_of, replicated_volumes


def unconfigured_disk_finding(facts: ClusterFacts, vmid: int, target: str) -> Finding | None:
    """Return a finding if replication would delete a disk of the guest after its migration to *target*.

    The callers report the sources that were not read.
    """
    view = replication_view(facts)
    job, conf, owner = job_to(view, vmid, target), view.configs.get(vmid), view.node_of(vmid)
    pool = pool_of(facts, owner) if job else None
    if job is None or conf is None or pool is None or not view.storages.is_read:
        return None
    volumes = (volume.name for volume in replicated_volumes(vmid, conf, view.storages.value) if volume.replicable)
    configured = {volume: dataset_of(volume, view.storages.value) for volume in volumes}
    endangered = [
        volume
        for dataset, volume in other_disks(view, vmid, configured, pool).items()
        if any(snapshot.name.startswith(f"__replicate_{job.id}_") for snapshot in pool.snapshots.get(dataset, ()))
    ]
    if not endangered:
        return None
    message = (
        f"after a migration to {target}, replication job {job.id} would delete {listed(endangered)}, which the "
        f"configuration of guest {vmid} lacks"
    )
    return UNEXPLAINED_DISKS.finding(str(vmid), message, fix=_fix(facts, vmid), affected=(vmid,))


def _fix(facts: ClusterFacts, vmid: int) -> Fix:
    owner, guest_type = replication_view(facts).guests.value[vmid]
    if awaits_its_disks(facts, vmid):
        return (pvefleet_step("Find out which disks are current", TaskCall("node.restore", owner)),)
    rescan = f"{'qm disk' if guest_type == 'qemu' else 'pct'} rescan --vmid {vmid}"
    return (
        remark(f"Replication keeps unused disks. If guest {vmid} needs the disk, attach it afterwards"),
        native_step(f"Add the disk to the configuration as an unused disk, on {owner}", rescan, node=owner),
    )
