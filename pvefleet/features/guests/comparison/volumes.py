"""List the guest disks on all nodes and shared storages, and the disks that a configuration refers to."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from parsers.guest_conf import GuestConf
from parsers.storage_cfg import Storage
from pvefleet.core.grouping import grouped
from pvefleet.core.storage.naming import format_of
from pvefleet.core.storage.types import Backend, backend_of, content_key, is_local_zfs, is_option_on, is_shared
from pvefleet.facts.observation import ProblemKind
from pvefleet.features.guests.comparison.model import Doubt, GuestVolume
from pvefleet.features.guests.sources.guest_volumes import GUEST_VOLUMES
from pvefleet.features.guests.volume_users import disk_name
from pvefleet.model.cached_per_facts import cached_per_facts
from pvefleet.model.cluster import Cluster
from pvefleet.model.node import ClusterNode
from pvefleet.model.replicas.target_only import read_pool
from pvefleet.model.replicas.unavailable_pools import unavailable_pool
from pvefleet.model.replicas.volumes import first_volume, is_volume, replication_time_of

_DISK = re.compile(r"(?:vm|base|subvol|basevol)-([0-9]+)-(?!state-|fleece-|cloudinit$)[^@]+")
_IMPLICIT = "local"
"""The storage that exists even if storage.cfg does not define it."""

VolumeKey = tuple[str, ...]
_Item = GuestVolume | Doubt | str
"""A string is the ID of a storage that was listed completely."""


@dataclass(frozen=True, slots=True)
class VolumeListing:
    """The guest disks by the VMID in their names, and the storages that could not be listed.

    *complete* has each node and storage on which a volume that was not found does not exist.
    """

    by_vmid: Mapping[int, tuple[GuestVolume, ...]]
    doubts: tuple[Doubt, ...]
    complete: frozenset[tuple[str, str]] = frozenset()


def volume_key(volid: str, storages: Mapping[str, Storage]) -> VolumeKey:
    """Return the :attr:`GuestVolume.key` of a volume ID."""
    storage = volid.partition(":")[0]
    return (*(content_key(storages[storage]) if storage in storages else ("", storage)), disk_name(volid))


def referenced_keys(conf: GuestConf, storages: Mapping[str, Storage]) -> set[VolumeKey]:
    """Return the volumes in any section of a configuration, including unused disks and the bases of linked clones."""
    sections = (conf.options, conf.pending, *(snapshot.options for snapshot in conf.snapshots))
    keys: set[VolumeKey] = set()
    for volid in {first_volume(value) for options in sections for key, value in options if is_volume(key)}:
        storage, _, path = volid.partition(":")
        keys.update(volume_key(f"{storage}:{name}", storages) for name in path.split("/") if name)
    return keys


@cached_per_facts
def list_volumes(cluster: Cluster) -> VolumeListing:
    """Return the disks on the responding members. The facts must hold GUEST_VOLUMES and REPLICATION_CONFIG."""
    storages = cluster.storages.or_none
    if storages is None:
        return VolumeListing({}, (Doubt("storage.cfg", "storage.cfg could not be read"),))
    found: dict[tuple[str, VolumeKey], GuestVolume] = {}
    doubts: list[Doubt] = []
    complete: set[tuple[str, str]] = set()
    nodes = [node for node in cluster.inside_nodes if node.responded]
    for node in nodes:
        for item in (*_zfs_volumes(cluster, node, storages), *_other_volumes(node, storages)):
            if isinstance(item, GuestVolume):
                found.setdefault(("" if item.is_shared else node.name, item.key), item)
            elif isinstance(item, Doubt):
                doubts.append(item)
            else:
                complete.add((node.name, item))
    by_vmid = grouped((volume.vmid, volume) for volume in found.values())
    # One node is enough to list a shared storage.
    shared = {name for _, name in complete if name in storages and is_shared(storages[name])}
    return VolumeListing(
        {vmid: tuple(volumes) for vmid, volumes in by_vmid.items()},
        tuple(doubt for doubt in doubts if doubt.subject not in shared),
        frozenset(complete | {(node.name, name) for node in nodes for name in shared}),
    )


def _zfs_volumes(cluster: Cluster, node: ClusterNode, storages: Mapping[str, Storage]) -> Iterator[_Item]:
    configured = cluster.storages_on(node)
    own = [storage for storage in configured if is_local_zfs(storage) and not is_option_on(storage, "disable")]
    seen = node[GUEST_VOLUMES].pools
    if not own or seen.datasets.kind is ProblemKind.ABSENT:
        return
    if (pool := read_pool(node, seen)) is None:
        yield Doubt(node.name, f"the ZFS pools of {node.name} could not be read", node.name)
        return
    by_root = {storage.get("pool") or "": storage for storage in reversed(own)}
    for storage in own:
        # A pool that is available but lacks the storage's dataset has none of its volumes.
        name = (storage.get("pool") or "").partition("/")[0]
        unavailable = unavailable_pool(node.name, (name,), pool.datasets, pool.states)
        yield Doubt(storage.id, unavailable.why, node.name) if unavailable else storage.id
    for dataset in pool.datasets:
        root, _, name = dataset.rpartition("/")
        if root in by_root and (match := _DISK.fullmatch(name)):
            volid, snapshots = f"{by_root[root].id}:{name}", pool.snapshots.get(dataset, ())
            yield GuestVolume(
                int(match[1]),
                volid,
                node.name,
                is_shared(by_root[root]),
                volume_key(volid, storages),
                has_changed=pool.has_changed(dataset) if snapshots else True,
                snapshots=tuple(snapshot.guid for snapshot in snapshots),
                replicated_at=max((replication_time_of(snapshot.name) or 0 for snapshot in snapshots), default=0),
            )


def _other_volumes(node: ClusterNode, storages: Mapping[str, Storage]) -> Iterator[_Item]:
    listings = node[GUEST_VOLUMES].storages.or_none
    if listings is None:
        yield Doubt(node.name, f"the storages of {node.name} could not be listed", node.name)
    for listing in listings or ():
        storage = storages.get(listing.storage)
        if storage is None and listing.storage != _IMPLICIT:
            continue
        if listing.complete:
            yield listing.storage
        else:
            yield Doubt(listing.storage, f"storage {listing.storage} could not be listed on {node.name}", node.name)
        for path in listing.names:
            if match := _DISK.fullmatch(disk_name(path)):
                # Btrfs keeps a raw image in a subvolume whose name lacks the suffix.
                lacks_suffix = storage and backend_of(storage) is Backend.BTRFS and format_of(path) == "raw"
                volid = f"{listing.storage}:{path.removesuffix('.raw') + '.raw' if lacks_suffix else path}"
                shared = storage is not None and is_shared(storage)
                yield GuestVolume(int(match[1]), volid, node.name, shared, volume_key(volid, storages))
