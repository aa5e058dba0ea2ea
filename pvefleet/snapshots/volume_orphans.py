"""Find orphaned snapshots on storages other than ZFS."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from shlex import join

from parsers.guest_conf import GuestSnapshot
from parsers.storage_cfg import Storage
from pvefleet.cluster.cached_per_facts import cached_per_facts
from pvefleet.cluster.replicas.model import replication_view
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.storage.volumes import StorageVolumes
from pvefleet.guests.inventory import Guest, guest_inventory, guests_by_vmid
from pvefleet.guests.replicas.snapshot_disks import expected_snapshots
from pvefleet.guests.steps.guest_lanes import PROGRAMS
from pvefleet.guests.storages import volumes_of
from pvefleet.guests.volume_users import disk_name, search_command, users_of
from pvefleet.snapshots.orphan_proof import IN_VOLUME_CHAIN, Candidate, missing_on_disk
from pvefleet.snapshots.report import Orphan, OrphanKind
from pvefleet.snapshots.volume_snapshots import (
    DiskSnapshot,
    listed_places,
    listed_snapshots,
    ram_states,
    storage_listings,
)
from pvefleet.storage.naming import Place, snapshot_places
from pvefleet.storage.types import directory_of, is_shared, uses_volume_chain


@dataclass(frozen=True, slots=True)
class _Contents:
    """The disks and snapshots in a complete listing of a storage."""

    type: str
    disks: frozenset[str]
    places: frozenset[Place]

    def lacks_snapshot(self, volume: str, snapshot: str) -> bool:
        return disk_name(volume) in self.disks and self.places.isdisjoint(snapshot_places(self.type, volume, snapshot))


def guest_orphans(facts: ClusterFacts, guests: Iterable[Guest]) -> Iterator[Candidate]:
    """Yield the differences between the disks and the configuration of each guest, as its own node reports them."""
    for guest in guests:
        if guest.conf is None:
            continue
        known = expected_snapshots(guest)
        for candidate in _unreferenced(facts).get(guest.node, {}).get(guest.vmid, ()):
            # While a snapshot is being taken, its RAM volume exists before the configuration refers to it.
            if not (guest.has_running_task if candidate.deletes_volume else candidate.orphan.snapshot in known):
                yield candidate
        for snapshot in guest.conf.snapshots:
            inspection = f"{PROGRAMS[guest.type]} config {guest.vmid} --snapshot {snapshot.name}"
            for disk in volumes_missing_snapshot(facts, guest, snapshot):
                yield missing_on_disk(facts, guest, snapshot.name, disk, inspection)


def volumes_missing_snapshot(facts: ClusterFacts, guest: Guest, snapshot: GuestSnapshot) -> tuple[str, ...]:
    """Return the guest's existing disks that lack *snapshot*, although it is in the configuration.

    If the VOLUMES section was not read, nothing is known to be missing and the result is empty.
    """
    contents = _contents(facts).get(guest.node)
    if not contents:
        return ()
    return tuple(
        f"{storage}:{disk_name(volume)}"
        for storage, volume in volumes_of(snapshot)
        if storage in contents and contents[storage].lacks_snapshot(volume, snapshot.name)
    )


def missing_guest_orphans(facts: ClusterFacts, on: Sequence[str]) -> Iterator[Candidate]:
    """Yield the snapshots of guests that do not exist. *facts* need VOLUMES and REPLICATION."""
    storages, reported_by = replication_view(facts).storages or {}, dict[str, str]()
    for node, by_vmid in _unreferenced(facts).items():
        missing = (vmid for vmid in by_vmid if vmid not in guests_by_vmid(facts) and (not on or node in on))
        for candidate in (candidate for vmid in missing for candidate in by_vmid[vmid]):
            found = replace(candidate, orphan=replace(candidate.orphan, kind=OrphanKind.NO_GUEST))
            (storage,) = candidate.storages
            if storage not in storages or not is_shared(storages[storage]):
                yield found
            # All nodes report the same contents for a shared storage.
            elif reported_by.setdefault(storage, node) == node:
                yield replace(found, doubt=f"a host outside the cluster may use the shared storage {storage}")


@cached_per_facts
def _contents(facts: ClusterFacts) -> Mapping[str, Mapping[str, _Contents]]:
    """Return the contents of each complete listing, by node and storage."""
    return {
        node.name: {
            listing.storage: _Contents(listing.type, frozenset(map(disk_name, listing.names)), listed_places(listing))
            for listing in storage_listings(facts, node.name)
            if listing.complete
        }
        for node in facts.responding_nodes
    }


@cached_per_facts
def _unreferenced(facts: ClusterFacts) -> Mapping[str, Mapping[int, Sequence[Candidate]]]:
    """Return the snapshots and RAM states that no configuration refers to on any storage, by node and VMID."""
    listings = {node.name: _without_aliases(facts, node.name) for node in facts.responding_nodes}
    in_use = _places_in_use(facts, {listing.type for on_node in listings.values() for listing in on_node})
    found: dict[str, dict[int, list[Candidate]]] = {}
    for node, on_node in listings.items():
        by_vmid = found.setdefault(node, {})
        for listing in on_node:
            candidates = (
                *(
                    _snapshot_candidate(facts, node, listing, snapshot)
                    for snapshot in listed_snapshots(listing)
                    if snapshot.place not in in_use
                ),
                *(_ram_candidate(node, listing, ram) for ram in ram_states(listing) if not users_of(facts, ram.disk)),
            )
            for candidate in candidates:
                doubt = candidate.doubt if listing.complete else f"storage {listing.storage} was not listed completely"
                by_vmid.setdefault(candidate.orphan.vmid, []).append(replace(candidate, doubt=doubt))
    return found


def _places_in_use(facts: ClusterFacts, storage_types: Iterable[str]) -> set[Place]:
    """Return where storages of these types would keep the snapshots that the guests' configurations need."""
    places: set[Place] = set()
    for storage_type in storage_types:
        for guest in guest_inventory(facts).guests:
            if guest.conf is None:
                continue
            volumes = set(volumes_of(guest.conf)).union(*map(volumes_of, guest.conf.snapshots))
            for name in expected_snapshots(guest):
                places.update(*(snapshot_places(storage_type, volume, name) for _, volume in volumes))
    return places


