"""Find orphaned snapshots on storages other than ZFS."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from shlex import join

from parsers.guest_conf import GuestSnapshot
from parsers.storage_cfg import Storage
from pvefleet.core.storage.naming import Place, snapshot_places
from pvefleet.core.storage.types import Backend, directory_of, is_shared, type_named, uses_volume_chain
from pvefleet.facts.demand import if_polled
from pvefleet.facts.storage.volumes import StorageVolumes
from pvefleet.features.guests.replicas.snapshot_disks import expected_snapshots
from pvefleet.features.guests.storages import volumes_of
from pvefleet.features.guests.volume_snapshots import DiskSnapshot, listed_places, listed_snapshots, ram_states
from pvefleet.features.guests.volume_users import disk_name, search_command, users_of
from pvefleet.features.snapshots.orphan_proof import IN_VOLUME_CHAIN, Candidate, missing_on_disk
from pvefleet.features.snapshots.report import Orphan, OrphanKind
from pvefleet.model.cached_per_facts import cached_per_facts
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import PROGRAMS, Guest
from pvefleet.model.replicas.volumes import first_volume, is_volume

_FOREIGN_USER = "a host outside the cluster may use the shared storage {}"


@dataclass(frozen=True, slots=True)
class Contents:
    """The disks and snapshots in a complete listing of a storage."""

    type: str
    disks: frozenset[str]
    places: frozenset[Place]

    def lacks_snapshot(self, volume: str, snapshot: str) -> bool:
        return disk_name(volume) in self.disks and self.places.isdisjoint(snapshot_places(self.type, volume, snapshot))


def guest_orphans(cluster: Cluster, guests: Iterable[Guest]) -> Iterator[Candidate]:
    """Yield the differences between the disks and the configuration of each guest, as its own node reports them."""
    for guest in guests:
        if guest.conf is None:
            continue
        known = expected_snapshots(guest)
        for candidate in _unreferenced(cluster).get(guest.node, {}).get(guest.vmid, ()):
            # While a snapshot is being taken, its RAM volume exists before the configuration refers to it.
            if not (guest.has_running_task.is_yes if candidate.deletes_volume else candidate.orphan.snapshot in known):
                yield candidate
        for snapshot in guest.conf.snapshots:
            inspection = f"{PROGRAMS[guest.type]} config {guest.vmid} --snapshot {snapshot.name}"
            for disk in volumes_missing_snapshot(cluster, guest, snapshot):
                yield missing_on_disk(cluster, guest, snapshot, disk, inspection)


def volumes_missing_snapshot(cluster: Cluster, guest: Guest, snapshot: GuestSnapshot) -> tuple[str, ...]:
    """Return the guest's existing disks that lack *snapshot*, although it is in the configuration.

    If the VOLUMES section was not read, nothing is known to be missing and the result is empty.
    """
    contents = complete_listings(cluster).get(guest.node)
    if not contents:
        return ()
    return tuple(
        f"{storage}:{disk_name(volume)}"
        for storage, volume in volumes_of(snapshot)
        if storage in contents and contents[storage].lacks_snapshot(volume, snapshot.name)
    )


def missing_guest_orphans(cluster: Cluster, on: Sequence[str]) -> Iterator[Candidate]:
    """Yield the snapshots of guests that do not exist."""
    storages, reported_by = cluster.storages.or_else({}), dict[str, str]()
    for node, by_vmid in _unreferenced(cluster).items():
        missing = (vmid for vmid in by_vmid if vmid not in cluster.guests_by_vmid and (not on or node in on))
        for candidate in (candidate for vmid in missing for candidate in by_vmid[vmid]):
            found = replace(candidate, orphan=replace(candidate.orphan, kind=OrphanKind.NO_GUEST))
            (storage,) = candidate.storages
            if storage not in storages or not is_shared(storages[storage]):
                yield found
            # All nodes report the same contents for a shared storage.
            elif reported_by.setdefault(storage, node) == node:
                yield replace(found, doubt=_FOREIGN_USER.format(storage))


@cached_per_facts
@if_polled()
def complete_listings(cluster: Cluster) -> Mapping[str, Mapping[str, Contents]]:
    """Return the contents of each complete listing, by node and storage."""
    return {
        node.name: {
            listing.storage: Contents(listing.type, frozenset(map(disk_name, listing.names)), listed_places(listing))
            for listing in node.volume_listings.or_else(())
            if listing.complete
        }
        for node in cluster.responding_nodes
    }


@cached_per_facts
def _unreferenced(cluster: Cluster) -> Mapping[str, Mapping[int, Sequence[Candidate]]]:
    """Return the snapshots and RAM states that no configuration refers to on any storage, by node and VMID."""
    listings = {node.name: _without_aliases(cluster, node.name) for node in cluster.responding_nodes}
    in_use = _places_in_use(cluster, {listing.type for on_node in listings.values() for listing in on_node})
    found: dict[str, dict[int, list[Candidate]]] = {}
    for node, on_node in listings.items():
        by_vmid = found.setdefault(node, {})
        for listing in on_node:
            candidates = (
                *(
                    _snapshot_candidate(cluster, node, listing, snapshot)
                    for snapshot in listed_snapshots(listing)
                    if snapshot.place not in in_use
                ),
                *(_ram_candidate(node, listing, ram) for ram in ram_states(listing) if not users_of(cluster, ram.disk)),
            )
            for candidate in candidates:
                doubt = candidate.doubt if listing.complete else f"storage {listing.storage} was not listed completely"
                by_vmid.setdefault(candidate.orphan.vmid, []).append(replace(candidate, doubt=doubt))
    return found


def _places_in_use(cluster: Cluster, storage_types: Iterable[str]) -> set[Place]:
    """Return where storages of these types would keep the snapshots that the guests' configurations need."""
    places: set[Place] = set()
    for storage_type in storage_types:
        for guest in cluster.guests:
            if guest.conf is None:
                continue
            volumes = set(volumes_of(guest.conf)).union(*map(volumes_of, guest.conf.snapshots))
            for name in expected_snapshots(guest):
                places.update(*(snapshot_places(storage_type, volume, name) for _, volume in volumes))
    return places


