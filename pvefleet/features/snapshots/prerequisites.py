"""What Proxmox VE requires of a guest and its storages to take a snapshot, delete a snapshot, or roll back.

A source that was not read is no obstacle; the plan reports it.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping

from parsers.guest_conf import GuestSnapshot
from pvefleet.core.advice import NextStep, manual_step, native_step, pvefleet_step
from pvefleet.core.storage.operations import can_snapshot, is_volume_chain
from pvefleet.core.task_call import TaskCall
from pvefleet.facts.guests.prerequisites import pinned_version
from pvefleet.features.guests.placement.fit import Need, Obstacle
from pvefleet.features.guests.placement.storage_fit import NodeStorages, node_storages
from pvefleet.features.guests.replicas.snapshot_disks import pools_by_node
from pvefleet.features.guests.storages import volumes_of
from pvefleet.features.guests.volume_snapshots import is_snapshot_listed
from pvefleet.features.snapshots.saved_ram import can_save_ram
from pvefleet.features.snapshots.sources.qemu_versions import QEMU_VERSIONS
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import Guest
from pvefleet.model.nodes.releases import dotted
from pvefleet.model.replicas.volumes import dataset_of, first_volume, local_disks, replicated_volumes

_DISK = re.compile(r"(?:ide|sata|scsi|virtio|mp)[0-9]+|efidisk0|tpmstate0|rootfs")
_CLOUD_INIT = "-cloudinit"
_LIVE_CHAINS_SINCE = (10, 0)
"""The machine version from which QEMU can change the volume chain of a running VM."""
_PREVENTS_SAVING_RAM = re.compile(r"hostpci[0-9]+|virtiofs[0-9]+|amd-sev|intel-tdx")
"""Options that prevent saving a VM's RAM. A mapped PCI device does not necessarily prevent it."""


def creation_obstacles(cluster: Cluster, guest: Guest, *, ram: bool) -> Iterator[Obstacle]:
    """Yield why ``qm snapshot`` or ``pct snapshot`` would fail."""
    options = guest.conf.options if guest.conf else ()
    if storages := node_storages(cluster, guest.node):
        for key, volume in _volumes(option for option in options if option[0] != "vmstate"):
            if obstacle := _disk_obstacle(guest, storages, key, volume) or _chain_obstacle(cluster, guest, key, volume):
                yield obstacle
    for key, value in options if ram and can_save_ram(guest) else ():
        if _PREVENTS_SAVING_RAM.fullmatch(key) and not (key.startswith("hostpci") and "mapping=" in value):
            yield Obstacle(f"RAM cannot be saved because of the device {key}", Need.DEVICE, (key,))


def deletion_obstacles(
    cluster: Cluster, guest: Guest, names: Iterable[str], *, after_snapshot: bool = False
) -> dict[str, Obstacle]:
    """Return why the deletion of each of the snapshots *names* would fail.

    *after_snapshot* means that a new snapshot is taken before the deletions.
    """
    storages, conf, wanted = node_storages(cluster, guest.node), guest.conf, frozenset(names)
    if storages is None or conf is None or not wanted:
        return {}
    snapshots = [snapshot for snapshot in conf.snapshots if snapshot.name in wanted]
    # A hundred snapshots share a few disks, each of which is checked once.
    by_option = {
        option: obstacle
        for option in frozenset[tuple[str, str]]().union(*(snapshot.options for snapshot in snapshots))
        for key, volume in _volumes((option,))
        if (obstacle := _storage_obstacle(guest, storages, key, volume) or _chain_obstacle(cluster, guest, key, volume))
    }
    by_replication, parent = _replication_obstacle(cluster, guest, storages), conf.get("parent")
    found = {}
    for snapshot in snapshots:
        obstacle = next(filter(None, map(by_option.get, snapshot.options)), None) if by_option else None
        if not obstacle and snapshot.name == parent and not after_snapshot:
            obstacle = _tpm_obstacle(cluster, guest, snapshot)
        # An incomplete snapshot is deleted by force, which skips the check of the replication jobs.
        if obstacle := obstacle or (None if snapshot.snapstate == "prepare" else by_replication):
            found[snapshot.name] = obstacle
    return found


def rollback_obstacles(cluster: Cluster, guest: Guest, snapshot: GuestSnapshot) -> Iterator[Obstacle]:
    """Yield why a rollback to *snapshot* would fail, apart from newer snapshots and missing data."""
    if storages := node_storages(cluster, guest.node):
        yield from filter(None, (_storage_obstacle(guest, storages, *disk) for disk in _volumes(snapshot.options)))
    # qm rolls the disks back, and then fails to list a newer host device as unused. The VM stays stopped and locked.
    saved = {volume for _, volume in _volumes(snapshot.options)}
    for key, volume in _volumes(guest.conf.options if guest.conf and guest.type != "lxc" else ()):
        if volume.startswith("/") and volume not in saved:
            fix = (
                manual_step(f"Note the options of {key}, so that you can attach the device again after the rollback"),
                native_step(f"Detach {key} on {guest.node}", f"qm set {guest.vmid} --delete {key}", node=guest.node),
            )
            why = f"{key} is the host path {volume}, which was attached after the snapshot"
            yield Obstacle(why, Need.HOST_PATH, (key,), fix)


