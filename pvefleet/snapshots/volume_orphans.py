"""Snapshots that a disk or a configuration has alone, on storages other than ZFS; and which of them were not read."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence

from parsers.guest_conf import GuestConf, GuestSnapshot
from pvefleet.cluster.cached_per_facts import cached_per_facts
from pvefleet.core.finding import Finding
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.volumes import StorageVolumes
from pvefleet.findings.guests import STORAGE_SNAPSHOTS_UNREAD
from pvefleet.guests.guest_inventory import Guest
from pvefleet.guests.guest_lanes import PROGRAMS
from pvefleet.guests.guest_storages import is_chain, memory_of, storages_of, volumes_of
from pvefleet.guests.replication_cover import REPLICABLE, is_shared
from pvefleet.guests.snapshot_disks import OWN, view
from pvefleet.guests.volume_snapshots import DiskSnapshot, disk_of, disks, memory, owner_of
from pvefleet.snapshots.report import Orphan, OrphanKind

_NEVER = frozenset({REPLICABLE, "iscsi", "iscsidirect", "pbs", "esxi"})
"""Types whose snapshots are told elsewhere, or that have none."""


def of_guests(facts: ClusterFacts, guests: Iterable[Guest]) -> Iterator[Orphan]:
    """Yield where these guests' disks and their configurations differ, each as its own node sees them."""
    for guest in guests:
        if guest.conf is not None:
            for held in _held(facts, guest.node):
                yield from _on_disk(facts, guest, guest.conf, held)
            for snapshot in guest.conf.snapshots:
                yield from _in_configuration(facts, guest, snapshot)


def lacking(facts: ClusterFacts, guest: Guest, snapshot: GuestSnapshot) -> tuple[str, ...]:
    """Return the disks of a guest that are there and lack a snapshot which its configuration has.

    Only where VOLUMES was read: without, nothing is known to be missing.
    """
    there = _disks(facts).get(guest.node)
    if not there:
        return ()
    found = ((f"{storage}:{disk_of(volume)}") for storage, volume in volumes_of(snapshot))
    return tuple(disk for disk in found if disk in there and snapshot.name not in there[disk])


def of_nobody(facts: ClusterFacts, guests: Iterable[Guest], on: Sequence[str]) -> Iterator[Orphan]:
    """Yield the snapshots of guests that do not exist. *facts* hold VOLUMES and REPLICATION."""
    everybody, told = {guest.vmid for guest in guests}, set[str]()
    for node in facts.responding_nodes:
        for held in _held(facts, node.name) if not on or node.name in on else ():
            storage = (view(facts).storages or {}).get(held.storage)
            # Every node has the same to say of a shared one.
            if held.storage in told:
                continue
            if storage is not None and is_shared(storage):
                told.add(held.storage)
            for disk, snapshots in disks(held).items():
                if owner_of(disk) not in everybody:
                    for one in snapshots:
                        yield _orphan(facts, OrphanKind.NO_GUEST, (node.name, owner_of(disk)), held, disk, one)
            for vmid, name, volume in memory(held):
                if vmid not in everybody:
                    yield _memory(OrphanKind.NO_GUEST, (node.name, vmid), held, name, volume)


def unread(facts: ClusterFacts, guests: Iterable[Guest], on: Sequence[str], *, everywhere: bool) -> Iterator[Finding]:
    """Yield the storages whose snapshots are not known, where these guests have disks, or anywhere.

    A node that was not read at all is told of elsewhere.
    """
    storages = view(facts).storages or {}
    whole = {
        node.name: {held.storage for held in _held(facts, node.name) if held.whole} for node in facts.responding_nodes
    }
    used = {
        (guest.node, storage)
        for guest in guests
        for storage in (_storages(guest) if guest.node in whole else ())
        if storage not in storages or storages[storage].type not in _NEVER
    }
    if everywhere:
        names = (node.name for node in facts.responding_nodes if not on or node.name in on)
        used |= {(name, held.storage) for name in names for held in _held(facts, name)}
    missing: dict[str, list[str]] = {}
    for node, storage in sorted(used):
        if storage not in whole[node]:
            missing.setdefault(storage, []).append(node)
    for storage, nodes in missing.items():
        message = f"the snapshots on storage {storage} could not be read on {', '.join(nodes)}"
        yield STORAGE_SNAPSHOTS_UNREAD.finding(storage, message, node=nodes[0])


