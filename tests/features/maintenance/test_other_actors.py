"""A backup job or a colleague changes a guest during a drain, a reboot, an update, or a cluster shutdown or start."""

from __future__ import annotations

from pathlib import Path

import pytest

from pvefleet.engine.lease import LeaseHeld
from pvefleet.features.cluster_power import cluster_command
from tests.support.drain_stage import SHARED_DISK_CONF, make_empty_world, with_storages
from tests.support.in_memory.programs import guests
from tests.support.in_memory.stage import Stage
from tests.support.stage_operator import StageOperator
from tests.support.update_stage import MINOR_UPGRADE

pytestmark = pytest.mark.slow


@pytest.fixture
def operator(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> StageOperator:
    """Each node runs one VM without onboot or HA. pve03 also has the stopped VM 105."""
    world = make_empty_world()
    for vmid, node in ((101, "pve01"), (102, "pve02"), (103, "pve03")):
        world.vm(vmid, node, SHARED_DISK_CONF.format(vmid), status="running")
        world[node].packages.pending = world[node].packages.mirror = MINOR_UPGRADE
    world.vm(105, "pve03", SHARED_DISK_CONF.format(105))
    operator = StageOperator(Stage(tmp_path, with_storages(world)), monkeypatch)
    monkeypatch.setattr(cluster_command, "run_context_for", operator.context)
    return operator


def boot(stage: Stage, *names: str) -> None:
    stage.power_on(*names)
    stage.advance_time(60)


def follow(operator: StageOperator, line: str) -> list[str]:
    """Type *line* and then the last line of each screen, until the goal is reached. Return the tasks."""
    tasks = []
    while line and "cluster.start" not in line and len(tasks) < 6:
        tasks.append(line.split()[1])
        began = operator.stage.now
        line = operator.type(line)
        assert operator.stage.now - began < 600, "\n".join(operator.transcript)
    return tasks


def boots(operator: StageOperator) -> list[int]:
    return [node.boot_number for node in operator.stage.world.nodes.values()]


def start_105(stage: Stage) -> None:
    guests.start(stage, "pve03", 105)


def create_guest(stage: Stage) -> None:
    stage.world.vm(120, "pve03", SHARED_DISK_CONF.format(120), status="running")


def create_guest_with_a_device(stage: Stage) -> None:
    stage.world.vm(120, "pve03", SHARED_DISK_CONF.format(120) + "hostpci0: 0000:01:00.0\n", status="running")


def move_102_to_pve03(stage: Stage) -> None:
    stage.migrate_at_once(102, "pve03")


def move_103_to_pve02(stage: Stage) -> None:
    stage.migrate_at_once(103, "pve02")


def stop_103(stage: Stage) -> None:
    guests.stop(stage, stage.world.owner(103), 103)


def test_cluster_start_starts_a_vm_that_is_being_backed_up(operator: StageOperator) -> None:
    """The VM has its own startup order. In a group with a stopped guest, the step acts, and qm start resumes it."""
    operator.stage.world.shared.confs["pve03", "qemu", 103] += "startup: order=1\n"
    operator.type("fab cluster.shutdown")
    boot(operator.stage)
    operator.stage.back_up(103, 900)

    operator.type("fab cluster.start")

    operator.stage.advance_time(1000)
    assert 103 in operator.stage.world.running_on, "\n".join(operator.transcript)


def test_node_reboot_restarts_a_vm_that_is_being_backed_up(operator: StageOperator) -> None:
    stage = operator.stage
    stage.world.shared.confs["pve03", "qemu", 103] += "hostpci0: 0000:01:00.0\n"
    stage.after_boot.append(lambda _node: stage.call_later(4, lambda: stage.back_up(103, 900)))

    operator.type("fab node.reboot pve03 --stop-rest")

    stage.advance_time(1000)
    assert 103 in stage.world.running_on, "\n".join(operator.transcript)


def test_node_update_does_not_expect_a_vm_to_run_because_it_was_being_backed_up(operator: StageOperator) -> None:
    operator.stage.back_up(105, 300)

    operator.type("fab node.update pve03")

    assert operator.last.exit_code == 0, "\n".join(operator.transcript)


def test_guest_start_resumes_the_paused_process_of_a_backup(operator: StageOperator) -> None:
    operator.stage.back_up(105, 900)

    operator.type("fab guest.start 105")

    operator.stage.advance_time(1000)
    assert operator.stage.world.running_on.get(105) == "pve03", "\n".join(operator.transcript)


@pytest.mark.parametrize("command", ["fab node.reboot pve03", "fab cluster.shutdown"])
def test_a_node_goes_down_only_after_the_backup_of_a_stopped_vm(command: str, operator: StageOperator) -> None:
    stage = operator.stage
    stage.before("^qm (migrate|shutdown)", lambda _call: stage.back_up(105, 300), times=1)

    assert follow(operator, command) == [command.split()[1]]
    assert (operator.last.exit_code, stage.running_at_shutdown) == (0, [])


@pytest.mark.parametrize(
    ("action", "then"),
    [
        (start_105, ["guest.migrate", "run.resume"]),
        (create_guest, ["guest.migrate", "run.resume"]),
        (move_103_to_pve02, ["guest.migrate", "run.resume"]),
        (move_102_to_pve03, ["node.reboot"]),
        (stop_103, ["run.clean", "node.reboot"]),
    ],
)
def test_the_advice_finishes_a_rolling_reboot_after_a_colleague_has_changed_a_guest(
    action, then: list[str], operator: StageOperator
) -> None:
    stage = operator.stage
    stage.before("systemctl.*reboot", lambda _call: action(stage), times=1)

    assert follow(operator, "fab node.reboot pve01 pve02 pve03")[1:] == then, "\n".join(operator.transcript)
    assert (operator.last.exit_code, boots(operator), stage.running_at_shutdown) == (0, [2, 2, 2], [])
    assert stage.commands("^qm (start|shutdown|stop)") == []
    assert bool(stage.commands("^qm migrate 103")) is (action is not stop_103)


def test_a_rolling_reboot_does_not_wait_for_a_new_guest_that_cannot_migrate(operator: StageOperator) -> None:
    operator.stage.before("systemctl.*reboot", lambda _call: create_guest_with_a_device(operator.stage), times=1)

    assert follow(operator, "fab node.reboot pve01 pve02 pve03")[:3] == ["node.reboot", "run.clean", "node.reboot"]
    assert (boots(operator), "DRN-E-0001:pve03" in "\n".join(operator.transcript)) == ([2, 2, 1], True)


@pytest.mark.parametrize(
    ("command", "action", "then"),
    [
        ("node.reboot pve03", create_guest_with_a_device, ["guest.shutdown", "run.resume"]),
        ("node.reboot pve03 --update", start_105, ["guest.migrate", "run.resume"]),
        ("node.shutdown pve03", start_105, ["guest.migrate", "run.resume"]),
        ("node.drain pve03", start_105, ["node.drain"]),
        ("node.drain pve03", move_102_to_pve03, ["node.drain"]),
        ("cluster.shutdown", start_105, ["guest.shutdown", "run.resume"]),
        ("cluster.shutdown", create_guest, ["guest.shutdown", "run.resume"]),
        ("cluster.shutdown", move_102_to_pve03, ["guest.shutdown", "run.resume"]),
        ("cluster.shutdown", stop_103, []),
    ],
)
def test_the_advice_empties_a_node_on_which_a_colleague_runs_a_guest(
    command: str, action, then: list[str], operator: StageOperator
) -> None:
    stage = operator.stage
    stage.before("^qm (migrate|shutdown)", lambda _call: action(stage), times=1)

    assert follow(operator, f"fab {command}")[1:] == then, "\n".join(operator.transcript)
    assert (operator.last.exit_code, stage.running_at_shutdown) == (0, [])
    assert "reboot" in command or "pve03" not in stage.world.running_on.values()


def test_a_reboot_continues_if_the_operator_starts_the_guest_that_a_colleague_has_stopped(
    operator: StageOperator,
) -> None:
    operator.stage.before("systemctl.*reboot", lambda _call: stop_103(operator.stage), times=1)
    operator.type("fab node.reboot pve03")
    (start,) = (step.command for step in operator.last.advice if step.task == "guest.start")

    assert follow(operator, start) == ["guest.start", "run.resume"]
    assert (operator.last.exit_code, operator.stage.world.running_on[103]) == (0, "pve03")


def test_a_reboot_does_not_wait_for_an_ha_guest_that_a_colleague_has_stopped(operator: StageOperator) -> None:
    stage = operator.stage
    stage.world.add("vm:103", "pve03")
    stage.advance_time(60)
    stop = "ha-manager set vm:103 --state stopped"
    stage.before("systemctl.*reboot", lambda _call: stage.run("pve01", stop), times=1)

    assert follow(operator, "fab node.reboot pve02 pve03")[1:] == ["run.clean", "node.reboot"]
    assert (boots(operator), 103 in stage.world.running_on) == ([1, 2, 2], False)


def test_a_reboot_does_not_wait_for_a_new_ha_guest_that_a_rule_keeps_on_the_node(operator: StageOperator) -> None:
    stage = operator.stage

    def create_pinned_guest(_call) -> None:
        create_guest(stage)
        stage.run("pve01", "ha-manager add vm:120")
        stage.run("pve01", "ha-manager rules add node-affinity pin --resources vm:120 --nodes pve03 --strict 1")
        stage.advance_time(60)

    stage.before("^qm migrate", create_pinned_guest, times=1)

    assert follow(operator, "fab node.reboot pve03")[1] == "run.clean"
    assert "HA has no node to which it may migrate vm:120" in "\n".join(operator.transcript)


@pytest.mark.parametrize(("vmid", "then"), [(101, ["run.resume"]), (103, ["cluster.status"])])
def test_node_update_reports_a_stopped_guest_at_once_and_leaves_it_stopped(
    vmid: int, then: list[str], operator: StageOperator
) -> None:
    stage = operator.stage
    stage.before("-upgrade", lambda _call: guests.stop(stage, stage.world.owner(vmid), vmid), times=1)

    assert follow(operator, "fab node.update pve01 pve02 pve03")[1:] == then, "\n".join(operator.transcript)
    assert vmid not in stage.world.running_on
    assert not any(node.packages.pending for node in stage.world.nodes.values())


@pytest.mark.parametrize("action", [start_105, create_guest, move_103_to_pve02])
def test_node_update_is_not_disturbed_by_a_started_or_moved_guest(action, operator: StageOperator) -> None:
    operator.stage.before("-upgrade", lambda _call: action(operator.stage), times=1)

    assert follow(operator, "fab node.update pve02 pve03") == ["node.update"]
    assert operator.last.exit_code == 0


def test_cluster_shutdown_does_not_wait_for_a_guest_that_was_started_again(operator: StageOperator) -> None:
    stage = operator.stage
    stage.after("^qm shutdown 103", lambda _call: guests.start(stage, "pve03", 103), times=1)
    began = stage.now

    operator.type("fab cluster.shutdown")

    assert stage.now - began < 60
    assert "1 guest still running: 103" in "\n".join(operator.transcript)
    assert follow(operator, "fab run.resume") == ["run.resume"]
    assert (operator.last.exit_code, stage.running_at_shutdown) == (0, [])


def test_cluster_start_does_not_wait_for_a_guest_that_was_stopped_again(operator: StageOperator) -> None:
    stage = operator.stage
    operator.type("fab cluster.shutdown")
    boot(stage)
    stage.after("^qm start 103", lambda _call: stop_103(stage), times=1)
    began = stage.now

    operator.type("fab cluster.start")

    assert stage.now - began < 60
    assert (operator.last.exit_code != 0, set(stage.world.running_on)) == (True, {101, 102})


def test_cluster_shutdown_does_not_wait_after_ha_was_armed_again(operator: StageOperator) -> None:
    stage = operator.stage
    stage.run("pve01", "ha-manager add vm:101")
    stage.advance_time(60)

    def arm(_call) -> None:
        stage.run("pve01", "ha-manager crm-command arm-ha")
        stage.advance_time(40)

    stage.after("^qm shutdown 103", arm, times=1)
    began = stage.now

    operator.type("fab cluster.shutdown")

    assert stage.now - began < 180, "\n".join(operator.transcript)
    assert (operator.last.exit_code != 0, stage.running_at_shutdown) == (True, [])
    assert "1 guest still running: 101" in "\n".join(operator.transcript)


@pytest.mark.parametrize("command", ["systemctl.*reboot", "node-maintenance disable"])
def test_a_resume_does_not_wait_again_for_a_command_that_has_failed(command: str, operator: StageOperator) -> None:
    operator.stage.fail(command, times=1)
    operator.type("fab node.reboot pve03")

    assert follow(operator, "fab run.resume") == ["run.resume"]
    assert (operator.last.exit_code, boots(operator)) == (0, [1, 1, 2])


def test_a_stopped_run_lends_its_lease_only_for_the_planned_guests_that_block_it(operator: StageOperator) -> None:
    operator.stage.before("^qm shutdown", lambda _call: move_102_to_pve03(operator.stage), times=1)
    operator.type("fab cluster.shutdown")

    operator.type("fab guest.start 101")

    assert isinstance(operator.last, LeaseHeld)
    assert 101 not in operator.stage.world.running_on
