"""What a guest's configuration requires of the node that runs it: disks, memory, bridges and devices.

Pending changes are included, because they are applied when the guest starts.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from functools import lru_cache

from parsers.guest_conf import GuestConf, Options
from parsers.storage_cfg import Storage
from pvefleet.core.storage.types import is_shared
from pvefleet.facts.guests.prerequisites import Version, pinned_version
from pvefleet.features.guests.cpu_models import required_cpu_flags
from pvefleet.features.guests.startup import Startup, parse_startup
from pvefleet.model.copies.zfs import LocalDisk
from pvefleet.model.guests.guest import memory_mib, whole_number
from pvefleet.model.guests.identity import creation_time, registration_time
from pvefleet.model.replicas.volumes import Volume, dataset_of, first_volume, is_excluded, split_properties, volume_of

MIB = 2**20
_ON = frozenset({"1", "on", "yes", "true"})

_ROLES = re.compile(
    r"(?P<disk>(?:ide|sata|scsi|virtio|mp)[0-9]+|efidisk0|tpmstate0|rootfs)"
    r"|(?P<card>net[0-9]+)"
    r"|(?P<device>(?:hostpci|usb|serial|parallel|virtiofs|dev)[0-9]+|vmstate)"
)
_ISO = ":iso/"
_CLOUD_INIT = re.compile(r"[^:]+:(?:[0-9]+/)?vm-[0-9]+-cloudinit")
_BRIDGE = re.compile(r"\bbridge=([^,]+)")
_CUSTOM_CPU = re.compile(r"(?:^|,)(?:cputype=)?(custom-[^,]+)")
_EMULATED = frozenset({"spice", "socket"})
_KERNEL_DEVICES = frozenset(
    f"/dev/{name}"
    for name in ("net/tun", "fuse", "ppp", "loop-control", "kmsg", "null", "zero", "full", "random", "urandom")
)
"""Devices that the kernel provides on every node, whatever its hardware. A container needs only the path to exist."""
_MAPPINGS = {"hostpci": "pci", "usb": "usb", "virtiofs": "directory"}
"""The options that can name a resource mapping, with the kind of mapping."""

LOCKS_OF_DEAD_TASKS = frozenset(
    {"backup", "mounted", "migrate", "snapshot", "snapshot-delete", "suspending", "suspended"}
)
"""Locks of tasks that died with their node and left the disks intact.

