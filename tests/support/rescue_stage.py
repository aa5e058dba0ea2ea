"""An in-memory cluster on shared storage, in which a failover has moved VM 103 from pve02 to pve03."""

from __future__ import annotations

import json
from pathlib import Path

from pvefleet.facts.agent.black_box import LastGuest, LastSeen
from pvefleet.features.guests import owed_program
from pvefleet.model.guests.identity import identity_from_options
from tests.support.in_memory.node import NOW
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World
from tests.support.owed_stage import make_plain_stage


def record_failover(world: World, *, is_start_owed: bool = False, target: str = "pve03") -> None:
    """Record the failover of VM 103."""
    entry = {"by": "guest.failover", "event": "1795230000", "since": int(NOW) - 600, "reason": "pve02 failed"}
    entry |= {"identity": identity_from_options("qemu", world.config(103).options)}
    entry |= {"start": is_start_owed, "home": "pve02", "target": target}
    world.shared.files[owed_program.RECORD] = json.dumps({"format": 1, "guests": {103: entry}})


def world_with_ha_guest() -> World:
    """Return a cluster in which HA manages VM 103 on pve03. The VM has no local disk."""
    world = World(3)
    world.vm(103, "pve03", "memory: 128\n", status="running")
    world.add("vm:103", "pve03")
    return world


def suspend_failback(world: World) -> None:
    """Let a rescue have left the HA failback of VM 103 off."""
    entry = {"by": "ha.set", "event": "", "since": int(NOW) - 600, "reason": "", "identity": {}, "start": False}
    guests = {103: entry | {"is_failback_off": True}}
    world.shared.files[owed_program.RECORD] = json.dumps({"format": 1, "guests": guests})
    world.ha.resources = world.ha.resources.replace("vm: 103\n", "vm: 103\n\tfailback 0\n")


def world_with_replicated_ha_guest() -> World:
    """Return a cluster in which the HA guest 103 on pve03 has just been replicated to pve02."""
    world = World(3)
    world.vm(103, "pve03", "memory: 128\nscsi0: local-zfs:vm-103-disk-0,size=4G\n", status="running")
    world.add("vm:103", "pve03")
    world.job("103-0", "pve02", on="pve03")
    world.replicated(103, 0, 60, "pve02", "pve03")
    return world


def crash_with_running_guest(world: World) -> None:
    """Let pve03 have crashed and booted, after the black boxes had seen VM 103 running on it."""
    record = LastSeen("pve03", NOW - 900, "", (LastGuest(103, "vm103", "running", ()),))
    world["pve03"].uptime, world["pve03"].vms[103] = 600, "stopped"
    for node in world.nodes.values():
        node.outputs["boot-records"] = (0, record.line, "")


def crash_with_unread_history(world: World) -> None:
    crash_with_running_guest(world)
    world["pve03"].outputs["task-history"] = (3, "", "cannot read the index")


def record_recovery_by_ha(world: World, source: str = "pve02") -> None:
    """Let HA have recovered VM 103 from *source*, which has booted since."""
    message = f"recover service 'vm:103' from fenced node '{source}' to node 'pve03'"
    world.journal["pve01"] = f"{NOW - 900:.6f} pve01 pve-ha-crm[9]: {message}\n"
    world[source].uptime = 600


def stage_after_failover(directory: Path) -> Stage:
    """Return the cluster after pve02 has come back."""
    stage = make_plain_stage(directory)
    record_failover(stage.world)
    return stage
