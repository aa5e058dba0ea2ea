"""Since when a guest is known to have had its VMID. A replica from before that time may be an earlier guest's."""

from __future__ import annotations

from collections.abc import Iterator

from pvefleet.model.cluster import Cluster
from pvefleet.model.copies.listing import spare_copies
from pvefleet.model.guests import owed
from pvefleet.model.guests.guest import Guest
from pvefleet.model.guests.identity import registration_time
from pvefleet.model.replicas.target_only import pool_of
from pvefleet.model.replicas.volumes import replication_time_of

_NEVER = 2**63
_MAX_JOB_STALL = 86400
"""The seconds by which a guest's configuration may be newer than a replica that only its job vouches for."""


def known_since(cluster: Cluster, guest: Guest) -> int:
    """Return the earliest Unix time at which the guest certainly existed under its VMID.

    The creation time proves nothing, because a clone and a restored guest have that of their original.
    """
    view, proofs = cluster.replication, [guest.config_changed_at]
    if guest.conf is not None:
        # Neither a clone nor a restore copies snapshots.
        proofs += [registration_time(guest.conf), *(snapshot.snaptime or 0 for snapshot in guest.conf.snapshots)]
    jobs, owner = view.jobs_of(guest.vmid), view.owners.get(guest.node)
    if jobs and view.file and view.file.changed_at:
        # Proxmox VE destroys a guest only together with its jobs. A restore over the guest keeps them, and they fail.
        proofs.append(max(view.file.changed_at, guest.config_changed_at - _MAX_JOB_STALL))
    if owner and owner.states:
        states = (owner.states.get((guest.vmid, job.target)) for job in jobs)
        proofs += [state.last_sync for state in states if state]
    migration = cluster.last_migrations.get(str(guest.vmid))
    if migration and 0 < guest.config_changed_at <= (migration.endtime or 0):
        proofs.append(migration.upid.starttime)
    return min(filter(None, (*proofs, *_replications_before_a_rescue(cluster, guest))), default=_NEVER)


def _replications_before_a_rescue(cluster: Cluster, guest: Guest) -> Iterator[int | None]:
    """Yield the times of the replication snapshots on the disks that the guest has left behind in a rescue.

    A rescue moves the configuration and changes the jobs, so the times of those files no longer prove anything.
    """
    if not (guest.ha_managed.is_yes or owed.recorded_entry(cluster, guest.vmid)):
        return
    # The newest disks on each node count. Older ones may have been salvaged from an earlier guest.
    left = {copy.node: copy for copy in reversed(spare_copies(cluster, guest.vmid)) if copy.has_own_writes}
    for node, copy in left.items():
        pool = pool_of(cluster, node)
        if pool and (copy.is_recorded or cluster.was_recovered_from(guest.vmid, node)):
            snapshots = (snapshot for volume in copy.volumes for snapshot in pool.snapshots.get(volume, ()))
            yield from (replication_time_of(snapshot.name) for snapshot in snapshots)
