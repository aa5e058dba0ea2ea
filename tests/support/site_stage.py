"""An in-memory site that can be shut down and powered on again.

HA can be disarmed and armed, and a node starts its ``onboot`` guests when it boots.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from pathlib import Path

from pvefleet.core.node import CommandResult
from tests.support import drain_stage
from tests.support.drain_stage import SHARED_DISK_CONF, DrainStage, DrainWorld, make_drain_world
from tests.support.in_memory.node import NOW
from tests.support.stage import Stage

_DISARM_SECONDS, _ARM_SECONDS = 18.0, 6.0
"""The seconds that the CRM needs to disarm HA, and to arm it."""


class SiteStage(DrainStage):
    """An in-memory site.

    The recorded native commands show the order in which guests were stopped and started, and nodes were powered off.
    """

    def __post_init__(self) -> None:
        """Give each node an empty black box and task history."""
        super().__post_init__()
        for node in self.world.nodes.values():
            node.overrides |= {"boot-records": (0, "", ""), "task-history": (0, "complete\n", "")}

    def run_script(self, name: str, argv: Sequence[str], text: str) -> CommandResult:
        """Run a script with the node's own boot ID, uptime and clock, and show its shutdown marker to later polls."""
        home = self.root / "nodes" / name
        home.mkdir(parents=True, exist_ok=True)
        _, boot_id, uptime = str(self.world.answer(name, "machine")[1]).splitlines()
        for path, content in (("/proc/sys/kernel/random/boot_id", boot_id), ("/proc/uptime", uptime)):
            file = home / Path(path).name
            file.write_text(f"{content}\n")
            text = text.replace(f"<{path}", f"<{file}")
        text = text.replace("last-shutdown now=$(date +%s)", f"last-shutdown now={NOW - 86400:.0f}")
        result = DrainStage.run_script(self, name, argv, text)
        if (marker := home / "pvefleet" / "last-shutdown").exists():
            self.world[name].overrides["last-shutdown"] = (0, marker.read_text(), "")
        return result

    def disarm(self, mode: str) -> None:
        """Put HA into the disarmed state."""
        self.manager["disarm"] = {"mode": mode, "state": "disarmed"}  # type: ignore[assignment]
        self.cluster.armed.clear()

    def arm(self) -> None:
        """Arm HA, which then starts or stops each HA guest on its current node."""
        self.manager.pop("disarm", None)
        for sid, service in self._services():
            if service["state"] != "error":
                self.apply_ha_state(sid)
            if service["state"] == "started":
                self.cluster.armed.add(str(service["node"]))

    @property
    def all_nodes_are_off(self) -> bool:
        """Whether every node is powered off."""
        return all(node.unreachable is not None for node in self.world.nodes.values())

    def shut_down_node(self, node: str, *, again: bool) -> None:
        """Power a node off. A repeated request for a node that is already off has no effect."""
        if self.world[node].unreachable is None:
            (self.root / "nodes" / node / "pvefleet" / "lease").touch()
            super().shut_down_node(node, again=again)

    def switch_on(self, *names: str) -> None:
        """Power on the nodes in *names*, or all nodes. Each node starts its non-HA guests that have ``onboot``."""
        for name in names or tuple(self.world.nodes):
            if self.world[name].unreachable is not None:
                self.boot_node(name)
                for (node, kind, vmid), text in self.cluster.shared.confs.items():
                    managed = self.is_managed(f"{'vm' if kind == 'qemu' else 'ct'}:{vmid}")
                    if node == name and "onboot: 1" in text and not managed:
                        self.statuses(vmid)[vmid] = "running"


def apply_command(stage: Stage, name: str, argv: list[str]) -> None:
    """Apply a native command to the cluster model."""
    assert isinstance(stage, SiteStage)
    if argv[:3] == ["ha-manager", "crm-command", "disarm-ha"]:
        stage.call_later(_DISARM_SECONDS, partial(stage.disarm, argv[3]))
    elif argv[:3] == ["ha-manager", "crm-command", "arm-ha"]:
        stage.call_later(_ARM_SECONDS, stage.arm)
    else:
        drain_stage.apply_drain_command(stage, name, argv)


def make_site_world(count: int = 3) -> DrainWorld:
    """Return a cluster with the default guests. The database VM 110 starts before VM 100, and VM 104 has ``onboot``."""
    model = make_drain_world(count)
    model.shared.confs["pve01", "qemu", 110] += "startup: order=1,up=30,down=240\n"
    model.shared.confs["pve02", "qemu", 100] += "startup: order=2\n"
    model.vm(104, "pve03" if count > 2 else "pve01", f"{SHARED_DISK_CONF.format(104)}onboot: 1\n", status="running")
    return model


def make_site_stage(directory: Path) -> SiteStage:
    """Return an in-memory site with the guests of :func:`make_site_world`."""
    return SiteStage(directory, make_site_world(), apply_command)


def site_after_power_on(directory: Path) -> SiteStage:
    """Return the default site after it was powered on again. HA is disarmed, and the guests are stopped."""
    stage = make_site_stage(directory)
    stage.disarm("ignore")
    for node in stage.world.nodes.values():
        for guests in (node.vms, node.containers):
            guests.update(dict.fromkeys(guests, "stopped"))
    return stage
