"""How an in-memory node loses power, shuts down and boots."""

from __future__ import annotations

import shlex
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING

from lab.pve.cfs import CommandError
from lab.pve.ha.lrm import WAIT
from pvefleet.core.findings.quorum import END_STARTALL
from tests.support.in_memory import invariants
from tests.support.in_memory.call import Call, Work
from tests.support.in_memory.node import COROSYNC, LRM, PMXCFS, QDEVICE, SERVICES, STARTALL
from tests.support.in_memory.programs import corosync, guests, units
from tests.support.in_memory.world import World

if TYPE_CHECKING:
    from tests.support.in_memory.stage import Stage

_STARTALL_SECONDS = 3.0


def cut(stage: Stage, name: str) -> None:
    """Cut the power of a node."""
    world, node = stage.world, stage.world[name]
    has_conf = node.corosync != "absent"
    world.kill(name)
    node.corosync = "stopped" if has_conf else "absent"
    _end_processes(stage, name)
    corosync.settle(stage)


def _end_processes(stage: Stage, name: str) -> None:
    world, node = stage.world, stage.world[name]
    for vmid, status in (node.vms | node.containers).items():
        if status != "stopped":
            guests.set_status(world, name, vmid, "stopped")
    for task in [task for task in stage.tasks.live if task.node == name]:
        stage.tasks.kill(task)
    world.tasks.pop(name, None)
    world.processes.pop(name, None)
    node.unconfigured_vms.clear()
    node.processes.clear()
    node.is_startall_pending = False
    stage.ha.forget(name)


def shut_down(stage: Stage, name: str, verb: str) -> Work:
    """Carry out ``systemctl reboot`` or ``poweroff``. The LRM stops first."""
    world = stage.world
    stage.running_at_shutdown += [(name, vmid) for vmid in world[name].running_guests]
    if world.is_active(name, LRM):
        stage.ha.stop_lrm(name, verb)
    while world.is_active(name, LRM):
        yield 1.0
    stage.ha.stop_crm(name)
    cut(stage, name)
    if verb == "reboot" and name not in stage.stays_down:
        stage.call_later(stage.seconds["boot"], partial(boot, stage, name))
    return ""


def boot(stage: Stage, name: str) -> None:
    """Bring up a node that is off, with a new boot ID and its enabled services."""
    world, node = stage.world, stage.world[name]
    if node.is_powered:
        return
    _end_processes(stage, name)
    stage.proofs = tuple(proof for proof in stage.proofs if proof.node != name)
    node.unreachable, node.pmxcfs, node.boot_number = None, "stopped", node.boot_number + 1
    node.uptime = 30.0 if stage.is_live else node.uptime
    node.units, node.unit_exits = dict.fromkeys(SERVICES, "inactive"), {}
    node.queued_units, node.unit_restarts = set(), {}
    if name in world.ha.lrm_statuses:
        world.ha.lrm_statuses[name]["state"] = WAIT
    unused = {COROSYNC} if node.corosync == "absent" else set()
    unused |= set() if world.device else {QDEVICE}
    for unit in SERVICES:
        if unit in unused or unit in (COROSYNC, PMXCFS):
            del node.units[unit]
        if unit not in unused | node.disabled_units:
            with suppress(CommandError):
                units.start(stage, name, unit, at_once=True)
    node.is_startall_pending = STARTALL not in node.disabled_units
    node.missed_guests = set() if node.is_startall_pending else set(_onboot_guests(world, name))
    corosync.settle(stage)
    stage.tasks.publish(name)
    for action in stage.after_boot:
        action(name)
    stage.call_later(_STARTALL_SECONDS, partial(start_onboot_guests, stage, name))


def _onboot_guests(world: World, name: str) -> list[int]:
    is_standalone = world[name].corosync == "absent" and name in world.own
    return [vmid for vmid in world.onboot_guests(name) if is_standalone or not _is_ha_managed(world, vmid)]


def _is_ha_managed(world: World, vmid: int) -> bool:
    return world.place(vmid) is not None and world.is_ha_managed(vmid)


def pkill(call: Call) -> str | None:
    """End the ``startall`` task."""
    if call.argv[1:] != ["-f", "^task .*:startall:"]:
        return None
    if not call.node.is_startall_pending:
        raise CommandError("", 1)
    return _end_startall(call)


def timeout(call: Call) -> str | None:
    """Wait for the ``startall`` task and end it."""
    if call.argv != shlex.split(END_STARTALL):
        return None
    return _end_startall(call) if call.node.is_startall_pending else ""


def _end_startall(call: Call) -> str:
    """Leave the node's onboot guests with a failed start."""
    call.node.is_startall_pending = False
    call.node.failed_starts |= dict.fromkeys(_onboot_guests(call.world, call.name), "received interrupt")
    return ""


def start_onboot_guests(stage: Stage, name: str) -> None:
    """Do what ``startall`` does as soon as a node that has booted has quorum. It removes only a backup lock.

    A node that has its own copy of /etc/pve starts the guests of that copy, as it can before it has synchronized.
    """
    world = stage.world
    if not (world[name].is_startall_pending and world.is_writable(name)):
        return
    world[name].is_startall_pending = False
    for vmid in _onboot_guests(world, name):
        if name in world.own and vmid not in world[name].running_guests:
            invariants.check_start(stage, name, vmid)
            is_vm = (name, "qemu", vmid) in world.own[name].confs
            (world[name].vms if is_vm else world[name].containers)[vmid] = "running"
        if name in world.own:
            continue
        if world.config(vmid).options.get("lock") == "backup":
            world.set_lock(vmid, "")
        with suppress(CommandError):
            guests.start(stage, name, vmid)
