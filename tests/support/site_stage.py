"""A stage on which a whole site goes off and comes back: HA is disarmed and armed, nodes start guests of their own."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from pathlib import Path

from pvefleet.core.node import CommandResult
from tests.support import drain_stage
from tests.support.drain_stage import CONF, DrainStage, DrainWorld, inhabited
from tests.support.stage import Stage
from tests.support.world import NOW

_DISARMS, _ARMS = 18.0, 6.0
"""Seconds until the HA manager has done so."""


class SiteStage(DrainStage):
    """A stage with a site.

    The order in which guests were shut down and started, and nodes went off, is what was :attr:`asked`.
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
        """HA is disarmed."""
        self.manager["disarm"] = {"mode": mode, "state": "disarmed"}  # type: ignore[assignment]
        self.cluster.armed.clear()

    def arm(self) -> None:
        """Arm HA, which starts or stops its guests where they are."""
        self.manager.pop("disarm", None)
        for sid, service in self._services():
            if service["state"] != "error":
                self.apply_ha_state(sid)
            if service["state"] == "started":
                self.cluster.armed.add(str(service["node"]))

    @property
    def is_dark(self) -> bool:
        """Is every node off?"""
        return all(node.unreachable is not None for node in self.world.nodes.values())

    def goes_down(self, node: str, *, again: bool) -> None:
        """A node goes off, whoever has asked for that how often."""
        if self.world[node].unreachable is None:
            (self.root / "nodes" / node / "pvefleet" / "lease").touch()
            super().goes_down(node, again=again)

    def switch_on(self, *names: str) -> None:
        """Nodes are on again, and start the guests that are to start with them."""
        for name in names or tuple(self.world.nodes):
            if self.world[name].unreachable is not None:
                self.boots_again(name)
                for (node, kind, vmid), text in self.cluster.shared.confs.items():
                    managed = self.is_managed(f"{'vm' if kind == 'qemu' else 'ct'}:{vmid}")
                    if node == name and "onboot: 1" in text and not managed:
                        self.statuses(vmid)[vmid] = "running"


def does(stage: Stage, name: str, argv: list[str]) -> None:
    """What native commands do to the world."""
    assert isinstance(stage, SiteStage)
    if argv[:3] == ["ha-manager", "crm-command", "disarm-ha"]:
        stage.later(_DISARMS, partial(stage.disarm, argv[3]))
    elif argv[:3] == ["ha-manager", "crm-command", "arm-ha"]:
        stage.later(_ARMS, stage.arm)
    else:
        drain_stage.does(stage, name, argv)


def world(count: int = 3) -> DrainWorld:
    """The usual guests, some with an order: 110 is the database, 100 needs it, 104 starts with its node."""
    made = inhabited(count)
    made.shared.confs["pve01", "qemu", 110] += "startup: order=1,up=30,down=240\n"
    made.shared.confs["pve02", "qemu", 100] += "startup: order=2\n"
    made.vm(104, "pve03" if count > 2 else "pve01", f"{CONF.format(104)}onboot: 1\n", status="running")
    return made


def site(folder: Path) -> SiteStage:
    """Return a stage with that site."""
    return SiteStage(folder, world(), does)


def site_back(folder: Path) -> SiteStage:
    """Return a stage with that site, on again: HA is disarmed, and only what starts with its node runs."""
    stage = site(folder)
    stage.disarm("ignore")
    for node in stage.world.nodes.values():
        for guests in (node.vms, node.containers):
            guests.update(dict.fromkeys(guests, "stopped"))
    return stage
