"""An in-memory site on Proxmox VE 9.1, where HA is disarmed by disabling its services.

The services stay stopped after a power cut.
"""

from __future__ import annotations

from functools import partial
from pathlib import Path

from pvefleet.cluster.ha_model import SAVED_STATES_FILE
from tests.support import site_stage
from tests.support.drain_stage import DrainWorld
from tests.support.in_memory.node import WorldNode
from tests.support.site_stage import SiteStage
from tests.support.stage import Stage

LRM_UNIT = "pve-ha-lrm"
_ROUND = 10.0


class Pve91World(DrainWorld):
    """Three nodes whose CRM has no ``disarm-ha`` command.

    Attributes:
        stopped_units: the node and unit name of each stopped HA service.
        has_saved_states: whether the file with the saved request state of each HA resource exists.
    """

    def __init__(self, count: int = 3) -> None:
        super().__init__(count)
        self.stopped_units: set[tuple[str, str]] = set()
        self.has_saved_states = False

    def _ha_units(self, node: WorldNode) -> tuple[int, str, str]:
        states = (
            "inactive" if (node.name, unit) in self.stopped_units else "active" for unit in ("pve-ha-crm", LRM_UNIT)
        )
        return 3, "".join(f"{state}\n" for state in ("active", *states)), ""

    def _ha_files(self, node: WorldNode) -> tuple[int, str, str]:
        code, text, stderr = super()._ha_files(node)
        head, _, rest = text.partition("\n")
        return (
            code,
            f"{head}\n{f'file ./ha/{SAVED_STATES_FILE}{chr(10)}' if self.has_saved_states else ''}{rest}",
            stderr,
        )


class Pve91SiteStage(SiteStage):
    """An in-memory site whose HA services can be enabled and disabled."""

    def switch(self, node: str, unit: str, *, on: bool) -> None:
        """Start the HA service *unit* on *node*, or stop it cleanly."""
        world = self.world
        assert isinstance(world, Pve91World)
        (world.stopped_units.discard if on else world.stopped_units.add)((node, unit))
        if unit == LRM_UNIT:
            if world.ha.lrm_statuses[node]["mode"] != "maintenance":
                world.ha.lrm_statuses[node] |= {"mode": "active" if on else "restart"}
            world.ha.lrm_ages.pop(node, None)
        if not on:
            world.armed.discard(node)
        if not world.stopped_units:
            self.call_later(_ROUND, self.arm)

    def advance_time(self, seconds: float) -> None:
        """Advance the time, and update the cluster model with whether the scripts have saved the HA states."""
        super().advance_time(seconds)
        assert isinstance(self.world, Pve91World)
        self.world.has_saved_states = (self.pve / "ha" / SAVED_STATES_FILE).exists()


def apply_command(stage: Stage, name: str, argv: list[str]) -> None:
    """Apply a native command to the cluster model."""
    assert isinstance(stage, Pve91SiteStage)
    services = stage.manager["service_status"]
    if argv[:2] == ["ha-manager", "set"]:
        stage.cluster.apply_ha_manager(argv)
        if argv[-1] == "ignored":
            services.pop(argv[2], None)
        else:
            node = next(node for node, _, vmid in stage.cluster.shared.confs if vmid == int(argv[2][3:]))
            service = {"node": node, "state": argv[-1], "uid": "uid", "running": 1}
            stage.call_later(_ROUND, partial(services.update, {argv[2]: service}))
    elif argv[0] == "systemctl" and argv[1] in ("enable", "disable"):
        stage.switch(name, argv[-1], on=argv[1] == "enable")
    else:
        site_stage.apply_command(stage, name, argv)


def make_pve91_site(directory: Path) -> Pve91SiteStage:
    """Return the default in-memory site with Proxmox VE 9.1.4 on every node."""
    world = Pve91World()
    vars(world).update(vars(site_stage.make_site_world()))
    for node in world.nodes.values():
        node.version = "9.1.4"
    return Pve91SiteStage(directory, world, apply_command)
