"""Arming HA does not start a guest that was set to ``ignored`` while HA was disarmed."""

from __future__ import annotations

from pathlib import Path

import pytest

from lab.pve.ha.crm import Manager
from pvefleet.engine import planning, runs
from pvefleet.engine.reports.runs import RunState
from pvefleet.features.cluster_power.start_cluster import StartCluster
from pvefleet.features.ha.disarm import ArmHa
from tests.support.in_memory.stage import Stage
from tests.support.plans import facts_for
from tests.support.scenarios.disarmed_ha import ARM, RUN, stage_with_armed_ha
from tests.support.site_stage import disarm

pytestmark = pytest.mark.slow


def ignored_while_disarmed(directory: Path, status: str) -> Stage:
    stage = stage_with_armed_ha(directory)
    disarm(stage, "ignore")
    stage.world["pve02"].vms[100] = status
    stage.run("pve01", "ha-manager set vm:100 --state ignored")
    stage.commands_run.clear()
    return stage


def record_requests(monkeypatch: pytest.MonkeyPatch) -> set[str]:
    """Collect the states of VM 100 that an armed CRM publishes. A real LRM acts on each of them at once."""
    states, run_round = set(), Manager.round

    def recording_round(manager, inputs):
        run_round(manager, inputs)
        if not manager.disarm and "vm:100" in manager.services:
            states.add(manager.services["vm:100"]["state"])

    monkeypatch.setattr(Manager, "round", recording_round)
    return states


def run(stage: Stage, procedure) -> RunState:
    context = stage.process("operator").run_context()
    return runs.start(planning.plan(procedure, facts_for(procedure, context), ()), context, RUN).state


def test_native_arm_command_asks_the_lrm_to_start_an_ignored_guest(tmp_path: Path, monkeypatch) -> None:
    stage, requests = ignored_while_disarmed(tmp_path, "stopped"), record_requests(monkeypatch)

    stage.run("pve01", ARM)
    stage.advance_time(60)

    assert requests == {"started"}


@pytest.mark.parametrize("procedure", [ArmHa(), StartCluster(ran=())], ids=lambda procedure: procedure.name)
def test_arming_keeps_an_ignored_guest_stopped_and_ignored(tmp_path: Path, monkeypatch, procedure) -> None:
    stage, requests = ignored_while_disarmed(tmp_path, "stopped"), record_requests(monkeypatch)

    assert run(stage, procedure) is RunState.DONE
    stage.advance_time(60)

    assert requests <= {"request_stop", "stopped"}
    assert "state ignored" in stage.world.ha.resources
    assert stage.world.running_on == {}


def test_arming_does_not_stop_an_ignored_guest_that_is_running(tmp_path: Path) -> None:
    stage = ignored_while_disarmed(tmp_path, "running")

    assert run(stage, ArmHa()) is RunState.DONE

    assert (stage.commands(), stage.world.running_on) == ([ARM], {100: "pve02"})
