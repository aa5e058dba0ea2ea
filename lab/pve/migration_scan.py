"""What a migration finds among a guest's volumes: those that go along, and why others keep the guest where it is.

Cloud-init images are left behind, and made anew at the next start.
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
class Found:
    """A local volume that goes along.

    Attributes:
        volume: which.
        replicated: whether a replication job brings it there.
        attached: whether the guest itself has it, and not a snapshot alone.
        unused: whether it stands in no drive.
        snapshots: those that name it.
    """

    volume: Volume
    replicated: bool = False
    attached: bool = False
    unused: bool = False
    snapshots: list[str] = field(default_factory=list)

    def line(self, kind: Kind) -> str:
        """What the log says of it."""
        if kind is not QEMU:
            where = "in current VM config" if self.attached or self.unused else "referenced by snapshot(s)"
            return f"found local volume '{self.volume.id}' ({where})"
        where = "unused" if self.unused else "attached" if self.attached else "referenced by snapshot(s)"
        return f"found local{', replicated' if self.replicated else ''} disk '{self.volume.id}' ({where})"


def refuse(
    kind: Kind, config: GuestConfig, target: str, *, running: bool, mappings: Path = ETC_PVE / "mapping"
) -> None:
    """Look at what no volume is: hardware of a machine, folders of a container.

    Raises:
        CommandError: it binds the guest to its node.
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
    there = {key: _mapping(mappings / _FILES[key.rstrip("0123456789")], name) for key, name in mapped.items()}
    if missing := [key for key in sorted(there) if f"node={target}" not in re.split(r"[,\s]", there[key])]:
        raise CommandError(f"can't migrate to '{target}': missing mapped devices {', '.join(missing)}")
    fixed = [f"{key}:{mapped[key]}" for key in sorted(there) if "live-migration-capable 1" not in there[key]]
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
    """What a file of mappings says of one; empty without it."""
    text = file.read_text() if file.exists() else ""
    found = re.search(rf"^{re.escape(name)}\s*\n((?:[ \t].*\n?)*)", text, re.MULTILINE)
    return found[1] if found else ""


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
) -> tuple[list[Found], list[str]]:
    """Look at every volume that the guest or one of its snapshots names.

    Args:
        kind, vmid, config: the guest.
        storages: by name.
        target: where it is to go.
        running: whether it is a machine that runs.
        job: whether a replication job leads there.
        local_disks: whether disks go along with a machine that runs.

    Returns:
        those that go along, and a line for each one that keeps the guest.
    """
    found: dict[str, Found] = {}
    errors: dict[str, str] = {}
    for snapshot, key, value in _named(config):
        words = value.split(",")
        name = words[0].removeprefix("file=").removeprefix("volume=")
        if name == "none" or "cloudinit" in name:
            continue
        if name == "cdrom":
            errors[name] = "can't migrate local cdrom drive"
            continue
        if name.startswith("/"):
            if kind is QEMU and "shared=1" not in words:
                errors[name] = _said(kind, name, "local file/device")
            continue
        volume = storage.volume(name, dict(storages))
        if not volume.storage.is_on(target):
            errors[name] = _said(kind, name, f"storage '{volume.storage.name}' is not available on node '{target}'")
        elif not volume.storage.is_shared and "media=cdrom" in words:
            errors[name] = _said(kind, name, "local cdrom image")
        elif not volume.storage.is_shared:
            one = found.setdefault(name, Found(volume))
            one.replicated |= job and volume.storage.is_zfs and "replicate=0" not in words
            one.unused |= key.startswith("unused")
            one.attached |= not snapshot and not key.startswith("unused")
            one.snapshots += [snapshot] if snapshot and key != "vmstate" else []
    for one in found.values():
        why = _why_not(kind, vmid, one, running=running, local_disks=local_disks)
        if why:
            errors[one.volume.id] = _said(kind, one.volume.id, why)
    return [found[name] for name in sorted(found)], [errors[name] for name in sorted(errors)]


def _named(config: GuestConfig) -> Iterator[tuple[str, str, str]]:
    for snapshot, options in (("", config.options), *config.snapshots.items()):
        yield from ((snapshot, key, value) for key, value in options.items() if _DRIVE.fullmatch(key))


def _said(kind: Kind, name: str, why: str) -> str:
    return f"can't migrate local {'disk' if kind is QEMU else 'volume'} '{name}': {why}"


def _why_not(kind: Kind, vmid: int, one: Found, *, running: bool, local_disks: bool) -> str:
    """Why a local volume cannot go; empty where it can."""
    volume, type_ = one.volume, one.volume.storage.type
    if volume.owner != vmid:
        return f"owned by other VM (owner = VM {volume.owner})"
    if one.snapshots and running and not one.replicated:
        return "online storage migration not possible if non-replicated snapshot exists"
    in_file = kind is QEMU and volume.name.endswith(".qcow2") and not volume.is_chain
    if one.snapshots and type_ not in ("zfspool", "btrfs") and not in_file:
        return "non-migratable snapshot exists"
    if running and one.attached and not local_disks:
        return "can't live migrate attached local disks without with-local-disks option"
    if type_ not in _TYPES:
        return f"storage type '{type_}' not supported"
    base = _CLONE.match(volume.name)
    return f"clone of '{base[1]}'" if base else ""