def _storages(guest: Guest) -> Iterator[str]:
    if guest.conf is not None:
        yield from storages_of(guest.conf)
        for snapshot in guest.conf.snapshots:
            yield from (storage for storage, _ in volumes_of(snapshot))


def _held(facts: ClusterFacts, node: str) -> tuple[StorageVolumes, ...]:
    seen = next((one.volumes for one in facts.responding_nodes if one.name == node), None)
    return (seen.value if seen else None) or ()


@cached_per_facts
def _disks(facts: ClusterFacts) -> Mapping[str, Mapping[str, frozenset[str]]]:
    """Return the disks that are there, as ``STORAGE:DISK``, with the names of their snapshots, by node."""
    found: dict[str, dict[str, frozenset[str]]] = {}
    for node in facts.responding_nodes:
        mine = found.setdefault(node.name, {})
        for held in _held(facts, node.name):
            there = {disk_of(name) for name in held.names} if held.whole else set()
            for disk, snapshots in disks(held).items():
                if disk in there:
                    mine[f"{held.storage}:{disk}"] = frozenset(one.name for one in snapshots)
    return found


def _on_disk(facts: ClusterFacts, guest: Guest, conf: GuestConf, held: StorageVolumes) -> Iterator[Orphan]:
    known = {one.name for one in conf.snapshots} | OWN
    for disk, snapshots in disks(held).items():
        if owner_of(disk) == guest.vmid:
            for one in snapshots:
                if one.name not in known:
                    yield _orphan(facts, OrphanKind.NO_ENTRY, (guest.node, guest.vmid), held, disk, one)
    # A snapshot that is being taken has its memory before its entry says so.
    mine = {_place(volume) for volume in memory_of(conf)}
    for vmid, name, volume in memory(held) if not guest.at_work else ():
        if vmid == guest.vmid and _place(f"{held.storage}:{volume}") not in mine:
            yield _memory(OrphanKind.NO_ENTRY, (guest.node, vmid), held, name, volume)


def _in_configuration(facts: ClusterFacts, guest: Guest, snapshot: GuestSnapshot) -> Iterator[Orphan]:
    for place in lacking(facts, guest, snapshot):
        force = f"{PROGRAMS[guest.type]} delsnapshot {guest.vmid} {snapshot.name} --force 1"
        command = "" if is_chain((view(facts).storages or {}).get(place.partition(":")[0])) else force
        yield Orphan(OrphanKind.NO_DISK, guest.node, guest.vmid, place, snapshot.name, None, command)


def _orphan(
    facts: ClusterFacts, kind: OrphanKind, place: tuple[str, int], held: StorageVolumes, disk: str, one: DiskSnapshot
) -> Orphan:
    return Orphan(kind, *place, f"{held.storage}:{disk}", one.name, None, _removal(facts, held, one))


def _place(volume: str) -> tuple[str, str]:
    storage, _, name = volume.partition(":")
    return storage, disk_of(name)


def _memory(kind: OrphanKind, place: tuple[str, int], held: StorageVolumes, name: str, volume: str) -> Orphan:
    whole = f"{held.storage}:{volume}"
    return Orphan(kind, *place, whole, name, None, f"pvesm free {whole}")


def _removal(facts: ClusterFacts, held: StorageVolumes, one: DiskSnapshot) -> str:
    """Return what removes a snapshot; nothing where it is a link of a chain, which newer ones may stand on."""
    storage = (view(facts).storages or {}).get(held.storage)
    if storage is None or is_chain(storage):
        return ""
    folder = f"{storage.get('path') or f'/mnt/pve/{held.storage}'}/images"
    if one.inside:
        return f"qemu-img snapshot -d {one.name} {folder}/{one.place}"
    match held.type:
        case "lvmthin":
            return f"lvremove {storage.get('vgname')}/{one.place}"
        case "rbd":
            return f"rbd -p {storage.get('pool') or 'rbd'} snap rm {one.place}"
        case "btrfs":
            return f"btrfs subvolume delete {folder}/{one.place}"
    return ""
