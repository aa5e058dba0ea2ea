"""Decide whether ZFS holds, clones or bookmarks block the deletion of a snapshot or a rollback.

Proxmox VE checks none of them. It fails only after it has marked the snapshot as being deleted, or stopped the guest.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from parsers.guest_conf import GuestConf, GuestSnapshot
from parsers.storage_cfg import Storage
from pvefleet.core.advice import manual_step, native_step
from pvefleet.core.finding import Finding
from pvefleet.core.findings.snapshots import BOOKMARKS_BLOCK_ROLLBACK, REPLICA_SNAPSHOT_IN_USE, SNAPSHOT_IN_USE
from pvefleet.core.formatting import listed
from pvefleet.core.grouping import grouped
from pvefleet.core.storage.types import is_local_zfs
from pvefleet.features.guests.replicas.snapshot_disks import pools_by_node, zfs_datasets
from pvefleet.features.guests.storages import volumes_of
from pvefleet.features.snapshots.sources.zfs_references import ZFS_REFERENCES, Reference, ZfsReferences
from pvefleet.model.cached_per_facts import cached_per_facts
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import Guest
from pvefleet.model.replicas.jobs import effective_target
from pvefleet.model.replicas.target_only import replicated_datasets
from pvefleet.model.replicas.volumes import dataset_of
from pvefleet.model.verdict import MET, Verdict, failed_permanently, unmet

RollbackPoints = tuple[tuple[str, int], ...]
"""Each dataset of a rollback, with the transaction group of the snapshot that it is rolled back to."""
_REVIEW_CLONES = (
    manual_step("delete the clones with zfs destroy", condition="If no guest or tool uses them"),
    native_step("First review them on {node}", "zfs list -o name,origin,used,mountpoint {arguments}", node="{node}"),
)
"""A clone has its own data, and no listing shows who needs that data."""


@dataclass(frozen=True, slots=True)
class DeletionBlockers:
    """What blocks the deletion of some snapshots of one guest.

    Attributes:
        findings: the permanent holds and clones, by snapshot name.
        recheck: pairs of a snapshot name and a ZFS snapshot that must be checked again before the deletion, because
            ``zfs send`` holds it or the node did not respond.
        unknown: why the guest's disks could not be checked, although its node responded; otherwise empty.
        unread_replicas: the nodes whose replicas could not be checked.
    """

    findings: Mapping[str, Sequence[Finding]] = field(default_factory=dict)
    recheck: tuple[tuple[str, str], ...] = ()
    unknown: str = ""
    unread_replicas: tuple[str, ...] = ()


@cached_per_facts
def deletion_blockers(cluster: Cluster, guest: Guest, wanted: tuple[str, ...]) -> DeletionBlockers:
    """Return what blocks the deletion of the *wanted* snapshots."""
    names = frozenset(wanted)
    snapshots = [snapshot for snapshot in guest.known_snapshots if snapshot.name in names]
    storages = cluster.storages.or_none
    # A guest's snapshots mostly refer to the same few disks, so each distinct option is evaluated only once.
    merged = GuestConf("", tuple({option for snapshot in snapshots for option in snapshot.options}), (), ())
    if storages is None:
        return DeletionBlockers(unknown="storage.cfg could not be read" if any(volumes_of(merged)) else "")
    disks, saved_ram = sorted(set(zfs_datasets(merged, storages))), _saved_ram(snapshots, storages)
    datasets = (*disks, *saved_ram)
    findings: dict[str, list[Finding]] = {}
    for node, on_node in _copies(cluster, guest, datasets).items():
        for name, references in _permanent_by_name(_snapshot_references(cluster, node, on_node, saved_ram)).items():
            if name in names:
                findings.setdefault(name, []).append(_in_use_finding(guest, name, node, references))
    unread = unread_replicas(cluster, guest, datasets)
    if guest.node not in _references_by_node(cluster):
        recheck = tuple((snapshot.name, f"{disk}@{snapshot.name}") for snapshot in snapshots for disk in disks)
        return DeletionBlockers(findings, recheck, unread_replicas=unread)
    own = _snapshot_references(cluster, guest.node, datasets, saved_ram)
    recheck = tuple((name, reference.name) for name, reference in own if name in names and not reference.is_permanent)
    return DeletionBlockers(findings, recheck, why_unread(cluster, guest.node, datasets), unread)


def _snapshot_references(
    cluster: Cluster, node: str, datasets: Iterable[str], saved_ram: Mapping[str, str]
) -> Iterator[tuple[str, Reference]]:
    """Yield each held or cloned ZFS snapshot of *datasets*, with the guest snapshot whose deletion destroys it."""
    for dataset in datasets:
        for reference in _references_of(cluster, node, dataset):
            if reference.snapshot:
                # The volume with a snapshot's RAM is destroyed together with all of its own snapshots.
                yield saved_ram.get(dataset, reference.snapshot), reference


def _permanent_by_name(references: Iterable[tuple[str, Reference]]) -> dict[str, list[Reference]]:
    return grouped((name, reference) for name, reference in references if reference.is_permanent)


def _saved_ram(snapshots: Iterable[GuestSnapshot], storages: Mapping[str, Storage]) -> Mapping[str, str]:
    """Map each ZFS volume with saved RAM to the name of its snapshot."""
    volumes = {snapshot.get("vmstate") or "": snapshot.name for snapshot in snapshots if snapshot.vmstate}
    return {
        dataset_of(volume, storages): name
        for volume, name in volumes.items()
        if (storage := storages.get(volume.partition(":")[0])) and is_local_zfs(storage)
    }


def rollback_points(cluster: Cluster, node: str, datasets: Iterable[str], name: str) -> RollbackPoints:
    """Return the position of snapshot *name* on each of the node's *datasets* that has it."""
    pool = pools_by_node(cluster).get(node)
    on_disk = (snapshot for dataset in datasets for snapshot in (pool.snapshots.get(dataset, ()) if pool else ()))
    return tuple((snapshot.dataset, snapshot.txg) for snapshot in on_disk if snapshot.name == name)


