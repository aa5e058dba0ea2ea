"""Tests for ha.disarm and ha.arm before Proxmox VE 9.2, which stop and start the HA services in order."""

from __future__ import annotations

import subprocess
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from pvefleet.engine import planning, runs
from pvefleet.engine.reports.runs import RunReport, RunState
from pvefleet.engine.steps import Step
from pvefleet.facts.pve.ha import HA
from pvefleet.features.ha import systemd_services
from pvefleet.features.ha.disarm import ArmHa, DisarmHa
from tests.support import interrupted_runs, kill_sweep
from tests.support.gates import check_name
from tests.support.in_memory.node import CRM, LRM
from tests.support.in_memory.process import Process
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World
from tests.support.plans import facts_for
from tests.support.stopped_ha_stage import make_stopped_ha_stage

SAVED_STATES = "ha/pvefleet-states"
RUN = "20261121-032104-0001"
NODES = ("pve02", "pve03", "pve01")
"""The nodes in the order in which their services are stopped. The CRM master comes last."""


def unit_states(stage: Stage) -> set[str]:
    return {stage.world.unit_state(name, unit) for name in NODES for unit in (CRM, LRM)}


def disabled_units(stage: Stage) -> list[set[str]]:
    return [node.disabled_units for node in stage.world.nodes.values()]


def has_saved_states(stage: Stage) -> bool:
    return SAVED_STATES in stage.world.shared.files


def planned(process: Process, procedure: Any) -> planning.Planned:
    return planning.plan(procedure, facts_for(procedure, process.run_context()), ())


def run(stage: Stage, procedure: Any, process: Process | None = None, number: int = 1) -> RunReport:
    process = process or stage.process(f"one-{number}")
    plan = planned(process, procedure)
    assert plan.report.refusals == ()
    return runs.start(plan, process.run_context(), f"{RUN[:-1]}{number}")


def disarmed_stage(directory: Path) -> Stage:
    stage = make_stopped_ha_stage(directory)
    assert run(stage, DisarmHa()).state is RunState.DONE
    return stage


def is_disarmed(stage: Stage) -> bool:
    return unit_states(stage) == {"inactive"} and not stage.world.armed and disabled_units(stage) == [{CRM, LRM}] * 3


def is_armed(stage: Stage) -> bool:
    return unit_states(stage) == {"active"} and "pve02" in stage.world.armed and not any(disabled_units(stage))


@pytest.mark.slow
def test_disarm_before_9_2_stops_the_lrms_first_and_the_crm_master_last(tmp_path: Path) -> None:
    stage = disarmed_stage(tmp_path / "stage")

    assert is_disarmed(stage)
    assert stage.commands_run == [
        *((node, f"systemctl stop --no-block {LRM}") for node in NODES),
        *((node, f"systemctl disable --now {LRM}") for node in NODES),
        *((node, f"systemctl disable --now {CRM}") for node in NODES),
    ]
    assert planned(stage.process("two"), DisarmHa()).report.steps == ()


@pytest.mark.slow
def test_arm_before_9_2_starts_the_ha_services_in_reverse_order(tmp_path: Path) -> None:
    stage = disarmed_stage(tmp_path / "stage")
    stage.commands_run.clear()

    assert run(stage, ArmHa(), number=2).state is RunState.DONE

    assert is_armed(stage)
    reversed_nodes = NODES[::-1]
    assert stage.commands_run == [
        (node, f"systemctl enable --now {unit}") for unit in (CRM, LRM) for node in reversed_nodes
    ]
    assert planned(stage.process("three"), ArmHa()).report.steps == ()


@pytest.mark.parametrize("mode", ["freeze", "ignore"])
def test_the_disarm_plan_before_9_2_states_that_the_lrm_and_crm_are_stopped(tmp_path: Path, mode: str) -> None:
    report = planned(make_stopped_ha_stage(tmp_path / "stage").process("one"), DisarmHa(mode)).report
    assert (
        report.summary == "disarm HA by stopping the LRM and CRM on 3 nodes; guests keep running without HA protection"
    )


