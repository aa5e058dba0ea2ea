"""States that must not block a shutdown: an open node shell, a dead node and a drained node."""

from __future__ import annotations

from pathlib import Path

import pytest

from pvefleet.cluster.run import RunState
from pvefleet.drain import checks
from pvefleet.engine import planning, runs
from pvefleet.engine.acceptance import Accept
from pvefleet.ha.disarm import DisarmHa
from tests.support.scenarios.drain import plan, run
from tests.support.scenarios.drain_shutdown_cluster import SHUTDOWN
from tests.support.site_stage import SiteStage, site, site_back


@pytest.fixture
def stage(tmp_path: Path) -> SiteStage:
    return site(tmp_path / "stage")


@pytest.mark.parametrize(("task", "blocks"), [("vncshell", False), ("spiceshell", False), ("aptupdate", True)])
def test_an_open_node_shell_blocks_neither_a_shutdown_nor_a_reboot(tmp_path: Path, task: str, blocks: bool) -> None:
    stage = site_back(tmp_path)
    stage.cluster.task("pve03", task, "")
    facts = stage.process("one").site().observe(SHUTDOWN.reads)

    assert ("SIT-E-0002:pve03" in plan(stage, SHUTDOWN).refusals) is blocks
    assert checks.nothing_runs(facts, node="pve03").met is not blocks


def test_shutdown_disarms_ha_without_a_dead_node_if_that_is_accepted(stage: SiteStage) -> None:
    stage.cluster.die("pve03")
    context = stage.process("one").site()
    planned = planning.plan(SHUTDOWN, context.observe(SHUTDOWN.reads), (Accept("SIT-W-0001", "pve03", "dead"),))
    assert planned.report.refusals == ()

    report = runs.start(planned, context, "20261121-032104-0001")

    assert (report.state, stage.is_dark, stage.down_with) == (RunState.DONE, True, [])
    assert "disarm" in stage.manager


def test_ha_is_disarmed_without_a_dead_node(stage: SiteStage) -> None:
    stage.cluster.die("pve03")

    assert run(stage, DisarmHa()).state is RunState.DONE


def test_ha_is_not_disarmed_before_it_has_recovered_the_guests_of_a_dead_node(stage: SiteStage) -> None:
    stage.cluster.die("pve02")

    assert plan(stage, DisarmHa()).refusals == ("ha/disarm: HA has not recovered vm:103 from offline node pve02 yet",)


def test_a_drained_node_does_not_block_a_shutdown(stage: SiteStage) -> None:
    stage.cluster.maintenance("pve03")

    assert plan(stage, DisarmHa()).refusals == ()
    assert run(stage, SHUTDOWN).state is RunState.DONE


def test_ha_is_not_disarmed_while_a_resource_has_not_left_a_node_in_maintenance(stage: SiteStage) -> None:
    stage.cluster.maintenance("pve02", drained=False)

    (refusal,) = plan(stage, DisarmHa()).refusals
    assert "vm:103 has not left pve02" in refusal
