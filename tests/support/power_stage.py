"""An in-memory cluster in which guests can also be stopped, rebooted, paused and resumed."""

from __future__ import annotations

from functools import partial
from pathlib import Path

from tests.support import drain_stage
from tests.support.drain_stage import CRM_ROUND_SECONDS, SHARED_DISK_CONF, DrainStage, DrainWorld
from tests.support.in_memory.node import WorldNode
from tests.support.in_memory.state.machine_states import machine_states_answer
from tests.support.stage import Stage


class PowerWorld(DrainWorld):
    """Three healthy nodes.

    Attributes:
        reboots: how often each guest was rebooted.
        qemu_states: QEMU's state of the VMs that have a process but are not running.
    """

    def __init__(self) -> None:
        super().__init__()
        self.reboots: dict[int, int] = {}
        self.qemu_states: dict[int, str] = {}

    def _guest_instances(self, node: WorldNode) -> tuple[int, str, str]:
        lines = (
            f"{path.format(vmid)}:{4000 + self.reboots.get(vmid, 0)}\n"
            for path, guests in (("/run/qemu-server/{}.pid", node.vms), ("/var/lib/lxc/{}/command", node.containers))
            for vmid, status in guests.items()
            if status == "running"
        )
        return 0, "".join(lines), ""

    def _machine_states(self, node: WorldNode) -> tuple[int, str, str]:
        running = (vmid for vmid, status in node.vms.items() if status == "running")
        states = {vmid: self.qemu_states.get(vmid, "running") for vmid in running}
        return machine_states_answer(states, upids=self._guest_tasks(node)[1].split())


def _stop_ha_resource(stage: DrainStage, sid: str, timeout: float) -> None:
    stage.cluster.ha.commands = ""
    stage.cluster.apply_ha_manager(["ha-manager", "set", sid, "--state", "stopped"])
    stage.apply_ha_state(sid, timeout)


def apply_command(stage: Stage, name: str, argv: list[str]) -> None:
    """Apply a native command to the cluster model."""
    assert isinstance(stage, DrainStage)
    assert isinstance(stage.world, PowerWorld)
    verb = argv[1] if argv[0] in ("qm", "pct") else ""
    if argv[:3] == ["ha-manager", "crm-command", "stop"]:
        stage.world.ha.commands = f"stop {argv[3]} {argv[4]}\n"
        stage.call_later(CRM_ROUND_SECONDS, partial(_stop_ha_resource, stage, argv[3], float(argv[4])))
    elif verb == "stop":
        stage.shut_down(int(argv[2]), 0, force=True)
    elif verb == "reboot":
        stage.world.reboots[int(argv[2])] = stage.world.reboots.get(int(argv[2]), 0) + 1
    elif verb == "resume":
        stage.world.qemu_states.pop(int(argv[2]), None)
    else:
        drain_stage.apply_drain_command(stage, name, argv)


def make_power_stage(directory: Path, status: str = "running") -> DrainStage:
    """Return an in-memory cluster with VMs 100 and 101 on pve01, and CT 102 and the HA resource vm:103 on pve02.

    VM 101 starts first and has a startup delay, and CT 102 starts second. The other guests have no startup order.
    """
    world = PowerWorld()
    world.vm(100, "pve01", SHARED_DISK_CONF.format(100), status=status)
    world.vm(101, "pve01", SHARED_DISK_CONF.format(101) + "startup: order=1,up=20,down=300\n", status=status)
    world.ct(102, "pve02", "memory: 512\nstartup: order=2\n", status=status)
    world.vm(103, "pve02", SHARED_DISK_CONF.format(103), status=status)
    state = "started" if status == "running" else "stopped"
    world.add("vm:103", "pve02", state=state, wanted=state, running=status == "running")
    return DrainStage(directory, drain_stage.with_storages(world), apply_command)


def stage_with_stopped_guests(directory: Path) -> DrainStage:
    """Return the cluster of :func:`make_power_stage` with all guests stopped."""
    return make_power_stage(directory, "stopped")


def stage_with_paused_vm(directory: Path) -> DrainStage:
    """Return the cluster of :func:`make_power_stage` with VM 100 paused."""
    stage = make_power_stage(directory)
    assert isinstance(stage.world, PowerWorld)
    stage.world.qemu_states[100] = "paused"
    return stage