def test_disarm_uses_the_crm_command_only_if_no_node_is_older_than_9_2(tmp_path: Path) -> None:
    stage = make_stopped_ha_stage(tmp_path / "stage", version="9.2.11")
    (step,) = planned(stage.process("one"), DisarmHa()).report.steps
    assert step.commands == ("pve01: ha-manager crm-command disarm-ha freeze",)

    stage.world["pve03"].version = "8.4.14"
    (step,) = planned(stage.process("one"), DisarmHa()).report.steps
    assert len(step.commands) == 9


@pytest.mark.slow
def test_ha_disarmed_by_stopping_services_can_be_armed_after_an_upgrade_to_9_2(tmp_path: Path) -> None:
    stage = disarmed_stage(tmp_path / "stage")
    for node in stage.world.nodes.values():
        node.version = "9.2.11"

    assert run(stage, ArmHa(), number=2).state is RunState.DONE
    assert is_armed(stage)


@pytest.mark.slow
def test_ha_services_stay_stopped_on_a_node_that_reboots_while_ha_is_disarmed(tmp_path: Path) -> None:
    stage = disarmed_stage(tmp_path / "stage")
    stage.power_off("pve02")
    stage.power_on("pve02")
    stage.advance_time(60)
    assert is_disarmed(stage)


FAULTS: dict[str, tuple[Callable[[World], object], str]] = {
    "dead": (lambda model: model.die("pve02"), "HA has not recovered vm:100 from offline node pve02 yet"),
    "cut off": (
        lambda model: setattr(model["pve03"], "partition", 2),
        "the corosync membership of pve01 does not include pve03",
    ),
    "moving": (
        lambda model: model.ha.manager["service_status"]["vm:100"].update(state="migrate", target="pve03"),
        "HA resource vm:100 is still in state migrate",
    ),
    "order": (
        lambda model: setattr(model.ha, "commands", "migrate vm:100 pve03\n"),
        "the CRM has not processed this queued command yet: migrate vm:100 pve03",
    ),
    "no manager": (
        lambda model: setattr(model.ha, "manager_age", 300),
        "the HA manager (CRM) is not updating its status",
    ),
    "maintenance": (
        lambda model: model.maintenance("pve02", drained=False),
        "HA resource vm:100 has not left pve02, which is in maintenance mode",
    ),
    "silent": (
        lambda model: model.ha.lrm_ages.update(pve03=50),
        "the HA LRM on pve03 has not updated its status for 50 s",
    ),
}


@pytest.mark.parametrize("fault", FAULTS)
def test_disarm_before_9_2_is_refused_when_stopping_the_services_could_fence_a_node(tmp_path: Path, fault: str) -> None:
    stage = make_stopped_ha_stage(tmp_path / "stage")
    inject_fault, why = FAULTS[fault]
    inject_fault(stage.world)
    assert planned(stage.process("one"), DisarmHa()).report.refusals == (f"ha/disarm: {why}",)


def test_each_disarm_gate_check_is_the_only_one_that_detects_its_fault(tmp_path: Path) -> None:
    """Without that check, the plan would not be refused."""
    fault_by_check = {
        "all_nodes_are_members": "cut off",
        "can_stop_ha_services": "order",
        "no_resource_must_move": "maintenance",
    }
    for gate, fault in fault_by_check.items():
        stage = make_stopped_ha_stage(tmp_path / gate)
        FAULTS[fault][0](stage.world)
        plan = planned(stage.process("one"), DisarmHa())
        (step,) = (step for lane in plan.lanes for step in lane.steps)
        failed_checks = [check_name(check) for check in step.gate if not check(plan.facts).met]
        assert failed_checks == [gate]


@pytest.mark.slow
def test_an_lrm_that_does_not_stop_keeps_the_crm_running_and_undo_arms_ha_again(tmp_path: Path) -> None:
    stage = make_stopped_ha_stage(tmp_path / "stage")
    stuck = stage.on(
        f"^systemctl (stop|disable) .*{LRM}",
        lambda call: call.node.units.update({LRM: "deactivating"}) or "",
        node="pve02",
    )
    # The script that stops a CRM is tested separately. This hook refuses in the same way.
    stage.fail(f"^systemctl disable --now {CRM}")
    report = run(stage, DisarmHa())

    assert report.state is RunState.STUCK
    assert "pve-ha-lrm on pve02 is deactivating" in report.steps[0].why
    assert "ha-manager set SID --state ignored" in report.next[0]
    assert stage.world.is_active("pve01", CRM)

    stuck.remove()
    stage.ha.stop_lrm("pve02", "restart")
    stage.advance_time(30)
    undone = interrupted_runs.resume_open_run(stage.process("two"), DisarmHa, runs.undo)
    assert undone is not None
    assert undone.state is RunState.UNDONE
    assert is_armed(stage)


