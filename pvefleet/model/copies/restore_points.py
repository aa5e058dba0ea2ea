"""The restore points of a cluster's guests, including deleted guests, and the places that could not be listed."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace

from pvefleet.core.grouping import grouped
from pvefleet.facts.backup.backups import (
    RESTORE_POINTS,
    UNKNOWN_FINGERPRINT,
    BackupScope,
    BackupStorages,
    KeyState,
    RestorePoint,
    StorageListing,
)
from pvefleet.facts.observation import NOT_KEPT
from pvefleet.model.cached_per_facts import cached_per_facts
from pvefleet.model.cluster import Cluster
from pvefleet.model.node import ClusterNode


@dataclass(frozen=True, slots=True)
class ListingGap:
    """A place that may hold further backups.

    Attributes:
        node: where to investigate; empty for any node.
        storage: empty if none of the storages of *node* was listed.
        reason: a complete clause for the operator.
        is_not_saved: the facts come from a black box or a backup, which has no listings.
    """

    node: str
    storage: str
    reason: str
    lacks_password: bool = False
    is_not_saved: bool = False


@dataclass(frozen=True, slots=True)
class RestorePoints:
    """All restore points that were found.

    Attributes:
        by_vmid: each guest's restore points, newest first, in the order of the VMIDs.
        gaps: unless this is empty, a guest without restore points may have some, and newer ones may exist.
        disabled: the disabled backup storages, which were not listed.
        undated: a node, the VMID and the volume ID of each renamed archive. These archives are not in *by_vmid*.
        listed_at: the time up to which all listings are complete. A cached listing lacks the backups since then.
    """

    by_vmid: Mapping[int, tuple[RestorePoint, ...]]
    gaps: tuple[ListingGap, ...] = ()
    disabled: tuple[str, ...] = ()
    undated: tuple[tuple[str, int, str], ...] = ()
    listed_at: int | None = None


@cached_per_facts
def restore_points(cluster: Cluster, scope: BackupScope = RESTORE_POINTS) -> RestorePoints:
    """Merge the nodes' listings of the section *scope*, which the facts must hold."""
    peers, nodes = cluster.membership.peers, cluster.inside_nodes
    storages = {node.name: value for node in nodes if (value := node[scope].or_none)}
    listings = [(name, listing) for name, value in storages.items() for listing in value.listings]
    complete = {listing.storage: listing for _, listing in listings if listing.backups is not None}
    listings = [(name, complete.get(own.storage, own) if own.is_delegated else own) for name, own in listings]
    delegated = {storage for value in storages.values() for storage in value.delegated}
    known = {name for node in cluster.nodes for name in (node.name, node.pve_name)}
    unlisted = [_node_gap(peer.name, "the node is not in hosts.toml") for peer in peers if peer.name not in known]
    undated: dict[str, tuple[str, int, str]] = {}
    for name, listing in listings:
        for volid, vmid in listing.undated.items():
            undated.setdefault(volid, (name, vmid, volid))
    times = (listing.listed_at for _, listing in listings if listing.backups is not None)
    return RestorePoints(
        by_vmid=_points_by_vmid(listings),
        gaps=(*_storage_gaps(listings, delegated, in_cluster=bool(peers)), *_node_gaps(nodes, scope), *unlisted),
        disabled=tuple(sorted({storage for value in storages.values() for storage in value.disabled})),
        undated=tuple(undated.values()),
        listed_at=min(filter(None, times), default=None),
    )


def node_listings(cluster: Cluster) -> list[BackupStorages]:
    """Return the listings of all backups from each node that has provided them."""
    return list(cluster.answers(lambda node: node[RESTORE_POINTS]).values())


def has_unlisted_server(cluster: Cluster) -> bool:
    """Check whether a node can read a backup server whose listing it has left to a node that did not provide it."""
    listings = [listing for storages in node_listings(cluster) for listing in storages.listings]
    complete = {listing.storage for listing in listings if listing.backups is not None}
    return any(listing.is_delegated and listing.storage not in complete for listing in listings)


def _points_by_vmid(listings: list[tuple[str, StorageListing]]) -> dict[int, tuple[RestorePoint, ...]]:
    # Two local storages may have different files of the same name, such as an archive and an incomplete copy of it.
    found: dict[tuple[str, int], tuple[RestorePoint, StorageListing, list[str]]] = {}
    for name, listing in listings:
        for backup in listing.backups or ():
            found.setdefault((backup.volid, backup.size), (backup, listing, []))[2].append(name)
    points = [
        replace(backup, nodes=tuple(readers), storage_type=listing.type, key_state=_key_state(backup, listing))
        for backup, listing, readers in found.values()
    ]
    points.sort(key=lambda point: (point.vmid, -point.taken, -point.size, point.volid))
    by_vmid = grouped((point.vmid, point) for point in points)
    return {vmid: tuple(of_guest) for vmid, of_guest in by_vmid.items()}


def _key_state(backup: RestorePoint, listing: StorageListing) -> KeyState:
    if not listing.key:
        return KeyState.MISSING if backup.key or listing.expects_key else KeyState.NOT_NEEDED
    if not backup.key:
        return KeyState.NOT_NEEDED
    # A fingerprint may be abbreviated to its first eight bytes.
    shorter, longer = sorted((backup.key.lower(), listing.key.lower()), key=len)
    return KeyState.PRESENT if shorter == UNKNOWN_FINGERPRINT or longer.startswith(shorter) else KeyState.DIFFERENT


def _storage_gaps(
    listings: list[tuple[str, StorageListing]], delegated: set[str], *, in_cluster: bool
) -> Iterator[ListingGap]:
    """Yield the storages that could not be listed. In a cluster, one node is enough to list a shared storage."""
    tried_by_all = {listing.storage for _, listing in listings if listing.shared and in_cluster} - delegated
    covered = {listing.storage for _, listing in listings if listing.backups is not None} & tried_by_all
    for node, listing in listings:
        if listing.backups is not None or listing.storage in covered:
            continue
        if listing.storage in tried_by_all:
            covered.add(listing.storage)
        missing = f"its password file /etc/pve/priv/storage/{listing.storage}.pw is missing"
        cause = missing if listing.lacks_password else listing.error
        where = "any node" if listing.storage in tried_by_all else node
        reason = f"storage {listing.storage} could not be listed on {where}: {cause}"
        yield ListingGap(node, listing.storage, reason, listing.lacks_password)
    for storage in sorted(delegated - {listing.storage for _, listing in listings}):
        reason = f"shared storage {storage} could not be listed: the node that lists it was not read"
        yield ListingGap("", storage, reason)


def _node_gaps(nodes: list[ClusterNode], scope: BackupScope) -> Iterator[ListingGap]:
    for node in nodes:
        if problem := node[scope].problem:
            yield _node_gap(node.name, problem.message if node.responded else "the node did not respond")


def _node_gap(node: str, cause: str) -> ListingGap:
    return ListingGap(
        node, "", f"the backup storages of {node} could not be listed: {cause}", is_not_saved=cause == NOT_KEPT
    )
