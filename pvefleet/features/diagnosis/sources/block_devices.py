"""What each disk of a node holds: ZFS pools, LVM volumes and mounted file systems."""

from __future__ import annotations

import json
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

from pvefleet.facts.single_source import section_of
from pvefleet.facts.sources import Source, expecting


@dataclass(frozen=True, slots=True)
class BlockDevice:
    """A disk, partition, RAID array or device-mapper device, with the devices that are built on it.

    Attributes:
        name, kernel_name: such as ``pve-root`` and ``dm-1``; for most devices, both are the same.
        type: ``disk``, ``part``, ``lvm``, ``raid1``, ``mpath`` and so on.
        pool: the ZFS pool of which the device is a member; empty if there is none.
        identifiers: the serial number and the WWN, with which the links in /dev/disk/by-id end.
    """

    name: str
    kernel_name: str
    type: str
    pool: str
    mount_point: str
    identifiers: tuple[str, ...]
    children: tuple[BlockDevice, ...]

    def with_descendants(self) -> Iterator[BlockDevice]:
        """Yield this device and every device that is built on it."""
        yield self
        for child in self.children:
            yield from child.with_descendants()


# lsblk reads sysfs and udev's database, so it wakes no disk. Loop devices and ZFS volumes are excluded.
_READ = "lsblk -J -e 7,230 -o NAME,KNAME,TYPE,FSTYPE,LABEL,MOUNTPOINT,SERIAL,WWN || :"


def _disks(text: str) -> tuple[BlockDevice, ...]:
    with expecting("lsblk", "expected a JSON list of block devices", text):
        return tuple(map(_device, json.loads(text)["blockdevices"])) if text.strip() else ()


def _device(entry: dict[str, Any]) -> BlockDevice:
    return BlockDevice(
        name=str(entry["name"]),
        kernel_name=str(entry["kname"]),
        type=str(entry["type"]),
        pool=str(entry.get("label") or "") if entry.get("fstype") == "zfs_member" else "",
        mount_point=str(entry.get("mountpoint") or ""),
        identifiers=tuple(str(entry[key]) for key in ("serial", "wwn") if entry.get(key)),
        children=tuple(map(_device, entry.get("children", ()))),
    )


BLOCK_DEVICES = section_of(Source("block-devices", _READ, 4), "lsblk", _disks, notes_only=True)
"""The node's disks and what is built on them. It starts a process, so ``cluster.status`` does not read it."""
