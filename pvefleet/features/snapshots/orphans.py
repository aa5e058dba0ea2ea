"""``snapshot.orphans``: find snapshots that exist only on a ZFS disk or only in a configuration; build the report."""

from __future__ import annotations

import re
import shlex
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import filterfalse

from pvefleet.core.errors import ExitCode, worst_exit
from pvefleet.core.grouping import grouped
from pvefleet.core.storage.types import is_local_zfs
from pvefleet.features.guests.listing import match_guests
from pvefleet.features.guests.replicas.lost_disks import guests_without_disks, lost_disk_findings
from pvefleet.features.guests.replicas.snapshot_disks import (
    REPLICATION_PREFIX,
    datasets_without_snapshot,
    expected_snapshots,
    pools_by_node,
    zfs_datasets,
)
from pvefleet.features.guests.selector import Selector
from pvefleet.features.guests.storages import ram_state_volumes
from pvefleet.features.guests.volume_snapshots import RAM_STATE_NAME
from pvefleet.features.guests.volume_users import users_of
from pvefleet.features.reporting.fields import common_fields
from pvefleet.features.snapshots import volume_orphans
from pvefleet.features.snapshots.external_tools import tool_of_snapshot, tools_of_snapshots
from pvefleet.features.snapshots.orphan_proof import Candidate, is_known_leftover, missing_on_disk, with_command
from pvefleet.features.snapshots.report import ExternalSnapshots, Orphan, OrphanKind, OrphansReport
from pvefleet.features.snapshots.unread_storages import unread_storage_findings, unread_zfs_storages
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import Guest
from pvefleet.model.replicas.jobs import ReplicationView
from pvefleet.model.replicas.volumes import dataset_of, latest_common_snapshot

_VOLUME = re.compile(r"/(?:vm|base|subvol|basevol)-([0-9]+)-[^/]*$")
_JOB = re.compile(rf"{REPLICATION_PREFIX}([0-9]+-[0-9]+)_[0-9]+__")
GuestLocation = tuple[str, int]
"""A node name and a VMID."""
Disks = Mapping[str, tuple[str, ...]]
"""The names of the snapshots of each dataset."""


@dataclass(frozen=True, slots=True)
class _Doubt:
    """The reason to delete nothing on a volume, if there is one, and the recognized *tools* that use the volume."""

    why: str = ""
    tools: tuple[str, ...] = ()

    def applied_to(self, candidate: Candidate) -> Candidate:
        orphan = replace(candidate.orphan, kept_for=self.tools)
        return replace(candidate, orphan=orphan, doubt=self.why or candidate.doubt)


def find_orphans(cluster: Cluster, selector: Selector, on: Sequence[str] = ()) -> OrphansReport:
    """Return the report of ``snapshot.orphans``. Arguments and errors are those of :func:`match_guests`."""
    chosen = match_guests(cluster, selector, on)
    # Skip guests without disks: the snapshots in their configurations still exist on their remaining replicas.
    without_disks = guests_without_disks(cluster)
    lost = {guest.vmid: without_disks[guest.vmid] for guest in chosen.guests if guest.vmid in without_disks}
    chosen = replace(chosen, guests=tuple(guest for guest in chosen.guests if guest.vmid not in lost))
    disks = _disks(cluster, on)
    found = [
        orphan
        for guest in chosen.guests
        for orphan in _guest_orphans(cluster, guest, disks.get((guest.node, guest.vmid), {}))
    ]
    everywhere = selector.text == "@all" and chosen.inventory.known
    all_vmids = {guest.vmid for guest in chosen.inventory.guests}
    if everywhere:
        found += [
            orphan
            for place, guest_disks in disks.items()
            if place[1] not in all_vmids
            for orphan in _missing_guest_orphans(cluster, place, guest_disks)
        ]
    found += _ram_orphans(cluster, chosen.guests, all_vmids if everywhere else None, on)
    found += volume_orphans.guest_orphans(cluster, chosen.guests)
    found += volume_orphans.missing_guest_orphans(cluster, on) if everywhere else ()
    unread = tuple(unread_storage_findings(cluster, chosen.guests, on, everywhere=everywhere))
    unread_storages = {finding.subject for finding in unread}
    orphans = [with_command(cluster, candidate, unread_storages) for candidate in found]
    read = {*pools_by_node(cluster), *cluster.answers(lambda node: node.volume_listings)}
    disk_findings = lost_disk_findings(cluster.replication, lost.values(), {})
    shared = common_fields(
        cluster, (*chosen.findings, *disk_findings, *unread), nodes_read=len(read), unparsable=chosen.unparsable
    )
    if found:
        shared["exit_code"] = worst_exit([shared["exit_code"], ExitCode.WARNING])
    return OrphansReport(
        **shared,
        orphans=tuple(sorted(orphans, key=lambda orphan: (orphan.vmid, orphan.node, orphan.dataset, orphan.snapshot))),
        external=tuple(_external_snapshots(disks, chosen.guests, everywhere=everywhere)),
    )


