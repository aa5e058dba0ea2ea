"""Find orphaned snapshots on storages other than ZFS."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence

from parsers.guest_conf import GuestConf, GuestSnapshot
from pvefleet.cluster.cached_per_facts import cached_per_facts
from pvefleet.cluster.replicas.model import replication_view
from pvefleet.cluster.replicas.volumes import is_shared
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.storage.volumes import StorageVolumes
from pvefleet.guests.inventory import Guest
from pvefleet.guests.replicas.snapshot_disks import expected_snapshots
from pvefleet.guests.steps.guest_lanes import PROGRAMS
from pvefleet.guests.storages import ram_state_volumes, uses_volume_chain, volumes_of
from pvefleet.snapshots.report import Orphan, OrphanKind
from pvefleet.snapshots.volume_snapshots import DiskSnapshot, disk_name, owner_of, ram_states, snapshots_by_disk


def guest_orphans(facts: ClusterFacts, guests: Iterable[Guest]) -> Iterator[Orphan]:
    """Yield the differences between the disks and the configuration of each guest, as its own node reports them."""
    for guest in guests:
        if guest.conf is not None:
            for listing in storage_listings(facts, guest.node):
                yield from _on_disk(facts, guest, guest.conf, listing)
            for snapshot in guest.conf.snapshots:
                yield from _in_configuration(facts, guest, snapshot)


def volumes_missing_snapshot(facts: ClusterFacts, guest: Guest, snapshot: GuestSnapshot) -> tuple[str, ...]:
    """Return the guest's existing disks that lack *snapshot*, although it is in the configuration.

    If the VOLUMES section was not read, nothing is known to be missing and the result is empty.
    """
    existing = _disks(facts).get(guest.node)
    if not existing:
        return ()
    found = ((f"{storage}:{disk_name(volume)}") for storage, volume in volumes_of(snapshot))
    return tuple(disk for disk in found if disk in existing and snapshot.name not in existing[disk])


def missing_guest_orphans(facts: ClusterFacts, guests: Iterable[Guest], on: Sequence[str]) -> Iterator[Orphan]:
    """Yield the snapshots of guests that do not exist. *facts* need VOLUMES and REPLICATION."""
    all_vmids, shared_reported = {guest.vmid for guest in guests}, set[str]()
    for node in facts.responding_nodes:
        for listing in storage_listings(facts, node.name) if not on or node.name in on else ():
            storage = (replication_view(facts).storages or {}).get(listing.storage)
            # All nodes report the same contents for a shared storage.
            if listing.storage in shared_reported:
                continue
            if storage is not None and is_shared(storage):
                shared_reported.add(listing.storage)
            for disk, snapshots in snapshots_by_disk(listing).items():
                if owner_of(disk) not in all_vmids:
                    for snapshot in snapshots:
                        yield _orphan(facts, OrphanKind.NO_GUEST, (node.name, owner_of(disk)), listing, disk, snapshot)
            for vmid, name, volume in ram_states(listing):
                if vmid not in all_vmids:
                    yield _ram_orphan(OrphanKind.NO_GUEST, (node.name, vmid), listing, name, volume)


def storage_listings(facts: ClusterFacts, node: str) -> tuple[StorageVolumes, ...]:
    """Return the listings of a node's storages, or none if they were not read."""
    volumes = next((node_facts.volumes for node_facts in facts.responding_nodes if node_facts.name == node), None)
    return (volumes.value if volumes else None) or ()


@cached_per_facts
def _disks(facts: ClusterFacts) -> Mapping[str, Mapping[str, frozenset[str]]]:
    """Return each node's existing disks, as ``STORAGE:DISK``, with the names of their snapshots."""
    found: dict[str, dict[str, frozenset[str]]] = {}
    for node in facts.responding_nodes:
        node_disks = found.setdefault(node.name, {})
        for listing in storage_listings(facts, node.name):
            existing = {disk_name(name) for name in listing.names} if listing.complete else set()
            for disk, snapshots in snapshots_by_disk(listing).items():
                if disk in existing:
                    node_disks[f"{listing.storage}:{disk}"] = frozenset(snapshot.name for snapshot in snapshots)
    return found


def _on_disk(facts: ClusterFacts, guest: Guest, conf: GuestConf, listing: StorageVolumes) -> Iterator[Orphan]:
    known = expected_snapshots(guest)
    for disk, snapshots in snapshots_by_disk(listing).items():
        if owner_of(disk) == guest.vmid:
            for snapshot in snapshots:
                if snapshot.name not in known:
                    yield _orphan(facts, OrphanKind.NO_ENTRY, (guest.node, guest.vmid), listing, disk, snapshot)
    # While a snapshot is being taken, its RAM volume exists before the configuration refers to it.
    referenced = {_storage_and_disk(volume) for volume in ram_state_volumes(conf)}
    for vmid, name, volume in ram_states(listing) if not guest.has_running_task else ():
        if vmid == guest.vmid and _storage_and_disk(f"{listing.storage}:{volume}") not in referenced:
            yield _ram_orphan(OrphanKind.NO_ENTRY, (guest.node, vmid), listing, name, volume)


def _in_configuration(facts: ClusterFacts, guest: Guest, snapshot: GuestSnapshot) -> Iterator[Orphan]:
    for disk in volumes_missing_snapshot(facts, guest, snapshot):
        force = f"{PROGRAMS[guest.type]} delsnapshot {guest.vmid} {snapshot.name} --force 1"
        command = (
            "" if uses_volume_chain((replication_view(facts).storages or {}).get(disk.partition(":")[0])) else force
        )
        yield Orphan(OrphanKind.NO_DISK, guest.node, guest.vmid, disk, snapshot.name, None, command)


def _orphan(
    facts: ClusterFacts,
    kind: OrphanKind,
    place: tuple[str, int],
    listing: StorageVolumes,
    disk: str,
    snapshot: DiskSnapshot,
) -> Orphan:
    return Orphan(
        kind, *place, f"{listing.storage}:{disk}", snapshot.name, None, _removal_command(facts, listing, snapshot)
    )


def _storage_and_disk(volume: str) -> tuple[str, str]:
    storage, _, name = volume.partition(":")
    return storage, disk_name(name)


def _ram_orphan(kind: OrphanKind, place: tuple[str, int], listing: StorageVolumes, name: str, volume: str) -> Orphan:
    volume_id = f"{listing.storage}:{volume}"
    return Orphan(kind, *place, volume_id, name, None, f"pvesm free {volume_id}")


def _removal_command(facts: ClusterFacts, listing: StorageVolumes, snapshot: DiskSnapshot) -> str:
    """Return the command that removes a snapshot, or "" in a volume chain, where newer volumes may depend on it."""
    storage = (replication_view(facts).storages or {}).get(listing.storage)
    if storage is None or uses_volume_chain(storage):
        return ""
    directory = f"{storage.get('path') or f'/mnt/pve/{listing.storage}'}/images"
    if snapshot.inside:
        return f"qemu-img snapshot -d {snapshot.name} {directory}/{snapshot.place}"
    match listing.type:
        case "lvmthin":
            return f"lvremove {storage.get('vgname')}/{snapshot.place}"
        case "rbd":
            return f"rbd -p {storage.get('pool') or 'rbd'} snap rm {snapshot.place}"
        case "btrfs":
            return f"btrfs subvolume delete {directory}/{snapshot.place}"
    return ""
