"""Replication during a failover: which jobs would overwrite data that is still needed, and which may continue."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from pvefleet.features.failover.decision import Relocated
from pvefleet.features.guests.replicas.jobs import quorate_view
from pvefleet.model.cluster import Cluster
from pvefleet.model.copies.old_volumes import own_local_volumes
from pvefleet.model.quorum import expected_votes as expected
from pvefleet.model.replicas.jobs import ReplicationView
from pvefleet.model.replicas.target_only import Pool, pool_of, target_only_data_in_pools
from pvefleet.model.replicas.unsalvaged import job_to
from pvefleet.model.replicas.volumes import replication_time_of


@dataclass(frozen=True, slots=True)
class JobsToDisable:
    """The enabled replication jobs of the guests that move.

    Attributes:
        stopped: jobs that stay disabled. After the move, their target is the failed node, or a node with data that the
            guest's chosen replica lacks.
        held: jobs that are disabled only until the guests have moved.
    """

    stopped: tuple[str, ...]
    held: tuple[str, ...]


def jobs_to_disable(cluster: Cluster, going: Sequence[Relocated]) -> JobsToDisable:
    """Return which replication jobs of the moving guests must be disabled, and for how long."""
    by_vmid = {guest.vmid: guest for guest in going}
    view = quorate_view(cluster)
    if view is None:
        return JobsToDisable((), ())
    pools = {node.name: pool_of(cluster, node.name) for node in cluster.quorate_nodes}
    stopped, held = [], []
    for job in view.jobs:
        guest = by_vmid.get(job.guest)
        if guest is None or job.disabled:
            continue
        source, target = pools.get(guest.target), pools.get(job.target)
        # Proxmox VE reverses the job whose target is the guest's new node.
        if (
            job.target == guest.target
            or source is None
            or target is None
            or _last_replication(target, job.guest) > (guest.moment or 0)
            or _run_destroys_data(view, job.id, (guest.target, source), (job.target, target))
        ):
            stopped.append(job.id)
        else:
            held.append(job.id)
    return JobsToDisable(tuple(stopped), tuple(held))


def volumes_without_job(cluster: Cluster, going: Sequence[Relocated]) -> tuple[tuple[int, tuple[str, ...]], ...]:
    """Return the local volumes of each guest that will have no replication job to its failed node."""
    view = cluster.replication
    return tuple(
        (guest.vmid, own_local_volumes(guest.vmid, view.configs[guest.vmid], view.storages.value))
        for guest in going
        if (guest.disks or guest.kept_volumes or guest.duplicates) and not job_to(view, guest.vmid, guest.target)
    )


def _run_destroys_data(view: ReplicationView, job: str, source: tuple[str, Pool], target: tuple[str, Pool]) -> bool:
    """Return whether a run would destroy writes on its target, or snapshots that the new source lacks.

    If the volumes have no common snapshot, the run fails with an error and destroys nothing.
    """
    found = target_only_data_in_pools(view, job, source, target)
    return found is None or any(not tail.unrelated for tail in found)


def _last_replication(pool: Pool, vmid: int) -> int:
    """Return the time of the latest replication snapshot of the guest's volumes, or 0."""
    snapshots = (snapshot for dataset in pool.guest_disks.get(vmid, ()) for snapshot in pool.snapshots.get(dataset, ()))
    return max((replication_time_of(snapshot.name) or 0 for snapshot in snapshots), default=0)


def is_quorum_forced(cluster: Cluster) -> bool:
    """Return whether /etc/pve is writable without a majority: with lowered expected votes, or in local mode.

    In local mode, pmxcfs reports no cluster.
    """
    if any(node.members.or_none and node.members.value.cluster is None for node in cluster.quorate_nodes):
        return True
    seen, configured = expected.main_quorum_status(cluster), expected.configured_votes(cluster)
    return seen is not None and configured is not None and seen.expected_votes < configured