def name_conflicts_on_disk(cluster: Cluster, guests: Iterable[Guest], name: str) -> Mapping[int, str]:
    """Return the guests that have a snapshot *name* on a disk but not in their configuration, each with a message."""
    storages, found = cluster.storages.or_else({}), {}
    for guest in guests:
        pool = pools_by_node(cluster).get(guest.node)
        if guest.conf is None or guest.known_snapshot(name):
            continue
        own_disks = (
            disk for disk in local_disks(guest.conf, storages) if disk.replicable and _DISK.fullmatch(disk.key)
        )
        disks = [dataset_of(disk.name, storages) for disk in own_disks]
        conflicting = [
            disk for disk in disks if pool and any(snapshot.name == name for snapshot in pool.snapshots.get(disk, ()))
        ]
        volumes = (f"{storage}:{volume}" for storage, volume in volumes_of(guest.conf))
        conflicting += (volume for volume in volumes if is_snapshot_listed(cluster, guest.node, volume, name))
        if conflicting:
            found[guest.vmid] = (
                f"snapshot {name} exists on {', '.join(conflicting)}, but not in the guest's configuration"
            )
    return found


def _volumes(options: Iterable[tuple[str, str]]) -> Iterator[tuple[str, str]]:
    """Yield the option and the volume of each disk and RAM state."""
    for key, value in options:
        if key == "vmstate" or _DISK.fullmatch(key):
            volume = first_volume(value)
            if volume != "none" and _CLOUD_INIT not in volume and "media=cdrom" not in value:
                yield key, volume


def _disk_obstacle(guest: Guest, storages: NodeStorages, key: str, volume: str) -> Obstacle | None:
    if volume.startswith("/"):
        return Obstacle(f"{key} is the host path {volume}, not a storage volume", Need.HOST_PATH, (key,))
    storage = storages.defined.get(volume.partition(":")[0])
    if storage and not can_snapshot(storage, volume):
        return Obstacle(f"{key} ({volume}) does not support snapshots with this storage and format")
    return _storage_obstacle(guest, storages, key, volume)


def _storage_obstacle(guest: Guest, storages: NodeStorages, key: str, volume: str) -> Obstacle | None:
    name = volume.partition(":")[0]
    # pct does not activate the storages first, so a storage only has to be defined.
    if volume.startswith("/") or (guest.type == "lxc" and name in storages.defined):
        return None
    return storages.obstacle(key, name)


def _is_live_chain(cluster: Cluster, guest: Guest, volume: str) -> bool:
    """Check whether *volume* is a volume chain that the running VM has open."""
    if not (volume.endswith(".qcow2") and guest.conf and can_save_ram(guest)):
        return False
    storage = cluster.storages.value.get(volume.partition(":")[0])
    return is_volume_chain(storage, volume) and volume in dict(_volumes(guest.conf.options)).values()


def _chain_obstacle(cluster: Cluster, guest: Guest, key: str, volume: str) -> Obstacle | None:
    if guest.conf is None or not _is_live_chain(cluster, guest, volume):
        return None
    qemu = cluster.node(guest.node)[QEMU_VERSIONS].or_none
    machine = (qemu.running.get(guest.vmid) if qemu else None) or pinned_version(guest.conf.get("machine") or "")
    if machine is None or machine >= _LIVE_CHAINS_SINCE:
        return None
    since = dotted(_LIVE_CHAINS_SINCE)
    why = f"{key} is a volume chain, which needs machine version {since}, but the VM runs with {dotted(machine)}"
    upgrade = manual_step(f"start the VM with machine version {since} or newer", condition="To avoid future shutdowns")
    return Obstacle(why, Need.SHUTDOWN, (key,), (upgrade, _shut_down(guest)))


def _tpm_obstacle(cluster: Cluster, guest: Guest, newest: GuestSnapshot) -> Obstacle | None:
    if not _is_live_chain(cluster, guest, first_volume(newest.get("tpmstate0") or "")):
        return None
    why = f"tpmstate0 is a volume chain, whose newest snapshot ({newest.name}) is in use while the VM runs"
    return Obstacle(why, Need.SHUTDOWN, ("tpmstate0",), (_shut_down(guest),))


def _shut_down(guest: Guest) -> NextStep:
    return pvefleet_step(f"Shut down VM {guest.vmid} first", TaskCall("guest.shutdown", guest.vmid))


def _replication_obstacle(cluster: Cluster, guest: Guest, storages: NodeStorages) -> Obstacle | None:
    """Return why Proxmox VE cannot list the guest's replicated volumes, which it does before every deletion."""
    if guest.conf is None or not cluster.replication.jobs_of(guest.vmid):
        return None
    for volume in replicated_volumes(guest.vmid, guest.conf, storages.defined):
        if volume.missing_storage and not volume.excluded:
            return storages.obstacle(volume.key, volume.missing_storage)
        if guest.type == "lxc" and volume.name.startswith("/") and not volume.excluded:
            fix = (
                manual_step(f"Add replicate=0 to {volume.key}"),
                native_step(f"Show the mount point on {guest.node}", f"pct config {guest.vmid}", node=guest.node),
            )
            why = f"the container is replicated, but {volume.key} is a host path without replicate=0"
            return Obstacle(why, Need.HOST_PATH, (volume.key,), fix)
    return None
