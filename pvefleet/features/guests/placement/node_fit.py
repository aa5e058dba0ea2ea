"""Can this guest start on that node, and can it migrate there?

Failover, migration, drain, HA rules, forecasts and the drill all ask here. Free memory and pool space are not part of
the answer: they depend on the other guests of a plan, and :class:`TargetNode` keeps that account.

A source that was not read is a doubt, never an obstacle.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace

from parsers.guest_conf import GuestConf
from parsers.replication_cfg import ReplicationJob
from pvefleet.facts.guests.prerequisites import Version, pinned_version
from pvefleet.facts.pve.node_logins import MIGRATION, REPLICATION
from pvefleet.features.guests.needs import MappedDevice, NeededFile, Needs, needs_from_config, passthrough_devices
from pvefleet.features.guests.placement.fit import Doubt, Fit, Need, Obstacle
from pvefleet.features.guests.placement.migration_volumes import MigratingGuest, cloned_from, volume_reasons
from pvefleet.features.guests.placement.storage_fit import node_storages
from pvefleet.features.guests.placement.storage_map import SAME_STORAGES, StorageMap
from pvefleet.features.guests.placement.target_node import TargetNode, target_node
from pvefleet.features.guests.placement.transfer_fit import network_obstacle
from pvefleet.features.guests.placement.volume_fit import (
    attached_disks,
    leftover_snapshots,
    misplaced_disks,
    old_image_obstacles,
    volume_obstacles,
)
from pvefleet.model.cached_per_facts import cached_per_facts
from pvefleet.model.cluster import Cluster
from pvefleet.model.copies.copy import CopyKind
from pvefleet.model.copies.zfs import copy_in_pool
from pvefleet.model.guests.guest import Guest, GuestState
from pvefleet.model.guests.identity import guest_uid
from pvefleet.model.nodes.releases import GUEST_IDENTITIES_SINCE, dotted, release_of
from pvefleet.model.replicas.jobs import effective_target
from pvefleet.model.replicas.unconfigured import unconfigured_disk_finding
from pvefleet.model.replicas.volumes import split_properties

_Reasons = Iterator[Obstacle | Doubt]

_HOST_CPU_TYPES = frozenset({"host", "max"})
_MEMORY_ENCRYPTION = frozenset({"amd-sev", "intel-tdx"})
_CLIPBOARD_MIGRATES_SINCE = (10, 1)
_HARDWARE = "the memory, CPUs and bridges"
_QEMU_VERSION = "the QEMU version"


def can_start(guest: Needs, node: TargetNode) -> Fit:
    """Check that *node* has everything that the guest needs to start, apart from its local disks."""
    # Thousands of guests have the same few requirements.
    key = (
        *(guest.storages, guest.bridges, guest.cpus, guest.cpu_flags, guest.machine),
        *(guest.devices, guest.mapped, guest.files, guest.host_paths, _locked_disk(guest, node)),
    )
    if key not in node.fits:
        node.fits[key] = Fit.of(_start_reasons(guest, node))
    return node.fits[key]


def can_recover(cluster: Cluster, guest: Guest, node: str, *, starts: bool = True) -> Fit:
    """Check that the guest starts on *node* after its own node has failed. Its local disks need a replication job.

    A guest that stays off (*starts* is false) needs nothing until it is started.
    """
    if not starts:
        return Fit()
    wanted = needs_of(cluster, guest)
    if isinstance(wanted, Doubt):
        return Fit(doubts=(wanted,))
    reasons: list[Obstacle | Doubt] = [Obstacle(why) for why in wanted.node_bound]
    job, target = replication_job(cluster, guest.vmid, node), target_node(cluster, node)
    replication = cluster.replication
    if wanted.disks and replication.file is None:
        reasons.append(Doubt(node, "replication.cfg", essential=True))
    elif wanted.disks and (job is None or job.remove_job):
        reasons.append(Obstacle(f"{node} has no replica of the guest's disks"))
    elif target.pool and (replica := copy_in_pool(wanted, target.pool, now=replication.clock)).of_earlier_guest:
        reasons.append(Obstacle(f"on {node}, {replica.problem}"))
    elif target.pool and replica.kind is CopyKind.SALVAGED:
        reasons.append(Obstacle(f"{node} has only salvaged disks of the guest, until its next replication"))
    return Fit.of((*reasons, *can_start(wanted, target).reasons))


def can_migrate(
    cluster: Cluster,
    guest: Guest,
    node: str,
    *,
    live: bool = True,
    by_ha: bool = False,
    runs: bool = False,
    storage_map: StorageMap = SAME_STORAGES,
) -> Fit:
    """Check that Proxmox VE migrates the guest to *node*, and that a running guest also runs there.

    Args:
        live: a running VM moves without a stop. Otherwise it is shut down and started again.
        by_ha: HA migrates the guest, which it does with ``--force``.
        runs: treat the guest as running even if it is stopped now, because HA is about to start it.
        storage_map: the storages that receive the local volumes.
    """
    wanted, replication = needs_of(cluster, guest), cluster.replication
    if isinstance(wanted, Doubt):
        return Fit(doubts=(wanted,))
    if (wanted.disks or wanted.node_bound) and replication.file is None:
        return Fit(doubts=(Doubt(node, "replication.cfg", essential=True),))
    if misplaced := misplaced_disks(cluster, guest):
        return Fit((misplaced,))
    running = runs or guest.state is GuestState.RUNNING
    migrating, target = migrating_guest(cluster, guest, node, live=live and running), target_node(cluster, node)
    if storage_map.pairs:
        migrating = replace(migrating, storage_map=storage_map)
        wanted = storage_map.remaining_needs(wanted, migrating.conf, replication.storages.value)
    reasons: list[Obstacle | Doubt] = [*_identity_reasons(cluster, migrating, guest.node, node, running=running)]
    reasons += _transfer_reasons(cluster, guest, migrating, node)
    if guest.type == "qemu":
        reasons += _device_reasons(migrating, target, by_ha=by_ha)
    # pvefleet removes such images before its own migrations. A migration in progress has just copied its image.
    if by_ha and not (guest.known_lock or guest.has_running_task.is_yes):
        reasons += old_image_obstacles(cluster, guest, node)
    if (here := node_storages(cluster, guest.node)) and (there := node_storages(cluster, node)):
        reasons += volume_reasons(migrating, (here, there), target)
    if guest.type == "qemu" and migrating.running:
        # The devices of the running VM count, not its pending ones, and its cloud-init image is not generated again.
        reasons += _node_reasons(wanted, target)
        reasons += _file_reasons((file for file in wanted.files if file.key == "hookscript"), target)
        reasons += _live_reasons(migrating, target_node(cluster, guest.node), target)
    elif running:
        reasons += can_start(wanted, target).reasons
    else:
        reasons += _node_reasons(wanted, target)
    return Fit.of(reasons)


def migrating_guest(cluster: Cluster, guest: Guest, node: str, *, live: bool) -> MigratingGuest:
    """Return a guest whose configuration was read, with its replication job to *node* and its linked clones."""
    assert guest.conf is not None
    job = replication_job(cluster, guest.vmid, node)
    clones = _linked_clones(cluster).get((guest.vmid, guest.node), ()) if guest.is_template else ()
    return MigratingGuest(guest.vmid, guest.type, guest.conf, live, job.id if job else "", tuple(clones))


def needs_of(cluster: Cluster, guest: Guest) -> Needs | Doubt:
    """Return what the guest needs, or the source without which that is unknown."""
    storages = cluster.storages.or_none
    if guest.conf is None:
        problem = f" ({guest.problem})" if guest.problem else ""
        return Doubt(guest.node, f"the configuration of guest {guest.vmid}{problem}", essential=True)
    if storages is None:
        return Doubt(guest.node, "storage.cfg", essential=True)
    known = _known_needs(cluster)
    # A drain also asks about a guest as it will be once its ISO images are ejected.
    if guest.vmid not in known or known[guest.vmid][0] is not guest.conf:
        known[guest.vmid] = guest.conf, needs_from_config(guest.vmid, guest.type, guest.conf, storages)
    return known[guest.vmid][1]


@cached_per_facts
def _known_needs(_cluster: Cluster) -> dict[int, tuple[GuestConf, Needs]]:
    """Return the cache of :func:`needs_of` for this poll."""
    return {}


def replication_job(cluster: Cluster, vmid: int, node: str) -> ReplicationJob | None:
    """Return the guest's job to *node*, even if that job is being removed."""
    view = cluster.replication
    return next((job for job in reversed(view.jobs_of(vmid)) if effective_target(view, job) == node), None)


