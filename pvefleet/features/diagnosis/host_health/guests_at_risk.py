"""Which guests of a node have disks on a storage, ZFS pool, volume group, block device or mount?

The answer uses the mounts and block devices, as far as they were read. Without the guests' configurations or
storage.cfg, the guests are unknown. Only a node's own guests count, not the replicas that it holds.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import reduce
from operator import or_

from pvefleet.core.advice import Fix
from pvefleet.core.finding import Finding
from pvefleet.core.findings.kind import Kind, PlaceholderValue
from pvefleet.core.formatting import listed
from pvefleet.core.storage.types import directory_of, is_local_zfs, type_of
from pvefleet.features.diagnosis.sources.block_devices import BLOCK_DEVICES, BlockDevice
from pvefleet.features.diagnosis.sources.mounts import MOUNTS, Mount, is_below, mount_of
from pvefleet.features.guests.storages import storages_of
from pvefleet.model.cached_per_facts import cached_per_facts
from pvefleet.model.cluster import Cluster
from pvefleet.model.node import ClusterNode
from pvefleet.model.replicas.volumes import disk_volumes, first_volume, is_volume

_MAPPER_NAME = re.compile(r"((?:[^-]|--)+)-(?!-)")
"""Matches the volume group in the device-mapper name of a logical volume, in which LVM doubles each hyphen."""
_PARTITION_SUFFIX = re.compile(r"(?:_1)?(?:-part[0-9]+)?\Z")


@dataclass(frozen=True, slots=True)
class AtRisk:
    """The storages and guests that depend on something. Combine two results with ``|``.

    Attributes:
        vmids: the guests that are known to depend on it.
        is_complete: whether all configurations were read. If not, more guests may be at risk.
    """

    storages: tuple[str, ...] = ()
    vmids: tuple[int, ...] = ()
    is_complete: bool = True

    def __or__(self, other: AtRisk) -> AtRisk:
        storages, vmids = sorted({*self.storages, *other.storages}), sorted({*self.vmids, *other.vmids})
        return AtRisk(tuple(storages), tuple(vmids), self.is_complete and other.is_complete)

    @property
    def evidence(self) -> str:
        """One line for a finding, such as ``guests at risk: 101, 105 (storage local-zfs)``."""
        guests = listed(self.vmids) or "none"
        if not self.is_complete:
            guests = f"{guests} and possibly others" if self.vmids else "unknown"
        noun = "storage" if len(self.storages) == 1 else "storages"
        return f"guests at risk: {guests}" + (f" ({noun} {listed(self.storages)})" if self.storages else "")

    def finding(
        self,
        kind: Kind,
        subject: str,
        message: str,
        evidence: Iterable[str] = (),
        fix: Fix = (),
        **names: PlaceholderValue,
    ) -> Finding:
        """Return a finding that affects these guests, and names them in its last line of evidence."""
        return kind.finding(subject, message, [*evidence, self.evidence], fix=fix, affected=self.vmids, **names)


_UNKNOWN = AtRisk(is_complete=False)


def on_storage(cluster: Cluster, node: ClusterNode, *names: str) -> AtRisk:
    """Return the guests of *node* with a disk on one of the named storages."""
    return _guests(cluster, node, names, lambda _path: False)


def on_pool(cluster: Cluster, node: ClusterNode, pool: str) -> AtRisk:
    """Return what depends on a ZFS pool: its storages, and the directories and bind mounts in its datasets."""
    names = [
        storage.id
        for storage in cluster.storages_on(node)
        if is_local_zfs(storage) and is_below(storage.get("pool") or "", pool)
    ]
    in_pool = _on_mounts(cluster, node, lambda mount: mount.type == "zfs" and is_below(mount.device, pool))
    return in_pool | _guests(cluster, node, names, lambda path: is_below(path, f"/dev/zvol/{pool}"))


def on_volume_group(cluster: Cluster, node: ClusterNode, group: str, *, thin_pool: str = "") -> AtRisk:
    """Return what depends on an LVM volume group, or only on the storages of its *thin_pool*."""
    names = [
        storage.id
        for storage in cluster.storages_on(node)
        if storage.get("vgname") == group and thin_pool in ("", storage.get("thinpool"))
    ]
    if thin_pool:
        return on_storage(cluster, node, *names)

    def is_in_group(path: str) -> bool:
        return is_below(path, f"/dev/{group}") or _volume_group(path.removeprefix("/dev/mapper/")) == group

    mounted = _on_mounts(cluster, node, lambda mount: is_in_group(mount.device))
    return mounted | _guests(cluster, node, names, is_in_group)


def on_mount(cluster: Cluster, node: ClusterNode, *directories: str) -> AtRisk:
    """Return what depends on the file systems that are mounted at *directories*: storages and bind mounts."""
    assumed = (Mount(directory, "", "", frozenset()) for directory in directories)
    return _on_mounts(cluster, node, lambda mount: mount.directory in directories, *assumed)


def on_block_device(cluster: Cluster, node: ClusterNode, *devices: str) -> AtRisk:
    """Return what depends on block devices, such as ``sda``, ``/dev/md0``, ``nvme0`` or ``/dev/mapper/mpatha``.

    This follows each device to its pools, volume groups and mounts, and finds guests to which it is passed through.
    """
    return reduce(or_, (_on_stack(cluster, node, _stack_on(node, device)) for device in devices), AtRisk())


def _on_stack(cluster: Cluster, node: ClusterNode, stack: Sequence[BlockDevice]) -> AtRisk:
    if not stack:
        return _UNKNOWN
    result = _guests(cluster, node, (), lambda path: any(_is_path_of(part, path) for part in stack))
    for pool in {part.pool for part in stack} - {""}:
        result |= on_pool(cluster, node, pool)
    if volumes := _storage_volumes(cluster, node, stack):
        users = tuple(vmid for vmid, _ in _users_of(cluster, node, volumes))
        result |= AtRisk(tuple(sorted({storage for storage, _ in volumes})), users)
    elif not _is_single_volume(stack):
        for group in {_volume_group(part.name) for part in stack if part.type == "lvm"} - {""}:
            result |= on_volume_group(cluster, node, group)
    return result | on_mount(cluster, node, *(part.mount_point for part in stack if part.mount_point.startswith("/")))


def container_on(cluster: Cluster, node: ClusterNode, device: str) -> tuple[int, str] | None:
    """Return the VMID of the container whose logical volume is *device*, with the option, such as ``rootfs``."""
    users = _users_of(cluster, node, _storage_volumes(cluster, node, _stack_on(node, device)))
    return next(((vmid, key) for vmid, key in users if key == "rootfs" or key.startswith("mp")), None)


def _stack_on(node: ClusterNode, device: str) -> list[BlockDevice]:
    """Return *device* and every device that is built on it."""
    name = device.rpartition("/")[2]
    known = [part for disk in node[BLOCK_DEVICES].or_else(()) for part in disk.with_descendants()]
    return [part for candidate in known if _is_named(candidate, name) for part in candidate.with_descendants()]


def _is_single_volume(stack: Sequence[BlockDevice]) -> bool:
    """Check that *stack* is one logical volume, whose faults do not concern the rest of its volume group.

    lsblk lists a thin volume once for each device of its pool. The names of a pool's own devices have a suffix.
    """
    is_one = len({part.name for part in stack}) == 1
    return is_one and stack[0].type == "lvm" and not stack[0].name.endswith(("_tdata", "_tmeta", "-tpool"))


def _storage_volumes(cluster: Cluster, node: ClusterNode, stack: Sequence[BlockDevice]) -> set[tuple[str, str]]:
    """Return the storages and names under which the single logical volume in *stack* can be a guest's disk."""
    match = _MAPPER_NAME.match(stack[0].name) if _is_single_volume(stack) else None
    name = stack[0].name[match.end() :].replace("--", "-") if match else ""
    if not name.startswith(("vm-", "base-")):
        return set()
    group = _volume_group(stack[0].name)
    return {(storage.id, name) for storage in cluster.storages_on(node) if storage.get("vgname") == group}


