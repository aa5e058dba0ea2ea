"""``node.update`` upgrades nodes without a drain, and ``node.reboot --if-needed`` skips nodes that need no reboot."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from parsers.apt_get_s import PackageChange
from pvefleet.engine import runs
from pvefleet.engine.reports.runs import RunState
from pvefleet.facts.host.upgrade import UPGRADE
from pvefleet.facts.runs.detached import TASKS
from pvefleet.features.ha.recover import RecoverGuest
from pvefleet.features.maintenance import node_outage, update_packages
from pvefleet.features.maintenance.reboot_nodes import Reboot
from pvefleet.features.maintenance.sources.packages import PACKAGES
from pvefleet.features.maintenance.update_nodes import Update
from tests.support import kill_sweep
from tests.support.in_memory.process import Process
from tests.support.in_memory.stage import Stage
from tests.support.interrupted_runs import resume_open_run
from tests.support.scenarios.drain import plan, run, running_guests
from tests.support.scenarios.drain_reboot import ORIGINAL_PLACEMENT, boot_counts
from tests.support.scenarios.engine_gates import RUN, plan_procedure
from tests.support.scenarios.step_failures import failure_reasons
from tests.support.update_stage import MINOR_UPGRADE, make_update_stage

NODES = ("pve02", "pve03")
MANAGER = (PackageChange("pve-manager", "9.2.11", "9.2.12"),)
PENDING_KERNEL = (0, "running 6.8.12-9-pve\ninstalled 6.14.8-2-pve\n", "")
COROSYNC = "Inst corosync [3.1.9-pve1] (3.1.9-pve2 Proxmox:stable [amd64])\n"
KERNEL = "Inst proxmox-kernel-99.0.1-1-pve-signed (99.0.1-1 Proxmox:stable [amd64])\n"
IF_NEEDED = Reboot(NODES, update=True, if_needed=True)


@pytest.fixture
def stage(tmp_path: Path) -> Stage:
    return make_update_stage(tmp_path / "stage")


def set_apt(stage: Stage, node: str, **values: object) -> None:
    stage.world[node].packages = replace(stage.world[node].packages, **values)


@pytest.mark.slow
def test_update_leaves_guests_in_place_and_reports_packages_and_reboots(stage: Stage) -> None:
    set_apt(stage, "pve03", mirror="", held="lvm2")
    stage.world["pve02"].overrides["next-boot"] = PENDING_KERNEL
    assert [(row.changes, row.lists_age) for row in plan(stage, Update(NODES)).packages] == [(MANAGER, 7200)] * 2

    report = run(stage, Update(NODES))

    assert report.state is RunState.DONE, report.steps
    assert {row.node: (row.changes, row.held_back, row.needs_reboot) for row in report.packages} == {
        "pve02": (MANAGER, (), True),
        "pve03": ((), ("lvm2",), False),
    }
    assert (stage.world["pve02"].packages.upgrades, boot_counts(stage)["pve02"]) == ([[100, 103, 102]], 1)
    assert report.next_command == "fab node.reboot pve02"
    assert "skipped, because there was nothing to do: pve03" in report.notes


def test_a_running_upgrade_shows_its_progress_instead_of_partially_installed_packages(stage: Stage) -> None:
    overrides = stage.world["pve02"].overrides
    overrides["packages"] = (0, "half pve-manager\n", "")
    overrides["detached-tasks"] = (0, "task upgrade\nunit active\nsaid Unpacking pve-manager\n", "")
    facts = stage.process("one").run_context().observe(frozenset({PACKAGES, TASKS, UPGRADE}))

    assert update_packages.is_upgraded(facts, node="pve02", number=2).why == "pve02: Unpacking pve-manager"


@pytest.mark.slow
def test_a_reboot_into_the_old_kernel_is_reported_instead_of_advising_another_reboot(stage: Stage) -> None:
    stage.world["pve02"].overrides["next-boot"] = PENDING_KERNEL
    set_apt(stage, "pve02", mirror="")

    report = run(stage, Reboot(("pve02",), update=True, if_needed=True))

    assert (report.state, report.next_command, boot_counts(stage)["pve02"]) == (RunState.DONE, "", 2)
    assert report.next[-1].startswith("pve02 did not boot kernel 6.14.8-2-pve")


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["failed", "restart-loop"])
def test_node_update_stops_when_services_are_not_running_after_the_upgrade(stage: Stage, fault: str) -> None:
    node = stage.world["pve03"]

    def restart_again() -> None:
        node.unit_restarts["pveproxy"] = (7, node.uptime)
        stage.call_later(5.0, restart_again)

    stage.call_later(30.0, (lambda: node.units.update(pveproxy="failed")) if fault == "failed" else restart_again)

    report = run(stage, Update(("pve03", "pve01")))

    assert "services are not running on pve03" in failure_reasons(report)
    assert (len(stage.world["pve03"].packages.upgrades), len(stage.world["pve01"].packages.upgrades)) == (1, 0)
    assert [(row.node, row.pending) for row in report.packages] == [("pve01", 1), ("pve03", 0)]


@pytest.mark.slow
@pytest.mark.parametrize(("attempts", "state"), [(20, RunState.DONE), (21, RunState.PARTLY)])
def test_apt_update_waits_five_minutes_for_the_package_list_lock(stage: Stage, attempts: int, state: RunState) -> None:
    set_apt(stage, "pve02", mirror="", locked_attempts=attempts)

    report = run(stage, Update(("pve02",)))

    assert report.state is state
    assert ("It is held by process 694" in failure_reasons(report)) is (state is RunState.PARTLY)


@pytest.mark.slow
def test_node_update_does_not_upgrade_the_next_node_while_a_cluster_member_is_missing(stage: Stage) -> None:
    process = stage.process("one")

    def stop_corosync(_kill_point: int) -> None:
        if any(event.step == "lists/pve02" for event in process.events):
            stage.world["pve01"].corosync = "stopped"

    process.on_kill_point = stop_corosync
    report = runs.start(plan_procedure(process, Update(NODES)), process.run_context(), RUN)

    assert [step.id for step in report.steps if step.phase == "refused"] == ["upgrade/pve02"]
    assert (len(stage.world["pve03"].packages.upgrades), len(stage.world["pve02"].packages.upgrades)) == (1, 0)


@pytest.mark.sweep
@pytest.mark.parametrize(("procedure", "boot"), [(Update(NODES), 1), (IF_NEEDED, 2)], ids=["update", "if-needed"])
def test_resumed_update_upgrades_once_and_skips_the_up_to_date_node_at_every_kill_point(
    tmp_path: Path, procedure: Update | Reboot, boot: int
) -> None:
    def make_stage(directory: Path) -> Stage:
        stage = make_update_stage(directory)
        set_apt(stage, "pve02", mirror="")
        return stage

    def begin(process: Process) -> None:
        runs.start(plan_procedure(process, procedure), process.run_context(), RUN)

    def check(stage: Stage, kill_point: int) -> None:
        report = resume_open_run(stage.process("two"), type(procedure))
        if report is not None:
            assert report.state is RunState.DONE, (kill_point, report.steps)
            assert [row.changes for row in report.packages] == [(), MANAGER], kill_point
            assert [len(stage.world[node].packages.upgrades) for node in NODES] == [0, 1], kill_point
            assert (boot_counts(stage), running_guests(stage)) == (
                {"pve01": 1, "pve02": 1, "pve03": boot},
                ORIGINAL_PLACEMENT,
            ), kill_point

    kill_sweep.sweep(tmp_path, make_stage, begin, check)


@pytest.mark.slow
def test_a_corosync_upgrade_under_an_armed_watchdog_stops_before_the_first_node(stage: Stage) -> None:
    stage.world.armed.add("pve02")
    set_apt(stage, "pve02", mirror=COROSYNC)

    assert run(stage, Update(NODES)).state is RunState.PARTLY
    assert not any(node.packages.upgrades for node in stage.world.nodes.values())
    assert plan(stage, Update(NODES)).refusals[0] == "RST-W-0001:pve02"


@pytest.mark.slow
def test_reboot_if_needed_decides_from_fresh_package_lists_and_keeps_the_decision_on_resume(stage: Stage) -> None:
    set_apt(stage, "pve02", mirror="")
    set_apt(stage, "pve03", pending="", is_package_broken=True)
    assert run(stage, IF_NEEDED).state is RunState.STUCK
    stage.world["pve03"].packages.is_package_broken = False
    set_apt(stage, "pve02", pending=MINOR_UPGRADE)

    report = resume_open_run(stage.process("two"), Reboot)

    assert report is not None
    assert report.state is RunState.DONE, report.steps
    assert boot_counts(stage) == {"pve01": 1, "pve02": 1, "pve03": 2}
    assert not [line for _, line in stage.commands_run if " migrate " in line or line.endswith("enable pve02")]


@pytest.mark.slow
@pytest.mark.parametrize(("mirror", "state"), [("", RunState.DONE), (MINOR_UPGRADE, RunState.PARTLY)])
def test_unmovable_guest_blocks_reboot_if_needed_only_when_the_node_is_not_skipped(
    stage: Stage, mirror: str, state: RunState
) -> None:
    stage.world.vm(104, "pve02", "memory: 512\nhostpci0: 0000:01:00.0\n", status="running")
    set_apt(stage, "pve02", pending="", mirror=mirror)
    advice = plan(stage, Reboot(("pve02",), update=True)).findings[0]
    assert advice.fix.endswith("fab node.reboot pve02 --update --if-needed")

    reboot = Reboot(("pve02",), update=True, if_needed=True)
    assert [line.partition(",")[0] for line in plan(stage, reboot).impact] == ["skipped"]
    assert run(stage, reboot).state is state
    assert (running_guests(stage), boot_counts(stage)["pve02"]) == (ORIGINAL_PLACEMENT | {104: "pve02"}, 1)


@pytest.mark.parametrize(
    ("lists", "advised"),
    [(MINOR_UPGRADE, True), (f"Remv proxmox-ve [9.1.0]\n{MINOR_UPGRADE}", False), (COROSYNC, False), (KERNEL, False)],
)
def test_reboot_advises_node_update_only_if_that_suffices(stage: Stage, lists: str, advised: bool) -> None:
    set_apt(stage, "pve02", pending=lists)

    findings = plan(stage, Reboot(("pve02",), update=True)).findings

    assert any(finding.fix.endswith("fab node.update pve02") for finding in findings) is advised


def test_reboot_if_needed_without_update_checks_the_kernel_and_refuses_if_it_is_unknown(stage: Stage) -> None:
    reboot = Reboot(NODES, if_needed=True)
    assert plan(stage, reboot).idle == "no kernel is pending on pve02, pve03"
    stage.world["pve03"].overrides["next-boot"] = PENDING_KERNEL
    assert [step.id for step in plan(stage, reboot).steps if step.id.startswith("reboot/")] == ["reboot/pve03"]
    stage.world["pve02"].overrides["next-boot"] = (124, "", "")
    assert plan(stage, reboot).refusals


@pytest.mark.slow
def test_reboot_returns_guests_to_a_node_that_was_already_in_maintenance(stage: Stage) -> None:
    stage.run("pve01", "ha-manager crm-command node-maintenance enable pve02")
    stage.advance_time(60)

    assert run(stage, Reboot(("pve02",))).state is RunState.DONE
    assert running_guests(stage)[100] == "pve02"


def test_reboot_and_power_off_timers_use_an_accuracy_of_100_ms() -> None:
    for command in (node_outage.reboot("pve02"), node_outage.power_off("pve02")):
        assert "--timer-property=AccuracySec=100ms" in command.argv


@pytest.mark.slow
def test_unfinished_reboot_advises_run_clean_before_ha_recover(stage: Stage) -> None:
    stage.world.add("ct:102", "pve02")
    stage.world.obstacles["start", 102] = "no such bridge"

    assert "fab run.clean && fab ha.recover 102" in failure_reasons(run(stage, Reboot(("pve02",))))
    cleaned = resume_open_run(stage.process("two"), Reboot, runs.clean, sweep="cleaned")
    assert cleaned is not None
    assert cleaned.state is RunState.CLEANED
    assert plan(stage, RecoverGuest("102", "stop")).refusals == ()