@cached_per_facts
def _linked_clones(cluster: Cluster) -> Mapping[tuple[int, str], list[int]]:
    """Return the linked clones by template ID and node."""
    clones: dict[tuple[int, str], list[int]] = defaultdict(list)
    template_nodes = {guest.node for guest in cluster.guests if guest.is_template}
    for guest in cluster.guests:
        if guest.conf and guest.node in template_nodes:
            for template in cloned_from(guest.conf) - {guest.vmid}:
                clones[template, guest.node].append(guest.vmid)
    return clones


def _transfer_reasons(cluster: Cluster, guest: Guest, migrating: MigratingGuest, target: str) -> _Reasons:
    """Check the migration network, that the guest's disks can be sent, and that none is left to be deleted."""
    for purpose in (MIGRATION, REPLICATION) if migrating.job else (MIGRATION,):
        yield from filter(None, (network_obstacle(cluster, guest.node, target, purpose),))
    if migrating.job and (finding := unconfigured_disk_finding(cluster, guest.vmid, target)):
        yield Obstacle(finding.message, Need.LOCAL_DISK, fix=finding.advice)
    is_mirrored = migrating.running and guest.type == "qemu"
    yield from _disk_obstacles(cluster, guest.vmid, is_exported=not (migrating.job or is_mirrored))