def _users_of(cluster: Cluster, node: ClusterNode, volumes: Collection[tuple[str, str]]) -> Iterator[tuple[int, str]]:
    """Yield the VMID and the option of each disk of the node's guests that is one of *volumes*."""
    configs, wanted = cluster.replication.configs, {f"{storage}:{name}" for storage, name in volumes}
    for vmid, used in _disks_by_node(cluster).get(node.name, []) if wanted else ():
        for key, value in configs[vmid].options if used else ():
            if is_volume(key) and first_volume(value) in wanted:
                yield vmid, key


def _on_mounts(cluster: Cluster, node: ClusterNode, is_affected: Callable[[Mount], bool], *assumed: Mount) -> AtRisk:
    """Return what depends on the mounts that *is_affected* selects. *assumed* mounts count even if not listed."""
    table = node[MOUNTS].or_else(())
    mounts = (*assumed, *table)

    def is_inside(path: str) -> bool:
        mount = mount_of(path, mounts) if path and not is_below(path, "/dev") else None
        return mount is not None and is_affected(mount)

    # A network storage that is not mounted does not use the file system below its mount point.
    names = [
        storage.id
        for storage in cluster.storages_on(node)
        if is_inside(path := directory_of(storage))
        and (not type_of(storage).is_mounted or any(mount.directory == path for mount in mounts))
    ]
    return _guests(cluster, node, names, is_inside)