@cached_per_facts
def _configured_disks(cluster: Cluster) -> frozenset[tuple[str, str]]:
    """Return the storage and name of each disk in any guest's configuration, including unused disks."""
    configs = (guest.conf for guest in cluster.guests if guest.conf)
    options: set[tuple[str, str]] = set()
    for conf in configs:
        options.update(conf.options, *(snapshot.options for snapshot in conf.snapshots))
    volumes = (first_volume(value) for key, value in options if is_volume(key))
    return frozenset((volume.partition(":")[0], disk_name(volume)) for volume in volumes)


def _backend(listing: StorageVolumes) -> Backend:
    return type_named(listing.type).backend


def _without_aliases(cluster: Cluster, node: str) -> list[StorageVolumes]:
    """Return a node's listings, in which a volume that several storages have is left to only one of them.

    That is the storage on which a guest uses the volume. Older recordings also list thin volumes for a thick storage.
    """
    listings = sorted(
        cluster.node(node).volume_listings.or_else(()), key=lambda listing: _backend(listing) is not Backend.LVM_THIN
    )
    identities = {listing.storage: _identities(cluster, listing) for listing in listings}
    owners: dict[tuple[str, str], str] = {}
    for storage, by_name in identities.items():
        for name, identity in by_name.items():
            if identity not in owners or (storage, name.partition("@")[0]) in _configured_disks(cluster):
                owners[identity] = storage
    result = []
    for listing in listings:
        names = (name for name, identity in identities[listing.storage].items() if owners[identity] == listing.storage)
        result.append(replace(listing, names=tuple(names)))
    return result


def _identities(cluster: Cluster, listing: StorageVolumes) -> dict[str, tuple[str, str]]:
    """Return a key for each listed name. Two storages have the same key only for the same volume or snapshot."""
    storage, image_ids = cluster.storages.or_else({}).get(listing.storage), dict(listing.image_ids)
    group = storage.get("vgname") if storage else None
    container = f"group {group}" if group else f"storage {listing.storage}"
    return {name: (image_ids.get(name.partition("@")[0], container), name) for name in listing.names}


def _ram_candidate(node: str, listing: StorageVolumes, ram: DiskSnapshot) -> Candidate:
    # A raw image on Btrfs is a subvolume whose name lacks the suffix of its volume ID.
    suffix = ".raw" if _backend(listing) is Backend.BTRFS and "." not in ram.path else ""
    volume = f"{listing.storage}:{ram.path}{suffix}"
    orphan = Orphan(OrphanKind.NO_ENTRY, node, ram.vmid, volume, ram.name, None, command="")
    command = join(("pvesm", "free", volume))
    # pvesm free deletes a volume's snapshots too.
    has_snapshots = any(snapshot.disk == ram.disk for snapshot in listed_snapshots(listing))
    doubt = "the volume has snapshots, which another tool may have created" if has_snapshots else ""
    return Candidate(orphan, command, search_command(volume), (listing.storage,), deletes_volume=True, doubt=doubt)


def _snapshot_candidate(cluster: Cluster, node: str, listing: StorageVolumes, snapshot: DiskSnapshot) -> Candidate:
    orphan = Orphan(
        OrphanKind.NO_ENTRY, node, snapshot.vmid, f"{listing.storage}:{snapshot.disk}", snapshot.name, None, command=""
    )
    storage = cluster.storages.or_else({}).get(listing.storage)
    argv = _removal_argv(storage, listing, snapshot) if storage else ()
    doubt = "" if argv else f"the command for storage {listing.storage} is unknown"
    inspection = search_command(snapshot.disk)
    if uses_volume_chain(storage):
        doubt = IN_VOLUME_CHAIN
    elif snapshot.path in listing.protected:
        doubt = "the snapshot is protected, and linked clones may depend on it"
        inspection = join(("rbd", *listing.options, "children", snapshot.path))
    elif storage and is_shared(storage) and (storage.id, snapshot.disk) not in _configured_disks(cluster):
        doubt = _FOREIGN_USER.format(storage.id)
    return Candidate(orphan, join(argv), inspection, (listing.storage,), doubt=doubt)


def _removal_argv(storage: Storage, listing: StorageVolumes, snapshot: DiskSnapshot) -> tuple[str, ...]:
    path = f"{directory_of(storage)}/images/{snapshot.path}"
    if snapshot.inside:
        return "qemu-img", "snapshot", "-d", snapshot.name, path
    match _backend(listing):
        case Backend.LVM_THIN:
            return "lvremove", f"{storage.get('vgname')}/{snapshot.path}"
        case Backend.RBD if listing.options:
            return "rbd", *listing.options, "snap", "rm", snapshot.path
        case Backend.BTRFS:
            return "btrfs", "subvolume", "delete", path
    return ()