def _disks(cluster: Cluster, on: Sequence[str]) -> Mapping[GuestLocation, Disks]:
    """Return the names of the snapshots of every disk, by node and guest."""
    found: dict[GuestLocation, dict[str, tuple[str, ...]]] = {}
    for node, pool in pools_by_node(cluster).items():
        for dataset, snapshots in pool.snapshots.items() if not on or node in on else ():
            match = _VOLUME.search(dataset)
            if match is not None:
                found.setdefault((node, int(match[1])), {})[dataset] = tuple(snapshot.name for snapshot in snapshots)
    return found


def _external_snapshots(
    disks: Mapping[GuestLocation, Disks], guests: Sequence[Guest], *, everywhere: bool
) -> Iterator[ExternalSnapshots]:
    """Yield the snapshots that other tools keep of the volumes of *guests*, or with *everywhere* of any guest."""
    configured = {guest.vmid: {snapshot.name for snapshot in guest.known_snapshots} for guest in guests}
    for vmid, node in sorted((vmid, node) for node, vmid in disks if everywhere or vmid in configured):
        for dataset, names in sorted(disks[node, vmid].items()):
            unconfigured = (name for name in names if name not in configured.get(vmid, ()))
            by_tool = grouped((tool, name) for name in unconfigured if (tool := tool_of_snapshot(name)))
            yield from (ExternalSnapshots(tool, node, vmid, dataset, tuple(by_tool[tool])) for tool in sorted(by_tool))


def _backup_doubt(cluster: Cluster, vmid: int, dataset: str, names: Collection[str]) -> _Doubt:
    """Return why a volume that is no guest's disk may be a backup, in which every snapshot is a restore point."""
    if tools := tools_of_snapshots(names):
        return _Doubt(f"the volume has snapshots of {', '.join(tools)}", tools)
    if not _storages_of(cluster, dataset):
        return _Doubt("the volume is on no storage of Proxmox VE, and may be another tool's backup")
    for name in names:
        if not (is_known_leftover(cluster, vmid, name) or _is_configured(cluster, dataset, name)):
            return _Doubt(f"the volume may be another tool's backup, because the owner of @{name} is unknown")
    return _Doubt()


def _guest_orphans(cluster: Cluster, guest: Guest, disks: Disks) -> Iterator[Candidate]:
    """Yield the differences between a guest's disks and its configuration. Replicas on other nodes are not checked."""
    if guest.conf is None:
        return
    known = expected_snapshots(guest)
    own_disks = zfs_datasets(guest.conf, cluster.storages.or_else({}))
    for dataset, names in disks.items():
        doubt = _Doubt() if dataset in own_disks else _backup_doubt(cluster, guest.vmid, dataset, names)
        for name in names:
            kind = None if name in known or tool_of_snapshot(name) else _kind(name, cluster.replication)
            if kind is not None and not _is_configured(cluster, dataset, name):
                yield doubt.applied_to(_candidate(cluster, kind, (guest.node, guest.vmid), dataset, name))
    for snapshot in guest.conf.snapshots:
        for dataset in datasets_without_snapshot(cluster, guest, snapshot):
            yield missing_on_disk(cluster, guest, snapshot, dataset, _list_command(dataset))


