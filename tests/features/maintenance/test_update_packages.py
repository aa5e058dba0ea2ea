"""``node.reboot --update`` upgrades packages between the drain and the reboot.

It refuses an upgrade that would remove Proxmox VE or change a major release.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from pvefleet.engine import planning, runs
from pvefleet.engine.reports.runs import RunReport, RunState
from pvefleet.features.maintenance.reboot_nodes import Reboot
from tests.support import kill_sweep
from tests.support.gates import check_name
from tests.support.in_memory.process import Process
from tests.support.in_memory.stage import Stage
from tests.support.interrupted_runs import resume_open_run
from tests.support.plans import facts_for
from tests.support.scenarios.drain import plan, run, running_guests
from tests.support.scenarios.drain_reboot import ORIGINAL_PLACEMENT, boot_counts
from tests.support.scenarios.engine_gates import plan_procedure, without_gate
from tests.support.update_stage import MINOR_UPGRADE, make_update_stage

RUN = "20261121-032104-0001"
UPDATE_AND_REBOOT = Reboot(("pve02",), update=True)
REMOVES_PROXMOX_VE = f"Remv proxmox-ve [9.1.0]\n{MINOR_UPGRADE}"
MAJOR_PVE_UPGRADE = "Inst pve-manager [8.4.14] (9.0.10 Proxmox Debian Repository:stable [all])\n"
MAJOR_CEPH_UPGRADE = "Inst ceph-mon [1:19.2.3-pve1] (1:20.2.1-pve1 Proxmox Ceph:stable [amd64])\n"


@pytest.fixture
def stage(tmp_path: Path) -> Stage:
    return make_update_stage(tmp_path / "stage")


def step_ids_in_phase(report: RunReport, phase: str) -> list[str]:
    return [step.id for step in report.steps if step.phase == phase]


def resume(stage: Stage, name: str = "two") -> RunReport:
    report = resume_open_run(stage.process(name), Reboot)
    assert report is not None
    return report


@pytest.mark.slow
def test_reboot_with_update_drains_upgrades_and_reboots_each_node_in_that_order(stage: Stage) -> None:
    report = run(stage, Reboot(("pve02", "pve03"), update=True))

    assert report.state is RunState.DONE, report.steps
    assert [len(stage.world[node].packages.upgrades) for node in stage.world.nodes] == [0, 1, 1]
    assert [stage.world[node].packages.upgrades for node in ("pve02", "pve03")] == [[[]], [[]]]
    assert boot_counts(stage) == {"pve01": 1, "pve02": 2, "pve03": 2}
    assert running_guests(stage) == ORIGINAL_PLACEMENT
    order = [step.id for step in report.steps if step.id.startswith(("lists", "upgrade", "maintenance", "reboot"))]
    for node in ("pve02", "pve03"):
        start = order.index(f"maintenance/{node}")
        assert order[start : start + 4] == [f"maintenance/{node}", f"lists/{node}", f"upgrade/{node}", f"reboot/{node}"]
    assert order[0] == "lists"


@pytest.mark.slow
def test_upgrade_reports_the_modified_configuration_files_that_dpkg_kept(stage: Stage) -> None:
    report = run(stage, UPDATE_AND_REBOOT)

    assert [note for note in report.notes if "vzdump.conf" in note] == [
        "pve02 kept its modified /etc/vzdump.conf; the package's version was saved with the suffix .dpkg-dist"
    ]


@pytest.mark.parametrize(
    ("lists", "code"),
    [(REMOVES_PROXMOX_VE, "RBT-E-0003"), (MAJOR_PVE_UPGRADE, "RBT-E-0004"), (MAJOR_CEPH_UPGRADE, "RBT-E-0004")],
)
def test_upgrade_that_removes_proxmox_ve_or_changes_a_major_release_is_refused(
    stage: Stage, lists: str, code: str
) -> None:
    stage.world["pve03"].packages.pending = lists

    assert plan(stage, Reboot(("pve02", "pve03"), update=True)).refusals == (f"{code}:pve03",)
    assert plan(stage, Reboot(("pve02", "pve03"))).refusals == ()


@pytest.mark.slow
@pytest.mark.parametrize("lists", [REMOVES_PROXMOX_VE, MAJOR_PVE_UPGRADE, MAJOR_CEPH_UPGRADE])
def test_unsafe_upgrade_revealed_by_apt_update_stops_the_run_before_any_migration(stage: Stage, lists: str) -> None:
    stage.world["pve03"].packages.mirror = lists

    report = run(stage, Reboot(("pve02", "pve03"), update=True))

    assert step_ids_in_phase(report, "stuck") == ["lists"]
    assert "an upgrade of pve03 would" in report.steps[0].why
    assert report.state is RunState.PARTLY, "the run has ended and does not block other runs"
    assert running_guests(stage) == ORIGINAL_PLACEMENT
    assert [len(stage.world[node].packages.upgrades) for node in stage.world.nodes] == [0, 0, 0]


@pytest.mark.slow
def test_failing_apt_repository_stops_the_run_before_any_migration(stage: Stage) -> None:
    stage.world["pve03"].packages.is_repository_refused = True

    report = run(stage, Reboot(("pve02", "pve03"), update=True))

    assert step_ids_in_phase(report, "stuck") == ["lists"]
    assert "pve03: E: Failed to fetch https://enterprise.proxmox.com  401  Unauthorized" in report.steps[0].why
    assert running_guests(stage) == ORIGINAL_PLACEMENT


@pytest.mark.slow
def test_rolling_upgrade_stops_at_a_dpkg_error_and_resumes_after_the_repair(stage: Stage) -> None:
    stage.world["pve02"].packages.is_package_broken = True

    report = run(stage, Reboot(("pve02", "pve03"), update=True))

    (step,) = [step for step in report.steps if step.phase == "stuck"]
    assert (step.id, boot_counts(stage)["pve02"]) == ("upgrade/pve02", 1)
    assert "dpkg: error processing package pve-manager (--configure):" in step.why
    assert any("cat /var/lib/pvefleet/tasks/upgrade/log" in line for line in report.next)

    stage.world["pve02"].packages.is_package_broken = False
    assert resume(stage).state is RunState.DONE
    assert [len(stage.world[node].packages.upgrades) for node in stage.world.nodes] == [0, 1, 1]
    assert running_guests(stage) == ORIGINAL_PLACEMENT


@pytest.mark.slow
def test_resume_after_a_killed_dpkg_names_the_repair_command_and_waits_for_the_repair(stage: Stage) -> None:
    stage.world["pve02"].packages.is_upgrade_killed = True
    assert run(stage, UPDATE_AND_REBOOT).state is RunState.STUCK

    resumed = resume(stage)

    (step,) = [step for step in resumed.steps if step.id == "upgrade/pve02"]
    assert step.why.endswith(
        "packages are only partially installed on pve02: dpkg; complete the installation on pve02: dpkg --configure -a"
    )
    assert boot_counts(stage)["pve02"] == 1
    assert plan(stage, UPDATE_AND_REBOOT).refusals == ("RBT-E-0005:pve02",)

    stage.run("pve02", "dpkg --configure -a")
    assert resume(stage, "three").state is RunState.DONE
    assert (len(stage.world["pve02"].packages.upgrades), boot_counts(stage)["pve02"]) == (1, 2)


@pytest.mark.slow
def test_upgrade_reports_a_killed_dpkg_and_the_repair_command_immediately(stage: Stage) -> None:
    stage.world["pve02"].packages.is_upgrade_killed = True

    (step,) = [step for step in run(stage, UPDATE_AND_REBOOT).steps if step.phase == "stuck"]

    half_done = (
        "packages are only partially installed on pve02: dpkg; complete the installation on pve02: dpkg --configure -a"
    )
    assert (step.id, step.why) == ("upgrade/pve02", f"pve02: Killed (exit status 1); {half_done}")


@pytest.mark.slow
@pytest.mark.parametrize("task", ["package-lists", "upgrade"])
def test_completed_apt_task_counts_as_done_although_its_exit_status_was_lost(stage: Stage, task: str) -> None:
    """A power failure can lose the last write of a task, which is its exit status."""

    def delete_exit_status(_kill_point: int) -> None:
        (stage.node("pve02") / f"pvefleet/tasks/{task}/exit").unlink(missing_ok=True)

    process = stage.process("one")
    process.on_kill_point = delete_exit_status
    report = runs.start(
        planning.plan(UPDATE_AND_REBOOT, facts_for(UPDATE_AND_REBOOT, process.run_context()), ()),
        process.run_context(),
        RUN,
    )

    assert report.state is RunState.DONE, report.steps
    assert (len(stage.world["pve02"].packages.upgrades), boot_counts(stage)["pve02"]) == (1, 2)


@pytest.mark.sweep
def test_resumed_reboot_with_update_upgrades_and_reboots_once_at_every_kill_point(tmp_path: Path) -> None:
    def begin(process: Process) -> None:
        runs.start(
            planning.plan(UPDATE_AND_REBOOT, facts_for(UPDATE_AND_REBOOT, process.run_context()), ()),
            process.run_context(),
            RUN,
        )

    def check(stage: Stage, kill_point: int) -> None:
        report = resume_open_run(stage.process("two"), Reboot)
        assert stage.running_at_shutdown == [], kill_point
        if report is not None:
            assert report.state is RunState.DONE, (kill_point, report.steps)
            assert (len(stage.world["pve02"].packages.upgrades), boot_counts(stage)["pve02"]) == (1, 2), kill_point
            assert running_guests(stage) == ORIGINAL_PLACEMENT, kill_point

    kill_sweep.sweep(tmp_path, make_update_stage, begin, check)


def with_pending_upgrade(text: str) -> Callable[[Stage], object]:
    def change(stage: Stage) -> None:
        stage.world["pve02"].packages.pending = text

    return change


def with_running_task(task: str) -> Callable[[Stage], object]:
    listing = f"task {task}\nunit active\nsaid \n"
    return lambda stage: stage.world["pve02"].overrides.update({"detached-tasks": (0, listing, "")})


def add_ha_guest_that_stays(stage: Stage) -> None:
    stage.ha.is_frozen = True
    stage.world.ha.manager["service_status"]["vm:199"] = {"node": "pve02", "state": "started", "uid": "uid199"}


GATE_VIOLATIONS: dict[str, dict[str, Callable[[Stage], Any]]] = {
    "lists/pve02": {"is_not_running": with_running_task("package-lists")},
    "upgrade/pve02": {
        "is_not_running": with_running_task("upgrade"),
        "upgrade_is_allowed": with_pending_upgrade(REMOVES_PROXMOX_VE),
        "ha_guests_have_left": add_ha_guest_that_stays,
        "nothing_runs": lambda stage: stage.world["pve02"].unconfigured_vms.add(199),
    },
}
"""For each step and gate, a change that makes the gate fail if it is applied just before the step."""


def test_every_gate_of_the_package_upgrade_steps_has_a_test_case(stage: Stage) -> None:
    steps = {
        step.id: step for lane in plan_procedure(stage.process("one"), UPDATE_AND_REBOOT).lanes for step in lane.steps
    }

    assert {step: {check_name(check) for check in steps[step].gate} for step in GATE_VIOLATIONS} == {
        step: set(gates) for step, gates in GATE_VIOLATIONS.items()
    }


@pytest.mark.sweep
@pytest.mark.parametrize(("step", "gate"), [(step, gate) for step, gates in GATE_VIOLATIONS.items() for gate in gates])
def test_package_upgrade_step_runs_in_an_unsafe_state_only_if_its_gate_is_removed(
    tmp_path: Path, step: str, gate: str
) -> None:
    for dropped in ("", gate):
        stage = make_update_stage(tmp_path / f"without-{dropped or 'nothing'}")
        process = stage.process("one")
        plan = plan_procedure(process, without_gate(UPDATE_AND_REBOOT, step, dropped))
        ids = [planned_step.id for planned_step in plan.lanes[0].steps]
        before = ids[ids.index(step) - 1]

        def violate_gate(
            _kill_point: int, stage: Stage = stage, process: Process = process, before: str = before
        ) -> None:
            phases = {event.step: event.phase for event in process.events}
            if phases.get(before) == "done" and phases.get(step) != "intent":
                GATE_VIOLATIONS[step][gate](stage)

        process.on_kill_point = violate_gate
        runs.start(plan, process.run_context(), RUN)

        acted = {event.step for event in process.events if event.phase == "intent"}
        assert (step in acted) is bool(dropped)
