"""Check whether a copy belongs to its guest, and where it differs from the guest's configuration."""

from __future__ import annotations

from collections.abc import Collection, Iterator

from pvefleet.core.formatting import span
from pvefleet.core.program import PROGRAM
from pvefleet.features.guests.needs import Needs
from pvefleet.model.copies.copy import Copy
from pvefleet.model.replicas.target_only import Pool
from pvefleet.model.replicas.volumes import REPLICATION_SNAPSHOT, bytes_of


def identity_doubt(
    guest: Needs, replica: Copy, node: str, *, is_job_target: bool, jobs: Collection[str], known_since: int
) -> str:
    """Return why a usable replica on *node* may belong to an earlier guest, or an empty string if nothing suggests so.

    A job explains a replica if it replicates to the node, or if it created the replica before its target changed.
    *jobs* are the IDs of the jobs that may have done the latter. The guest certainly existed at *known_since*.
    """
    match = REPLICATION_SNAPSHOT.fullmatch(replica.snapshot)
    if replica.time is None or (replica.is_recorded and replica.has_own_writes):
        return ""
    if replica.time < guest.created:
        cause = "it is older than the guest's creation time, although that time comes from a clock that was ahead"
    elif replica.time < guest.registered:
        cause = f"it was last updated {span(guest.registered - replica.time)} before this guest was registered"
    elif not is_job_target and not (match and match["job"] in jobs):
        cause = f"the guest has no replication job to {node}"
    elif replica.time < known_since:
        cause = "the guest's configuration is newer, and nothing shows that its replication job has ever succeeded"
    else:
        return ""
    return f"{replica.noun} may belong to an earlier guest with VMID {guest.vmid}: {cause}"


def outdated_config_notes(guest: Needs, pool: Pool) -> Iterator[str]:
    """Yield the configuration changes that are newer than the replica, each with its fix.

    The guest starts regardless. But deleting a snapshot that exists only in the configuration fails and leaves a lock.
    """
    memories = dict(guest.ram_states)
    for name in guest.snapshots:
        if any(all(snapshot.name != name for snapshot in pool.snapshots.get(disk.dataset, ())) for disk in guest.disks):
            yield (
                f"snapshot {name} is missing on a disk of the replica; check it after the failover: "
                f"{PROGRAM} snapshot.orphans --guests {guest.vmid}"
            )
        elif name in memories and memories[name] not in pool.datasets:
            yield (
                f"snapshot {name} cannot be rolled back because its RAM state is not in the replica; to delete it: "
                f"{PROGRAM} snapshot.delete {guest.vmid} {name}"
            )
    for disk in guest.disks:
        found = pool.datasets.get(disk.dataset)
        configured = bytes_of(disk.size)
        # Proxmox VE rounds the size of a zvol up to a whole MiB, but records the requested size.
        if found and found.volsize and configured and not 0 <= found.volsize - configured < 2**20:
            rescan = "qm disk rescan" if guest.type == "qemu" else "pct rescan"
            size = f"{found.volsize / 2**30:g}G" if found.volsize >= 2**30 else f"{found.volsize / 2**20:g}M"
            yield (
                f"{disk.key} was resized after the last replication, and the replica has {size}; update the "
                f"configuration: {rescan} --vmid {guest.vmid}"
            )
