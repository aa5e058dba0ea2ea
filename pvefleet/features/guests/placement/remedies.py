"""What the operator can do about an obstacle that keeps a guest from starting on a node or migrating there.

A remedy is a part of a finding's fix. In its texts, ``{guests}`` stands for the guests that it applies to,
so that one remedy for many guests is printed once.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace
from shlex import quote

from pvefleet.core.advice import Fix, manual_step, native_step, pvefleet_step
from pvefleet.core.task_call import TaskCall
from pvefleet.features.guests.cpu_models import required_cpu_flags
from pvefleet.features.guests.locks.kinds import HIBERNATED, unlock_advice
from pvefleet.features.guests.needs import passthrough_devices
from pvefleet.features.guests.placement.fit import Fit, Need, Obstacle
from pvefleet.features.guests.placement.migration_volumes import volume_reasons
from pvefleet.features.guests.placement.node_fit import migrating_guest
from pvefleet.features.guests.placement.storage_fit import node_storages
from pvefleet.features.guests.placement.target_node import target_node
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import PROGRAMS, Guest

_PORTABLE_CPU_TYPES = ("x86-64-v3", "x86-64-v2-AES", "x86-64-v2", "kvm64")
_MAPPING_PATHS = {"directory": "dir"}
UNSPECIFIC = (manual_step("Resolve the blocker that the plan shows for {guests}"),)

_BY_NEED: Mapping[Need, Fix] = {
    Need.MEMORY: (
        manual_step("Free memory on {target} for {guests}, by shutting down guests that you can spare"),
        pvefleet_step("List them", TaskCall("-H {target} guest.list")),
    ),
    Need.POOL_SPACE: (
        manual_step("Free space in the ZFS pool of {target} for {guests}"),
        native_step("On {target}", "zfs list -o space", node="{target}"),
    ),
    Need.KEY: (
        manual_step("Load the ZFS encryption keys for {guests}"),
        native_step("On {target}", "zfs load-key -a", node="{target}"),
    ),
    Need.BRIDGE: (
        manual_step("Create bridge {name} on {target} for {guests}"),
        manual_step("Add it to /etc/network/interfaces"),
        native_step("Then apply the file on {target}", "ifreload -a", node="{target}"),
    ),
    Need.STORAGE: (
        manual_step("Make storage {name} available on {target} for {guests}"),
        native_step("Check it on {target}", "pvesm status --storage {name}", node="{target}"),
    ),
    Need.CPU_COUNT: (
        manual_step("Reduce the vCPUs of {guests} to fit {target}, and reboot the VM"),
        native_step("On {node}", "qm set {vmid} --sockets 1 --cores {cpus}", node="{node}"),
    ),
    Need.CPU_TYPE: (
        manual_step("Give {guests} a CPU type that {node} and {target} both support, and reboot the VM"),
        native_step("On {node}", "qm set {vmid} --cpu {cpu_type}", node="{node}"),
    ),
    Need.QEMU_VERSION: (
        pvefleet_step("Upgrade QEMU on {target} for {guests}", TaskCall("node.update {target} --plan")),
    ),
    Need.PVE_VERSION: (
        pvefleet_step("Upgrade Proxmox VE on {target} for {guests}", TaskCall("node.update {target} --plan")),
    ),
    Need.MEDIUM: (
        manual_step("Eject the disc in drive {name} of {guests}"),
        native_step("On {node}", "qm set {vmid} --{name} none,media=cdrom", node="{node}"),
    ),
    Need.FILE: (
        manual_step("Copy {name} from {node} to {target} for {guests}, with its permissions"),
        native_step("Show its path on {node}", "pvesm path {name}", node="{node}"),
    ),
    Need.SNAPSHOT: (
        manual_step("Delete the snapshots of {guests}, which block its migration"),
        pvefleet_step("List them", TaskCall("snapshot.list {vmid}")),
    ),
    Need.LOCAL_DISK: (
        manual_step("Move disk {name} of {guests} to shared storage"),
        native_step("List the storages on {node}", "pvesm status", node="{node}"),
    ),
    Need.HOST_PATH: (
        manual_step(
            "Remove {name} from {guests}, or mark it with shared=1 if every node has the same data at that path"
        ),
        native_step("Show it on {node}", "{program} config {vmid}", node="{node}"),
    ),
    Need.DEVICE: (
        manual_step("Detach the host device {name} from {guests}, and reboot the guest"),
        native_step("On {node}", "{program} set {vmid} --delete {name}", node="{node}"),
    ),
}
_ON_OWN_NODE: Mapping[Need, Fix] = {
    **_BY_NEED,
    Need.CPU_TYPE: (manual_step("Give {guests} a CPU type that {node} supports"), _BY_NEED[Need.CPU_TYPE][1]),
    Need.CPU_COUNT: (manual_step("Reduce the vCPUs of {guests}"), _BY_NEED[Need.CPU_COUNT][1]),
    Need.FILE: (manual_step("Restore {name} for {guests}, with its permissions"), _BY_NEED[Need.FILE][1]),
}
_REPLICATE = (
    pvefleet_step(
        "Replicate {guests} to {target}, so that it can migrate live with its snapshots",
        TaskCall("replication.create {vmid} {target}"),
    ),
)
_MIGRATE_OFFLINE = (
    manual_step("Plan a downtime for {guests}, which keeps its snapshots only in an offline migration"),
    pvefleet_step("Then shut it down", TaskCall("guest.shutdown {vmid}")),
)
_HOST_FILE = (
    manual_step("Provide {name} on {target} for {guests}"),
    native_step("Show it on {node}", "ls -ld {name}", node="{node}"),
)


def with_values(remedy: Fix, **values: object) -> Fix:
    """Return *remedy* with these placeholders filled. Other placeholders stay."""

    def fill(text: str) -> str:
        for name, value in values.items():
            text = text.replace(f"{{{name}}}", str(value))
        return text

    return tuple(step.map(fill) for step in remedy)


def with_remedy(cluster: Cluster, guest: Guest, target: str, obstacle: Obstacle) -> Obstacle:
    """Return *obstacle* with its remedy as its fix. The fix stays empty if no remedy is known."""
    found = (remedy for remedy in obstacle_remedies(cluster, guest, target, obstacle) if remedy != UNSPECIFIC)
    steps = tuple(step for remedy in found for step in remedy)
    return replace(obstacle, fix=with_values(steps, guests=guest.label))


def obstacle_remedies(cluster: Cluster, guest: Guest, target: str, obstacle: Obstacle) -> Iterator[Fix]:
    """Yield the remedies for an obstacle on *target*, which may be the guest's own node."""
    if obstacle.fix or obstacle.need is Need.LOCK:
        yield obstacle.fix or _lock_remedy(cluster, guest)
        return
    template = (_ON_OWN_NODE if target == guest.node else _BY_NEED).get(obstacle.need, UNSPECIFIC)
    if obstacle.need is Need.SNAPSHOT:
        template = _remedy_that_keeps_snapshots(cluster, guest, target) or template
    options = guest.conf.options if guest.conf else ()
    names = obstacle.names
    if obstacle.need is Need.DEVICE and not names:
        names = tuple(key for key, value in options if passthrough_devices(((key, value),))[0])
    place = target_node(cluster, target)
    unmapped = {
        device.key: device
        for device in passthrough_devices(options)[1]
        if (device.kind, device.name) not in (place.mapped or {})
    }
    for name in names or ("",):
        if obstacle.need is Need.DEVICE and (device := unmapped.get(name)):
            path = quote(f"/cluster/mapping/{_MAPPING_PATHS.get(device.kind, device.kind)}/{device.name}")
            yield (
                (
                    manual_step(f"Add a device of {target} to the resource mapping {device.name} for {{guests}}"),
                    native_step(f"Show the mapping on {guest.node}", f"pvesh get {path}", node=guest.node),
                )
            )
            continue
        yield with_values(
            _HOST_FILE if obstacle.need is Need.FILE and name.startswith("/") else template,
            name=quote(name),
            vmid=guest.vmid,
            node=guest.node,
            target=target,
            program=PROGRAMS[guest.type],
            cpus=place.machinery.cpus if place.machinery else 1,
            cpu_type=_common_cpu_type(cluster, guest.node, target),
        )


