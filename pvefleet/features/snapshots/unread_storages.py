"""Find the storages whose snapshots are unknown.

A listing can succeed and still be incomplete: ``zfs list`` omits a suspended or exported pool, and the directory under
an unmounted file system is empty. A listing therefore counts only if it has the root dataset or the guest's disks.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from parsers.guest_conf import GuestSnapshot
from pvefleet.core.finding import Finding
from pvefleet.core.findings.guests import STORAGE_SNAPSHOTS_UNREAD
from pvefleet.core.storage.operations import has_listed_snapshots, may_have_snapshots
from pvefleet.core.storage.types import is_local_zfs
from pvefleet.facts.observation import ProblemKind
from pvefleet.features.guests.replicas.snapshot_disks import pools_by_node
from pvefleet.features.guests.storages import volumes_of
from pvefleet.features.guests.volume_users import disk_name
from pvefleet.features.snapshots.volume_orphans import complete_listings
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import Guest


def unread_storage_findings(
    cluster: Cluster, guests: Iterable[Guest], on: Sequence[str], *, everywhere: bool
) -> Iterator[Finding]:
    """Yield a finding for each unread storage on which *guests* have disks, or with *everywhere* for any storage.

    A node that was not read at all is reported elsewhere.
    """
    nodes = {node.name for node in cluster.responding_nodes}
    expected: set[tuple[str, str, str]] = set()
    for guest in guests:
        if guest.conf is not None and guest.node in nodes:
            volumes = set(volumes_of(guest.conf)).union(*map(volumes_of, guest.conf.snapshots))
            expected |= {(guest.node, storage, volume) for storage, volume in volumes}
    for node in nodes.intersection(on or nodes) if everywhere else ():
        storages = (
            *(listing.storage for listing in cluster.node(node).volume_listings.or_else(())),
            *unread_zfs_storages(cluster, node),
        )
        expected |= {(node, storage, "") for storage in storages}
    return _findings(cluster, expected)


def unread_volume_findings(cluster: Cluster, guest: Guest, snapshot: GuestSnapshot) -> Iterator[Finding]:
    """Yield a finding for each storage other than ZFS that should list a disk of *snapshot*, but does not."""
    storages = cluster.storages.value
    expected = (
        (guest.node, storage, volume)
        for storage, volume in volumes_of(snapshot)
        if storage not in storages or has_listed_snapshots(storages[storage])
    )
    return _findings(cluster, expected)


def unread_zfs_storages(cluster: Cluster, name: str) -> tuple[str, ...]:
    """Return the ZFS storages that are enabled on a responding node but were not listed, if the node has ZFS."""
    node = cluster.node(name)
    if node.lacks_zfs or not node.zfs_datasets.was_polled:
        return ()
    enabled = (storage.id for storage in cluster.storages_on(node) if is_local_zfs(storage) and not storage.disabled)
    return tuple(storage for storage in enabled if _why_unread(cluster, name, storage, ""))


def _findings(cluster: Cluster, expected: Iterable[tuple[str, str, str]]) -> Iterator[Finding]:
    """Yield one finding for each unread storage. *expected* holds a node, a storage, and a volume or ""."""
    reasons: dict[str, dict[str, str]] = {}
    for node, storage, volume in sorted(expected):
        if reason := _why_unread(cluster, node, storage, volume):
            reasons.setdefault(storage, {}).setdefault(node, reason)
    for storage, by_node in reasons.items():
        message = f"the snapshots on storage {storage} could not be read on {', '.join(by_node)}"
        evidence = [f"{node}: {reason}" for node, reason in by_node.items()]
        yield STORAGE_SNAPSHOTS_UNREAD.finding(storage, message, evidence, node=next(iter(by_node)))


def _why_unread(cluster: Cluster, node: str, storage_id: str, volume: str) -> str:
    storage = cluster.storages.or_else({}).get(storage_id)
    if storage is not None and not may_have_snapshots(storage):
        return ""
    if storage is not None and is_local_zfs(storage):
        pool, root = pools_by_node(cluster).get(node), storage.get("pool")
        if pool is None:
            # An offline copy has no ZFS facts. The report says that no disks were read, which is not a storage fault.
            is_skipped = cluster.node(node).zfs_datasets.kind is ProblemKind.NOT_READ
            return "" if is_skipped else "the ZFS datasets could not be listed"
        return "" if root in pool.datasets else f"{root} is not listed; its pool may be suspended or not imported"
    contents = complete_listings(cluster).get(node, {}).get(storage_id)
    if contents is None:
        return "the volumes could not be listed"
    if volume and disk_name(volume) not in contents.disks:
        return f"{volume} is not listed; the storage is unmounted or inactive, or the volume was deleted"
    return ""
