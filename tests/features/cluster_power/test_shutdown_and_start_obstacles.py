"""States that must not block a shutdown or start: an open node shell, a dead or drained node, rebalancing on start."""

from __future__ import annotations

from pathlib import Path

import pytest

from pvefleet.engine import planning, runs
from pvefleet.engine.acceptance import Accept
from pvefleet.engine.planning import plan_reads
from pvefleet.engine.reports.runs import RunState
from pvefleet.features.ha.disarm import DisarmHa
from pvefleet.features.maintenance import unplanned_guests
from pvefleet.model.verdict import first_unmet
from tests.support.in_memory.stage import Stage
from tests.support.plans import facts_for
from tests.support.scenarios.drain import plan, run, running_guests
from tests.support.scenarios.drain_shutdown_cluster import SHUTDOWN, SITE_PLACEMENT, make_cluster_start
from tests.support.site_stage import all_nodes_are_off, make_site_stage, site_after_power_on, switch_on


@pytest.fixture
def stage(tmp_path: Path) -> Stage:
    return make_site_stage(tmp_path / "stage")


@pytest.mark.parametrize(("task", "blocks"), [("vncshell", False), ("spiceshell", False), ("aptupdate", True)])
def test_an_open_node_shell_blocks_neither_a_shutdown_nor_a_reboot(tmp_path: Path, task: str, blocks: bool) -> None:
    stage = site_after_power_on(tmp_path)
    stage.world.task("pve03", task, "")
    facts = facts_for(SHUTDOWN, stage.process("one").run_context())

    assert ("SIT-E-0002:pve03" in plan(stage, SHUTDOWN).refusals) is blocks
    assert unplanned_guests.nothing_runs(facts, node="pve03").met is not blocks


@pytest.mark.slow
def test_cluster_shutdown_disarms_ha_when_a_dead_node_is_accepted(stage: Stage) -> None:
    stage.world.die("pve03")
    context = stage.process("one").run_context()
    planned = planning.plan(
        SHUTDOWN,
        facts_for(SHUTDOWN, context, (Accept("SIT-W-0001", "pve03", "dead"),)),
        (Accept("SIT-W-0001", "pve03", "dead"),),
    )
    assert planned.report.refusals == ()

    report = runs.start(planned, context, "20261121-032104-0001")

    assert (report.state, all_nodes_are_off(stage), stage.running_at_shutdown) == (RunState.DONE, True, [])
    assert "disarm" in stage.world.ha.manager


def test_ha_can_be_disarmed_while_a_node_without_ha_resources_is_dead(stage: Stage) -> None:
    stage.world.die("pve03")

    assert run(stage, DisarmHa()).state is RunState.DONE


def test_ha_is_not_disarmed_before_it_has_recovered_the_guests_of_a_dead_node(stage: Stage) -> None:
    stage.world.die("pve02")

    assert plan(stage, DisarmHa()).refusals == ("ha/disarm: HA has not recovered vm:103 from offline node pve02 yet",)


@pytest.mark.slow
def test_drained_node_does_not_block_a_cluster_shutdown(stage: Stage) -> None:
    stage.world.maintenance("pve03")

    assert plan(stage, DisarmHa()).refusals == ()
    assert run(stage, SHUTDOWN).state is RunState.DONE


def test_ha_is_not_disarmed_while_a_resource_has_not_left_a_node_in_maintenance(stage: Stage) -> None:
    stage.world.maintenance("pve02", drained=False)

    (refusal,) = plan(stage, DisarmHa()).refusals
    assert "vm:103 has not left pve02" in refusal


def test_ha_is_not_disarmed_while_an_unreachable_node_is_still_a_member(stage: Stage) -> None:
    stage.world.die("pve03")
    stage.world["pve03"].corosync = "running"

    (refusal,) = plan(stage, DisarmHa()).refusals
    assert "pve03 could not be read" in refusal


def test_ha_disarm_stops_if_a_dead_node_returns_after_planning(stage: Stage) -> None:
    stage.world.die("pve03")
    observe = stage.process("one").run_context().observe
    (step,) = planning.plan(DisarmHa(), observe(plan_reads(DisarmHa)), ()).lanes[0].steps

    switch_on(stage, "pve03")

    assert first_unmet(step.gate, observe(plan_reads(DisarmHa))).why == "pve03 is no longer offline"


@pytest.mark.slow
def test_cluster_start_accepts_an_ha_guest_that_is_rebalanced_to_another_node(tmp_path: Path) -> None:
    """With ha-rebalance-on-start, the CRM chooses a new node for a resource that is no longer ignored."""
    stage = make_site_stage(tmp_path, version="9.1.4")
    run(stage, SHUTDOWN)
    switch_on(stage)
    stage.advance_time(5)

    stage.before("^ha-manager set vm:103 --state started", lambda _: stage.migrate_at_once(103, "pve03"))

    assert run(stage, make_cluster_start(stage), 2).state is RunState.DONE
    assert running_guests(stage) == SITE_PLACEMENT | {103: "pve03"}


@pytest.mark.slow
@pytest.mark.parametrize("state", ["dead", "drained"])
def test_before_pve_9_2_a_dead_or_drained_node_blocks_neither_cluster_shutdown_nor_start(
    tmp_path: Path, state: str
) -> None:
    stage = make_site_stage(tmp_path, version="9.1.4")
    stage.world.die("pve03") if state == "dead" else stage.world.maintenance("pve03")
    accepts = (Accept("SIT-W-0001", "pve03", "dead"),) if state == "dead" else ()
    context = stage.process("one").run_context()
    planned = planning.plan(SHUTDOWN, facts_for(SHUTDOWN, context, accepts), accepts)
    assert planned.report.refusals == ()

    report = runs.start(planned, context, "20261121-032104-0001")

    assert (report.state, all_nodes_are_off(stage), stage.running_at_shutdown) == (RunState.DONE, True, [])
    switch_on(stage)
    stage.world.ha.lrm_ages.clear()
    if state == "dead":
        stage.world.ha.manager["node_status"]["pve03"] = "online"
    assert run(stage, make_cluster_start(stage), 2).state is RunState.DONE
    assert running_guests(stage) == SITE_PLACEMENT