def _guests(cluster: Cluster, node: ClusterNode, storages: Collection[str], has_path: Callable[[str], bool]) -> AtRisk:
    """Return the guests of *node* with a disk on one of *storages*, or with a host path that *has_path* selects."""
    view = cluster.replication
    disks = _disks_by_node(cluster).get(node.name, [])
    vmids = [
        vmid
        for vmid, used in disks
        if used and (not used.storages.isdisjoint(storages) or any(map(has_path, used.paths)))
    ]
    is_complete = view.guests.is_read and view.storages.is_read and all(used for _, used in disks)
    return AtRisk(tuple(sorted(storages)), tuple(vmids), is_complete)


@dataclass(frozen=True, slots=True)
class _Disks:
    """Where a guest's disks are: on storages, and at host paths such as passed-through devices and bind mounts."""

    storages: frozenset[str]
    paths: tuple[str, ...]


@cached_per_facts
def _disks_by_node(cluster: Cluster) -> dict[str, list[tuple[int, _Disks | None]]]:
    """Return each node's guests, sorted, with their disks; None if a guest's configuration was not read."""
    view = cluster.replication
    found: dict[str, list[tuple[int, _Disks | None]]] = {}
    for vmid, (owner, _) in sorted(view.guests.or_else({}).items()):
        conf = view.configs.get(vmid)
        paths = (path for path in disk_volumes(conf) if path.startswith("/")) if conf else ()
        disks = None if conf is None else _Disks(storages_of(conf), tuple(paths))
        found.setdefault(owner, []).append((vmid, disks))
    return found


def _volume_group(mapper_name: str) -> str:
    match = _MAPPER_NAME.match(mapper_name)
    return match[1].replace("--", "-") if match else ""


def _is_named(device: BlockDevice, name: str) -> bool:
    """Check that *name* is the device, or the NVMe controller of which the device is a namespace."""
    return name in (device.name, device.kernel_name) or (name.startswith("nvme") and device.name.startswith(f"{name}n"))


def _is_path_of(device: BlockDevice, path: str) -> bool:
    if is_below(path, "/dev/disk/by-id") and device.identifiers:
        return _PARTITION_SUFFIX.sub("", path).endswith(device.identifiers)
    return path in (f"/dev/{device.kernel_name}", f"/dev/mapper/{device.name}")


def running_guests(node: ClusterNode) -> AtRisk:
    """Return the guests that run on *node*."""
    processes = node.guest_processes.or_none
    return AtRisk(vmids=tuple(sorted(processes.with_process))) if processes else _UNKNOWN


def guest_label(cluster: Cluster, vmid: int) -> str:
    """Return ``VM 100 (web)`` or ``CT 101``, wherever the guest is now; ``guest 100`` if no node lists it."""
    for here in cluster.answers(lambda node: node.local_guests).values():
        for kind, guests in (("VM", here.vms), ("CT", here.containers)):
            if guest := next((guest for guest in guests if guest.vmid == vmid), None):
                return f"{kind} {vmid}" + (f" ({guest.name})" if guest.name else "")
    return f"guest {vmid}"