@pytest.mark.parametrize(("renewed", "stops"), [(None, True), (False, True), (True, False)])
def test_the_crm_stop_script_proceeds_only_if_no_lrm_renews_its_lock(
    tmp_path: Path, renewed: bool | None, stops: bool
) -> None:
    """*renewed* is None for no lock, False for a lock left by a dead node, and True for the lock of an active LRM."""
    lock, systemctl_log = tmp_path / "ha_agent_pve02_lock", tmp_path / "asked"
    if renewed is not None:
        lock.mkdir()
    shims = tmp_path / "bin"
    shims.mkdir()
    # An active LRM renews its lock while the script sleeps between its two checks.
    (shims / "sleep").write_text(f"#!/bin/sh\n{f'touch -d 2030-01-01 {lock}' if renewed else ''}\n")
    (shims / "systemctl").write_text(f'#!/bin/sh\necho "$*" >>{systemctl_log}\n')
    for shim in shims.iterdir():
        shim.chmod(0o755)
    command = systemd_services.stop_commands(("pve01",))[-1]
    argv = [argument.replace("/etc/pve/priv/lock", str(tmp_path)) for argument in command.argv]

    result = subprocess.run(argv, env={"PATH": f"{shims}:/usr/bin:/bin"}, capture_output=True, text=True, check=False)

    assert (result.returncode == 0, systemctl_log.exists()) == (stops, stops), result
    if not stops:
        assert result.stdout == "cannot stop the CRM: an LRM is still active and holds ha_agent_pve02_lock\n"


def requested_states(stage: Stage) -> list[str]:
    """Return the requested states of the HA resources."""
    return [line.split()[1] for line in stage.world.ha.resources.splitlines() if line.startswith("\tstate")]


def with_stopped_resource(directory: Path) -> Stage:
    """Return an in-memory cluster that also has the HA resource vm:101, with the requested state stopped."""
    stage = make_stopped_ha_stage(directory)
    stage.world.add("vm:101", "pve03", state="stopped", wanted="stopped", running=False)
    return stage


@pytest.mark.slow
def test_disarm_in_ignore_mode_before_9_2_ignores_resources_until_arm_restores_their_states(tmp_path: Path) -> None:
    stage = with_stopped_resource(tmp_path / "stage")

    assert run(stage, DisarmHa("ignore")).state is RunState.DONE
    assert (is_disarmed(stage), requested_states(stage), has_saved_states(stage)) == (
        True,
        ["ignored", "ignored"],
        True,
    )

    # The saved states also list vm:102, as if the operator had removed it from HA in the meantime.
    stage.world.shared.files[SAVED_STATES] = "vm:100 started\nvm:101 stopped\nvm:102 started\n"
    assert run(stage, ArmHa(), number=2).state is RunState.DONE
    stage.advance_time(30)
    assert (is_armed(stage), requested_states(stage), has_saved_states(stage)) == (True, ["started", "stopped"], False)


@pytest.mark.sweep
@pytest.mark.parametrize("outcome", ["resumed", "undone"])
def test_disarm_in_ignore_mode_before_9_2_can_be_resumed_or_undone_from_every_kill_point(
    tmp_path: Path, outcome: str
) -> None:
    action = {"resumed": runs.resume, "undone": runs.undo}[outcome]

    def check(stage: Stage, kill_point: int) -> None:
        report = interrupted_runs.resume_open_run(
            stage.process("two"), DisarmHa, action, sweep=f"ignoring before 9.2 {outcome}"
        )
        assert report is None or str(report.state) == ("done" if outcome == "resumed" else outcome), (
            kill_point,
            report,
        )
        if report is not None:
            states = ["ignored", "ignored"] if outcome == "resumed" else ["started", "stopped"]
            assert requested_states(stage) == states, kill_point
            stage.advance_time(30)
            assert is_disarmed(stage) if outcome == "resumed" else is_armed(stage), kill_point

    kill_sweep.sweep(
        tmp_path, with_stopped_resource, lambda process: run(process.stage, DisarmHa("ignore"), process), check
    )


