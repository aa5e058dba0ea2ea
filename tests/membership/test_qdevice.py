"""cluster.qdevice-setup and -remove in memory: packages, leftovers, a half-done setup, killed at any moment."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from pvefleet.cluster.run import RunReport, RunState
from pvefleet.engine import planning, runs
from pvefleet.engine.procedure import Step
from pvefleet.membership.qdevice import RemoveQdevice, SetUpQdevice
from tests.support.kill_points import KillPoints
from tests.support.qdevice_stage import HOST, QdeviceStage, staged
from tests.support.stage import Killed, Process
from tests.support.takeover import give_up_stray_leases, take_up

RUN = "20261121-032104-0001"
SET_UP, REMOVE = SetUpQdevice(HOST), RemoveQdevice(HOST)


def planned(process: Process, procedure: Any) -> planning.Planned:
    return planning.plan(procedure, process.site().observe(procedure.reads), ())


def start(process: Process, procedure: Any) -> RunReport:
    plan = planned(process, procedure)
    assert plan.report.refusals == ()
    return runs.start(plan, process.site(), RUN)


def phases(report: RunReport | None) -> dict[str, str]:
    assert report is not None
    return {step.id: step.phase for step in report.steps}


def votes(stage: QdeviceStage) -> bool:
    return stage.world.device is not None and not stage.world.device.states


def bare(stage: QdeviceStage) -> bool:
    """Has no node anything of a QDevice?"""
    sides = stage.qnetd().sides
    return stage.world.device is None and not any(side.leftovers or side.runs for side in sides)


def test_a_qdevice_is_set_up_by_a_node_that_can_log_in_to_the_server(tmp_path: Path) -> None:
    stage = staged(tmp_path, strangers_to={"pve01"})

    report = start(stage.process("one"), SET_UP)

    assert report.state is RunState.DONE, report.steps
    assert phases(report) == {"qdevice/setup": "done"}
    assert [one for one in stage.asked if one[1].startswith("run")] == [("pve02", f"run pvecm qdevice setup {HOST}")]
    assert votes(stage)
    assert planned(stage.process("two"), SET_UP).report.steps == (), "it works already"


def test_missing_packages_are_installed_on_the_nodes_and_on_the_server(tmp_path: Path) -> None:
    stage = staged(tmp_path, lacking={"pve02"})
    stage.server = replace(stage.server, installed=False, runs=False)

    report = start(stage.process("one"), replace(SET_UP, install=True))

    assert report.state is RunState.DONE, report.steps
    assert phases(report) == {"qdevice/install": "done", "qdevice/setup": "done"}
    assert votes(stage)


def test_what_an_earlier_setup_has_left_goes_first(tmp_path: Path) -> None:
    stage = staged(tmp_path)
    stage.give_keys()

    report = start(stage.process("one"), SET_UP)

    assert report.state is RunState.DONE, report.steps
    assert phases(report) == {"qdevice/clean": "done", "qdevice/setup": "done"}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("fails", "why"), [("keys", "failed: exit code 255"), ("votes", "the QDevice is not connected on pve01, pve02")]
)
def test_a_setup_that_comes_to_nothing_is_stuck_and_resumed_from_scratch(tmp_path: Path, fails: str, why: str) -> None:
    stage = staged(tmp_path, fails=fails)

    report = start(stage.process("one"), SET_UP)

    assert report.state is RunState.STUCK
    assert why in report.steps[-1].why
    again = take_up(stage.process("two"), SetUpQdevice)
    assert again is not None
    assert again.state is RunState.DONE, again.steps
    assert votes(stage)


@pytest.mark.slow
def test_a_setup_is_taken_back(tmp_path: Path) -> None:
    stage = staged(tmp_path, fails="votes")
    start(stage.process("one"), SET_UP)

    report = take_up(stage.process("two"), SetUpQdevice, runs.undo)

    assert report is not None
    assert report.state is RunState.UNDONE, report.steps
    assert bare(stage)


def test_a_qdevice_is_removed_and_its_server_stays(tmp_path: Path) -> None:
    stage = staged(tmp_path, device=True)

    report = start(stage.process("one"), REMOVE)

    assert report.state is RunState.DONE, report.steps
    assert phases(report) == {"qdevice/remove": "done"}
    assert bare(stage)
    assert stage.server.runs
    assert planned(stage.process("two"), REMOVE).report.steps == (), "there is nothing left to remove"


def test_the_service_that_nobody_uses_any_more_is_removed_when_asked(tmp_path: Path) -> None:
    stage = staged(tmp_path, device=True)
    stage.server = replace(stage.server, signed=("lab",))

    report = start(stage.process("one"), replace(REMOVE, purge_host=True))

    assert report.state is RunState.DONE, report.steps
    assert not stage.server.installed


def test_the_service_stays_where_somebody_begins_to_use_it_meanwhile(tmp_path: Path) -> None:
    stage = staged(tmp_path, device=True)

    def another(_moment: int) -> None:
        if stage.world.device is None:
            stage.server = replace(stage.server, signed=("other",))

    report = start(stage.process("one", at_moment=another), replace(REMOVE, purge_host=True))

    assert report.state is RunState.STOPPED
    assert report.steps[-1].why == f"QNetd server {HOST} is still used by other"
    assert stage.server.runs
    back = take_up(stage.process("two"), RemoveQdevice, runs.undo)
    assert back is not None
    assert back.state is RunState.UNDONE, back.steps
    assert votes(stage)


def loses_a_member(stage: QdeviceStage) -> None:
    stage.world["pve02"].corosync = "stopped"


def has_another_conf(stage: QdeviceStage) -> None:
    stage.own("pve02").write_text(stage.world._conf(2))
    stage.mirror(())


def works_at(task: str) -> Callable[[QdeviceStage], object]:
    return lambda stage: stage.begin("pve01", task)


def serves_another(stage: QdeviceStage) -> None:
    stage.server = replace(stage.server, signed=("other",))


INSTALL, PURGE = replace(SET_UP, install=True), replace(REMOVE, purge_host=True)

GATES: list[tuple[Any, str, str, Callable[[QdeviceStage], object]]] = [
    (INSTALL, "qdevice/clean", "is_whole_cluster_online", loses_a_member),
    (INSTALL, "qdevice/clean", "is_not_running", works_at("qdevice")),
    (INSTALL, "qdevice/install", "is_not_running", works_at("corosync-qdevice")),
    (INSTALL, "qdevice/setup", "all_nodes_are_members", loses_a_member),
    (INSTALL, "qdevice/setup", "all_run_same_config", has_another_conf),
    (INSTALL, "qdevice/setup", "is_not_running", works_at("qdevice")),
    (PURGE, "qdevice/remove", "is_whole_cluster_online", loses_a_member),
    (PURGE, "qdevice/clean", "is_whole_cluster_online", loses_a_member),
    (PURGE, "qdevice/clean", "is_not_running", works_at("qdevice")),
    (PURGE, "qdevice/purge", "qnetd_is_unused", serves_another),
    (PURGE, "qdevice/purge", "is_not_running", works_at("corosync-qnetd")),
]


def name_of(check: Any) -> str:
    return str(check.keywords.get("check", check.func).__name__ if isinstance(check, partial) else check.__name__)


def steps_of(folder: Path, procedure: Any) -> tuple[QdeviceStage, dict[str, Step]]:
    setting_up = procedure is INSTALL
    stage = staged(folder, device=not setting_up, lacking={"pve01"} if setting_up else set())
    (lane,) = planned(stage.process("one"), procedure).lanes
    return stage, {step.id: step for step in lane.steps}


def test_each_gate_is_the_only_one_that_sees_what_it_is_for(tmp_path: Path) -> None:
    for procedure in (INSTALL, PURGE):
        _, steps = steps_of(tmp_path / procedure.name, procedure)
        wanted = {(step.id, name_of(check)) for step in steps.values() for check in step.gate}
        assert wanted == {(step, gate) for one, step, gate, _ in GATES if one is procedure}
    for number, (procedure, step, gate, breaks) in enumerate(GATES):
        stage, steps = steps_of(tmp_path / str(number), procedure)
        breaks(stage)
        facts = stage.process("one").site().observe(procedure.reads)
        refusing = [name_of(check) for check in steps[step].gate if not check(facts).met]
        assert refusing == [gate], step


def sweep(folder: Path, procedure: Any, ends: Callable[[QdeviceStage], bool], *, device: bool) -> None:
    """Kill it at moments, and have another machine take it up."""
    points = KillPoints(staged(folder / "calm", device=device))
    start(points.process, procedure)
    for moment in points.each():
        stage = staged(folder / f"killed-{moment}", device=device)
        with pytest.raises(Killed):
            start(stage.process("one", kill_at=moment), procedure)
        report = take_up(stage.process("two"), type(procedure))
        if report is None:
            give_up_stray_leases(stage.process("two"))
            report = start(stage.process("three"), procedure) if not ends(stage) else None
        assert report is None or report.state is RunState.DONE, (moment, report.steps)
        assert ends(stage), moment


@pytest.mark.sweep
def test_killed_at_any_moment_a_setup_is_resumed(tmp_path: Path) -> None:
    sweep(tmp_path, SET_UP, votes, device=False)


@pytest.mark.sweep
def test_killed_at_any_moment_a_removal_is_resumed(tmp_path: Path) -> None:
    sweep(tmp_path, REMOVE, bare, device=True)
