"""A node has returned after a failover. Its unreplicated data survives every change, and the advice saves it.

The in-memory cluster raises a Violation when such data is destroyed, also by HA or by the replication scheduler.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from pvefleet.cli import runs as run_commands
from pvefleet.core.errors import Refused
from pvefleet.core.finding import Severity
from pvefleet.engine.reports.runs import RunState
from tests.core.findings.cases.guests import recovery_findings
from tests.support import rescue_stage
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.state.pools import DATA
from tests.support.returned_node_stage import bring_back_pve02, lose_pve02, running_cluster, salvaged_disks
from tests.support.stage_operator import StageOperator

pytestmark = pytest.mark.slow

SALVAGE = "fab guest.salvage --node pve02 --guests 100"
SALVAGE_ALL = "fab guest.salvage pve02"
Start = Callable[..., StageOperator]


@pytest.fixture
def start(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Start:
    return lambda **options: StageOperator(running_cluster(tmp_path, **options), monkeypatch)


def fail_over(operator: StageOperator, options: str = "") -> None:
    lose_pve02(operator.stage)
    operator.type(f"fab guest.failover pve02 {options}")


def recover_by_ha_and_protect(operator: StageOperator) -> None:
    """Let HA recover VM 100, and protect its data as the runbook lost-node does."""
    lose_pve02(operator.stage)
    operator.stage.advance_time(300)
    operator.type("fab replication.disable 100-0")
    is_pve_8 = operator.stage.world["pve01"].version.startswith("8.")
    operator.type("fab ha.set-group home --failback no" if is_pve_8 else "fab ha.set 100 --failback no")
    assert operator.last.state is RunState.DONE, "\n".join(operator.transcript)


def assert_refused_for_the_data(operator: StageOperator, command: str) -> None:
    operator.type(f"{command} --plan")
    assert "FOV-W-0020:100" in operator.last.refusals, "\n".join(operator.transcript)
    operator.type(command)
    assert isinstance(operator.last, Refused)
    operator.stage.advance_time(300)


def assert_guest_returns_after_the_salvage(operator: StageOperator, command: str) -> None:
    operator.type(SALVAGE)
    operator.type(command)
    assert operator.last.state is RunState.DONE, "\n".join(operator.transcript)
    operator.stage.advance_time(300)
    assert operator.stage.world.running_on == {100: "pve02"}
    assert len(salvaged_disks(operator.stage)) == 1


def status_findings(operator: StageOperator, task: str = "cluster.status") -> dict[str, Severity]:
    operator.type(f"fab {task}")
    return {f"{finding.code}:{finding.subject}": finding.severity for finding in operator.last.findings}


def set_scheduling(stage: Stage, options: str) -> None:
    stage.world.ha.datacenter = f"crs: {options}\n"


def test_ha_enable_after_a_manual_failover_is_refused_until_the_salvage(start: Start) -> None:
    operator = start(ha=True)
    operator.type("fab ha.disarm")
    fail_over(operator, "--accept FOV-W-0014:100=disarmed")
    bring_back_pve02(operator.stage)
    operator.type("fab ha.arm")

    assert_refused_for_the_data(operator, "fab ha.enable 100")

    assert_guest_returns_after_the_salvage(operator, "fab ha.enable 100")


def test_ha_enable_while_the_node_is_down_leads_to_the_guests_failback_setting(start: Start) -> None:
    operator = start(ha=True)
    operator.type("fab ha.disarm")
    fail_over(operator, "--accept FOV-W-0014:100=disarmed")
    operator.type("fab ha.arm")

    advised = operator.type("fab ha.enable 100 --plan")

    assert (operator.last.refusals, advised) == (("FOV-W-0020:100",), "fab ha.set 100 --failback no")
    operator.type(advised)
    operator.type("fab ha.enable 100")
    assert operator.last.state is RunState.DONE, "\n".join(operator.transcript)
    bring_back_pve02(operator.stage)
    operator.stage.advance_time(300)
    assert operator.stage.world.running_on == {100: "pve03"}


@pytest.mark.parametrize("returns_first", [True, False], ids=["node is back", "node returns later"])
def test_ha_arm_keeps_the_guest_on_its_node_and_says_so(start: Start, returns_first: bool) -> None:
    operator = start(ha=True)
    operator.type("fab ha.disarm --ignore")
    fail_over(operator)
    if returns_first:
        bring_back_pve02(operator.stage)
    operator.type("fab ha.arm --plan")
    said = "vm:100 stays on its node to protect its unreplicated data on pve02: its failback is off"
    assert said in operator.last.impact

    operator.type("fab ha.arm")

    assert operator.last.state is RunState.DONE, "\n".join(operator.transcript)
    assert "fab ha.set 100 --failback yes" in [step.command for step in operator.last.advice]
    if not returns_first:
        bring_back_pve02(operator.stage)
    operator.stage.advance_time(300)
    assert operator.stage.world.running_on == {100: "pve03"}
    assert operator.stage.world.is_ha_managed(100)
    assert operator.type("fab cluster.status") == SALVAGE_ALL
    assert_guest_returns_after_the_salvage(operator, "fab ha.set 100 --failback yes")


@pytest.mark.parametrize("version", ["8.4.14", "9.1.1", ""], ids=["group", "stopped services", "load balancer"])
def test_ha_arm_protects_the_data_if_the_failback_setting_is_not_enough(start: Start, version: str) -> None:
    operator = start(ha=True, version=version)
    if not version.startswith("8."):
        set_scheduling(operator.stage, "ha=static,ha-auto-rebalance=1")
    operator.type("fab ha.disarm --ignore")
    fail_over(operator)
    bring_back_pve02(operator.stage)

    operator.type("fab ha.arm")

    assert operator.last.state is RunState.DONE, "\n".join(operator.transcript)
    operator.stage.advance_time(300)
    assert operator.stage.world.ha_options("vm:100")["state"] == "ignored"
    assert_guest_returns_after_the_salvage(operator, "fab ha.enable 100")


def test_ha_arm_changes_no_resource_without_unreplicated_data(start: Start) -> None:
    operator = start(ha=True)
    operator.type("fab ha.disarm --ignore")
    operator.type("fab guest.migrate 100 pve03")
    assert operator.stage.world.running_on == {100: "pve03"}, "\n".join(operator.transcript)

    operator.type("fab ha.arm")

    operator.stage.advance_time(300)
    assert (operator.stage.commands("^ha-manager set"), operator.stage.world.running_on) == ([], {100: "pve02"})


@pytest.mark.parametrize(
    ("version", "command"),
    [
        ("", "fab ha.set 100 --failback yes"),
        ("", "fab ha.set-rule home --prefer pve02"),
        ("8.4.14", "fab ha.set-group home --failback yes"),
    ],
)
def test_an_ha_setting_that_starts_a_failback_is_refused_until_the_salvage(
    start: Start, version: str, command: str
) -> None:
    operator = start(ha=True, version=version)
    recover_by_ha_and_protect(operator)
    bring_back_pve02(operator.stage)

    assert_refused_for_the_data(operator, command)

    assert operator.type(f"{command} --plan") == SALVAGE
    assert_guest_returns_after_the_salvage(operator, command)


def test_the_operator_can_give_up_the_data_for_an_ha_setting(start: Start) -> None:
    operator = start(ha=True)
    recover_by_ha_and_protect(operator)
    bring_back_pve02(operator.stage)
    operator.stage.may_lose_data.add(100)

    operator.type("fab ha.set 100 --failback yes --accept FOV-W-0020:100='only logs were written'")

    operator.stage.advance_time(300)
    assert operator.stage.world.running_on == {100: "pve02"}, "\n".join(operator.transcript)
    assert [key[:10] for key in status_findings(operator) if key.startswith(("FOV", "JOB"))] == ["FOV-I-0042"]


@pytest.mark.parametrize(("source", "is_reported"), [("pve02", True), ("pve03", False)])
def test_a_recovery_onto_the_fenced_node_itself_is_not_reported_as_a_loss(source: str, is_reported: bool) -> None:
    world = rescue_stage.world_with_replicated_ha_guest()
    rescue_stage.record_recovery_by_ha(world, source)

    assert ("FOV-I-0042" in [finding.code for finding in recovery_findings(world)]) is is_reported


def test_an_ha_setting_that_moves_no_guest_is_allowed_and_reads_no_volumes(start: Start) -> None:
    operator = start(ha=True)
    recover_by_ha_and_protect(operator)
    bring_back_pve02(operator.stage)
    operator.stage.world.override("zfs-datasets", (124, "", ""))

    operator.type("fab ha.set 100 --max-restart 3")

    assert operator.last.state is RunState.DONE, "\n".join(operator.transcript)


def test_volumes_that_cannot_be_read_do_not_count_as_salvaged(start: Start) -> None:
    operator = start(ha=True)
    recover_by_ha_and_protect(operator)
    bring_back_pve02(operator.stage)
    operator.stage.world.override("zfs-datasets", (124, "", ""))

    assert_refused_for_the_data(operator, "fab ha.set 100 --failback yes")

    assert "FOV-W-0020:100" in status_findings(operator)


def test_the_start_of_a_stopped_ha_guest_that_would_fail_back_is_refused(start: Start) -> None:
    operator = start(ha=True)
    recover_by_ha_and_protect(operator)
    operator.type("fab guest.shutdown 100")
    operator.stage.run("pve03", "ha-manager set vm:100 --failback 1")
    operator.stage.power_on("pve02")
    operator.stage.advance_time(60)

    assert_refused_for_the_data(operator, "fab guest.start 100")


def test_the_end_of_a_maintenance_that_would_start_a_failback_is_refused(start: Start) -> None:
    operator = start(ha=True)
    recover_by_ha_and_protect(operator)
    bring_back_pve02(operator.stage)
    operator.type("fab node.drain pve02")
    operator.stage.run("pve03", "ha-manager set vm:100 --failback 1")
    operator.stage.advance_time(60)

    assert_refused_for_the_data(operator, "fab node.undrain pve02")


def test_the_undo_of_the_protection_is_left_out_and_reported(start: Start) -> None:
    operator = start(ha=True)
    lose_pve02(operator.stage)
    operator.stage.advance_time(300)
    operator.type("fab replication.disable 100-0")
    operator.stage.after("--failback", lambda _call: operator.process.kill(), times=1)
    operator.type("fab ha.set 100 --failback no")
    operator.monkeypatch.setattr(run_commands, "require_down", lambda *_arguments: None)
    bring_back_pve02(operator.stage)

    operator.type("fab run.undo")

    operator.stage.advance_time(300)
    assert any("FOV-W-0020" in step.text for step in operator.last.advice), "\n".join(operator.transcript)
    assert operator.stage.world.ha_options("vm:100")["failback"] == "0"


def test_a_resumed_step_that_now_endangers_data_is_refused_and_leads_to_the_salvage(start: Start) -> None:
    operator = start(ha=True)
    stage = operator.stage
    operator.type("fab ha.set 100 --failback no")
    stage.before("--delete failback", lambda _call: operator.process.die(), times=1)
    operator.type("fab ha.set 100 --failback yes")
    lose_pve02(stage)
    stage.advance_time(300)
    stage.run("pve03", "pvesr disable 100-0")
    bring_back_pve02(stage)

    operator.type("fab run.resume")

    stage.advance_time(300)
    assert stage.world.running_on == {100: "pve03"}
    assert SALVAGE in [step.command for step in operator.last.advice], "\n".join(operator.transcript)


def test_run_clean_does_not_return_a_guest_to_ha_if_that_overwrites_data(start: Start) -> None:
    """The operator follows "If a node dies during a run" in docs/runs.md."""
    operator = start(ha=True)
    stage = operator.stage
    operator.monkeypatch.setattr(run_commands, "require_down", lambda *_arguments: None)
    operator.type("fab snapshot.create 100 good")
    operator.type("fab replication.run 100-0")
    stage.before("ignored", lambda _call: operator.process.kill(), times=1)
    operator.type("fab snapshot.rollback 100 good")
    stage.advance_time(60)
    lose_pve02(stage)
    operator.type("fab run.clean --off pve02=unplugged")
    operator.type("fab guest.failover pve02")
    bring_back_pve02(stage)

    operator.type("fab run.clean")

    stage.advance_time(300)
    assert stage.world.running_on == {100: "pve03"}
    assert operator.type("fab cluster.status") == SALVAGE_ALL, "\n".join(operator.transcript)


@pytest.mark.parametrize("task", ["cluster.status", "cluster.check", "replication.status"])
def test_reports_show_the_data_until_it_is_salvaged(start: Start, task: str) -> None:
    operator = start()
    fail_over(operator)
    bring_back_pve02(operator.stage)

    assert status_findings(operator, task)["FOV-W-0020:100"] is Severity.WARNING

    about_the_job = [finding for finding in operator.last.findings if finding.subject in ("100", "100-0")]
    assert not any("replication.enable" in command for finding in about_the_job for command in finding.commands)
    assert operator.type("fab cluster.status") == SALVAGE_ALL
    operator.type(SALVAGE)
    assert "FOV-W-0020:100" not in status_findings(operator, task)


def test_the_status_is_critical_while_an_enabled_job_leads_to_the_data(start: Start) -> None:
    operator = start()
    fail_over(operator)
    bring_back_pve02(operator.stage)
    operator.stage.run("pve03", "pvesr enable 100-0")

    assert status_findings(operator)["JOB-E-0005:100-0"] is Severity.CRITICAL
    assert operator.type("fab cluster.status") == "fab replication.disable 100-0"


def test_the_status_shows_the_data_after_its_job_was_removed(start: Start) -> None:
    operator = start()
    fail_over(operator)
    bring_back_pve02(operator.stage)

    operator.type("fab replication.delete 100-0 --forget")

    assert operator.type("fab cluster.status") == SALVAGE_ALL


def test_the_status_shows_the_data_while_the_guests_new_node_is_unreachable(start: Start) -> None:
    operator = start()
    fail_over(operator)
    bring_back_pve02(operator.stage)

    operator.stage.power_off("pve03")

    assert "FOV-W-0020:100" in status_findings(operator)


@pytest.mark.parametrize("option", ["--keep", "--forget"])
def test_a_replica_that_outlives_its_job_is_no_unreplicated_data(start: Start, option: str) -> None:
    operator = start()

    operator.type(f"fab replication.delete 100-0 {option}")

    operator.stage.advance_time(120)
    assert "FOV-W-0020:100" not in status_findings(operator)


def test_the_old_disk_of_a_guest_that_was_restored_under_another_volume_name_is_protected(start: Start) -> None:
    operator = start(disk=1)
    stage = operator.stage
    stage.world.backup(100, stage.world.shared.confs["pve02", "qemu", 100], age=-30)
    lose_pve02(stage)
    operator.type("fab guest.restore 100 --to pve03")
    bring_back_pve02(stage)
    operator.type("fab replication.enable 100-0 --plan")
    assert operator.last.refusals == ("JOB-E-0005:100-0",)
    assert operator.type("fab cluster.status") == "fab guest.salvage pve02"

    operator.type("fab guest.salvage pve02")

    operator.type("fab replication.enable 100-0")
    stage.advance_time(1000)
    assert [name.split("-", 2)[2] for name in salvaged_disks(stage)] == ["vm-100-disk-1"]
    assert f"{DATA}/vm-100-disk-0" in stage.world.pools.volumes["pve02"], "\n".join(operator.transcript)


def test_the_undo_of_a_salvage_does_not_expose_the_disk_to_an_enabled_job(start: Start) -> None:
    operator = start(vmids=(100, 101))
    stage = operator.stage
    fail_over(operator)
    bring_back_pve02(stage)
    stage.fail(f"^zfs rename {DATA}/vm-101", "dataset is busy", code=1)
    operator.type("fab guest.salvage pve02")
    salvage = operator.last.id
    stage.run("pve03", "pvesr enable 100-0")

    operator.type(f"fab run.undo {salvage}")

    stage.advance_time(1000)
    assert operator.last.not_undone == ("aside/100",), "\n".join(operator.transcript)
    assert len(salvaged_disks(stage)) == 1


def test_a_second_salvage_of_a_disk_without_replication_snapshots_gets_its_own_name(start: Start) -> None:
    operator = start()
    fail_over(operator)
    bring_back_pve02(operator.stage)
    operator.type(SALVAGE)
    for _ in range(2):
        operator.stage.world.pools.volume("pve02", "vm-100-disk-0", written=4096)

        operator.type(SALVAGE)

    assert salvaged_disks(operator.stage)[:2] == ["salvage-0-vm-100-disk-0", "salvage-1-vm-100-disk-0"]