@pytest.mark.sweep
@pytest.mark.parametrize("outcome", ["resumed", "undone", "cleaned"])
def test_disarm_before_9_2_can_be_resumed_undone_or_cleaned_from_every_kill_point(tmp_path: Path, outcome: str) -> None:
    action = {"resumed": runs.resume, "undone": runs.undo, "cleaned": runs.clean}[outcome]

    def check(stage: Stage, kill_point: int) -> None:
        report = interrupted_runs.resume_open_run(stage.process("two"), DisarmHa, action, sweep=f"before 9.2 {outcome}")
        assert report is None or str(report.state) == ("done" if outcome == "resumed" else outcome), (
            kill_point,
            report,
        )
        if report is not None:
            stage.advance_time(30)
            assert is_disarmed(stage) if outcome == "resumed" else is_armed(stage), kill_point

    kill_sweep.sweep(tmp_path, make_stopped_ha_stage, lambda process: run(process.stage, DisarmHa(), process), check)


@pytest.mark.sweep
def test_arm_before_9_2_can_be_resumed_from_every_kill_point(tmp_path: Path) -> None:
    def check(stage: Stage, kill_point: int) -> None:
        report = interrupted_runs.resume_open_run(stage.process("two"), ArmHa, sweep="before 9.2 resumed")
        assert report is None or report.state is RunState.DONE, (kill_point, report)
        assert report is None or is_armed(stage), kill_point

    kill_sweep.sweep(tmp_path, disarmed_stage, lambda process: run(process.stage, ArmHa(), process, 2), check)


@pytest.mark.slow
def test_arm_by_another_operator_lists_the_crm_commands_queued_while_ha_was_disarmed(tmp_path: Path) -> None:
    stage = disarmed_stage(tmp_path / "stage")
    stage.world.ha.commands = "stop vm:100 60\n"

    plan = planned(stage.process("two"), ArmHa())

    assert plan.report.summary == "arm HA; the CRM then runs its queued commands: stop vm:100 60"
    assert run(stage, ArmHa(), number=2).state is RunState.DONE


@pytest.mark.slow
def test_arm_before_9_2_is_refused_while_a_node_is_isolated(tmp_path: Path) -> None:
    stage = disarmed_stage(tmp_path / "stage")
    stage.world["pve03"].partition = 2
    assert planned(stage.process("two"), ArmHa()).report.refusals == (
        "ha/arm: pve03 is not confirmed down: it was not checked for signs of life",
    )


def test_failed_ha_services_do_not_count_as_disarmed_but_a_cleanly_stopped_lrm_does(tmp_path: Path) -> None:
    stage = make_stopped_ha_stage(tmp_path / "stage")
    for name in stage.world.nodes:
        stage.world[name].units |= {LRM: "failed", CRM: "failed"}
    assert not systemd_services.are_ha_services_stopped(stage.world.facts(HA)).met
    assert planned(stage.process("one"), ArmHa()).report.idle == "HA is already armed"

    stage.world["pve02"].units[LRM], stage.world.ha.lrm_statuses["pve02"]["mode"] = "inactive", "restart"
    assert len(planned(stage.process("one"), ArmHa()).report.steps) == 1


def test_ha_services_in_an_unknown_state_count_as_neither_stopped_nor_safe_to_stop() -> None:
    model = World()
    model["pve02"].overrides["unit-states"] = (124, "", "")
    facts = model.facts(HA)
    why = "the state of the HA services on pve02 is unknown"
    assert (systemd_services.are_ha_services_stopped(facts).why, systemd_services.can_stop_ha_services(facts).why) == (
        why,
        why,
    )


def test_disarming_by_crm_command_and_by_stopping_services_use_the_same_step_ids(tmp_path: Path) -> None:
    """A run that an earlier pvefleet version started on a cluster with the disarm-ha command must remain resumable."""
    plan = planned(make_stopped_ha_stage(tmp_path / "stage").process("one"), DisarmHa())
    (lane,) = DisarmHa().lanes(replace(plan.premise, service_nodes=()))
    steps: list[Step] = [*lane.steps, *plan.lanes[0].steps]
    assert {(step.id, step.undo.id if step.undo else "") for step in steps} == {("ha/disarm", "ha/arm")}
