"""The tasks that create, delete and roll back the snapshots of a guest.

As on a real node, a task first writes the lock and an incomplete section, then changes the disks, and then completes
the configuration.
"""

from __future__ import annotations

from contextlib import suppress

from lab.pve.cfs import CommandError
from lab.pve.guest_config import SECTION_LOCAL_KEYS, GuestConfig
from tests.support.in_memory.call import Call, Work
from tests.support.in_memory.programs import guests
from tests.support.in_memory.programs.guests import raise_obstacle, save_config, unlocked_config
from tests.support.in_memory.state.pools import Volume

MISSING_SNAPSHOT_ERROR = "zfs error: could not find any snapshots to destroy; check snapshot names."
"""``ZFSPoolPlugin::volume_snapshot_delete`` fails for a missing snapshot. Only a forced deletion ignores that."""
_REPLICATION = "__replicate_"


def _work(call: Call, vmid: int, config: GuestConfig, lock: str) -> Work:
    """Lock the guest, and let the storage work."""
    config.options["lock"] = lock
    save_config(call.world, call.name, vmid, config)
    call.print(f"{call.argv[1]} of guest {vmid}")
    with guests.listed_task(call.world, call.name, call.argv[1], vmid):
        yield call.stage.seconds[call.argv[1]]
    return ""


def create(call: Call, vmid: int, name: str, options: dict[str, str]) -> Work:
    """Take a snapshot. A failure of the storage leaves nothing behind."""
    world, config = call.world, unlocked_config(call.world, call.name, vmid)
    if name in config.snapshots:
        raise CommandError(f"snapshot name '{name}' already used")
    section = {key: value for key, value in config.options.items() if key not in SECTION_LOCAL_KEYS - {"parent"}}
    section |= {"description": options["description"]} if "description" in options else {}
    config.snapshots[name] = section | {"snaptime": str(int(call.stage.now)), "snapstate": "prepare"}
    yield from _work(call, vmid, config, "snapshot")
    config, error = world.config(vmid), world.obstacles.get(("snapshot", vmid))
    config.options.pop("lock", None)
    if error:
        del config.snapshots[name]
    else:
        for disk in world.disks(vmid).values():
            world.pools.take_snapshot(disk, name, call.stage.now)
        del config.snapshots[name]["snapstate"]
        config.options["parent"] = name
    save_config(world, call.name, vmid, config)
    raise_obstacle(world, "snapshot", vmid)
    return ""


def delete(call: Call, vmid: int, name: str, *, force: bool) -> Work:
    """Delete a snapshot. If the storage fails and *force* is not set, the lock and ``snapstate: delete`` remain."""
    world, config = call.world, unlocked_config(call.world, call.name, vmid)
    if name not in config.snapshots:
        raise CommandError(f"snapshot '{name}' does not exist")
    disks = world.disks(vmid).values()
    for job in () if force else world.replication_jobs.values():
        prefix = f"{_REPLICATION}{job.id}_"
        if job.guest == vmid and not all(any(own.startswith(prefix) for own in disk.names) for disk in disks):
            raise CommandError(f"snapshot '{name}' needed by replication job '{job.id}' - run replication first")
    config.snapshots[name]["snapstate"] = "delete"
    yield from _work(call, vmid, config, "snapshot-delete")
    if not force:
        raise_obstacle(world, "delsnapshot", vmid)
    for disk in () if ("delsnapshot", vmid) in world.obstacles else disks:
        if name not in disk.names and not force:
            raise CommandError(MISSING_SNAPSHOT_ERROR)
        disk.snapshots = [snapshot for snapshot in disk.snapshots if snapshot[0] != name]
    config = world.config(vmid)
    parent = config.snapshots.pop(name).get("parent")
    for options in (config.options, *config.snapshots.values()):
        if options.get("parent") == name:
            del options["parent"]
            options |= {"parent": parent} if parent else {}
    config.options.pop("lock", None)
    save_config(world, call.name, vmid, config)
    return ""


def roll_back(call: Call, vmid: int, name: str, *, start: bool) -> Work:
    """Roll a guest back. The guest is stopped and locked first, and stays so if the storage fails."""
    world, config = call.world, guests.own_config(call.world, call.name, vmid)
    if name not in config.snapshots:
        raise CommandError(f"snapshot '{name}' does not exist")
    section = config.snapshots[name]
    volumes = " ".join(section.values())
    disks = {dataset: disk for dataset, disk in world.disks(vmid).items() if dataset.rpartition("/")[2] in volumes}
    for dataset, disk in disks.items():
        _prepare_rollback(disk, name, f"local-zfs:{dataset.rpartition('/')[2]}")
    if "snapstate" in section:
        raise CommandError(f"unable to rollback to incomplete snapshot (snapstate = {section['snapstate']})")
    unlocked_config(world, call.name, vmid)
    guests.set_status(world, call.name, vmid, "stopped")
    yield from _work(call, vmid, config, "rollback")
    raise_obstacle(world, "rollback", vmid)
    for disk in disks.values():
        world.pools.roll_back(disk, name)
    config = world.config(vmid)
    config.options.pop("lock", None)
    config.options["parent"] = name
    save_config(world, call.name, vmid, config)
    if "vmstate" in section:
        guests.start(call.stage, call.name, vmid)
    elif start:
        # A separate task starts the guest, and its failure does not change the exit code.
        with suppress(CommandError):
            guests.start(call.stage, call.name, vmid)
    return ""


def _prepare_rollback(disk: Volume, name: str, volid: str) -> None:
    """Remove the newer snapshots if only replication has taken them, and otherwise refuse."""
    if name not in disk.names:
        raise CommandError(f"can't rollback, snapshot '{name}' does not exist on '{volid}'")
    end = disk.names.index(name) + 1
    if not all(newer.startswith(_REPLICATION) for newer in disk.names[end:]):
        raise CommandError(f"can't rollback, '{name}' is not most recent snapshot on '{volid}'")
    del disk.snapshots[end:]
