"""In-memory clusters with guests to restore, and the procedure that restores them."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

from pvefleet.facts.observation import Problem, ProblemKind, Seen
from pvefleet.features.guests.sources.archive_configs import parse_archive_config
from pvefleet.features.recovery.guest_restore import choice
from pvefleet.features.recovery.guest_restore.options import RestoreOptions
from pvefleet.features.recovery.guest_restore.procedure import RestoreGuests
from pvefleet.features.recovery.guest_restore.selection import selected_vmids, source_findings
from tests.support.drain_stage import make_empty_world
from tests.support.in_memory.node import NOW
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.state.backups import HOUR, vm_config
from tests.support.in_memory.world import World

KEY = "20261121032104"


def make_restore(world: World, guests: str, **options: Any) -> RestoreGuests:
    """Return the procedure as the command builds it."""
    facts, parsed = world.facts(*choice.READS), RestoreOptions(guests, **options)
    vmids = selected_vmids(facts, parsed)
    configs = {
        point: Seen("pvesm", parse_archive_config(point.type, text))
        if (text := world.archives[point.volid])
        else Seen("pvesm", problem=Problem(ProblemKind.FAILED, "unsupported format"))
        for point in choice.points_to_read(facts, vmids, parsed)
    }
    down = tuple(node.name for node in world.nodes.values() if node.corosync != "running")
    chosen = choice.choose_backups(facts, parsed, vmids, configs)
    remarks = (*chosen.remarks, *source_findings(facts, parsed, vmids, None))
    return RestoreGuests(parsed, replace(chosen, remarks=remarks), KEY, down)


def damaged_world() -> World:
    """Return a cluster with three guests to restore, which start in the order 102, 100, 101.

    VM 100 on pve01 is an HA resource in the error state, with a replica on pve02. VM 101 on pve02 has lost its disk.
    VM 102 was deleted.
    """
    world = make_empty_world()
    first = vm_config(100, "startup: order=2\n")
    world.vm(100, "pve01", first)
    world.add("vm:100", "pve01", state="error", running=False, max_restart=3)
    world.job("100-0", "pve02")
    world.pools.snapshot("vm-100-disk-0", f"__replicate_100-0_{int(NOW) - 2 * HOUR}__", 2 * HOUR, "pve01", "pve02")
    world.backup(100, f"name: vm100\n{first}")
    world.vm(101, "pve02", vm_config(101, "onboot: 1\n"))
    world.backup(101, f"name: vm101\n{vm_config(101, 'onboot: 1')}\n")
    world.backup(102, f"name: vm102\n{vm_config(102, 'onboot: 1')}\nstartup: order=1,up=20\n", node="pve03")
    return world


def damaged_container_world() -> World:
    """Return a cluster in which the stopped container 103 on pve01 still has its volume, and has a backup."""
    world, config = make_empty_world(), "memory: 512\nonboot: 1\nrootfs: local-zfs:subvol-103-disk-0,size=4G\n"
    world.ct(103, "pve01", config)
    world.pools.volume("pve01", "subvol-103-disk-0")
    world.backup(103, f"hostname: ct103\n{config}")
    return world


def make_restore_stage(directory: Path, world: World | None = None) -> Stage:
    """Return an in-memory cluster for *world*, by default :func:`damaged_world`."""
    return Stage(directory, world or damaged_world())