def _remedy_that_keeps_snapshots(cluster: Cluster, guest: Guest, target: str) -> Fix:
    """Return how a VM can migrate together with its snapshots; empty if they must be deleted."""
    here, there = node_storages(cluster, guest.node), node_storages(cluster, target)
    if guest.conf is None or here is None or there is None:
        return ()
    live = migrating_guest(cluster, guest, target, live=True)
    for changed, remedy in ((replace(live, job="new"), _REPLICATE), (replace(live, running=False), _MIGRATE_OFFLINE)):
        fit = Fit.of(volume_reasons(changed, (here, there), target_node(cluster, target)))
        if not fit.without(Need.MEDIUM).obstacles:
            return remedy
    return ()


def _common_cpu_type(cluster: Cluster, *nodes: str) -> str:
    """Return the best generic CPU type that all *nodes* are known to support."""
    hardware = [target_node(cluster, node).machinery for node in nodes]
    flags = [machinery.flags if machinery else frozenset() for machinery in hardware]
    return next(name for name in _PORTABLE_CPU_TYPES if all(required_cpu_flags(name) <= found for found in flags))


def _lock_remedy(cluster: Cluster, guest: Guest) -> Fix:
    if guest.known_lock == HIBERNATED:
        return (pvefleet_step("Resume {guests}, which is hibernated", TaskCall("guest.resume", guest.vmid)),)
    if guest.has_running_task.is_yes:
        return (
            manual_step("Wait for the task that has locked {guests}"),
            native_step(f"On {guest.node}", "pvenode task list --source active", node=guest.node),
        )
    stale = guest.has_running_task.is_no
    goal = "remove the stale lock of {guests}" if stale else "remove the lock of {guests} if its task has ended"
    return unlock_advice(cluster, guest).fix(goal)
