"""The tasks that start, stop, snapshot and move the guests of a :class:`Model`, with the errors of the real tasks."""

from __future__ import annotations

from dataclasses import replace

from lab.pve.cfs import CommandError
from lab.pve.guest_config import SECTION_LOCAL_KEYS, GuestConfig
from tests.advice.model import Disk, Model
from tests.support.in_memory.node import NOW


def owned_config(model: Model, node: str, vmid: int, *, ignore_lock: bool = False) -> GuestConfig:
    """Return the configuration of a guest that *node* may change, or raise CommandError."""
    if model.owner(vmid) != node:
        raise CommandError(f"Configuration file 'nodes/{node}/qemu-server/{vmid}.conf' does not exist", 2)
    if not model.is_writable(node):
        raise CommandError("cluster not ready - no quorum?")
    config = model.config(vmid)
    if "lock" in config.options and not ignore_lock:
        raise CommandError(f"{'VM' if vmid in model[node].vms else 'CT'} is locked ({config.options['lock']})")
    return config


def set_lock(model: Model, vmid: int, lock: str) -> None:
    """Set the lock of a guest, or remove it if *lock* is empty."""
    config = model.config(vmid)
    config.options = {key: value for key, value in (config.options | {"lock": lock}).items() if value}
    model.save(vmid, config)


def _set_status(model: Model, node: str, vmid: int, status: str) -> None:
    (model[node].containers if vmid in model[node].containers else model[node].vms)[vmid] = status
    model.hosts[node].failed_starts.pop(vmid, None)
    model.hosts[node].missed_guests.discard(vmid)
    model.qemu_states.pop(vmid, None)


def start(model: Model, node: str, vmid: int) -> None:
    """Start a guest. A failure stays in the node's task log."""
    if node in model.running_on(vmid):
        raise CommandError(f"VM {vmid} already running")
    try:
        owned_config(model, node, vmid)
        _raise_obstacle(model, "start", vmid)
        if model.disk(vmid) is None:
            raise CommandError(f"timeout: no zvol device link for '{model.dataset(vmid)}' found after 300 sec.")
    except CommandError as error:
        model.hosts[node].failed_starts[vmid] = str(error)
        raise
    model.ran_twice += [f"guest {vmid} ran on {node} and {other}" for other in model.running_on(vmid)]
    _set_status(model, node, vmid, "running")


def stop(model: Model, node: str, vmid: int) -> None:
    """End the process of a guest."""
    _set_status(model, node, vmid, "stopped")


def _raise_obstacle(model: Model, task: str, vmid: int) -> None:
    if error := model.obstacles.get((task, vmid)):
        raise CommandError(error)


def snapshot_disk(model: Model, disk: Disk, name: str) -> None:
    """Take a ZFS snapshot."""
    guid = len(model.snapshot_contents) + 1
    model.snapshot_contents[guid] = (disk.writes, disk.is_damaged)
    disk.snapshots.append((name, guid, NOW - int(model.now)))
    disk.written = 0


def roll_back_disk(model: Model, disk: Disk, name: str) -> None:
    """Roll a volume back to a ZFS snapshot, and destroy the later snapshots."""
    names = [snapshot[0] for snapshot in disk.snapshots]
    if name not in names:
        raise CommandError(f"cannot open '{name}': dataset does not exist", 1)
    del disk.snapshots[names.index(name) + 1 :]
    disk.writes, disk.is_damaged = model.snapshot_contents[disk.snapshots[-1][1]]
    disk.written = 0


def _own_disk(model: Model, vmid: int) -> Disk:
    disk = model.disk(vmid)
    assert disk is not None
    return disk


def snapshot(model: Model, node: str, vmid: int, name: str) -> None:
    """Take a snapshot of a guest."""
    config = owned_config(model, node, vmid)
    settings = {key: value for key, value in config.options.items() if key not in SECTION_LOCAL_KEYS - {"parent"}}
    config.snapshots[name] = settings | {"snaptime": str(int(model.now))}
    config.options["parent"] = name
    snapshot_disk(model, _own_disk(model, vmid), name)
    model.save(vmid, config)


def delete_snapshot(model: Model, node: str, vmid: int, name: str, *, force: bool) -> None:
    """Delete a snapshot. If the storage fails and *force* is not set, the lock and ``snapstate: delete`` remain."""
    config, disk = owned_config(model, node, vmid), _own_disk(model, vmid)
    if name not in config.snapshots:
        raise CommandError(f"snapshot '{name}' does not exist")
    remaining = [snapshot for snapshot in disk.snapshots if snapshot[0] != name]
    error = model.obstacles.get(("delsnapshot", vmid), "")
    if remaining == disk.snapshots:
        error = "zfs error: could not find any snapshots to destroy; check snapshot names."
    if error and not force:
        config.snapshots[name]["snapstate"], config.options["lock"] = "delete", "snapshot-delete"
        model.save(vmid, config)
        raise CommandError(error)
    disk.snapshots = disk.snapshots if error else remaining
    parent = config.snapshots.pop(name).get("parent")
    for options in (config.options, *config.snapshots.values()):
        if options.get("parent") == name:
            del options["parent"]
            options |= {"parent": parent} if parent else {}
    model.save(vmid, config)


def roll_back(model: Model, node: str, vmid: int, name: str) -> None:
    """Roll a guest back. The guest is stopped and locked first, and stays so if the storage fails."""
    config = owned_config(model, node, vmid)
    if name not in config.snapshots or "snapstate" in config.snapshots[name]:
        raise CommandError(f"unable to rollback to snapshot '{name}'")
    stop(model, node, vmid)
    set_lock(model, vmid, "rollback")
    _raise_obstacle(model, "rollback", vmid)
    roll_back_disk(model, _own_disk(model, vmid), name)
    config.options["parent"] = name
    model.save(vmid, config)


def move_config(model: Model, vmid: int, target: str) -> None:
    """Move a guest's configuration file, and nothing else."""
    place = model.place(vmid)
    assert place is not None
    model.shared.confs[target, place[1], vmid] = model.shared.confs.pop(place)
    update_guest_lists(model)


def update_guest_lists(model: Model) -> None:
    """List on each node the guests that it owns or runs."""
    for name, node in model.nodes.items():
        for kind, statuses in (("qemu", node.vms), ("lxc", node.containers)):
            running = {vmid: status for vmid, status in statuses.items() if status == "running"}
            statuses.clear()
            statuses |= {place[2]: "stopped" for place in model.shared.confs if place[:2] == (name, kind)} | running


def copy_disk(model: Model, vmid: int, target: str) -> None:
    """Make the guest's volume on *target* a copy of the owner's."""
    disk = _own_disk(model, vmid)
    model.pools.volumes.setdefault(target, {})[model.dataset(vmid)] = replace(disk, snapshots=list(disk.snapshots))


def write(model: Model) -> None:
    """Let every guest that runs normally write once."""
    for name, _, vmid in model.shared.confs:
        if name in model.running_on(vmid) and vmid not in model.qemu_states and (disk := model.disk(vmid)):
            disk.writes |= {int(model.now)}
            disk.written += 4096