@cached_per_facts
def _disk_obstacles(cluster: Cluster, vmid: int, *, is_exported: bool) -> tuple[Obstacle, ...]:
    """Return the obstacles that do not depend on the target. An export takes a temporary snapshot."""
    guest = cluster.guests_by_vmid[vmid]
    # A running guest has its disks, and a listing can miss a disk that was added during the poll.
    missing = volume_obstacles(cluster, guest) if guest.state is GuestState.STOPPED else ()
    leftovers = leftover_snapshots(cluster, guest, "__migration__", attached_disks(guest)) if is_exported else ()
    return (*(obstacle for obstacle in missing if obstacle.need is Need.VOLUME), *leftovers)


def _start_reasons(guest: Needs, node: TargetNode) -> _Reasons:
    yield from (Obstacle(why, Need.DEVICE) for why in guest.devices)
    yield from _mapping_reasons(guest.mapped, node)
    yield from _node_reasons(guest, node)
    if guest.machine is not None:
        yield from _machine_reasons(guest.machine, node)
    yield from _file_reasons(guest.files, node)
    for key, path in guest.host_paths:
        exists = (node.host_paths or {}).get(path)
        if exists is None:
            yield Doubt(node.name, "the sources of bind mounts", Need.FILE)
        elif not exists:
            yield Obstacle(f"{key} needs {path}, which does not exist on {node.name}", Need.FILE, (path,))


def _locked_disk(guest: Needs, node: TargetNode) -> str:
    return next((disk.dataset for disk in guest.disks if node.pool and node.pool.is_locked(disk.dataset)), "")


def _node_reasons(guest: Needs, node: TargetNode) -> _Reasons:
    """Check encryption keys, storages, bridges and CPUs."""
    if locked := _locked_disk(guest, node):
        yield Obstacle(f"the encryption key of {locked} is not loaded on {node.name} (zfs load-key -a)", Need.KEY)
    if node.storages is None and guest.storages:
        yield Doubt(node.name, "pvesm status")
    elif node.storages is not None and (inactive := guest.storages - node.storages):
        yield Obstacle(f"storage {_names(inactive)} is not active on {node.name}", Need.STORAGE, (*sorted(inactive),))
    # Every start writes the cloud-init image again.
    yield from filter(None, map(node.write_obstacle, sorted(guest.storages)))
    for storage in sorted(guest.storages & node.unknown_sharing):
        yield Doubt(node.name, f"the shared flag of third-party storage {storage}")
    if node.machinery is None:
        yield Doubt(node.name, _HARDWARE)
        return
    if missing := guest.bridges - node.machinery.bridges:
        yield Obstacle(f"{node.name} has no bridge {_names(missing)}", Need.BRIDGE, (*sorted(missing),))
    if guest.cpus > node.machinery.cpus:
        why = f"the VM has {guest.cpus} vCPUs, but {node.name} has only {node.machinery.cpus} CPUs"
        yield Obstacle(why, Need.CPU_COUNT)
    if lacking := guest.cpu_flags - node.machinery.flags:
        why = f"the CPU of {node.name} lacks flags that the VM's CPU type requires: {_names(lacking)}"
        yield Obstacle(why, Need.CPU_TYPE)


def _mapping_reasons(mapped: Iterable[MappedDevice], node: TargetNode) -> _Reasons:
    for device in mapped:
        if node.mapped is None:
            yield Doubt(node.name, "/etc/pve/mapping", Need.DEVICE)
        elif (device.kind, device.name) not in node.mapped:
            why = f"{device.key} uses the resource mapping {device.name}, which has no device on {node.name}"
            yield Obstacle(why, Need.DEVICE, (device.key,))