def _without_aliases(facts: ClusterFacts, node: str) -> list[StorageVolumes]:
    """Return a node's listings. ``lvs`` lists thin volumes for a thick storage too, and those are left out."""
    storages, by_group = replication_view(facts).storages or {}, dict[str, set[str]]()
    listings = []
    for listing in sorted(storage_listings(facts, node), key=lambda listing: listing.type != "lvmthin"):
        group = storages[listing.storage].get("vgname") if listing.storage in storages else None
        seen = by_group.setdefault(group, set()) if group else set()
        listings.append(replace(listing, names=tuple(name for name in listing.names if name not in seen)))
        seen.update(listing.names)
    return listings


def _ram_candidate(node: str, listing: StorageVolumes, ram: DiskSnapshot) -> Candidate:
    # A raw image on Btrfs is a subvolume whose name lacks the suffix of its volume ID.
    suffix = ".raw" if listing.type == "btrfs" and "." not in ram.path else ""
    volume = f"{listing.storage}:{ram.path}{suffix}"
    orphan = Orphan(OrphanKind.NO_ENTRY, node, ram.vmid, volume, ram.name, None, command="")
    command = join(("pvesm", "free", volume))
    return Candidate(orphan, command, search_command(volume), (listing.storage,), deletes_volume=True)


def _snapshot_candidate(facts: ClusterFacts, node: str, listing: StorageVolumes, snapshot: DiskSnapshot) -> Candidate:
    orphan = Orphan(
        OrphanKind.NO_ENTRY, node, snapshot.vmid, f"{listing.storage}:{snapshot.disk}", snapshot.name, None, command=""
    )
    storage = (replication_view(facts).storages or {}).get(listing.storage)
    argv = _removal_argv(storage, listing, snapshot) if storage else ()
    doubt = "" if argv else f"the command for storage {listing.storage} is unknown"
    if uses_volume_chain(storage):
        doubt = IN_VOLUME_CHAIN
    return Candidate(orphan, join(argv), search_command(snapshot.disk), (listing.storage,), doubt=doubt)


def _removal_argv(storage: Storage, listing: StorageVolumes, snapshot: DiskSnapshot) -> tuple[str, ...]:
    path = f"{directory_of(storage)}/images/{snapshot.path}"
    if snapshot.inside:
        return "qemu-img", "snapshot", "-d", snapshot.name, path
    match listing.type:
        case "lvmthin":
            return "lvremove", f"{storage.get('vgname')}/{snapshot.path}"
        case "rbd" if listing.options:
            return "rbd", *listing.options, "snap", "rm", snapshot.path
        case "btrfs":
            return "btrfs", "subvolume", "delete", path
    return ()
