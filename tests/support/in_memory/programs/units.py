"""What happens when a service of an in-memory node starts or stops."""

from __future__ import annotations

from typing import TYPE_CHECKING

from lab.pve.cfs import CommandError
from pvefleet.core.errors import UnreachableReason
from tests.support.in_memory.node import COROSYNC, CRM, LRM, PMXCFS, QDEVICE, SSH
from tests.support.in_memory.programs import certificates, corosync

if TYPE_CHECKING:
    from tests.support.in_memory.stage import Stage


def start(stage: Stage, name: str, unit: str, *, at_once: bool = False) -> None:
    """Start a service unless it is running. With *at_once*, corosync joins without its usual delay."""
    world, node = stage.world, stage.world[name]
    node.queued_units.discard(unit)
    if world.is_active(name, unit):
        return
    try:
        if unit in node.start_errors:
            raise CommandError(node.start_errors[unit])
        if unit == QDEVICE:
            start(stage, name, COROSYNC, at_once=at_once)
        node.unit_exits.pop(unit, None)
        node.units.pop(unit, None)
        if unit == COROSYNC:
            corosync.start(stage, name, at_once=at_once)
    except CommandError as error:
        node.unit_exits[unit] = (node.now, str(error))
        node.units |= {unit: "failed"} if unit in node.units else {}
        raise CommandError(f"Job for {unit}.service failed", 1) from error
    if unit == PMXCFS:
        node.pmxcfs = "running"
    elif unit == SSH:
        node.unreachable = None
    elif unit == QDEVICE and world.device:
        world.device.states.pop(name, None)
        corosync.connect_qdevices(world)
    elif unit == "pveproxy":
        certificates.reload_proxy(world, name)


def stop(stage: Stage, name: str, unit: str, error: str = "") -> None:
    """Stop a service, and the services that require it. With *error*, the service has failed.

    An LRM is only asked to stop, and stays active until it has ended.
    """
    world, node = stage.world, stage.world[name]
    node.queued_units.discard(unit)
    if not world.is_active(name, unit):
        return
    node.unit_exits[unit] = (node.now, error)
    node.units.pop(unit, None)
    if unit == COROSYNC:
        stop(stage, name, QDEVICE)
        node.corosync = "stopped"
    elif unit == PMXCFS:
        node.pmxcfs = "stopped"
        world.pmxcfs_disconnected.discard(name)
    elif unit == SSH:
        node.unreachable = UnreachableReason.REFUSED
    elif unit == QDEVICE:
        if world.device:
            world.device.states[name] = "stopped"
    elif unit == LRM and not error:
        stage.ha.stop_lrm(name, "restart")
    else:
        node.units[unit] = "failed" if error else "inactive"
    if unit == CRM:
        stage.ha.stop_crm(name)
    corosync.settle(stage)
