"""An in-memory cluster that uses the lab's ``ha-manager``, which accepts and rejects what the real one does."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from pathlib import Path

from lab.pve.cfs import CommandError
from lab.pve.ha import cli, section
from lab.pve.ha.cli_context import Context
from lab.pve.ha.files import Files
from lab.pve.layout import NodeSettings
from tests.support.in_memory.world import World
from tests.support.stage import Stage


class HaCluster(World):
    """A cluster model with guest configurations and HA."""

    def ha_manager(self, *argv: str) -> str:
        """Run ``ha-manager``. Return its error message, or an empty string on success."""
        release = ".".join(self.nodes["pve01"].version.split(".")[:2])
        try:
            cli.run(Context(NodeSettings("pve01", (), pve=release), _Files(self)), list(argv))
        except CommandError as error:
            return str(error)
        return ""


class _Files(Files):
    """The HA files, backed by the cluster model."""

    def __init__(self, world: HaCluster) -> None:
        super().__init__(Path("/nowhere"))
        self._world = world

    def text(self, name: str) -> str:
        return getattr(self._world.ha, Path(name).stem) or ""

    def write(self, name: str, text: str) -> None:
        setattr(self._world.ha, Path(name).stem, text)

    def manager_status(self) -> dict[str, object]:
        return self._world.ha.manager

    def members(self, me: str) -> dict[str, bool]:
        return dict.fromkeys(self._world.nodes, True)

    def owner(self, vmid: str) -> tuple[str, str] | None:
        places = self._world.shared.confs
        return next(((node, kind) for node, kind, number in places if number == int(vmid)), None)

    def is_quorate(self) -> bool:
        return True

    @contextlib.contextmanager
    def locked(self) -> Iterator[None]:
        yield


def make_ha_stage(directory: Path, world: HaCluster) -> Stage:
    """Return an in-memory cluster for *world*. Its CRM acts 15 seconds, or two rounds, after a command."""
    return Stage(directory, world, _apply_ha_command)


def _apply_ha_command(stage: Stage, _name: str, argv: list[str]) -> None:
    if argv[0] != "ha-manager":
        return
    world = stage.world
    assert isinstance(world, HaCluster)
    world.ha_manager(*argv[1:])
    stage.call_later(15.0, lambda: _run_crm_round(world))


def _run_crm_round(world: HaCluster) -> None:
    """Run a CRM round, which puts every configured HA resource into its requested state."""
    services = world.ha.manager.setdefault("service_status", {})
    resources = section.parse(world.ha.resources)
    requested = {
        f"{resource.type}:{resource.id}": resource.options.get("state", "started") for resource in resources.values()
    }
    for sid in services.keys() - {sid for sid, state in requested.items() if state != "ignored"}:
        del services[sid]
    for sid, state in requested.items():
        if state == "ignored":
            continue
        vmid = int(sid[3:])
        node = next(node for node in world.nodes.values() if vmid in node.vms)
        is_running = state == "started"
        services[sid] = {"node": node.name, "state": "started" if is_running else "stopped", "uid": sid}
        services[sid] |= {"running": 1} if is_running else {}
        node.vms[vmid] = "running" if is_running else "stopped"


def ha_manager_commands(stage: Stage) -> list[str]:
    """Return every ``ha-manager`` command line that was run."""
    return [line for _, line in stage.commands_run if line.startswith("ha-manager")]