def rollback_blocker_findings(
    cluster: Cluster, guest: Guest, datasets: Sequence[str], name: str, *, deleted_first: Collection[str]
) -> Iterator[Finding]:
    """Yield the permanent references that are newer than snapshot *name*, such as holds on replication snapshots.

    The snapshots in *deleted_first* are left to :func:`deletion_blockers`.
    """
    for node, on_node in _copies(cluster, guest, datasets).items():
        later = _newer_than(cluster, node, rollback_points(cluster, node, on_node, name))
        found = _permanent_by_name((reference.snapshot, reference) for reference in later)
        bookmarks = [bookmark.name for bookmark in found.pop("", ())]
        # zfs recv ignores the bookmarks of a replica.
        if bookmarks and node == guest.node:
            yield _bookmark_finding(guest, name, bookmarks)
        for newer, references in found.items():
            if newer not in deleted_first:
                yield _in_use_finding(guest, newer, node, references)


def why_unread(cluster: Cluster, node: str, datasets: Collection[str]) -> str:
    """Return why the snapshots or references of the node's *datasets* are unknown, or an empty string."""
    if not datasets:
        return ""
    pool = pools_by_node(cluster).get(node)
    if pool is None:
        return f"the ZFS snapshots on {node} could not be read"
    return _why_unlisted(node, datasets, pool.datasets) or _why_references_unread(cluster, node, datasets)


def unread_replicas(cluster: Cluster, guest: Guest, datasets: Sequence[str]) -> tuple[str, ...]:
    """Return the replication targets on which the guest's *datasets* could not be checked."""
    copies = _copies(cluster, guest, datasets)
    return tuple(node for node in copies if node != guest.node and why_unread(cluster, node, copies[node]))


def snapshots_are_unreferenced(cluster: Cluster, *, node: str, snapshots: Collection[str]) -> Verdict:
    """Check that the *snapshots*, given as ``DATASET@NAME``, have neither holds nor clones."""
    datasets = sorted({snapshot.partition("@")[0] for snapshot in snapshots})
    found = (reference for dataset in datasets for reference in _references_of(cluster, node, dataset))
    return _verdict(cluster, node, datasets, [reference for reference in found if reference.name in snapshots])


def has_no_newer_references(cluster: Cluster, *, node: str, points: RollbackPoints) -> Verdict:
    """Check that no bookmark, held snapshot or cloned snapshot is newer than the target of a rollback."""
    return _verdict(cluster, node, [dataset for dataset, _ in points], list(_newer_than(cluster, node, points)))