def _file_reasons(files: Iterable[NeededFile], node: TargetNode) -> _Reasons:
    """Check ISO images and snippets. A file on shared storage is on every node where that storage is active."""
    for file in files:
        need = Need.MEDIUM if file.is_medium else Need.FILE
        needed, names = f"{file.key} needs {file.volume}", (file.key if file.is_medium else file.volume,)
        if node.storages is not None and file.storage not in node.storages:
            yield Obstacle(f"{needed}, but storage {file.storage} is not active on {node.name}", need, names)
        elif file.shared:
            if node.storages is None:
                yield Doubt(node.name, "pvesm status", need)
        elif node.files is None or file.storage not in node.files.storages:
            yield Doubt(node.name, f"the files of storage {file.storage}", need)
        elif file.volume not in node.files.executable:
            yield Obstacle(f"{needed}, which does not exist on {node.name}", need, names)
        elif file.key == "hookscript" and not node.files.executable[file.volume]:
            yield Obstacle(f"{needed}, which is not executable on {node.name}", need, names)


def _machine_reasons(machine: Version, node: TargetNode) -> _Reasons:
    if node.qemu is None:
        yield Doubt(node.name, _QEMU_VERSION)
    elif node.qemu.installed < machine:
        installed = dotted(node.qemu.installed)
        why = f"QEMU {installed} on {node.name} is too old for machine version {dotted(machine)}"
        yield Obstacle(why, Need.QEMU_VERSION)


def _device_reasons(vm: MigratingGuest, target: TargetNode, *, by_ha: bool) -> _Reasons:
    """Check the devices for which ``qm migrate`` refuses a VM. Pending devices do not count."""
    own, mapped = passthrough_devices(vm.conf.options)
    yield from (Obstacle(why, Need.DEVICE) for why in own)
    yield from _mapping_reasons(mapped, target)
    if vm.conf.get("ivshmem") and (vm.running or not by_ha):
        yield Obstacle(
            "the VM uses inter-VM shared memory (ivshmem), which blocks migration", Need.DEVICE, ("ivshmem",)
        )
    if not vm.running:
        return
    for key, _ in vm.conf.options:
        if key in _MEMORY_ENCRYPTION:
            yield Obstacle(f"memory encryption ({key}) blocks live migration; shut down the VM first")
    for device in mapped:
        if target.mapped is not None and target.mapped.get((device.kind, device.name)) is False:
            why = f"mapped device {device.key} does not support live migration; shut down the VM first"
            yield Obstacle(why, Need.DEVICE, (device.key,))


def _identity_reasons(cluster: Cluster, guest: MigratingGuest, source: str, target: str, *, running: bool) -> _Reasons:
    """Check that the target keeps the guest's uid. A container gets one when its restart applies pending changes."""
    release = release_of(cluster, target)
    if not () < release < GUEST_IDENTITIES_SINCE <= release_of(cluster, source):
        return
    if guest_uid(guest.conf) or (guest.type == "lxc" and running and guest.conf.pending):
        needed = f"the guest's identity needs Proxmox VE {dotted(GUEST_IDENTITIES_SINCE)} or newer"
        yield Obstacle(f"{needed}, but {target} runs {dotted(release)}", Need.PVE_VERSION)


def _live_reasons(vm: MigratingGuest, source: TargetNode, target: TargetNode) -> _Reasons:
    """Check that the target can continue the running VM with the same CPU and machine version."""
    cpu = split_properties(vm.conf.get("cpu") or "")[0].removeprefix("cputype=")
    if cpu in _HOST_CPU_TYPES and source.machinery is None:
        yield Doubt(source.name, _HARDWARE)
    elif cpu in _HOST_CPU_TYPES and source.machinery and target.machinery:
        source_cpu, target_cpu = source.machinery.model, target.machinery.model
        if source_cpu and target_cpu and source_cpu != target_cpu:
            yield Obstacle(
                f"the VM has CPU type {cpu}, and {target.name} has a different CPU: "
                f"{target_cpu} instead of {source_cpu}",
                Need.CPU_TYPE,
            )
    machine = (source.qemu.running.get(vm.vmid) if source.qemu else None) or pinned_version(
        vm.conf.get("machine") or ""
    )
    # The machine version of a running VM is never newer than the QEMU on its node.
    at_most = machine or (source.qemu.installed if source.qemu else None)
    unread = Doubt(source.name, "the machine version of running VMs")
    if machine is not None:
        yield from _machine_reasons(machine, target)
    elif target.qemu is None:
        yield Doubt(target.name, _QEMU_VERSION)
    elif at_most is None or target.qemu.installed < at_most:
        yield unread
    if split_properties(f",{vm.conf.get('vga') or ''}")[1].get("clipboard") == "vnc":
        if at_most is not None and at_most < _CLIPBOARD_MIGRATES_SINCE:
            since = dotted(_CLIPBOARD_MIGRATES_SINCE)
            yield Obstacle(f"a VM with clipboard=vnc cannot live-migrate before machine version {since}")
        elif machine is None:
            yield unread


def _names(names: Iterable[str]) -> str:
    return ", ".join(sorted(names))
