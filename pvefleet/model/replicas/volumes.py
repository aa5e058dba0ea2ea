"""The volumes in a guest's configuration, and which of them a replication run considers."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import lru_cache

from parsers.guest_conf import GuestConf, GuestSnapshot
from parsers.storage_cfg import Storage
from pvefleet.core.storage.types import is_local, is_local_zfs

_VOLUME_KEY = re.compile(r"(?:(?:ide|sata|scsi|virtio|mp|unused)[0-9]+|efidisk0|tpmstate0|rootfs)")
_CLOUD_INIT = re.compile(r"vm-[0-9]+-cloudinit(?:\.[a-z0-9]+)?$")
_OWNER = re.compile(r"(?:vm|base|subvol|basevol)-([0-9]+)-[^/]*$")
REPLICATION_SNAPSHOT = re.compile(r"__replicate_(?P<job>[1-9][0-9]{2,8}-[0-9]{1,9})_(?P<time>[0-9]{1,12})__")
_IMPLICIT = "local"
"""The storage that exists even if storage.cfg does not list it."""
_PENDING = "the pending changes"
FALSE_VALUES = frozenset({"0", "no", "off", "false"})


@dataclass(frozen=True, slots=True)
class Volume:
    """A guest volume on local storage, or a path on the host.

    Attributes:
        key: the option that refers to it: ``scsi0``, or ``scsi0 of SNAPSHOT``.
        name: the name in the configuration, such as ``local-zfs:vm-100-disk-0``; a path for a device or directory.
        replicable: the volume is on ZFS.
        excluded: the option has ``replicate=0``.
        size: the size in the option, such as ``32G``; empty if there is none.
        missing_storage: the volume's storage, if storage.cfg does not define it.
        snapshot: the snapshot that refers to the volume; empty if the configuration itself does.
    """

    key: str
    name: str
    replicable: bool
    excluded: bool
    size: str = ""
    missing_storage: str = ""
    snapshot: str = ""


def replication_time_of(snapshot: str) -> int | None:
    """Return the Unix time at which the replication run that made *snapshot* began; None for other snapshots."""
    match = REPLICATION_SNAPSHOT.fullmatch(snapshot)
    return int(match["time"]) if match else None


def latest_common_snapshot(held: Sequence[frozenset[str] | set[str]]) -> tuple[int, str] | None:
    """Return the time and name of the latest replication snapshot that is in every set, or None."""
    common = held[0].intersection(*held[1:]) if held else ()
    return max(((moment, name) for name in common if (moment := replication_time_of(name)) is not None), default=None)


def replicated_volumes(vmid: int, conf: GuestConf, storages: Mapping[str, Storage]) -> tuple[Volume, ...]:
    """Return the volumes that a replication run considers for the guest, each once.

    Proxmox VE includes the volumes of snapshots, pending changes and unused entries. A volume is excluded only if every
    reference to it has ``replicate=0``. A volume on a storage that does not exist makes the run fail.
    """
    found: dict[str, Volume] = {}
    in_force: set[str] = set()
    for place, (key, value) in _mentions(conf):
        volume = _replicated(f"{key} of {place}" if place else key, value, storages)
        if volume is None or not (volume.missing_storage or _is_own(vmid, volume.name)):
            continue
        if place not in ("", _PENDING):
            volume = replace(volume, snapshot=place)
        in_force.update(() if place else (volume.name,))
        before = found.setdefault(volume.name, volume)
        if before.excluded and not volume.excluded:
            found[volume.name] = replace(before, excluded=False)
    # A volume that is excluded and not in use is irrelevant.
    return tuple(volume for volume in found.values() if volume.name in in_force or not volume.excluded)


def is_excluded(vmid: int, conf: GuestConf, volume: Volume, storages: Mapping[str, Storage]) -> bool:
    """Return whether a volume with ``replicate=0`` is really excluded. A snapshot without that flag includes it."""
    return any(
        candidate.name == volume.name and candidate.excluded for candidate in replicated_volumes(vmid, conf, storages)
    )


def _mentions(conf: GuestConf) -> Iterator[tuple[str, tuple[str, str]]]:
    """Yield the options that may refer to a volume, with their section. Identical options are yielded once."""
    seen = set(conf.options)
    sections = [("", conf.options)]
    # Proxmox VE ignores the pending changes of containers, which are recognized by their rootfs.
    if conf.pending and all(key != "rootfs" for key, _ in conf.options):
        sections.append((_PENDING, conf.pending))
    sections += [(snapshot.name, snapshot.options) for snapshot in conf.snapshots]
    for place, options in sections:
        for option in options if not place else sorted(set(options) - seen):
            if option[0] == "vmstate" or is_volume(option[0]):
                yield place, option
        seen.update(options)


def _is_own(vmid: int, name: str) -> bool:
    """Check that the volume is neither another guest's disk nor an ISO image, which replication skips."""
    match = _OWNER.search(name)
    return int(match[1]) == vmid if match else ":iso/" not in name


