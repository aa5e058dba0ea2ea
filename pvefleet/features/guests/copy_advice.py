"""The commands that lead a guest to a copy of its disks, where a failover alone cannot."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from shlex import join, quote

from parsers.storage_cfg import Storage
from pvefleet.core.advice import Fix, NextStep, manual_step, native_step, pvefleet_step, remark
from pvefleet.core.formatting import span
from pvefleet.core.storage.naming import format_of
from pvefleet.core.storage.types import Backend, backend_of
from pvefleet.core.task_call import TaskCall
from pvefleet.model.cluster import Cluster
from pvefleet.model.copies.copy import Copy, best_copy, is_dataset
from pvefleet.model.copies.listing import copy_to_duplicate, guest_copies
from pvefleet.model.copies.old_volumes import has_volume, volume_name
from pvefleet.model.guests.guest import CONFIG_DIRECTORIES, Guest
from pvefleet.model.guests.owed import untouched_volumes
from pvefleet.model.replicas.volumes import dataset_of

_RECENT_COPY_SECONDS = 86400


def recovery_from_copy(cluster: Cluster, guest: Guest) -> Fix:
    """Return the steps that give a guest without disks its best copy; none if it has its disks or no usable copy."""
    copies = guest_copies(cluster, guest.vmid)
    best = copy_to_duplicate(cluster, guest.vmid) or best_copy(copies[1:])
    if best is None or best.time is None or not copies[0].missing:
        return ()
    age, compare = cluster.replication.clock - best.time, TaskCall("guest.backups", guest.vmid)
    origin = remark(f"The guest's disks are missing on {guest.node}, and {best.noun} is {span(max(0.0, age))} old")
    if best.node != guest.node and best.is_like_replica:
        switchover = TaskCall("guest.switchover --guests", guest.vmid, "--to", best.node)
        use = pvefleet_step("Start the guest from it", switchover)
    elif not (best.attached_as and (best.is_like_replica or _has_no_disk(cluster, guest))):
        return ()
    elif best.problem:
        use = duplicate_step(cluster, guest.vmid, best)
    else:
        text = f"Attach it{', and move the guest there' if best.node != guest.node else ''}, on {best.node}"
        use = native_step(text, " && ".join(_attach_commands(cluster, guest, best)), node=best.node)
    if age > _RECENT_COPY_SECONDS:
        return origin, manual_step("Check whether a backup is newer"), pvefleet_step("List them", compare), use
    return origin, use, pvefleet_step("", compare, condition="To list all copies and backups")


def duplicate_step(cluster: Cluster, vmid: int, copy: Copy) -> NextStep:
    """Return the step that creates the missing duplicates of *copy*. It is manual, because it can take hours."""
    missing = (pair for pair in copy.duplicates if not has_volume(cluster, copy.node, pair[1]))
    commands = (command for pair in missing for command in _duplicate_commands(cluster.storages.value, *pair))
    text = f"Duplicate the old disks of guest {vmid}, so that it can start without changing them, on {copy.node}"
    return native_step(text, " && ".join(commands), node=copy.node)


def move_command(cluster: Cluster, guest: Guest, node: str) -> str:
    """Return the command that moves the guest's configuration to *node*."""
    old, new = (_directory(cluster, guest, name) for name in (guest.node, node))
    return join(("mv", "-n", f"{old}{guest.vmid}.conf", new))


def _directory(cluster: Cluster, guest: Guest, node: str) -> str:
    return f"/etc/pve/nodes/{cluster.names.in_cluster(node)}/{CONFIG_DIRECTORIES[guest.type]}/"


def _has_no_disk(cluster: Cluster, guest: Guest) -> bool:
    """Check that the guest has lost all local disks. One that remains is newer than any copy, unless it is old."""
    attached, old = guest_copies(cluster, guest.vmid)[0], untouched_volumes(cluster, guest.vmid, guest.node)
    return not any(has_volume(cluster, guest.node, volume) for volume in attached.volumes if volume not in old)


def _attach_commands(cluster: Cluster, guest: Guest, copy: Copy) -> Iterator[str]:
    """Yield the commands that save the copy in snapshots, and attach its volumes under the names that they once had."""
    storages, edits = cluster.storages.value, list[str]()
    duplicates, present = {volume for _, volume in copy.duplicates}, {key: now for key, now, _ in copy.reattached}
    if copy.node != guest.node:
        # A move would reverse a job, which could overwrite a replica.
        yield from (f"pvesr disable {job.id}" for job in cluster.replication.jobs_of(guest.vmid) if not job.disabled)
    for (key, disk), source in zip(copy.attached_as, copy.volumes, strict=True):
        volume, name = source, re.sub("^salvage-[0-9]+-", "", source.rpartition("/" if is_dataset(source) else ":")[2])
        if source not in duplicates:
            volume = f"{disk.partition(':')[0]}:{name}"
            yield from map(join, _save_commands(storages, source, volume, copy.time or 0))
        if volume != present.get(key, disk):
            edits += ("-e", f"1,/^\\[/s|^{key}: [^,]*|{key}: {volume}|")
    if edits:
        yield join(("sed", "-i", *edits, f"{_directory(cluster, guest, guest.node)}{guest.vmid}.conf"))
    if copy.node != guest.node:
        yield move_command(cluster, guest, copy.node)


def _save_commands(storages: Mapping[str, Storage], source: str, volume: str, time: int) -> Iterator[tuple[str, ...]]:
    """Yield the commands that turn *source* into *volume*, with a snapshot that is named as by a failover."""
    if is_dataset(source):
        yield "zfs", "snapshot", f"{source}@salvage-{time}"
        if source != dataset_of(volume, storages):
            yield "zfs", "rename", source, dataset_of(volume, storages)
        return
    if source != volume:
        yield "lvrename", _path(storages, source), _path(storages, volume)
    yield "lvcreate", "-s", "-n", f"salvage-{time + 1}-{volume_name(volume)}", _path(storages, volume)


def _path(storages: Mapping[str, Storage], volume: str) -> str:
    storage = storages[volume.partition(":")[0]]
    if group := storage.get("vgname"):
        return f"/dev/{group}/{volume_name(volume)}"
    # The ID of a linked clone also names its base.
    return f"{storage.get('path')}/images/{'/'.join(volume.partition(':')[2].split('/')[-2:])}"


def _duplicate_commands(storages: Mapping[str, Storage], source: str, volume: str) -> tuple[str, ...]:
    """Return the commands that create *volume*. It gets its name only when it is complete."""
    storage, disk_format = storages[source.partition(":")[0]], format_of(source)
    old, new = (quote(_path(storages, name)) for name in (source, volume))
    partial = quote(f"{_path(storages, volume)}.part")
    # Unlike cp, this includes the snapshots and the base that an image refers to.
    convert = f"qemu-img convert -p -t writeback -f {disk_format} -O {disk_format} {old} {partial}"
    if backend_of(storage) is Backend.LVM:
        size, name = f'"$(blockdev --getsize64 {old})b"', quote(f"{volume_name(volume)}.part")
        create = f"{{ [ -e {partial} ] || lvcreate -y -L {size} -n {name} {quote(storage.get('vgname') or '')}; }}"
        return f"lvchange -ay {old}", create, convert, f"lvrename {partial} {new}"
    if backend_of(storage) is Backend.BTRFS and disk_format in ("raw", "subvol"):
        old, new = (quote(_path(storages, name).removesuffix(".raw")) for name in (source, volume))
        return (f"btrfs subvolume snapshot {old} {new}",)
    return f"cp -aT {old} {partial} && sync" if disk_format == "subvol" else convert, f"mv -n {partial} {new}"
