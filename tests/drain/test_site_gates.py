"""A site that goes off, with each of its gates left out: then, and only then, a step acts that must not."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from pvefleet.drain.shutdown_cluster import ShutdownCluster
from pvefleet.drain.start_cluster import StartCluster
from pvefleet.engine import runs
from tests.support.gates import name_of
from tests.support.pending_imports import add_import
from tests.support.scenarios.engine_gates import planned, without
from tests.support.site_stage import SiteStage, site, site_back

RUN = "20261121-032104-0001"
SHUTDOWN, START = ShutdownCluster(nodes=("pve01", "pve02", "pve03")), StartCluster()
Break = Callable[[SiteStage], object]


def at_work(stage: SiteStage) -> None:
    """Somebody's backup of a guest that is off."""
    stage.cluster.task("pve03", "vzdump", 101)


def earlier_attempt(stage: SiteStage) -> None:
    task = "task guest-100\nunit active\nsaid\n"
    stage.world["pve02"].overrides["detached-tasks"] = (0, task, "")


def armed_again(stage: SiteStage) -> None:
    stage.manager.pop("disarm", None)


def off_by_itself(stage: SiteStage) -> None:
    stage.world.kill("pve03")


def held(stage: SiteStage) -> None:
    stage.cluster.armed.add("pve02")


def importing(stage: SiteStage) -> None:
    for node in stage.world.nodes.values():
        for vmid in () if node.processes else node.vms:
            add_import(node, vmid)


def runs_elsewhere(stage: SiteStage) -> None:
    stage.world["pve01"].vms[104] = "running"


SITES: dict[str, tuple[Any, Callable[[Path], SiteStage]]] = {
    "down/2": (SHUTDOWN, site),
    "off/1": (SHUTDOWN, site),
    "off/2": (SHUTDOWN, site),
    "up/without": (START, site_back),
}
BREAKS: dict[str, dict[str, Break]] = {
    "down/2": {"is_ha_disarmed": armed_again, "is_not_running": earlier_attempt},
    "off/1": {"all_nodes_respond": off_by_itself, "nothing_runs": at_work, "watchdogs_released": held},
    "off/2": {"nothing_runs": at_work, "watchdogs_released": lambda stage: stage.cluster.armed.add("pve03")},
    "up/without": {
        "all_nodes_respond": off_by_itself,
        "runs_nowhere_else": runs_elsewhere,
        "no_import_pending": importing,
    },
}
BEFORE = {"down/2": "down/without", "off/1": "idle", "off/2": "off/1", "up/without": "together"}


@pytest.mark.parametrize("step", BREAKS)
def test_every_gate_has_a_world_that_breaks_it(tmp_path: Path, step: str) -> None:
    procedure, fresh = SITES[step]
    steps = {one.id: one for lane in planned(fresh(tmp_path).process("one"), procedure).lanes for one in lane.steps}

    assert {name_of(check) for check in steps[step].gate} == set(BREAKS[step])


@pytest.mark.sweep
@pytest.mark.parametrize(("step", "gate"), [(step, gate) for step, gates in BREAKS.items() for gate in gates])
def test_without_this_gate_it_would_have_gone_on(tmp_path: Path, step: str, gate: str) -> None:
    procedure, fresh = SITES[step]
    for dropped in ("", gate):
        stage = fresh(tmp_path / f"without-{dropped or 'nothing'}")
        process = stage.process("one")
        plan = planned(process, without(procedure, step, dropped))
        broken: list[int] = []

        def spoil(moment: int, stage: SiteStage = stage, broken: list[int] = broken, process: Any = process) -> None:
            if any(event.step == BEFORE[step] and event.phase in ("done", "already") for event in process.events):
                broken.append(moment)
                BREAKS[step][gate](stage)

        process.at_moment = spoil
        runs.start(plan, process.site(), RUN)

        acted = {event.step for event in process.events if event.phase == "intent"}
        assert broken
        assert (step in acted) is bool(dropped)


@pytest.mark.parametrize("node", ["pve01", "pve03"])
def test_a_node_that_falls_silent_before_the_last_look_keeps_all_others_on(tmp_path: Path, node: str) -> None:
    """Nobody has seen that nothing runs there."""
    stage = site(tmp_path)
    process = stage.process("one")
    plan = planned(process, SHUTDOWN)

    def spoil(_: int) -> None:
        if any(event.step == "down/1" and event.phase == "done" for event in process.events):
            stage.world.kill(node)

    process.at_moment = spoil
    report = runs.start(plan, process.site(), RUN)

    assert [(one.id, one.why) for one in report.steps if one.phase == "refused"] == [("idle", f"{node} is unreachable")]
    assert not [line for _, line in stage.asked if "poweroff" in line]
