"""Test ``cluster.qdevice-setup`` and ``cluster.qdevice-remove`` on an in-memory cluster, including resume and undo."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from pvefleet.engine import planning, runs
from pvefleet.engine.reports.runs import RunReport, RunState
from pvefleet.engine.steps import Step
from pvefleet.features.membership.qdevice import RemoveQdevice, SetUpQdevice
from tests.support.in_memory.process import Killed, Process
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.state.qdevice import QNETD_HOST
from tests.support.interrupted_runs import release_stray_leases, resume_open_run
from tests.support.kill_points import KillPoints
from tests.support.plans import facts_for
from tests.support.qdevice_stage import make_qdevice_stage

RUN = "20261121-032104-0001"
SET_UP, REMOVE = SetUpQdevice(QNETD_HOST), RemoveQdevice(QNETD_HOST)


def planned(process: Process, procedure: Any) -> planning.Planned:
    return planning.plan(procedure, facts_for(procedure, process.run_context()), ())


def start(process: Process, procedure: Any) -> RunReport:
    plan = planned(process, procedure)
    assert plan.report.refusals == ()
    return runs.start(plan, process.run_context(), RUN)


def phases(report: RunReport | None) -> dict[str, str]:
    assert report is not None
    return {step.id: step.phase for step in report.steps}


def qdevice_votes(stage: Stage) -> bool:
    return stage.world.device is not None and not stage.world.device.states


def has_no_qdevice(stage: Stage) -> bool:
    """Return whether the QDevice is unconfigured, and no node has its service running or its files left."""
    sides = stage.world.qnetd_facts().sides
    return stage.world.device is None and not any(side.leftovers or side.runs for side in sides)


@pytest.mark.slow
def test_qdevice_setup_runs_on_a_node_that_can_log_in_to_the_qnetd_server(tmp_path: Path) -> None:
    stage = make_qdevice_stage(tmp_path, login_denied={"pve01"})

    report = start(stage.process("one"), SET_UP)

    assert report.state is RunState.DONE, report.steps
    assert phases(report) == {"qdevice/setup": "done"}
    assert [call for call in stage.commands_run if call[1].startswith("pvecm")] == [
        ("pve02", f"pvecm qdevice setup {QNETD_HOST}")
    ]
    assert qdevice_votes(stage)
    assert planned(stage.process("two"), SET_UP).report.steps == (), "the QDevice already works"


@pytest.mark.slow
def test_qdevice_setup_installs_missing_packages_on_the_nodes_and_the_server(tmp_path: Path) -> None:
    stage = make_qdevice_stage(tmp_path, lacking={"pve02"})
    stage.world.qnetd = replace(stage.world.qnetd, installed=False, runs=False)

    report = start(stage.process("one"), replace(SET_UP, install=True))

    assert report.state is RunState.DONE, report.steps
    assert phases(report) == {"qdevice/install": "done", "qdevice/setup": "done"}
    assert qdevice_votes(stage)


@pytest.mark.slow
def test_qdevice_setup_first_cleans_up_the_leftovers_of_an_earlier_setup(tmp_path: Path) -> None:
    stage = make_qdevice_stage(tmp_path)
    for node in stage.world.nodes.values():
        node.has_qdevice_keys = True

    report = start(stage.process("one"), SET_UP)

    assert report.state is RunState.DONE, report.steps
    assert phases(report) == {"qdevice/clean": "done", "qdevice/setup": "done"}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("fails", "why"), [("keys", "failed: exit code 255"), ("votes", "the QDevice is not connected on pve01, pve02")]
)
def test_failed_qdevice_setup_reports_the_cause_and_succeeds_on_resume(tmp_path: Path, fails: str, why: str) -> None:
    stage = make_qdevice_stage(tmp_path, fails=fails)

    report = start(stage.process("one"), SET_UP)

    assert report.state is RunState.STUCK
    assert why in report.steps[-1].why
    resumed = resume_open_run(stage.process("two"), SetUpQdevice)
    assert resumed is not None
    assert resumed.state is RunState.DONE, resumed.steps
    assert qdevice_votes(stage)


@pytest.mark.slow
def test_undo_of_a_failed_qdevice_setup_removes_the_qdevice_from_all_nodes(tmp_path: Path) -> None:
    stage = make_qdevice_stage(tmp_path, fails="votes")
    start(stage.process("one"), SET_UP)

    report = resume_open_run(stage.process("two"), SetUpQdevice, runs.undo)

    assert report is not None
    assert report.state is RunState.UNDONE, report.steps
    assert has_no_qdevice(stage)


def test_qdevice_remove_leaves_the_qnetd_server_running(tmp_path: Path) -> None:
    stage = make_qdevice_stage(tmp_path, device=True)

    report = start(stage.process("one"), REMOVE)

    assert report.state is RunState.DONE, report.steps
    assert phases(report) == {"qdevice/remove": "done"}
    assert has_no_qdevice(stage)
    assert stage.world.qnetd.runs
    assert planned(stage.process("two"), REMOVE).report.steps == (), "there is nothing left to remove"


def test_qdevice_remove_with_purge_host_uninstalls_an_unused_qnetd(tmp_path: Path) -> None:
    stage = make_qdevice_stage(tmp_path, device=True)
    stage.world.qnetd = replace(stage.world.qnetd, signed=("lab",))

    report = start(stage.process("one"), replace(REMOVE, purge_host=True))

    assert report.state is RunState.DONE, report.steps
    assert not stage.world.qnetd.installed


@pytest.mark.slow
def test_qdevice_remove_keeps_qnetd_when_another_cluster_starts_using_it_during_the_run(tmp_path: Path) -> None:
    stage = make_qdevice_stage(tmp_path, device=True)

    def add_other_cluster(_kill_point: int) -> None:
        if stage.world.device is None:
            stage.world.qnetd = replace(stage.world.qnetd, signed=("other",))

    report = start(stage.process("one", on_kill_point=add_other_cluster), replace(REMOVE, purge_host=True))

    assert report.state is RunState.STOPPED
    assert report.steps[-1].why == f"QNetd server {QNETD_HOST} is still used by other"
    assert stage.world.qnetd.runs
    undone = resume_open_run(stage.process("two"), RemoveQdevice, runs.undo)
    assert undone is not None
    assert undone.state is RunState.UNDONE, undone.steps
    assert qdevice_votes(stage)


def stop_corosync_on_pve02(stage: Stage) -> None:
    stage.world["pve02"].corosync = "stopped"


def isolate_pve02(stage: Stage) -> None:
    stage.world["pve02"].partition = 1


def change_conf_on_pve02(stage: Stage) -> None:
    stage.world["pve02"].local_conf = stage.world.generate_conf(2)


def with_running_task(task: str) -> Callable[[Stage], object]:
    listing = (0, f"task {task}\nunit active\nsaid \n", "")
    return lambda stage: stage.world["pve01"].overrides.update({"detached-tasks": listing})


def sign_other_cluster(stage: Stage) -> None:
    stage.world.qnetd = replace(stage.world.qnetd, signed=("other",))


INSTALL, PURGE = replace(SET_UP, install=True), replace(REMOVE, purge_host=True)

GATES: list[tuple[Any, str, str, Callable[[Stage], object]]] = [
    (INSTALL, "qdevice/clean", "is_whole_cluster_online", stop_corosync_on_pve02),
    (INSTALL, "qdevice/clean", "is_not_running", with_running_task("qdevice")),
    (INSTALL, "qdevice/install", "is_not_running", with_running_task("corosync-qdevice")),
    (INSTALL, "qdevice/setup", "all_nodes_are_members", isolate_pve02),
    (INSTALL, "qdevice/setup", "all_run_same_config", change_conf_on_pve02),
    (INSTALL, "qdevice/setup", "is_not_running", with_running_task("qdevice")),
    (PURGE, "qdevice/remove", "is_whole_cluster_online", stop_corosync_on_pve02),
    (PURGE, "qdevice/clean", "is_whole_cluster_online", stop_corosync_on_pve02),
    (PURGE, "qdevice/clean", "is_not_running", with_running_task("qdevice")),
    (PURGE, "qdevice/purge", "qnetd_is_unused", sign_other_cluster),
    (PURGE, "qdevice/purge", "is_not_running", with_running_task("corosync-qnetd")),
]


def name_of(check: Any) -> str:
    return str(check.keywords.get("check", check.func).__name__ if isinstance(check, partial) else check.__name__)


def steps_of(directory: Path, procedure: Any) -> tuple[Stage, dict[str, Step]]:
    setting_up = procedure is INSTALL
    stage = make_qdevice_stage(directory, device=not setting_up, lacking={"pve01"} if setting_up else set())
    (lane,) = planned(stage.process("one"), procedure).lanes
    return stage, {step.id: step for step in lane.steps}


@pytest.mark.slow
def test_each_qdevice_gate_has_a_fault_that_no_other_gate_of_its_step_detects(tmp_path: Path) -> None:
    for procedure in (INSTALL, PURGE):
        _, steps = steps_of(tmp_path / procedure.name, procedure)
        wanted = {(step.id, name_of(check)) for step in steps.values() for check in step.gate}
        assert wanted == {(step, gate) for case_procedure, step, gate, _ in GATES if case_procedure is procedure}
    for number, (procedure, step, gate, violate_gate) in enumerate(GATES):
        stage, steps = steps_of(tmp_path / str(number), procedure)
        violate_gate(stage)
        facts = facts_for(procedure, stage.process("one").run_context())
        refusing = [name_of(check) for check in steps[step].gate if not check(facts).met]
        assert refusing == [gate], step


def sweep(directory: Path, procedure: Any, is_finished: Callable[[Stage], bool], *, device: bool) -> None:
    """Kill the procedure at each kill point, and resume it from another workstation."""
    points = KillPoints(make_qdevice_stage(directory / "calm", device=device))
    start(points.process, procedure)
    for kill_point in points.each():
        stage = make_qdevice_stage(directory / f"killed-{kill_point}", device=device)
        with pytest.raises(Killed):
            start(stage.process("one", kill_at=kill_point), procedure)
        report = resume_open_run(stage.process("two"), type(procedure))
        if report is None:
            release_stray_leases(stage.process("two"))
            report = start(stage.process("three"), procedure) if not is_finished(stage) else None
        assert report is None or report.state is RunState.DONE, (kill_point, report.steps)
        assert is_finished(stage), kill_point


@pytest.mark.sweep
def test_resumed_qdevice_setup_completes_at_every_kill_point(tmp_path: Path) -> None:
    sweep(tmp_path, SET_UP, qdevice_votes, device=False)


@pytest.mark.sweep
def test_resumed_qdevice_removal_completes_at_every_kill_point(tmp_path: Path) -> None:
    sweep(tmp_path, REMOVE, has_no_qdevice, device=True)
