"""Find the local volumes that a migration must transfer, and the volumes and devices that block it.

Cloud-init images are not transferred. They are created again at the next start.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from . import storage
from .cfs import CommandError
from .guest_config import GuestConfig, Options
from .guests import QEMU, Kind
from .layout import ETC_PVE
from .storage import Storage, Volume

_DRIVE = re.compile(r"(?:ide|sata|scsi|virtio|efidisk|tpmstate|unused|mp)\d+|rootfs|vmstate")
_DEVICE = re.compile(r"(?:usb|hostpci|serial|parallel|virtiofs)\d+")
_MAPPING = re.compile(r"(?:^|,)(?:mapping|dirid)=([^,]+)")
_FILES = {"usb": "usb.cfg", "hostpci": "pci.cfg", "virtiofs": "directory.cfg"}
_CLONE = re.compile(r"(?:\d+/)?((?:base|basevol)-\d+-[^/]+)/")
_TYPES = ("dir", "btrfs", "zfspool", "lvmthin", "lvm")


@dataclass(slots=True)
class LocalVolume:
    """A local volume that a migration must transfer.

    Attributes:
        volume: the volume.
        replicated: whether a replication job sends the volume to the target.
        attached: whether the current configuration uses the volume, as opposed to only a snapshot.
        unused: whether the volume is listed as `unusedN`.
        snapshots: the names of the snapshots that reference the volume.
    """

    volume: Volume
    replicated: bool = False
    attached: bool = False
    unused: bool = False
    snapshots: list[str] = field(default_factory=list)

    def line(self, kind: Kind) -> str:
        """Return the line that the migration log has for this volume."""
        if kind is not QEMU:
            where = "in current VM config" if self.attached or self.unused else "referenced by snapshot(s)"
            return f"found local volume '{self.volume.id}' ({where})"
        where = "unused" if self.unused else "attached" if self.attached else "referenced by snapshot(s)"
        return f"found local{', replicated' if self.replicated else ''} disk '{self.volume.id}' ({where})"


def check_local_resources(
    kind: Kind, config: GuestConfig, target: str, *, running: bool, mappings: Path = ETC_PVE / "mapping"
) -> None:
    """Check a guest's resources other than volumes: a VM's devices and clipboard, or a container's host mount points.

    Raises:
        CommandError: a resource binds the guest to its node.
    """
    if kind is QEMU:
        _refuse_devices(config.options, target, running=running, mappings=mappings)
        _refuse_clipboard(config.options, running=running)
        return
    for key, value in config.options.items():
        if re.fullmatch(r"mp\d+", key) and value.startswith("/") and "shared=1" not in value:
            type_ = "device" if value.startswith("/dev/") else "bind"
            raise CommandError(f"cannot migrate local {type_} mount point '{key}'")


def _refuse_devices(options: Options, target: str, *, running: bool, mappings: Path) -> None:
    devices = {key: value for key, value in options.items() if _DEVICE.fullmatch(key) and not _is_emulated(value)}
    mapped = {key: name[1] for key, value in devices.items() if (name := _MAPPING.search(value))}
    if bound := sorted((devices.keys() - mapped.keys()) | (options.keys() & {"ivshmem"} if running else set())):
        raise CommandError(f"can't migrate VM which uses local devices: {', '.join(bound)}")
    sections = {key: _mapping(mappings / _FILES[key.rstrip("0123456789")], name) for key, name in mapped.items()}
    if missing := [key for key in sorted(sections) if f"node={target}" not in re.split(r"[,\s]", sections[key])]:
        raise CommandError(f"can't migrate to '{target}': missing mapped devices {', '.join(missing)}")
    fixed = [f"{key}:{mapped[key]}" for key in sorted(sections) if "live-migration-capable 1" not in sections[key]]
    if running and fixed:
        raise CommandError(f"can't live migrate running VM which uses following mapped devices: {', '.join(fixed)}")


def _refuse_clipboard(options: Options, *, running: bool) -> None:
    """Refuse a running VM with a VNC clipboard that is pinned to a machine version before 10.1."""
    pinned = re.search(r"-(\d+)\.(\d+)", options.get("machine", ""))
    if running and "clipboard=vnc" in options.get("vga", "") and pinned and (int(pinned[1]), int(pinned[2])) < (10, 1):
        raise CommandError(
            "VMs with 'clipboard' set to 'vnc' are not live migratable with QEMU/machine versions older than 10.1!"
        )


def _mapping(file: Path, name: str) -> str:
    """Return the section of the resource mapping *name*, or an empty string if the mapping does not exist."""
    text = file.read_text() if file.exists() else ""
    match = re.search(rf"^{re.escape(name)}\s*\n((?:[ \t].*\n?)*)", text, re.MULTILINE)
    return match[1] if match else ""


def _is_emulated(value: str) -> bool:
    return value.partition(",")[0].removeprefix("host=").lower() in ("socket", "spice")


def scan(
    kind: Kind,
    vmid: int,
    config: GuestConfig,
    storages: Mapping[str, Storage],
    *,
    target: str,
    running: bool,
    job: bool,
    local_disks: bool,
) -> tuple[list[LocalVolume], list[str]]:
    """Check every volume that the guest or one of its snapshots references.

    Args:
        kind, vmid, config: the guest's type, VMID and configuration.
        storages: the storages by name.
        target: the target node.
        running: whether the guest is a running VM.
        job: whether the guest has a replication job to the target.
        local_disks: whether the local disks of a running VM may be migrated (`--with-local-disks`).

    Returns:
        The local volumes, and an error message for each volume that blocks the migration.
    """
    found: dict[str, LocalVolume] = {}
    errors: dict[str, str] = {}
    for snapshot, key, value in _iter_drives(config):
        properties = value.split(",")
        name = properties[0].removeprefix("file=").removeprefix("volume=")
        if name == "none" or "cloudinit" in name:
            continue
        if name == "cdrom":
            errors[name] = "can't migrate local cdrom drive"
            continue
        if name.startswith("/"):
            if kind is QEMU and "shared=1" not in properties:
                errors[name] = _format_error(kind, name, "local file/device")
            continue
        volume = storage.volume(name, dict(storages))
        if not volume.storage.is_on(target):
            errors[name] = _format_error(
                kind, name, f"storage '{volume.storage.name}' is not available on node '{target}'"
            )
        elif not volume.storage.is_shared and "media=cdrom" in properties:
            errors[name] = _format_error(kind, name, "local cdrom image")
        elif not volume.storage.is_shared:
            disk = found.setdefault(name, LocalVolume(volume))
            disk.replicated |= job and volume.storage.is_zfs and "replicate=0" not in properties
            disk.unused |= key.startswith("unused")
            disk.attached |= not snapshot and not key.startswith("unused")
            disk.snapshots += [snapshot] if snapshot and key != "vmstate" else []
    for disk in found.values():
        reason = _find_blocker(kind, vmid, disk, running=running, local_disks=local_disks)
        if reason:
            errors[disk.volume.id] = _format_error(kind, disk.volume.id, reason)
    return [found[name] for name in sorted(found)], [errors[name] for name in sorted(errors)]


def _iter_drives(config: GuestConfig) -> Iterator[tuple[str, str, str]]:
    for snapshot, options in (("", config.options), *config.snapshots.items()):
        yield from ((snapshot, key, value) for key, value in options.items() if _DRIVE.fullmatch(key))


def _format_error(kind: Kind, name: str, reason: str) -> str:
    return f"can't migrate local {'disk' if kind is QEMU else 'volume'} '{name}': {reason}"


def _find_blocker(kind: Kind, vmid: int, disk: LocalVolume, *, running: bool, local_disks: bool) -> str:
    """Return why a local volume cannot be migrated, or an empty string if it can."""
    volume, type_ = disk.volume, disk.volume.storage.type
    if volume.owner != vmid:
        return f"owned by other VM (owner = VM {volume.owner})"
    if disk.snapshots and running and not disk.replicated:
        return "online storage migration not possible if non-replicated snapshot exists"
    in_file = kind is QEMU and volume.name.endswith(".qcow2") and not volume.is_chain
    if disk.snapshots and type_ not in ("zfspool", "btrfs") and not in_file:
        return "non-migratable snapshot exists"
    if running and disk.attached and not local_disks:
        return "can't live migrate attached local disks without with-local-disks option"
    if type_ not in _TYPES:
        return f"storage type '{type_}' not supported"
    base = _CLONE.match(volume.name)
    return f"clone of '{base[1]}'" if base else ""
