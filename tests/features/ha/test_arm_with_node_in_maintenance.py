"""HA can be armed while a drained node keeps a stopped HA guest.

The CRM thaws a resource only if the LRM of its node is in the mode "active". On a node in maintenance mode, the
resource therefore stays frozen until that mode ends.
"""

from pathlib import Path

import pytest

from pvefleet.engine import planning, runs
from pvefleet.engine.reports.runs import RunState
from pvefleet.features.corosync.restart_corosync import RestartCorosync
from pvefleet.features.ha.disarm import ArmHa, DisarmHa
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World
from tests.support.plans import facts_for


def drained_node(directory: Path, *, keeps_stopped_guest: bool) -> Stage:
    world = World(3)
    world.add("vm:100", "pve02")
    if keeps_stopped_guest:
        world.add("vm:101", "pve03", state="stopped", wanted="stopped", running=False)
    world.maintenance("pve03")
    return Stage(directory, world)


def run(stage: Stage, procedure, number: int):
    context = stage.process(f"process{number}").run_context()
    plan = planning.plan(procedure, facts_for(procedure, context), ())
    assert plan.report.refusals == ()
    return runs.start(plan, context, f"20261121-032104-000{number}")


@pytest.mark.parametrize("keeps_stopped_guest", [False, True])
def test_ha_is_armed_again_although_a_node_is_in_maintenance_mode(tmp_path: Path, keeps_stopped_guest: bool) -> None:
    stage = drained_node(tmp_path / "stage", keeps_stopped_guest=keeps_stopped_guest)
    assert run(stage, DisarmHa(), 1).state is RunState.DONE
    report = run(stage, ArmHa(), 2)
    assert report.state is RunState.DONE, (report.steps, report.next)


@pytest.mark.parametrize("keeps_stopped_guest", [False, True])
def test_corosync_restart_arms_ha_again_although_a_node_is_in_maintenance_mode(
    tmp_path: Path, keeps_stopped_guest: bool
) -> None:
    stage = drained_node(tmp_path / "stage", keeps_stopped_guest=keeps_stopped_guest)
    report = run(stage, RestartCorosync(("pve03",), disarm_ha=True), 1)
    assert report.state is RunState.DONE, (report.steps[-1], report.next)