def refers_to(conf: GuestConf, volume: str) -> bool:
    """Check that the configuration, its pending changes or one of its snapshots has *volume*."""
    sections = (conf.options, conf.pending, *(snapshot.options for snapshot in conf.snapshots))
    used = (first_volume(value) for options in sections for key, value in options if is_volume(key))
    # The name of a linked clone also has its base volume.
    return any(re.sub(":.*/", ":", name) == volume for name in used)


def local_disks(conf: GuestConf | GuestSnapshot, storages: Mapping[str, Storage]) -> Iterator[Volume]:
    """Yield the local volumes of a configuration or snapshot.

    CD-ROMs, cloud-init images and volumes on a storage that storage.cfg does not define are skipped.
    """
    for key, value in conf.options:
        if is_volume(key) and (volume := volume_of(key, value, storages)) is not None:
            yield volume


@lru_cache(maxsize=1024)
def is_volume(key: str) -> bool:
    """Return whether an option can refer to a volume: a disk, a CD-ROM or an unused disk."""
    return _VOLUME_KEY.fullmatch(key) is not None


def dataset_of(volume: str, storages: Mapping[str, Storage]) -> str:
    """Return a ZFS volume's dataset, which is the same on every node, without the base volume of a linked clone."""
    storage, _, name = volume.partition(":")
    return f"{storages[storage].get('pool') or ''}/{name.rpartition('/')[2]}"


def split_properties(value: str) -> tuple[str, Mapping[str, str]]:
    """Split an option's value into its first item, which may have no key, and the other items by key."""
    first, _, rest = value.partition(",")
    return first, _parse_properties(rest)


def disk_volumes(conf: GuestConf) -> Iterator[str]:
    """Yield the volume ID or host path of each attached disk and mount point."""
    for key, value in conf.options:
        if is_volume(key) and not key.startswith(("unused", "vmstate")) and "media=cdrom" not in value:
            yield first_volume(value)


def first_volume(value: str) -> str:
    """Return the volume, ISO image or path at the start of a disk option's value."""
    return value.partition(",")[0].removeprefix("volume=").removeprefix("file=")


@lru_cache(maxsize=1024)
def _parse_properties(rest: str) -> Mapping[str, str]:
    """Parse the items after the first one. Cached, because thousands of guests share a few values."""
    return dict([part.partition("=")[::2] for part in rest.split(",")]) if rest else {}


def volume_of(key: str, value: str, storages: Mapping[str, Storage]) -> Volume | None:
    """Return the volume of an option if it exists only on the guest's own node, otherwise None."""
    volume = _replicated(key, value, storages)
    if volume is not None and volume.name.startswith("/"):
        return None if split_properties(value)[1].get("shared", "0").lower() not in FALSE_VALUES else volume
    return volume if volume is not None and volume.name.partition(":")[0] in storages else None


def _replicated(key: str, value: str, storages: Mapping[str, Storage]) -> Volume | None:
    """Return the volume that replication must copy or exclude; None for CD-ROMs and storage that may be shared."""
    name, options = first_volume(value), split_properties(value)[1]
    if name == "none" or options.get("media") == "cdrom" or ("cloudinit" in name and _CLOUD_INIT.search(name)):
        return None
    place = name.partition(":")[0]
    storage = storages.get(place)
    if storage is not None and not is_local(storage):
        return None
    left_out = options.get("replicate", "1").lower() in FALSE_VALUES
    replicable = storage is not None and is_local_zfs(storage)
    missing = "" if storage is not None or name.startswith("/") or place == _IMPLICIT else place
    return Volume(key, name, replicable, left_out, options.get("size", ""), missing)


@lru_cache(maxsize=1024)
def bytes_of(size: str) -> int | None:
    """Convert a Proxmox VE size such as ``32G`` to bytes. Return None if *size* is invalid."""
    match = re.fullmatch(r"([0-9]+(?:\.[0-9]+)?)([KMGT]?)", size)
    return int(float(match[1]) * 1024 ** " KMGT".index(match[2] or " ")) if match else None