def _missing_guest_orphans(cluster: Cluster, place: GuestLocation, disks: Disks) -> Iterator[Candidate]:
    """Yield the snapshots on the disks of a guest that does not exist.

    The guest may only have lost its configuration. No removal command is given for the newest snapshot that all its
    disks share, because without it the disks are no longer a usable replica. If a pool was not listed, it may have
    further disks, and any replication snapshot may be the shared one.
    """
    latest = latest_common_snapshot([frozenset(names) for names in disks.values()])
    incomplete = not cluster.storages.is_read or bool(unread_zfs_storages(cluster, place[0]))
    for dataset, names in disks.items():
        doubt = _backup_doubt(cluster, place[1], dataset, names)
        for name in filterfalse(tool_of_snapshot, names):
            if _is_configured(cluster, dataset, name):
                continue
            candidate = _candidate(cluster, OrphanKind.NO_GUEST, place, dataset, name)
            if (latest and name == latest[1]) or (incomplete and name.startswith(REPLICATION_PREFIX)):
                candidate = replace(candidate, doubt="the disks may be a replica that needs this snapshot")
            yield doubt.applied_to(candidate)


def _ram_orphans(
    cluster: Cluster, guests: Sequence[Guest], all_vmids: Collection[int] | None, on: Sequence[str]
) -> Iterator[Candidate]:
    """Yield the RAM volumes on ZFS that no configuration refers to. A snapshot deletion may have left them behind.

    *all_vmids* holds the VMIDs of all guests in the cluster, or is None to check only *guests*.
    """
    storages = cluster.storages.or_none
    if storages is None:
        # Without the storage definitions, volumes in a configuration cannot be mapped to datasets.
        return
    selected = {(guest.node, guest.vmid): guest for guest in guests}
    for node, pool in pools_by_node(cluster).items():
        for dataset in pool.datasets if not on or node in on else ():
            match = RAM_STATE_NAME.fullmatch(dataset.rpartition("/")[2])
            if match is None:
                continue
            vmid, name = int(match[1]), match[2]
            guest, kind = selected.get((node, vmid)), OrphanKind.NO_ENTRY
            if all_vmids is not None and vmid not in all_vmids:
                kind = OrphanKind.NO_GUEST
            elif guest is None or guest.conf is None or guest.has_running_task.is_yes:
                # While a snapshot is being taken, its RAM volume exists before the configuration refers to it.
                continue
            elif dataset in {
                dataset_of(volume, storages)
                for volume in ram_state_volumes(guest.conf)
                if volume.partition(":")[0] in storages
            }:
                continue
            doubt = _backup_doubt(cluster, vmid, dataset, [taken.name for taken in pool.snapshots.get(dataset, ())])
            yield doubt.applied_to(_candidate(cluster, kind, (node, vmid), dataset, name, is_volume=True))


def _is_configured(cluster: Cluster, dataset: str, name: str) -> bool:
    """Check whether any guest that uses a volume of this name needs the snapshot, whatever the volume's VMID is."""
    return any(name in expected_snapshots(user) for user in users_of(cluster, dataset))


def _kind(name: str, replication: ReplicationView) -> OrphanKind | None:
    """Classify a snapshot that is not in the configuration. Return None if it is not known to be an orphan."""
    job = _JOB.fullmatch(name)
    if job is None:
        return OrphanKind.NO_ENTRY
    known = replication.file is None or job[1] in replication.jobs_by_id
    return None if known else OrphanKind.NO_JOB


def _candidate(
    cluster: Cluster, kind: OrphanKind, place: GuestLocation, dataset: str, name: str, *, is_volume: bool = False
) -> Candidate:
    """Return the candidate for the snapshot *name* of *dataset* or, with *is_volume*, for the dataset itself."""
    node, vmid = place
    destroyed = dataset if is_volume else f"{dataset}@{name}"
    size = cluster.node(node).zfs_snapshot_sizes.or_else({}).get(destroyed)
    return Candidate(
        Orphan(kind, node, vmid, dataset, name, size, command=""),
        f"zfs destroy {shlex.quote(destroyed)}",
        _list_command(dataset),
        _storages_of(cluster, dataset),
        deletes_volume=is_volume,
    )


def _storages_of(cluster: Cluster, dataset: str) -> tuple[str, ...]:
    storages, parent = cluster.storages.or_else({}), dataset.rpartition("/")[0]
    return tuple(name for name, storage in storages.items() if is_local_zfs(storage) and storage.get("pool") == parent)


def _list_command(dataset: str) -> str:
    return f"zfs list -r -t all -o name,used,creation {shlex.quote(dataset)}"
