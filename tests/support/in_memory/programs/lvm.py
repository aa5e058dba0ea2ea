"""``lvs``, ``lvcreate`` and ``lvrename`` for the volume group ``pve``, and the migration of its volumes."""

from __future__ import annotations

from dataclasses import replace
from itertools import chain, count

from lab.pve.cfs import CommandError
from tests.support.in_memory.call import Call
from tests.support.in_memory.state.storages import LOCAL_LVM, lvs_report
from tests.support.in_memory.world import World


def _names(world: World, node: str) -> tuple[str, ...]:
    return world.storage_contents.get(node, {}).get(LOCAL_LVM) or ()


def _move(world: World, old: tuple[str, str], new: tuple[str, str]) -> None:
    """Move a volume, which is given as its node and name."""
    world.storage_contents[old[0]][LOCAL_LVM] = tuple(name for name in _names(world, old[0]) if name != old[1])
    world.storage_contents[new[0]][LOCAL_LVM] = (*_names(world, new[0]), new[1])
    if volume := world.plain_volumes.pop((old[0], f"{LOCAL_LVM[0]}:{old[1]}"), None):
        world.plain_volumes[new[0], f"{LOCAL_LVM[0]}:{new[1]}"] = volume


def lvs(call: Call) -> str | None:
    if list(call.argv[1:]) != ["--reportformat", "json", "-o", "lv_name", "pve"]:
        return None
    return lvs_report({"lv_name": name} for name in _names(call.world, call.name))


def lvrename(call: Call) -> str:
    old, new = (path.removeprefix("/dev/pve/") for path in call.argv[1:])
    if old not in _names(call.world, call.name):
        raise CommandError(f'Existing logical volume "{old}" not found in volume group "pve"', 5)
    if new in _names(call.world, call.name):
        raise CommandError(f'Logical Volume "{new}" already exists in volume group "pve"', 5)
    _move(call.world, (call.name, old), (call.name, new))
    return f'  Renamed "{old}" to "{new}" in volume group "pve"'


def lvcreate(call: Call) -> str | None:
    """Take a thin snapshot."""
    if list(call.argv[1:3]) != ["-s", "-n"]:
        return None
    world, new, origin = call.world, call.argv[3], call.argv[4].removeprefix("/dev/pve/")
    if origin not in _names(world, call.name):
        raise CommandError(f"Snapshot origin LV {origin} not found in Volume group pve.", 5)
    if new in _names(world, call.name):
        raise CommandError(f'Logical Volume "{new}" already exists in volume group "pve"', 5)
    world.storage_contents[call.name][LOCAL_LVM] = (*_names(world, call.name), new)
    if volume := world.plain_volumes.get((call.name, f"{LOCAL_LVM[0]}:{origin}")):
        world.plain_volumes[call.name, f"{LOCAL_LVM[0]}:{new}"] = replace(volume)
    return f'  Logical volume "{new}" created.'


def move_disks(world: World, vmid: int, target: str) -> None:
    """Move the disks of a migrating guest. As in ``LVMPlugin::volume_import``, a disk takes the next free name."""
    source, place = world.owner(vmid), world.place(vmid)
    for volid in world.plain_disks(vmid, source):
        storage, _, name = volid.partition(":")
        if storage == LOCAL_LVM[0]:
            names = chain([name], (f"vm-{vmid}-disk-{number}" for number in count()))
            free = next(other for other in names if other not in _names(world, target))
            _move(world, (source, name), (target, free))
            world.shared.confs[place] = world.shared.confs[place].replace(volid, f"{storage}:{free}")
