"""An in-memory cluster on Proxmox VE 9.1 whose HA services stop and start like the real ones.

A stopping LRM waits until the CRM has frozen its HA resources, releases its watchdog, and exits. Without a CRM, it
keeps waiting. When the master CRM stops, another running CRM becomes the master.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from functools import partial
from pathlib import Path

from pvefleet.cluster.ha_model import SAVED_STATES_FILE
from pvefleet.core.node import CommandResult
from tests.support.in_memory.node import WorldNode
from tests.support.in_memory.world import World
from tests.support.stage import Stage, apply_corosync_restart

LRM_UNIT, CRM_UNIT = "pve-ha-lrm", "pve-ha-crm"
ROUND = 10.0


class StoppableHaWorld(World):
    """Three nodes. The HA resource vm:100 runs on pve02, and the master CRM runs on pve01.

    Attributes:
        states: the systemd state of each HA service, by node and unit.
        enabled: the node and unit of each service that starts at boot.
        stuck: the nodes whose LRM cannot stop, because it waits for an HA migration.
    """

    def __init__(self, count: int = 3, *, version: str = "9.1.4") -> None:
        super().__init__(count)
        self.add("vm:100", "pve02")
        self.states = {(name, unit): "active" for name in self.nodes for unit in (LRM_UNIT, CRM_UNIT)}
        self.enabled = set(self.states)
        self.stuck: set[str] = set()
        self.keeps = False
        """Whether the file with the saved request state of each HA resource exists."""
        for node in self.nodes.values():
            node.version = version

    def _ha_units(self, node: WorldNode) -> tuple[int, str, str]:
        return 3, f"active\n{self.states[node.name, CRM_UNIT]}\n{self.states[node.name, LRM_UNIT]}\n", ""

    def _ha_files(self, node: WorldNode) -> tuple[int, str, str]:
        code, text, stderr = super()._ha_files(node)
        head, _, rest = text.partition("\n")
        return code, f"{head}\n{f'file ./ha/{SAVED_STATES_FILE}{chr(10)}' if self.keeps else ''}{rest}", stderr

    @property
    def managers(self) -> list[str]:
        """The nodes whose CRM is running."""
        return [name for name in self.nodes if self.states[name, CRM_UNIT] == "active"]

    def elect(self) -> None:
        """Make one of the running CRMs the master, if there is any."""
        master = self.ha.manager["master_node"]
        if master not in self.managers:
            self.armed = {name for name in self.armed if name != master or self._busy(master)}
        if self.managers:
            self.ha.manager["master_node"] = master if master in self.managers else self.managers[0]
            self.armed.add(self.ha.manager["master_node"])
        self.ha.manager_age = 4 if self.managers else 300

    def _busy(self, name: str) -> bool:
        return self.states[name, LRM_UNIT] != "inactive" and self.ha.lrm_statuses[name]["state"] == "active"

    def end(self, name: str) -> None:
        """Complete the stop of a node's LRM, unless it is stuck or no CRM is running."""
        if self.states[name, LRM_UNIT] != "deactivating" or name in self.stuck or not self.managers:
            return
        for service in self.ha.manager["service_status"].values():
            if service["node"] == name:
                service["state"] = "freeze"
        self.states[name, LRM_UNIT], self.ha.lrm_ages[name] = "inactive", 300
        if self.ha.manager["master_node"] != name:
            self.armed.discard(name)

    def thaw(self, name: str) -> None:
        """Unfreeze the HA resources of a node whose LRM is running again."""
        if self.states[name, LRM_UNIT] != "active":
            return
        for service in self.ha.manager["service_status"].values():
            if service["node"] == name and service["state"] == "freeze":
                service["state"] = "started"
                self.ha.lrm_statuses[name]["state"] = "active"
                self.armed.add(name)

    def boot(self, name: str) -> None:
        """Reboot a node, after which only its enabled HA services run."""
        self.armed.discard(name)
        for unit in (CRM_UNIT, LRM_UNIT):
            self.states[name, unit] = "active" if (name, unit) in self.enabled else "inactive"
        if self.states[name, LRM_UNIT] == "active":
            self.ha.lrm_statuses[name]["mode"] = "active"
            self.ha.lrm_ages.pop(name, None)
            self.thaw(name)
        self.elect()


class StoppedHaStage(Stage):
    """An in-memory cluster whose scripts can read the HA files in /etc/pve/ha."""

    def __post_init__(self) -> None:
        """Create the HA directory, and a ``sleep`` that returns immediately."""
        super().__post_init__()
        (self.root / "ha").mkdir()
        (self.root / "shims" / "sleep").write_text("#!/bin/sh\n")
        (self.root / "shims" / "sleep").chmod(0o755)

    def run_script(self, name: str, argv: Sequence[str], text: str) -> CommandResult:
        """Write the HA files from the cluster model, and run the script."""
        world, directory = self.world, self.root / "ha"
        assert isinstance(world, StoppableHaWorld)
        (directory / "resources.cfg").write_text(world.ha.resources)
        (directory / "manager_status").write_text(json.dumps(world.ha.manager))
        result = super().run_script(name, argv, text.replace("/etc/pve/ha ", f"{directory} "))
        world.keeps = (directory / SAVED_STATES_FILE).exists()
        return result


def make_stopped_ha_stage(directory: Path, *, version: str = "9.1.4") -> StoppedHaStage:
    """Return an in-memory cluster with a :class:`StoppableHaWorld`."""
    return StoppedHaStage(directory, StoppableHaWorld(version=version), apply_ha_service_command)


def apply_ha_service_command(stage: Stage, name: str, argv: list[str]) -> None:
    """Apply ``systemctl`` and ``ha-manager set``. Disabling an LRM blocks for two HA rounds while the LRM stops."""
    apply_corosync_restart(stage, name, argv)
    world = stage.world
    assert isinstance(world, StoppableHaWorld)
    if argv[:2] == ["ha-manager", "set"]:
        world.apply_ha_manager(argv)
    if argv[0] != "systemctl" or argv[-1] not in (LRM_UNIT, CRM_UNIT):
        return
    verb, unit = argv[1], argv[-1]
    key = (name, unit)
    if verb == "disable":
        world.enabled.discard(key)
    if verb == "enable":
        world.enabled.add(key)
        if world.states[key] != "active":
            world.states[key] = "active"
            if unit == LRM_UNIT:
                world.ha.lrm_statuses[name]["mode"] = "active"
                world.ha.lrm_ages.pop(name, None)
                stage.call_later(2 * ROUND, partial(world.thaw, name))
        world.elect()
    elif unit == CRM_UNIT:
        world.states[key] = "inactive"
        world.elect()
    elif world.states[key] == "active":
        world.states[key] = "deactivating"
        if world.ha.lrm_statuses[name]["mode"] != "maintenance":
            world.ha.lrm_statuses[name]["mode"] = "restart"
        stage.call_later(2 * ROUND, partial(world.end, name))
    if verb == "disable" and unit == LRM_UNIT and world.states[key] == "deactivating":
        stage.advance_time(2 * ROUND)
        world.end(name)
