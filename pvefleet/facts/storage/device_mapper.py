"""LVM thin pools, RAID volumes and multipath devices, as the kernel reports them.

``lvs`` takes LVM's locks and reads every disk, so it wakes sleeping disks and hangs on a LUN without paths.
``dmsetup status`` has the same usage figures and does neither.
"""

from __future__ import annotations

import re
from dataclasses import dataclass

from parsers.errors import ParseError
from pvefleet.facts.probes import exec_unless_stuck
from pvefleet.facts.single_source import section_of
from pvefleet.facts.sources import Source

ACTIVE, INACTIVE = "active", "inactive"


@dataclass(frozen=True, slots=True)
class RaidArray:
    """An md array, or a RAID volume of LVM.

    Attributes:
        level: such as ``raid5``; empty for an array that the kernel has not started.
        members: all devices of the array, including spares and *failed* ones.
        wanted: the number of devices in the complete array; 0 if the kernel does not report it.
        working: the number of devices that are in sync.
        recovery: the progress of a rebuild, such as ``12.6%``; empty if there is none.
        state: the kernel's, such as ``active``, ``inactive`` or ``broken``.
    """

    name: str
    level: str
    members: tuple[str, ...]
    failed: tuple[str, ...]
    wanted: int
    working: int
    recovery: str
    state: str = ACTIVE


@dataclass(frozen=True, slots=True)
class ThinPool:
    """An active thin pool.

    Attributes:
        mode: ``rw``, ``ro``, ``out_of_data_space``, or ``failed``, in which the kernel reports no usage.
        data_used: the used share of the data space, from 0 to 1.
        metadata_used: the used share of the metadata space, from 0 to 1.
        needs_check: the kernel has aborted a metadata operation, and refuses to resize the pool until it is checked.
    """

    volume_group: str
    name: str
    mode: str
    data_used: float = 0.0
    metadata_used: float = 0.0
    needs_check: bool = False


@dataclass(frozen=True, slots=True)
class MultipathDevice:
    """A multipath device and its paths, each a disk such as ``sdc``, or ``MAJOR:MINOR`` if the disk is gone."""

    name: str
    active: tuple[str, ...]
    failed: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class MappedDevices:
    """The device-mapper devices of a node that have a health of their own."""

    thin_pools: tuple[ThinPool, ...]
    multipath: tuple[MultipathDevice, ...]
    raid_volumes: tuple[RaidArray, ...] = ()


_SECONDS = 15
"""The status of a pool waits for a metadata commit, which can take seconds on a busy disk."""
# Without --noflush, the query commits the metadata of each thin pool.
_DMSETUP = f"""\
[ -e /dev/mapper/control ] && command -v dmsetup >/dev/null || exit 0
for disk in /sys/block/sd*; do read -r number <"$disk/dev" && echo "disk $number ${{disk##*/}}"; done 2>/dev/null
{exec_unless_stuck("dm-status", _SECONDS, "dmsetup status --noflush")}"""


_MAPPED = Source("dm-status", _DMSETUP, _SECONDS)

_DISK = re.compile(r"^disk (\d+:\d+) (\S+)\n", re.MULTILINE)
_TARGET = re.compile(r"(?P<name>.+?): (?:\d+ \d+ (?P<type>\S+) ?(?P<status>.*))?")
_THIN_POOL = re.compile(r"\d+ (\d+)/([1-9]\d*) (\d+)/([1-9]\d*) \S+ (\w+)")
_PATH = re.compile(r"(\d+:\d+) ([A-Za-z]) \d")
_RAID_TARGETS = {
    "raid": re.compile(r"(?P<level>raid\d+)\S* \d+ (?P<health>\S+) (?P<done>\d+)/(?P<total>\d+)"),
    "mirror": re.compile(r"(?P<level>)\d+ (?:\d+:\d+ )+(?P<done>\d+)/(?P<total>\d+) 1 (?P<health>\S+)"),
}
"""*health* has a letter for each image: A if it is in sync, a if it is not yet, and another one if it has failed."""


def _mapped_devices(text: str) -> MappedDevices:
    pools, multipath, volumes = [], [], []
    disks = dict(_DISK.findall(text))
    for line in _DISK.sub("", text).splitlines():
        target = _TARGET.fullmatch(line)
        if target is None:
            if line != "No devices found":
                raise ParseError("dmsetup status", "expected the status of a device", excerpt=line[:80])
        elif target["type"] == "thin-pool":
            pools.append(_thin_pool(target["name"], target["status"]))
        elif target["type"] == "multipath":
            paths = [(disks.get(number, number), state) for number, state in _PATH.findall(target["status"])]
            active = tuple(path for path, state in paths if state == "A")
            failed = tuple(path for path, state in paths if state != "A")
            multipath.append(MultipathDevice(target["name"], active, failed))
        elif target["type"] in _RAID_TARGETS:
            volumes.append(_raid_volume(target["name"], target["type"], target["status"]))
    return MappedDevices(tuple(pools), tuple(multipath), tuple(volumes))


def _raid_volume(name: str, target: str, status: str) -> RaidArray:
    found = _RAID_TARGETS[target].match(status)
    if found is None:
        raise ParseError("dmsetup status", "expected the health of a RAID volume", excerpt=status[:80])
    health = {f"image {number}": letter for number, letter in enumerate(found["health"])}
    failed = tuple(image for image, letter in health.items() if letter not in "Aa")
    # During a resync or reshape, the kernel marks no image as in sync.
    rebuilding = found["health"].count("a") if "A" in found["health"] else 0
    recovery = f"{int(found['done']) / max(int(found['total']), 1):.1%}" if rebuilding and not failed else ""
    working = len(health) - len(failed) - rebuilding
    return RaidArray(name, found["level"] or target, tuple(health), failed, len(health), working, recovery)


def _thin_pool(mapped_name: str, status: str) -> ThinPool:
    # The name is GROUP-POOL or GROUP-POOL-tpool, and LVM doubles the hyphens within each part.
    group, name, *_ = (*(part.replace("--", "-") for part in re.findall(r"(?:--|[^-])+", mapped_name)), "", "")
    if status.strip() in ("Fail", "Error"):
        return ThinPool(group, name, "failed")
    usage = _THIN_POOL.match(status)
    if usage is None:
        raise ParseError("dmsetup status", "expected the usage of a thin pool", excerpt=status[:80])
    metadata, data = int(usage[1]) / int(usage[2]), int(usage[3]) / int(usage[4])
    return ThinPool(group, name, usage[5], data, metadata, "needs_check" in status.split())


MAPPED_DEVICES = section_of(_MAPPED, "dmsetup status", _mapped_devices, name="device-mapper", notes_only=True)
"""The usage of the node's thin pools, the paths of its multipath devices, and the images of its RAID volumes."""
