"""Setup and helpers that tests/corosync/test_set_totem.py shares with other tests."""

from __future__ import annotations

from pathlib import Path

from parsers import corosync_conf
from pvefleet.cluster.run import RunReport
from pvefleet.corosync.set_totem import SetTotem
from pvefleet.engine import planning, runs
from tests.support.conf_stage import ConfStage
from tests.support.ha_world import HaWorld
from tests.support.stage import Process
from tests.support.world import World

RUN = "20261121-032104-0001"
SET = SetTotem(("token=5000",))


def nothing(_stage: object, _name: str, _argv: list[str]) -> None:
    """Native commands do nothing here beyond what the files show."""


def staged(folder: Path, **options: object) -> ConfStage:
    return ConfStage(folder, World(3), nothing, **options)  # type: ignore[arg-type]


def planned(process: Process, procedure: SetTotem = SET) -> planning.Planned:
    return planning.plan(procedure, process.site().observe(procedure.reads), ())


def start(process: Process, run: str = RUN, procedure: SetTotem = SET) -> RunReport:
    return runs.start(planned(process, procedure), process.site(), run)


def token(stage: ConfStage) -> str | None:
    return corosync_conf.read(stage.record.read_text()).section("totem").get("token")


def versions(stage: ConfStage) -> set[int]:
    files = [stage.record, *(stage.own(name) for name in stage.world.nodes)]
    held = {corosync_conf.read(path.read_text()).config_version for path in files}
    return held | {node.config_version for node in stage.world.nodes.values()}


def another_ring(world: World) -> None:
    node = world["pve03"]
    exit_, text, said = world._quorum(node)
    node.overrides["quorum"] = (exit_, text.replace("Ring ID:          1.", "Ring ID:          3."), said)


def recovering() -> tuple[int, str, str]:
    """The HA files of a cluster whose manager brings a guest up again elsewhere."""
    world = HaWorld(3)
    world.add("vm:100", "pve02", state="recovery")
    return world._ha_files(world["pve01"])
