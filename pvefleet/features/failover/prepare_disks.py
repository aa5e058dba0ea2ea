"""Bring the copy that a guest starts from into its planned state: roll back a replica, or save disks as they are."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from parsers.storage_cfg import Storage
from pvefleet.core.node_runtime.scripts import shell_script
from pvefleet.engine import attempts
from pvefleet.engine.commands import REFUSED, Command
from pvefleet.engine.targets import Access, Target
from pvefleet.features.failover.decision import Relocated
from pvefleet.features.failover.takeover_checks import rollback_record
from pvefleet.model.copies.copy import Copy, is_dataset
from pvefleet.model.copies.zfs import LocalDisk
from pvefleet.model.replicas.volumes import dataset_of

_SECONDS_PER_DISK = 60.0

IS_HELD_BY_HA = """\
held() {
  [ -n "$1" ] && [ -e /etc/pve/ha/resources.cfg ] || return 1
  timeout 5 awk -v sid="$1" '
    /^[a-z]+:/ { mine = $1 $2 == sid; if (mine) held = 1 }
    mine && $1 == "state" { held = $2 != "ignored" }
    END { exit !held }' /etc/pve/ha/resources.cfg
  [ $? -ne 1 ]
}
"""
"""A shell function. Only HA may start a guest that it manages, which includes all if resources.cfg is unreadable."""

VOLUME_NAMES = shell_script(__package__, "volume_names.sh")
_SCRIPT = shell_script(
    __package__, "prepare_disks.sh", attempts.RECORD_SUCCESS_FUNCTION, IS_HELD_BY_HA, VOLUME_NAMES, REFUSED=REFUSED
)


def zfs_disks_of(copy: Copy, storages: Mapping[str, Storage]) -> tuple[LocalDisk, ...]:
    """Return the disks on ZFS that a guest has when it starts from its old disks."""
    pairs = zip(copy.attached_as, copy.volumes, strict=True)
    attached = (disk for disk, source in pairs if is_dataset(source))
    return tuple(LocalDisk(key, dataset_of(volume, storages), volume=volume) for key, volume in attached)


def starting_from(guest: Relocated, copy: Copy, *, stamp: int, storages: Mapping[str, Storage]) -> Relocated:
    """Return *guest* with the preparation that *copy* needs. *stamp* is the number in the name of a new snapshot."""
    if copy.has_own_writes:
        volumes, duplicates = [], {volume for _, volume in copy.duplicates}
        for (_, disk), source in zip(copy.attached_as, copy.volumes, strict=False):
            if not is_dataset(source) and source not in duplicates:
                storage, _, name = disk.partition(":")
                group = f"/dev/{storages[storage].get('vgname')}"
                volumes.append((storage, f"{group}/{name}", f"{group}/{source.partition(':')[2]}"))
        # On LVM, the snapshot is a salvaged copy, whose name has the time of its data. That very name may be taken.
        snapshot = f"salvage-{(copy.time or 0) + 1 if volumes else stamp}"
        datasets = tuple(filter(is_dataset, copy.volumes))
        guest = replace(guest, snapshot=snapshot, reattached=copy.reattached, duplicates=copy.duplicates)
        return replace(guest, kept_from=datasets, kept_volumes=tuple(volumes))
    back = tuple(dict.fromkeys((*copy.newer_datasets, *copy.modified_datasets)))
    return replace(guest, snapshot=copy.snapshot, back=back, destroyed_snapshots=copy.newer_snapshots)


def preparation_target(guest: Relocated) -> Target:
    """Return what the preparation does to the guest."""
    return Target(guest.vmid, Access.USES if guest.kept_disks else Access.DISCARDS)


def preparation_title(guests: str, node: str, *, keeps: bool) -> str:
    """Return the title of the step that prepares the disks of *guests*."""
    if keeps:
        return f"save the state of the old disks of {guests} on {node} in a snapshot"
    return f"roll back the disks of {guests} on {node} to their last common snapshot"


def prepare_command(guest: Relocated, key: str) -> Command:
    """Return the command for the guest's new node. *key* identifies the failover."""
    arguments, shown = [*guest.back], [f"zfs rollback -r {dataset}@{guest.snapshot}" for dataset in guest.back]
    aside = f"old-{guest.snapshot.rpartition('-')[2]}"
    if any(source != disk for disk, source in guest.kept_disks.items()):
        shown.append(f"rename any volume that has taken a disk's name to {aside}-NAME")
    for disk, source in guest.kept_disks.items():
        parent, _, name = disk.rpartition("/")
        source = guest.set_aside.get(source, source)
        arguments += (disk, source, f"{parent}/{aside}-{name}")
        is_zfs = disk in guest.disks
        if source != disk:
            shown.append(f"{'zfs rename' if is_zfs else 'lvrename'} {source} {disk}")
        lvm = f"lvcreate -s -n {guest.snapshot}-{name} {disk}"
        shown.append(f"zfs snapshot {guest.saved_as(disk)}" if is_zfs else lvm)
    options = (str(guest.vmid), guest.ha, rollback_record(guest, key), "keep" if guest.kept_disks else "rollback")
    return Command(
        guest.target,
        ("/bin/sh", "-c", _SCRIPT, "pvefleet-back", *options, guest.snapshot, *arguments),
        _SECONDS_PER_DISK * len(guest.prepared_disks),
        note="; ".join(shown),
        may_refuse=True,
    )