After it has fenced a node, Proxmox VE's HA removes these locks, and also ``rollback`` and ``clone``. The latter marks
the new VM of a clone, whose disks are still being copied.
"""
ROLLBACK_LOCK = "rollback"
"""The lock of a guest of which only some disks may have been rolled back. Repeating the rollback repairs the guest."""


@dataclass(frozen=True, slots=True)
class MappedDevice:
    """A device that is named by a cluster-wide resource mapping. *kind* is ``pci``, ``usb`` or ``directory``."""

    key: str
    kind: str
    name: str


@dataclass(frozen=True, slots=True)
class NeededFile:
    """An ISO image or a snippet without which a guest does not start. *key* is the option that names the *volume*."""

    key: str
    volume: str
    shared: bool

    @property
    def storage(self) -> str:
        """The storage that holds the file."""
        return self.volume.partition(":")[0]

    @property
    def is_medium(self) -> bool:
        """Whether the file is an ISO image, which can be ejected."""
        return _ISO in self.volume


@dataclass(frozen=True, slots=True)
class Needs:
    """What one guest requires of a node.

    Attributes:
        memory: in bytes.
        cpus: the number of vCPUs; 0 for a container, which uses the available CPUs.
        cpu_flags: the required host CPU flags.
        storages: the storages that must be active on the node, for shared disks and to regenerate a cloud-init image.
        disks: the disks on local ZFS, of which the node needs a replica.
        node_bound: one clause for each resource that exists only on the guest's node and keeps the guest there.
        devices: one clause for each passed-through host device, with which the guest cannot start on another node.
        ram_states: the snapshots that have a RAM state on local ZFS, each with that dataset.
        media: the drives that hold an ISO image, each with the image.
        shared_disks: the configuration keys of the disks on shared storage that the guest writes to.
        files: the ISO images, the hookscript and the cloud-init snippets.
        host_paths: the option and the source of each bind mount, unless it is optional.
        machine: the machine version that a VM is pinned to, or None.
        mapped: the devices that each node can provide through a resource mapping.
        host_tuning: the settings of a VM that depend on the hardware in a way that pvefleet does not check.
        created, registered: the Unix times in the ``meta`` line, or 0. See :mod:`pvefleet.model.guests.identity`.
    """

    vmid: int
    type: str
    name: str
    memory: int
    cpus: int
    cpu_flags: frozenset[str]
    bridges: frozenset[str]
    storages: frozenset[str]
    disks: tuple[LocalDisk, ...]
    node_bound: tuple[str, ...]
    devices: tuple[str, ...]
    lock: str
    startup: Startup
    onboot: bool
    template: bool
    snapshots: tuple[str, ...] = ()
    ram_states: tuple[tuple[str, str], ...] = ()
    media: tuple[tuple[str, str], ...] = ()
    shared_disks: tuple[str, ...] = ()
    files: tuple[NeededFile, ...] = ()
    mapped: tuple[MappedDevice, ...] = ()
    host_paths: tuple[tuple[str, str], ...] = ()
    machine: Version | None = None
    created: int = 0
    registered: int = 0
    host_tuning: tuple[str, ...] = ()


def needs_from_config(vmid: int, kind: str, conf: GuestConf, storages: Mapping[str, Storage]) -> Needs:
    """Return what the guest needs; *kind* is ``qemu`` or ``lxc``."""
    options = effective_options(conf)
    values = dict(options)
    disks: list[LocalDisk] = []
    bound: list[str] = []
    bridges: set[str] = set()
    used: set[str] = set()
    media: list[tuple[str, str]] = []
    shared: list[str] = []
    for key, value in options:
        role = _role(key)
        if role == "disk":
            volume = volume_of(key, value, storages)
            if volume is None:
                used.update(_storage(value))
                if _ISO in value:
                    media.append((key, value.partition(",")[0]))
                elif _is_written(key, value):
                    shared.append(key)
            elif volume.replicable and not (volume.excluded and is_excluded(vmid, conf, volume, storages)):
                disks.append(LocalDisk(key, dataset_of(volume.name, storages), volume.size, volume.name))
            else:
                bound.append(_why_node_bound(volume))
        elif role == "card":
            bridges.update(_BRIDGE.findall(value))
    is_vm = kind == "qemu"
    own, mapped = passthrough_devices(options)
    ram_storage = storages.get(values.get("vmstate", "").partition(":")[0])
    if ram_storage is not None and is_shared(ram_storage):
        used.add(ram_storage.id)
        own, _ = passthrough_devices(tuple(option for option in options if option[0] != "vmstate"))
        # A replica may be older than the RAM, and resuming on it would corrupt the guest's file systems.
        if disks or bound:
            own += ("the VM is hibernated, and its RAM state matches only the local disks on its current node",)
    return Needs(
        vmid=vmid,
        type=kind,
        name=values.get("name" if is_vm else "hostname", ""),
        memory=memory_mib(values) * MIB,
        cpus=whole_number(values.get("sockets", "1")) * whole_number(values.get("cores", "1")) if is_vm else 0,
        cpu_flags=required_cpu_flags(values.get("cpu", "").split(",")[0].removeprefix("cputype="))
        if is_vm
        else frozenset(),
        bridges=frozenset(bridges),
        storages=frozenset(used),
        disks=tuple(disks),
        node_bound=tuple(bound),
        devices=own,
        lock=values.get("lock", ""),
        startup=parse_startup(values.get("startup", "")),
        onboot=values.get("onboot", "0").lower() in _ON,
        template=values.get("template", "0").lower() in _ON,
        snapshots=tuple([snapshot.name for snapshot in conf.snapshots]),
        ram_states=tuple(_ram_states(conf, storages)),
        media=tuple(media),
        shared_disks=tuple(shared),
        files=tuple(_files(values, media, storages)),
        mapped=mapped,
        host_paths=() if is_vm else tuple(_host_paths(options)),
        machine=pinned_version(values.get("machine", "")),
        created=creation_time(conf),
        registered=registration_time(conf),
        host_tuning=tuple(_host_tuning(values)) if is_vm else (),
    )


def passthrough_devices(options: Options) -> tuple[tuple[str, ...], tuple[MappedDevice, ...]]:
    """Return one clause for each passed-through host device, and the devices that use resource mappings."""
    own: list[str] = []
    mapped: list[MappedDevice] = []
    for key, value in options:
        if _role(key) == "device":
            name = _mapping(key, value)
            if name:
                mapped.append(MappedDevice(key, _MAPPINGS[key.rstrip("0123456789")], name))
            else:
                own.extend(_device(key, value))
    return tuple(own), tuple(mapped)


def _mapping(key: str, value: str) -> str:
    """Return the resource mapping that an option names, or an empty string if it names a host device."""
    properties = split_properties(f",{value}")[1]
    if key.startswith("virtiofs"):
        return properties.get("dirid", value.partition(",")[0])
    return properties.get("mapping", "")


@lru_cache(maxsize=1024)
def _role(key: str) -> str:
    """Return ``disk``, ``card``, ``device`` or an empty string. Cached, as thousands of guests share a few keys."""
    match = _ROLES.fullmatch(key)
    return match.lastgroup or "" if match else ""


def effective_options(conf: GuestConf) -> Options:
    """Return the options that apply at the next start, including pending changes."""
    if not conf.pending:
        return conf.options
    pending = dict(conf.pending)
    replaced = {key.lstrip("!") for key in re.split(r"[,; ]+", pending.pop("delete", ""))} | pending.keys()
    return (*((key, value) for key, value in conf.options if key not in replaced), *pending.items())


def _storage(disk: str) -> Iterator[str]:
    """Yield the storage that a non-local disk needs. Yield nothing for a CD-ROM, without which the guest starts."""
    volume = first_volume(disk)
    is_medium = "media=cdrom" in disk and not _CLOUD_INIT.match(volume)
    if ":" in volume and not is_medium:
        yield volume.partition(":")[0]


def _files(
    values: Mapping[str, str], media: list[tuple[str, str]], storages: Mapping[str, Storage]
) -> Iterator[NeededFile]:
    snippets = [
        (key, snippet) for key in ("hookscript", "cicustom") if key in values for snippet in values[key].split(",")
    ]
    for key, text in (*media, *snippets):
        volume = text.rpartition("=")[2]
        storage = storages.get(volume.partition(":")[0])
        if storage is not None:
            yield NeededFile(key, volume, is_shared(storage))


def _host_tuning(values: Mapping[str, str]) -> Iterator[str]:
    if model := _CUSTOM_CPU.search(values.get("cpu", "")):
        yield f"cpu: {model[1]}"
    yield from (f"{key}: {values[key]}" for key in ("affinity", "hugepages") if key in values)


def _host_paths(options: Options) -> Iterator[tuple[str, str]]:
    for key, value in options:
        if key.startswith("mp") and value.startswith("/"):
            yield key, value.partition(",")[0]
        elif key == "lxc.mount.entry" and value.startswith("/"):
            source, *fields = value.split()
            if len(fields) < 3 or "optional" not in fields[2].split(","):
                yield key, source


def _is_written(key: str, disk: str) -> bool:
    """Return whether the guest stores data on a drive. CD-ROMs, cloud-init images and firmware state do not count."""
    name = first_volume(disk)
    firmware = key in ("efidisk0", "tpmstate0")
    return not (firmware or name == "none" or "media=cdrom" in disk or _CLOUD_INIT.match(name))


def _why_node_bound(volume: Volume) -> str:
    if volume.name.startswith("/"):
        return f"{volume.key} uses the host path {volume.name}"
    if volume.excluded:
        return f"disk {volume.key} is excluded from replication (replicate=0)"
    return f"disk {volume.key} is on local storage {volume.name.partition(':')[0]}, not on ZFS"


def _device(key: str, value: str) -> Iterator[str]:
    if key == "vmstate":
        yield "the VM is hibernated, and its RAM state is stored on its current node"
    elif not _is_on_every_node(key, value):
        yield f"{key} is a passed-through host device"


def _is_on_every_node(key: str, device: str) -> bool:
    if key.startswith("dev"):
        return any(item.removeprefix("path=") in _KERNEL_DEVICES for item in device.split(","))
    return split_properties(device)[0].removeprefix("host=").lower() in _EMULATED


def _ram_states(conf: GuestConf, storages: Mapping[str, Storage]) -> Iterator[tuple[str, str]]:
    for snapshot in conf.snapshots:
        state = snapshot.get("vmstate")
        volume = volume_of("vmstate", state, storages) if state else None
        if volume is not None and volume.replicable:
            yield snapshot.name, dataset_of(volume.name, storages)
