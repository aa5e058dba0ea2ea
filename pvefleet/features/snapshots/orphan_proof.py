"""Decide whether ``snapshot.orphans`` prints the command that deletes an orphan, or the command that inspects it."""

from __future__ import annotations

import re
from collections.abc import Collection
from dataclasses import dataclass, replace

from parsers.guest_conf import GuestSnapshot
from pvefleet.core.storage.types import uses_volume_chain
from pvefleet.features.guests.storages import volumes_of
from pvefleet.features.guests.volume_users import (
    configs_are_complete,
    guests_are_idle,
    users_of,
    volume_is_unreferenced,
)
from pvefleet.features.snapshots.naming import label_of
from pvefleet.features.snapshots.report import Orphan, OrphanKind
from pvefleet.model.advice.deletion import Deletion
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import PROGRAMS, Guest
from pvefleet.model.verdict import Verdict, unmet

IN_VOLUME_CHAIN = "newer volumes of the chain may depend on the snapshot"
UNKNOWN_OWNER = "another tool or an operator may have created the snapshot"
_RESERVED_NAME = re.compile(r"__replicate_[0-9]+-[0-9]+_[0-9]+__|__migration__|vzdump")


@dataclass(frozen=True, slots=True)
class Candidate:
    """An orphan whose deletion has yet to be proven safe.

    Attributes:
        command, inspection: the commands that delete and that inspect the orphan.
        storages: the storages on which the command deletes something.
        deletes_volume: whether the command deletes a volume, and not only a snapshot of it.
        doubt: a reason against the deletion that is already known.
    """

    orphan: Orphan
    command: str
    inspection: str
    storages: tuple[str, ...]
    deletes_volume: bool = False
    doubt: str = ""


def is_known_leftover(cluster: Cluster, vmid: int, name: str) -> bool:
    """Check that Proxmox VE or pvefleet has created the snapshot *name* of a volume of the guest *vmid*.

    No storage records that. Proxmox VE reserves the names of its temporary snapshots. A script could choose a name like
    pvefleet's, so the guest's configuration must have another snapshot of that series.
    """
    if _RESERVED_NAME.fullmatch(name):
        return True
    guest, label = cluster.guests_by_vmid.get(vmid), label_of(name)
    if guest is None or label is None:
        return False
    return any(label_of(snapshot.name) == label for snapshot in guest.known_snapshots)


def missing_on_disk(cluster: Cluster, guest: Guest, snapshot: GuestSnapshot, disk: str, inspection: str) -> Candidate:
    """Return the candidate for the configured *snapshot*, which *disk* lacks. Its other disks would lose it."""
    name, storages = snapshot.name, sorted({storage for storage, _ in volumes_of(snapshot)})
    known = cluster.storages.or_else({})
    return Candidate(
        Orphan(OrphanKind.NO_DISK, guest.node, guest.vmid, disk, name, None, command=""),
        f"{PROGRAMS[guest.type]} delsnapshot {guest.vmid} {name} --force 1",
        inspection,
        tuple(storages),
        doubt=IN_VOLUME_CHAIN if any(uses_volume_chain(known.get(storage)) for storage in storages) else "",
    )


def with_command(cluster: Cluster, candidate: Candidate, unread_storages: Collection[str]) -> Orphan:
    """Return the orphan with its deleting command if that is proven safe, or else with its inspecting command."""
    orphan, proof = candidate.orphan, _proof(cluster, candidate, unread_storages)
    is_disk_snapshot = orphan.kind is not OrphanKind.NO_DISK and not candidate.deletes_volume
    if proof.met and is_disk_snapshot and not is_known_leftover(cluster, orphan.vmid, orphan.snapshot):
        proof = unmet(UNKNOWN_OWNER)
    deletion = Deletion(orphan.node, candidate.command, candidate.inspection, proof)
    if command := deletion.proven_command:
        return replace(orphan, command=command)
    return replace(orphan, doubt=proof.why, inspection=deletion.inspection)


def _proof(cluster: Cluster, candidate: Candidate, unread_storages: Collection[str]) -> Verdict:
    orphan = candidate.orphan
    if not cluster.storages.is_read:
        return unmet("storage.cfg could not be read")
    if unread := next((storage for storage in candidate.storages if storage in unread_storages), None):
        return unmet(f"storage {unread} could not be read completely")
    if candidate.doubt:
        return unmet(candidate.doubt)
    owner = cluster.guests_by_vmid.get(orphan.vmid)
    idle = guests_are_idle((*filter(None, [owner]), *users_of(cluster, orphan.dataset)))
    if not idle.met:
        return idle
    if candidate.deletes_volume or owner is None:
        return volume_is_unreferenced(cluster, node=orphan.node, volume=orphan.dataset)
    return configs_are_complete(cluster, node=orphan.node)
