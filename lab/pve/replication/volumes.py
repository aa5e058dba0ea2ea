"""The selection of a guest's volumes for replication, and the snapshots that the source and target have in common."""

from __future__ import annotations

import re
from collections.abc import Callable
from pathlib import Path
from typing import Any

from lab.pve import guest_config, storage
from lab.pve.cfs import CommandError
from lab.pve.guest_config import GuestConfig
from lab.pve.guests import QEMU, Kind
from lab.pve.layout import ETC_PVE
from lab.pve.storage import Volume
from lab.pve.zfs_plugin import ZfsPlugin

Log = Callable[[str], None]
SnapshotsByVolume = dict[str, dict[str, dict[str, Any]]]


def snapshot_name(job: str, epoch: int) -> str:
    """Return the name of the snapshot that a job creates in the run that started at *epoch*."""
    return f"{storage.REPLICATION}{job}_{epoch}__"


def is_job_snapshot(job: str, snapshot: str) -> bool:
    """Return whether the snapshot belongs to the job."""
    return snapshot.startswith(f"{storage.REPLICATION}{job}_") and snapshot.endswith("__")


def replicatable(
    kind: Kind, vmid: int, config: GuestConfig, storage_cfg: Path = ETC_PVE / "storage.cfg"
) -> list[Volume]:
    """Return the guest's volumes that are replicated.

    Raises:
        CommandError: a volume cannot be replicated, which fails the whole job.
    """
    selected: dict[str, Volume] = {}
    storages = storage.read(storage_cfg)
    for options in (config.options, *config.snapshots.values()):
        wanted = guest_config.volumes(kind, options)
        wanted |= {key: value for key, value in options.items() if re.fullmatch(r"unused\d+|vmstate", key)}
        for key, volid in wanted.items():
            if "replicate=0" in options[key] or volid in selected:
                continue
            if volid.startswith("/"):
                raise CommandError(f"unable to replicate local file/device '{volid}'")
            volume = storage.volume(volid, storages)
            if volume.storage.is_shared or volume.owner != vmid:
                continue
            if not volume.storage.is_zfs:
                raise CommandError(f"missing replicate feature on volume '{volid}'")
            selected[volid] = volume
        _refuse_binds(kind, options)
    return [selected[volid] for volid in sorted(selected)]


def _refuse_binds(kind: Kind, options: dict[str, str]) -> None:
    for key, value in options.items():
        is_mount = kind is not QEMU and re.fullmatch(r"mp\d+", key)
        if is_mount and value.startswith("/") and "replicate=0" not in value:
            raise CommandError("unable to replicate mountpoint type 'bind'")


def list_snapshots(volumes: list[Volume], zfs: ZfsPlugin) -> SnapshotsByVolume:
    """Return the GUID and time of each snapshot, by volume ID and snapshot name, oldest first."""
    return {
        volume.id: {
            name: {"id": guid, "timestamp": time} for name, (guid, time) in zfs.snapshots(volume.dataset).items()
        }
        for volume in volumes
    }


def prepare(volumes: list[Volume], job: str, last_sync: int, zfs: ZfsPlugin, log: Log) -> SnapshotsByVolume:
    """Delete the snapshots left by a job's failed runs. A volume without the last successful snapshot is skipped.

    Args:
        volumes: the volumes to clean up.
        job: the job ID.
        last_sync: the time of the last successful run. The value 1 deletes all of the job's snapshots.
        zfs: the node's ZFS storage plugin.
        log: receives the lines for the job log.

    Returns:
        The remaining snapshots.
    """
    last = snapshot_name(job, last_sync)
    by_volume = list_snapshots(volumes, zfs)
    for volume in volumes:
        snapshots = by_volume[volume.id]
        if last not in snapshots and last_sync != 1:
            continue
        for name in list(snapshots):
            if is_job_snapshot(job, name) and name != last:
                log(f"delete stale replication snapshot '{name}' on {volume.id}")
                drop(volume, name, zfs, log)
                del snapshots[name]
    return by_volume


def drop(volume: Volume, name: str, zfs: ZfsPlugin, log: Log) -> None:
    """Delete a snapshot. A failure is logged instead of raised."""
    try:
        storage.drop_snapshot(volume, name, zfs)
    except CommandError as error:
        log(str(error))


def bases(
    local: SnapshotsByVolume, remote: SnapshotsByVolume, job: str, last_sync: int, config: GuestConfig
) -> dict[str, str]:
    """Return the incremental base snapshot of each volume. Volumes that the target does not have are omitted.

    Raises:
        CommandError: a volume on the target has no snapshot in common with the local volume.
    """
    chosen: dict[str, str] = {}
    problems: list[str] = []
    preferred = [snapshot_name(job, last_sync), config.options.get("parent", "")]
    for volid, local_snapshots in local.items():
        remote_snapshots = remote.get(volid)
        if remote_snapshots is None:
            continue
        common = [
            name
            for name, snapshot in local_snapshots.items()
            if remote_snapshots.get(name, {}).get("id") == snapshot["id"]
        ]
        usable = [name for name in common if name in config.snapshots or name.startswith(storage.REPLICATION)]
        base = next((name for name in preferred if name in common), usable[-1] if usable else None)
        if base is None:
            problems.append(volid)
        else:
            chosen[volid] = base
    if problems:
        raise CommandError(
            f"No common base snapshot on volume(s) {','.join(problems)}\nPlease remove the problematic volume(s) "
            f"from the replication target or delete and re-create the whole job {job}"
        )
    return chosen


def of_guest_on_storages(vmid: int, names: list[str], zfs: ZfsPlugin) -> list[Volume]:
    """Return the guest's volumes on the named ZFS storages of this node."""
    storages = storage.read()
    chosen = [storages[name] for name in names if name in storages and storages[name].is_zfs]
    listed = (Volume(entry, name) for entry in chosen for name in zfs.volume_sizes(entry.options["pool"]))
    return [volume for volume in listed if volume.owner == vmid]
