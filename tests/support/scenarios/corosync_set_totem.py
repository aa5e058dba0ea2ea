"""Plan and run a change of the totem token in an in-memory cluster, and read the resulting configuration."""

from __future__ import annotations

from parsers import corosync_conf
from pvefleet.engine import planning, runs
from pvefleet.engine.reports.runs import RunReport
from pvefleet.features.corosync.set_totem import SetTotem
from tests.support.in_memory.process import Process
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World
from tests.support.plans import facts_for

RUN = "20261121-032104-0001"
SET_TOKEN = SetTotem(("token=5000",))


def plan_set_totem(process: Process, procedure: SetTotem = SET_TOKEN) -> planning.Planned:
    return planning.plan(procedure, facts_for(procedure, process.run_context()), ())


def run_set_totem(process: Process, run: str = RUN, procedure: SetTotem = SET_TOKEN) -> RunReport:
    return runs.start(plan_set_totem(process, procedure), process.run_context(), run)


def configured_token(stage: Stage) -> str | None:
    return corosync_conf.read(stage.world.shared_conf("pve01")).section("totem").get("token")


def config_versions(stage: Stage) -> set[int]:
    files = [read(name) for name in stage.world.nodes for read in (stage.world.local_conf, stage.world.shared_conf)]
    file_versions = {corosync_conf.read(text).config_version for text in files}
    return file_versions | {node.config_version for node in stage.world.nodes.values()}


def report_different_ring_id(world: World) -> None:
    node = world["pve03"]
    exit_, text, stderr = world._quorum(node)
    node.overrides["quorum"] = (exit_, text.replace("Ring ID:          1.", "Ring ID:          3."), stderr)


def ha_files_during_recovery() -> tuple[int, str, str]:
    """Return the ``ha-files`` answer of a cluster whose CRM is recovering a guest on another node."""
    world = World(3)
    world.add("vm:100", "pve02", state="recovery")
    return world._ha_files(world["pve01"])
