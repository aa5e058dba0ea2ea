"""Packages are upgraded between emptying a node and rebooting it, and not where that would cost Proxmox VE."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from pvefleet.cluster.run import RunReport, RunState
from pvefleet.engine import planning, runs
from pvefleet.maintenance.reboot_nodes import Reboot
from tests.support import branches
from tests.support.gates import name_of
from tests.support.scenarios.drain import plan, run, running
from tests.support.scenarios.drain_reboot import HOME, boots
from tests.support.scenarios.engine_gates import planned, without
from tests.support.stage import Process
from tests.support.takeover import take_up
from tests.support.update_stage import MINOR, UpdateStage, cluster

RUN = "20261121-032104-0001"
ONE = Reboot(("pve02",), update=True)
REMOVES = f"Remv proxmox-ve [9.1.0]\n{MINOR}"
MAJOR = "Inst pve-manager [8.4.14] (9.0.10 Proxmox Debian Repository:stable [all])\n"
CEPH = "Inst ceph-mon [1:19.2.3-pve1] (1:20.2.1-pve1 Proxmox Ceph:stable [amd64])\n"


@pytest.fixture
def stage(tmp_path: Path) -> UpdateStage:
    return cluster(tmp_path / "stage")


def steps_of(report: RunReport, phase: str) -> list[str]:
    return [one.id for one in report.steps if one.phase == phase]


def resumed(stage: UpdateStage, name: str = "two") -> RunReport:
    report = take_up(stage.process(name), Reboot)
    assert report is not None
    return report


@pytest.mark.slow
def test_each_node_is_upgraded_when_it_is_empty_and_then_rebooted(stage: UpdateStage) -> None:
    report = run(stage, Reboot(("pve02", "pve03"), update=True))

    assert report.state is RunState.DONE, report.steps
    assert [stage.upgrades(node) for node in stage.world.nodes] == [0, 1, 1]
    assert stage.running == {"pve02": [], "pve03": []}
    assert boots(stage) == {"pve01": 1, "pve02": 2, "pve03": 2}
    assert running(stage) == HOME
    order = [one.id for one in report.steps if one.id.startswith(("lists", "upgrade", "maintenance", "reboot"))]
    for node in ("pve02", "pve03"):
        at = order.index(f"maintenance/{node}")
        assert order[at : at + 4] == [f"maintenance/{node}", f"lists/{node}", f"upgrade/{node}", f"reboot/{node}"]
    assert order[0] == "lists"


@pytest.mark.slow
def test_configuration_files_that_were_kept_are_named(stage: UpdateStage) -> None:
    report = run(stage, ONE)

    assert [one for one in report.notes if "vzdump.conf" in one] == [
        "pve02 kept its modified etc/vzdump.conf; the package's version was saved with the suffix .dpkg-dist"
    ]


@pytest.mark.parametrize(("lists", "code"), [(REMOVES, "RBT-E-0003"), (MAJOR, "RBT-E-0004"), (CEPH, "RBT-E-0004")])
def test_what_would_cost_proxmox_or_change_its_release_is_refused_for_all(
    stage: UpdateStage, lists: str, code: str
) -> None:
    (stage.own("pve03") / "apt/lists").write_text(lists)
    stage.mirror("pve03")

    assert plan(stage, Reboot(("pve02", "pve03"), update=True)).refusals == (f"{code}:pve03",)
    assert plan(stage, Reboot(("pve02", "pve03"))).refusals == ()


@pytest.mark.slow
@pytest.mark.parametrize("lists", [REMOVES, MAJOR, CEPH])
def test_what_only_the_new_lists_show_is_found_before_anybody_moves(stage: UpdateStage, lists: str) -> None:
    (stage.own("pve03") / "apt/mirror").write_text(lists)

    report = run(stage, Reboot(("pve02", "pve03"), update=True))

    assert steps_of(report, "stuck") == ["lists"]
    assert "an upgrade of pve03 would" in report.steps[0].why
    assert report.state is RunState.PARTLY, "it keeps nobody out"
    assert running(stage) == HOME
    assert [stage.upgrades(node) for node in stage.world.nodes] == [0, 0, 0]


def test_one_source_that_fails_stops_it_before_anybody_moves(stage: UpdateStage) -> None:
    (stage.own("pve03") / "apt/refused").touch()

    report = run(stage, Reboot(("pve02", "pve03"), update=True))

    assert steps_of(report, "stuck") == ["lists"]
    assert "pve03: E: Failed to fetch https://enterprise.proxmox.com  401  Unauthorized" in report.steps[0].why
    assert running(stage) == HOME


@pytest.mark.slow
def test_it_stops_at_the_first_node_that_fails_and_goes_on_once_that_is_mended(stage: UpdateStage) -> None:
    (stage.own("pve02") / "apt/broken").touch()

    report = run(stage, Reboot(("pve02", "pve03"), update=True))

    (step,) = [one for one in report.steps if one.phase == "stuck"]
    assert (step.id, boots(stage)["pve02"]) == ("upgrade/pve02", 1)
    assert "dpkg: error processing package pve-manager (--configure):" in step.why
    assert any("cat /var/lib/pvefleet/tasks/upgrade/log" in line for line in report.next)

    (stage.own("pve02") / "apt/broken").unlink()
    assert resumed(stage).state is RunState.DONE
    assert [stage.upgrades(node) for node in stage.world.nodes] == [0, 1, 1]
    assert running(stage) == HOME


@pytest.mark.slow
def test_a_dpkg_that_was_killed_is_told_with_what_mends_it(stage: UpdateStage) -> None:
    (stage.own("pve02") / "apt/cut").touch()
    assert run(stage, ONE).state is RunState.STUCK

    again = resumed(stage)

    (step,) = [one for one in again.steps if one.id == "upgrade/pve02"]
    assert step.why.endswith(
        "packages are only partially installed on pve02: dpkg; complete the installation on pve02: dpkg --configure -a"
    )
    assert boots(stage)["pve02"] == 1
    assert plan(stage, ONE).refusals == ("RBT-E-0005:pve02",)

    (stage.own("pve02") / "dpkg/updates/0001").unlink()
    stage.mirror("pve02")
    assert resumed(stage, "three").state is RunState.DONE
    assert (stage.upgrades("pve02"), boots(stage)["pve02"]) == (1, 2)


@pytest.mark.slow
def test_the_run_whose_dpkg_was_killed_tells_at_once_what_mends_it(stage: UpdateStage) -> None:
    (stage.own("pve02") / "apt/cut").touch()

    (step,) = [one for one in run(stage, ONE).steps if one.phase == "stuck"]

    half_done = (
        "packages are only partially installed on pve02: dpkg; complete the installation on pve02: dpkg --configure -a"
    )
    assert (step.id, step.why) == ("upgrade/pve02", f"pve02: Killed (exit status 137); {half_done}")


@pytest.mark.slow
@pytest.mark.parametrize("task", ["package-lists", "upgrade"])
def test_what_went_through_is_done_though_its_end_was_not_kept(stage: UpdateStage, task: str) -> None:
    """A power cut may take the last thing that was written, which is how the task has ended."""

    def forget(_moment: int) -> None:
        (stage.own("pve02") / f"pvefleet/tasks/{task}/exit").unlink(missing_ok=True)
        stage.mirror("pve02")

    process = stage.process("one")
    process.at_moment = forget
    report = runs.start(planning.plan(ONE, process.site().observe(ONE.reads), ()), process.site(), RUN)

    assert report.state is RunState.DONE, report.steps
    assert (stage.upgrades("pve02"), boots(stage)["pve02"]) == (1, 2)


@pytest.mark.sweep
def test_killed_at_any_moment_and_resumed_each_is_upgraded_and_rebooted_once(tmp_path: Path) -> None:
    def begin(process: Process) -> None:
        runs.start(planning.plan(ONE, process.site().observe(ONE.reads), ()), process.site(), RUN)

    def check(stage: UpdateStage, moment: int) -> None:
        report = take_up(stage.process("two"), Reboot)
        assert stage.down_with == [], moment
        if report is not None:
            assert report.state is RunState.DONE, (moment, report.steps)
            assert (stage.upgrades("pve02"), boots(stage)["pve02"]) == (1, 2), moment
            assert running(stage) == HOME, moment

    branches.sweep(tmp_path, cluster, begin, check)


def on_the_mirror(text: str) -> Callable[[UpdateStage], object]:
    def change(stage: UpdateStage) -> None:
        (stage.own("pve02") / "apt/lists").write_text(text)
        stage.mirror("pve02")

    return change


def runs_already(task: str) -> Callable[[UpdateStage], object]:
    said = f"task {task}\nunit active\nsaid \n"
    return lambda stage: stage.world["pve02"].overrides.update({"detached-tasks": (0, said, "")})


def still_there(stage: UpdateStage) -> None:
    stage.held.add("vm:199")
    stage.manager["service_status"]["vm:199"] = {"node": "pve02", "state": "started", "uid": "uid199"}


BREAKS: dict[str, dict[str, Callable[[UpdateStage], Any]]] = {
    "lists/pve02": {"is_not_running": runs_already("package-lists")},
    "upgrade/pve02": {
        "is_not_running": runs_already("upgrade"),
        "upgrade_is_allowed": on_the_mirror(REMOVES),
        "ha_guests_have_left": still_there,
        "nothing_runs": lambda stage: stage.world["pve02"].ghosts.add(199),
    },
}
"""What is so right before the step, and keeps it from acting."""


def test_every_gate_has_a_world_that_breaks_it(stage: UpdateStage) -> None:
    steps = {one.id: one for lane in planned(stage.process("one"), ONE).lanes for one in lane.steps}

    assert {step: {name_of(check) for check in steps[step].gate} for step in BREAKS} == {
        step: set(gates) for step, gates in BREAKS.items()
    }


@pytest.mark.sweep
@pytest.mark.parametrize(("step", "gate"), [(step, gate) for step, gates in BREAKS.items() for gate in gates])
def test_without_this_gate_it_would_have_acted(tmp_path: Path, step: str, gate: str) -> None:
    for dropped in ("", gate):
        stage = cluster(tmp_path / f"without-{dropped or 'nothing'}")
        process = stage.process("one")
        plan = planned(process, without(ONE, step, dropped))
        ids = [one.id for one in plan.lanes[0].steps]
        before = ids[ids.index(step) - 1]

        def spoil(_moment: int, stage: UpdateStage = stage, process: Process = process, before: str = before) -> None:
            phases = {event.step: event.phase for event in process.events}
            if phases.get(before) == "done" and phases.get(step) != "intent":
                BREAKS[step][gate](stage)

        process.at_moment = spoil
        runs.start(plan, process.site(), RUN)

        acted = {event.step for event in process.events if event.phase == "intent"}
        assert (step in acted) is bool(dropped)