def _verdict(cluster: Cluster, node: str, datasets: Collection[str], blocking: Sequence[Reference]) -> Verdict:
    if reason := _why_references_unread(cluster, node, datasets):
        return unmet(reason)
    if permanent := [line for reference in blocking for line in _describe(reference)]:
        return failed_permanently(f"{node}: {listed(permanent)}")
    return unmet(f"{node}: {blocking[0].name} is held, probably by a running zfs send") if blocking else MET


def _why_references_unread(cluster: Cluster, node: str, datasets: Collection[str]) -> str:
    references = _references_by_node(cluster).get(node)
    if references is None:
        return f"the ZFS holds, clones and bookmarks on {node} could not be read"
    return _why_unlisted(node, datasets, references.pools)


def _why_unlisted(node: str, datasets: Iterable[str], listing: Collection[str]) -> str:
    pools = sorted({dataset.partition("/")[0] for dataset in datasets})
    missing = next((pool for pool in pools if pool not in listing), None)
    return "" if missing is None else f"ZFS pool {missing} is suspended or not imported on {node}"


@cached_per_facts
def _references_by_node(cluster: Cluster) -> Mapping[str, ZfsReferences | None]:
    """Return the references of each responding node, or None if they could not be read."""
    return {node.name: node[ZFS_REFERENCES].or_none for node in cluster.responding_nodes}


def _references_of(cluster: Cluster, node: str, dataset: str) -> tuple[Reference, ...]:
    references = _references_by_node(cluster).get(node)
    return references.by_dataset.get(dataset, ()) if references else ()


def _newer_than(cluster: Cluster, node: str, points: RollbackPoints) -> Iterator[Reference]:
    for dataset, txg in points:
        yield from (reference for reference in _references_of(cluster, node, dataset) if reference.txg > txg)


def _copies(cluster: Cluster, guest: Guest, datasets: Sequence[str]) -> Mapping[str, Sequence[str]]:
    """Map the guest's node to *datasets*, and each replication target to the datasets that are replicated."""
    view = cluster.replication
    targets = [effective_target(view, job) for job in view.jobs_of(guest.vmid) if not job.remove_job]
    if not targets or guest.conf is None:
        return {guest.node: datasets}
    replicated = set(replicated_datasets(guest.vmid, guest.conf, view.storages.value).values())
    on_targets = [dataset for dataset in datasets if dataset in replicated]
    return {guest.node: datasets} | {target: on_targets for target in targets if target != guest.node}


def _describe(reference: Reference) -> Iterator[str]:
    if not reference.snapshot:
        yield f"bookmark {reference.name} is newer than the snapshot"
    yield from (f"{reference.name} has the hold {tag}" for tag in reference.holds)
    yield from (f"{reference.name} has the clone {clone}" for clone in reference.clones)


def _bookmark_finding(guest: Guest, name: str, bookmarks: Sequence[str]) -> Finding:
    message = f"cannot roll back guest {guest.vmid}: its disks have ZFS bookmarks newer than snapshot {name}"
    datasets = sorted({bookmark.partition("#")[0] for bookmark in bookmarks})
    return BOOKMARKS_BLOCK_ROLLBACK.finding(str(guest.vmid), message, bookmarks, node=guest.node, arguments=datasets)


def _in_use_finding(guest: Guest, name: str, node: str, references: Sequence[Reference]) -> Finding:
    """Return the finding for one snapshot on one node, with a command for its holds, or else for its clones."""
    tag = next((tag for reference in references for tag in reference.holds), "")
    cause = f"a ZFS {'hold' if tag else 'clone'} on {node}"
    if node == guest.node:
        kind, message = SNAPSHOT_IN_USE, f"cannot delete snapshot {name} of guest {guest.vmid}: it has {cause}"
    else:
        kind = REPLICA_SNAPSHOT_IN_USE
        message = f"deleting snapshot {name} would break the replication of guest {guest.vmid}: it has {cause}"
    if tag:
        fix, arguments = kind.fix, [tag, *(reference.name for reference in references if tag in reference.holds)]
    else:
        fix = (*kind.fix[:-1], *_REVIEW_CLONES)
        arguments = [clone for reference in references for clone in reference.clones]
    evidence = [line for reference in references for line in _describe(reference)]
    return kind.finding(f"{guest.vmid}/{name}", message, evidence, fix=fix, node=node, arguments=arguments)
