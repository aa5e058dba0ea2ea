"""A guest that ``cluster.start`` leaves out stays in the status until it has run, is gone, or is given up."""

from __future__ import annotations

from pathlib import Path

import pytest

from pvefleet.engine.reports.runs import RunState
from pvefleet.features.cluster_power import cluster_command
from pvefleet.features.cluster_power.shutdown_cluster import ShutdownCluster
from pvefleet.features.cluster_power.start_cluster import StartCluster
from pvefleet.features.cluster_power.startup_order import ClusterGuest
from pvefleet.features.guests.owed_program import RECORD
from pvefleet.model.guests import owed
from tests.released.files import releases_with
from tests.released.journals import InterruptedRun, install_run_files, run_until_killed
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.state.pools import DATA, Volume
from tests.support.interrupted_runs import resume_open_run
from tests.support.owed_stage import destroy, make_plain_stage, vm_conf
from tests.support.site_stage import switch_on
from tests.support.stage_operator import StageOperator
from tests.support.standby import two_clusters

pytestmark = pytest.mark.slow

WITHOUT_PVE03 = "fab cluster.start --accept SIT-W-0001:pve03=repair"
DISK = f"{DATA}/vm-120-disk-0"


@pytest.fixture
def running(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> StageOperator:
    operator = StageOperator(make_plain_stage(tmp_path), monkeypatch)
    monkeypatch.setattr(cluster_command, "run_context_for", operator.context)
    return operator


@pytest.fixture
def operator(running: StageOperator) -> StageOperator:
    """Return the operator of a cluster that has just been shut down."""
    running.type("fab cluster.shutdown")
    return running


def boot(operator: StageOperator, *names: str) -> None:
    operator.stage.advance_time(60)
    operator.stage.power_on(*names)
    operator.stage.advance_time(60)


def start_with_late_node(operator: StageOperator) -> None:
    boot(operator, "pve01", "pve02")
    assert operator.type(WITHOUT_PVE03).endswith(" cluster.status"), operator.transcript
    assert operator.last.state is RunState.DONE
    boot(operator, "pve03")


def problems(operator: StageOperator) -> dict[str, tuple[str, ...]]:
    operator.type("fab cluster.status")
    return {finding.code: finding.affected for finding in operator.last.findings if "-I-" not in finding.code}


def follow_status(operator: StageOperator) -> None:
    operator.type(operator.type("fab cluster.status"))
    assert problems(operator) == {}, operator.transcript


def test_the_status_leads_to_the_start_of_the_guests_of_a_late_node(operator: StageOperator) -> None:
    start_with_late_node(operator)
    assert problems(operator) == {"HLD-W-0002": ("103",)}

    follow_status(operator)

    assert operator.stage.world.running_on == {101: "pve01", 102: "pve02", 103: "pve03"}
    assert RECORD not in operator.stage.world.shared.files


def test_the_guests_of_a_late_node_are_reported_while_it_is_down(operator: StageOperator) -> None:
    boot(operator, "pve01", "pve02")
    operator.type(WITHOUT_PVE03)

    assert problems(operator)["HLD-W-0002"] == ("103",)
    operator.type(WITHOUT_PVE03)
    assert "running except on pve03" in operator.last.idle


def test_a_second_cluster_start_starts_only_the_guests_that_the_first_left_out(operator: StageOperator) -> None:
    start_with_late_node(operator)
    operator.stage.run("pve01", "qm stop 101")

    operator.type("fab cluster.start")

    assert operator.stage.world.running_on == {102: "pve02", 103: "pve03"}
    assert RECORD not in operator.stage.world.shared.files


def test_a_guest_that_was_moved_before_the_start_is_started_on_its_new_node(operator: StageOperator) -> None:
    boot(operator)
    operator.stage.world.move_config(103, "pve01")
    operator.type("fab cluster.start")
    assert problems(operator) == {"HLD-W-0002": ("103",)}

    follow_status(operator)

    assert operator.stage.world.running_on[103] == "pve01"


def test_an_owed_start_survives_another_shutdown(operator: StageOperator) -> None:
    start_with_late_node(operator)
    operator.type("fab cluster.shutdown")
    boot(operator)

    follow_status(operator)

    assert operator.stage.world.running_on.keys() == {101, 102, 103}


@pytest.mark.parametrize("stop", ["on pve03: qm shutdown 103", "fab guest.shutdown 103"])
def test_a_guest_that_is_started_by_hand_and_stopped_again_is_owed_nothing(operator: StageOperator, stop: str) -> None:
    start_with_late_node(operator)
    operator.type("on pve03: qm start 103")
    operator.type(stop)

    assert problems(operator) == {}
    operator.type("fab cluster.start")
    assert 103 not in operator.stage.world.running_on
    assert RECORD not in operator.stage.world.shared.files


@pytest.mark.parametrize("command", ["fab guest.start 103 --discard", "fab cluster.start --discard"])
def test_the_operator_can_discard_an_owed_start(operator: StageOperator, command: str) -> None:
    start_with_late_node(operator)

    operator.type(command)

    assert (problems(operator), 103 in operator.stage.world.running_on) == ({}, False)


def test_cluster_start_does_not_start_a_new_guest_with_the_vmid_of_one_that_was_running(
    operator: StageOperator,
) -> None:
    boot(operator)
    destroy(operator.stage.world, 103)
    operator.stage.world.vm(103, "pve03", vm_conf(103, generation=1))

    operator.type("fab cluster.start")

    assert (problems(operator), operator.stage.world.running_on.keys()) == ({}, {101, 102})


def test_a_repeated_cluster_start_does_not_restart_a_guest_that_the_operator_has_stopped(
    operator: StageOperator,
) -> None:
    boot(operator)
    operator.stage.world.obstacles["start", 103] = "start failed"
    operator.type("fab cluster.start")
    operator.type("on pve01: qm shutdown 101")
    operator.stage.world.obstacles.clear()

    follow_status(operator)

    assert operator.stage.world.running_on.keys() == {102, 103}


def test_an_aborted_cluster_start_forgets_no_guest(operator: StageOperator) -> None:
    boot(operator, "pve01", "pve02")
    operator.stage.before("^qm start 101", lambda _call: operator.process.kill(), times=1)
    operator.type(WITHOUT_PVE03)
    operator.type("fab run.clean")
    assert operator.last.state is RunState.CLEANED
    boot(operator, "pve03")

    follow_status(operator)

    assert operator.stage.world.running_on.keys() == {101, 102, 103}


def add_vm_with_local_disk(operator: StageOperator, *, is_ha: bool = False) -> None:
    """Shut down a cluster in which VM 120 runs on pve01. Afterwards, its only disk is on pve02."""
    stage = operator.stage
    stage.world.vm(120, "pve01", "memory: 128\nscsi0: local-zfs:vm-120-disk-0,size=1G\n", status="running")
    volumes = stage.world.pools.volumes
    volumes.setdefault("pve01", {})[DISK] = Volume()
    if is_ha:
        stage.run("pve01", "ha-manager add vm:120")
        stage.advance_time(120)
    operator.type("fab cluster.shutdown")
    volumes.setdefault("pve02", {})[DISK] = volumes["pve01"].pop(DISK)
    boot(operator)


def test_a_guest_whose_disk_is_on_another_node_is_left_out_and_led_to_that_node(running: StageOperator) -> None:
    add_vm_with_local_disk(running)

    running.type("fab cluster.start")

    assert "DAT-W-0001" in [finding.code for finding in running.last.findings]
    assert running.stage.world.running_on.keys() == {101, 102, 103}, "\n".join(running.transcript)
    assert problems(running) == {"HLD-W-0002": ("120",)}
    assert "mv -n /etc/pve/nodes/pve01/qemu-server/120.conf" in running.type(running.type("fab cluster.status"))


def test_cluster_start_does_not_arm_ha_for_a_guest_with_unexplained_data(running: StageOperator) -> None:
    add_vm_with_local_disk(running, is_ha=True)

    running.type("fab cluster.start")

    assert "HA would start guest 120" in running.last.message
    assert (running.stage.world.running_on, "disarm" in running.stage.world.ha.manager) == ({}, True)


def test_ha_arm_does_not_start_a_guest_with_unexplained_data(running: StageOperator) -> None:
    add_vm_with_local_disk(running, is_ha=True)

    running.type("fab ha.arm")

    assert "blocked by DAT-W-0001" in running.last.message
    assert (running.stage.world.running_on, "disarm" in running.stage.world.ha.manager) == ({}, True)


def test_a_guest_that_runs_on_another_node_is_left_out(operator: StageOperator) -> None:
    boot(operator)
    operator.stage.world["pve01"].unconfigured_vms.add(103)

    operator.type("fab cluster.start")

    assert (operator.last.state, operator.stage.commands("^qm start")) == (
        RunState.DONE,
        ["qm start 101", "qm start 102"],
    ), operator.transcript
    assert "103" in operator.stage.world.shared.files[RECORD]


def test_a_shutdown_that_is_aborted_while_a_node_is_off_forgets_no_guest(running: StageOperator) -> None:
    running.stage.after("systemctl.*poweroff", lambda _call: running.process.kill(), times=1)
    running.type("fab cluster.shutdown")
    running.stage.advance_time(60)
    running.type("fab run.clean")
    assert running.last.state is RunState.CLEANED, "\n".join(running.transcript)
    boot(running)

    follow_status(running)

    assert running.stage.world.running_on.keys() == {101, 102, 103}


@pytest.mark.parametrize("command", ["fab run.clean", "fab run.undo"])
def test_a_guest_that_a_reverted_shutdown_cannot_start_is_reported(running: StageOperator, command: str) -> None:
    running.stage.fail("^qm shutdown 101")
    running.type("fab cluster.shutdown")
    running.stage.world.obstacles["start", 103] = "start failed"
    running.type(command)
    assert running.last.state is RunState.STUCK
    running.type("fab run.clean")
    assert running.last.state is RunState.CLEANED
    assert "SIT-E-0020" in problems(running), "\n".join(running.transcript)
    running.stage.world.obstacles.clear()

    follow_status(running)

    assert running.stage.world.running_on.keys() == {101, 102, 103}


def test_a_resumed_start_refuses_a_guest_that_the_standby_has_taken_over_meanwhile(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    prod = two_clusters().other
    prod.set_status("stopped", 100)
    operator = StageOperator(Stage(tmp_path, prod), monkeypatch)
    operator.stage.after_script.append(lambda _node: has_started_run(operator.stage) and operator.process.kill())
    operator.change(StartCluster((ClusterGuest(100, "qemu", "pve01", "web"),), arms=False))
    operator.stage.after_script.clear()
    prod.other.take_over(100)

    operator.type("fab run.resume")

    assert "SBY-E-0006" in "\n".join(operator.transcript)
    assert 100 not in prod.running


def has_started_run(stage: Stage) -> bool:
    return any(stage.root.glob("nodes/pve03/pvefleet/runs/*/journal"))


@releases_with("runs/cluster.shutdown.json")
def test_a_guest_stays_owed_after_the_shutdown_of_an_earlier_release(
    release: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    interrupted = InterruptedRun.read(release / "runs/cluster.shutdown.json")
    stage = interrupted.change.stage(tmp_path)
    run_until_killed(stage, interrupted.change)
    install_run_files(stage, interrupted)
    resume_open_run(stage.process("two"), ShutdownCluster)
    switch_on(stage)
    stage.world.move_config(110, "pve03")
    operator = StageOperator(stage, monkeypatch)
    monkeypatch.setattr(cluster_command, "run_context_for", operator.context)

    operator.type("fab cluster.start")

    assert operator.last.state is RunState.DONE, operator.transcript
    assert owed.owed_guests(stage.world.facts(*owed.READS)).value.keys() == {110}
