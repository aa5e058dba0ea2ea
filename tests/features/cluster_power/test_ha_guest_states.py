"""After a cluster shutdown and start, each HA guest returns to its requested HA state."""

from __future__ import annotations

from pathlib import Path

import pytest

from pvefleet.engine import runs
from pvefleet.engine.reports.runs import RunState
from pvefleet.features.cluster_power.shutdown_cluster import ShutdownCluster
from pvefleet.features.guests.backup import hold
from pvefleet.features.ha.disarm import ArmHa
from tests.support.drain_stage import SHARED_DISK_CONF
from tests.support.in_memory.stage import Stage
from tests.support.interrupted_runs import resume_open_run
from tests.support.scenarios.drain import plan, run, running_guests
from tests.support.scenarios.drain_shutdown_cluster import SHUTDOWN, SITE_PLACEMENT, make_cluster_start
from tests.support.scenarios.step_failures import failure_reasons
from tests.support.site_stage import disarm, make_site_stage, site_after_power_on, switch_on


def with_stopped_ha_vm(directory: Path, state: str, more: str = "") -> Stage:
    stage = make_site_stage(directory)
    stage.world.vm(105, "pve03", f"{SHARED_DISK_CONF.format(105)}onboot: 1\n{more}", status="stopped")
    stage.world.add("vm:105", "pve03", state="stopped", wanted=state, running=False)
    return stage


@pytest.mark.slow
@pytest.mark.parametrize("state", ["stopped", "disabled"])
def test_a_stopped_ha_guest_with_onboot_does_not_boot_with_its_node(tmp_path: Path, state: str) -> None:
    stage = with_stopped_ha_vm(tmp_path, state)
    before = stage.world.guest_options

    assert run(stage, SHUTDOWN).state is RunState.DONE
    switch_on(stage)
    stage.advance_time(5)
    assert 105 not in running_guests(stage)

    assert run(stage, make_cluster_start(stage), 2).state is RunState.DONE
    assert (running_guests(stage), stage.world.guest_options) == (SITE_PLACEMENT, before)


@pytest.mark.slow
@pytest.mark.parametrize("site", [None, hold.HeldFor("dr")], ids=["restore", "site"])
def test_a_guest_that_is_held_after_the_shutdown_gets_onboot_back_when_it_is_released(
    tmp_path: Path, site: hold.HeldFor | None
) -> None:
    stage = with_stopped_ha_vm(tmp_path, "stopped")
    run(stage, SHUTDOWN)
    switch_on(stage)
    stage.run_script("pve03", hold.hold_command("pve03", [105], by="node.restore", site=site).argv, "")

    assert run(stage, make_cluster_start(stage), 2).state is RunState.DONE
    assert stage.world.config(105).options["onboot"] == "0"

    stage.run_script("pve03", hold.release_command("pve03", [105]).argv, "")
    assert stage.world.config(105).options["onboot"] == "1"


def test_cluster_shutdown_plan_warns_of_a_guest_whose_onboot_cannot_be_cleared(tmp_path: Path) -> None:
    planned = plan(with_stopped_ha_vm(tmp_path, "disabled", "lock: backup\n"), SHUTDOWN)

    assert planned.refusals == ()
    assert "may start when pve03 boots" in {row.guest: row.why for row in planned.guests}[105]


@pytest.mark.slow
def test_cluster_start_names_an_ha_guest_that_ends_in_error(tmp_path: Path) -> None:
    stage = make_site_stage(tmp_path)
    run(stage, SHUTDOWN)
    switch_on(stage)
    stage.world.obstacles["start", 103] = "no such bridge"

    report = run(stage, make_cluster_start(stage), 2)

    assert report.exit_code != 0
    assert "fab ha.recover 103" in failure_reasons(report)


@pytest.mark.slow
def test_undoing_a_shutdown_fails_if_a_guest_does_not_start(tmp_path: Path) -> None:
    stage = make_site_stage(tmp_path)
    stage.fail("qm shutdown 100 ")
    run(stage, SHUTDOWN)
    stage.world.obstacles["start", 102] = "no such bridge"

    report = resume_open_run(stage.process("two"), ShutdownCluster, runs.undo, sweep="undone")

    assert report is not None
    assert report.exit_code != 0
    assert "CT 102" in failure_reasons(report)
    stage.advance_time(30)
    assert "disarm" not in stage.world.ha.manager


@pytest.mark.parametrize("starts", [True, False])
def test_arming_ha_verifies_the_guests_that_ha_has_to_start(tmp_path: Path, starts: bool) -> None:
    stage = site_after_power_on(tmp_path)
    stage.world.obstacles = {} if starts else {("start", 103): "no such bridge"}

    report = run(stage, ArmHa())

    assert (report.exit_code == 0, 103 in running_guests(stage), "VM 103" in failure_reasons(report)) == (
        starts,
        starts,
        not starts,
    )


def test_the_plan_to_arm_ha_names_a_running_vm_that_ha_will_force_off(tmp_path: Path) -> None:
    stage = with_stopped_ha_vm(tmp_path, "disabled")
    disarm(stage, "ignore")
    stage.run("pve03", "qm start 105")

    assert plan(stage, ArmHa()).summary == "arm HA; HA shuts down VM 105 (HA stops a VM by force after 60 s)"
