"""The stage of a rescue is derived from the cluster, and every command continues from that stage."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from pvefleet.engine.reports.runs import RunState
from pvefleet.features.guests import owed_program, rescue
from pvefleet.features.guests.rescue import Stage
from tests.support import rescue_stage
from tests.support.in_memory.node import NOW
from tests.support.returned_node_stage import bring_back_pve02, lose_pve02, running_cluster, salvaged_disks
from tests.support.stage_operator import StageOperator
from tests.support.write_tracking_stage import run_replication

pytestmark = pytest.mark.slow

STATUS, SALVAGE, FAILBACK = "fab cluster.status", "fab guest.salvage pve02", "fab guest.failback pve02"
Start = Callable[..., StageOperator]


@pytest.fixture
def start(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Start:
    return lambda **options: StageOperator(running_cluster(tmp_path, **options), monkeypatch)


@pytest.fixture
def on_shared_storage(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> StageOperator:
    return StageOperator(rescue_stage.stage_after_failover(tmp_path), monkeypatch)


def stages(operator: StageOperator) -> dict[int, tuple[str, Stage]]:
    facts = operator.stage.process("reader").run_context().observe(rescue.READS)
    return {vmid: (guest.home, guest.stage) for vmid, guest in rescue.rescued_guests(facts).items()}


def move_by_hand(operator: StageOperator, vmid: int = 100) -> None:
    move = f"mv /etc/pve/nodes/pve02/qemu-server/{vmid}.conf /etc/pve/nodes/pve03/qemu-server/"
    assert operator.stage.run_script("pve03", ("/bin/sh", "-c", move), "").exit == 0


def fail_over_and_return(operator: StageOperator) -> None:
    lose_pve02(operator.stage)
    operator.type("fab guest.failover pve02")
    bring_back_pve02(operator.stage)


def test_a_guest_that_is_moved_by_hand_passes_through_every_stage(start: Start) -> None:
    operator = start()
    assert stages(operator) == {}

    lose_pve02(operator.stage)
    assert stages(operator) == {100: ("pve02", Stage.DOWN)}

    move_by_hand(operator)
    assert stages(operator) == {100: ("pve02", Stage.MOVED)}
    assert operator.type(STATUS) == "fab replication.disable 100-0"
    assert operator.type("fab replication.disable 100-0") == operator.type(STATUS) == "fab guest.start 100"

    operator.type("fab guest.start 100")
    assert stages(operator) == {100: ("pve02", Stage.RUNNING)}

    bring_back_pve02(operator.stage)
    assert stages(operator) == {100: ("pve02", Stage.BACK)}
    assert operator.type(STATUS) == operator.type("fab replication.status") == SALVAGE

    assert operator.type(SALVAGE) == FAILBACK
    assert stages(operator) == {100: ("pve02", Stage.SAVED)}
    assert operator.type(STATUS) == operator.type("fab replication.status") == operator.type(SALVAGE) == FAILBACK

    operator.type(FAILBACK)
    assert stages(operator) == {}
    assert (operator.stage.world.running_on, len(salvaged_disks(operator.stage))) == ({100: "pve02"}, 1)
    assert operator.type(STATUS) == ""


def test_the_salvage_of_one_guest_leads_to_the_others_and_then_to_the_failback(start: Start) -> None:
    operator = start(vmids=(100, 101))
    fail_over_and_return(operator)

    assert operator.type(f"{SALVAGE} --guests 100") == SALVAGE
    assert operator.type(f"{SALVAGE} --guests 101") == FAILBACK


def test_a_guest_that_ha_has_recovered_fails_back_with_its_job_enabled(start: Start) -> None:
    operator = start(ha=True)
    lose_pve02(operator.stage)
    assert operator.type(STATUS) == f"{STATUS} --watch 10"
    operator.stage.advance_time(300)
    operator.type("fab replication.disable 100-0")
    operator.type("fab ha.set 100 --failback no")
    bring_back_pve02(operator.stage)

    assert operator.type(operator.type(STATUS)) == FAILBACK
    operator.type(FAILBACK)

    assert operator.last.state is RunState.DONE, "\n".join(operator.transcript)
    assert (operator.stage.world.running_on, len(salvaged_disks(operator.stage))) == ({100: "pve02"}, 1)
    assert not operator.stage.world.replication_jobs["100-0"].is_disabled


def test_disabling_the_job_to_a_returned_node_leads_to_the_salvage(start: Start) -> None:
    operator = start()
    fail_over_and_return(operator)
    operator.stage.run("pve03", "pvesr enable 100-0")

    assert operator.type(operator.type(STATUS)) == SALVAGE


@pytest.mark.parametrize(
    ("first", "rest"), [(STATUS, "100-0,101-0,102-0,103-0"), ("fab replication.disable 100-0", "101-0,102-0,103-0")]
)
def test_one_command_disables_all_remaining_jobs_to_the_dead_node(start: Start, first: str, rest: str) -> None:
    vmids = (100, 101, 102, 103)
    operator = start(vmids=vmids)
    lose_pve02(operator.stage)
    for vmid in vmids:
        move_by_hand(operator, vmid)
        operator.stage.run("pve03", f"qm start {vmid}")

    command = operator.type(first)

    assert command == f"fab replication.disable {rest}"
    assert first == STATUS or not any("is back" in step.condition for step in operator.last.advice)
    assert operator.type(command) == STATUS
    assert all(operator.stage.world.replication_jobs[f"{vmid}-0"].is_disabled for vmid in vmids)


def test_the_failback_still_finds_a_guest_after_its_job_was_enabled_and_has_run(start: Start) -> None:
    operator = start()
    fail_over_and_return(operator)
    operator.type(SALVAGE)

    assert operator.type("fab replication.enable 100-0") == FAILBACK
    run_replication(operator.stage)
    operator.type(operator.type(STATUS))

    assert operator.stage.world.running_on == {100: "pve02"}


def test_a_job_that_an_operator_has_disabled_is_no_rescue(start: Start) -> None:
    operator = start()

    operator.type("fab replication.disable 100-0")

    assert stages(operator) == {}
    assert operator.type(STATUS) == "fab replication.enable 100-0"


def test_a_third_node_with_a_replica_is_not_taken_for_the_failed_node(start: Start) -> None:
    operator = start()
    operator.type("fab replication.create 100 pve01")
    run_replication(operator.stage)
    lose_pve02(operator.stage)
    move_by_hand(operator)
    operator.stage.run("pve03", "qm start 100")
    for job in ("100-0", "100-1"):
        operator.stage.run("pve03", f"pvesr disable {job}")
    bring_back_pve02(operator.stage)
    operator.type(SALVAGE)
    operator.type(FAILBACK)

    assert operator.stage.world.running_on == {100: "pve02"}
    assert stages(operator) == {}


def test_a_guest_on_shared_storage_fails_back_without_being_named(on_shared_storage: StageOperator) -> None:
    operator = on_shared_storage

    assert operator.type(STATUS) == FAILBACK
    assert operator.last.findings[0].message == "guest 103 was failed over from pve02, which is back"
    operator.type(FAILBACK)

    assert operator.stage.world.running_on == {101: "pve01", 102: "pve02", 103: "pve02"}
    assert owed_program.RECORD not in operator.stage.world.shared.files
    assert operator.type(STATUS) == ""


def test_a_migration_by_hand_ends_the_failback_even_if_the_guest_returns(on_shared_storage: StageOperator) -> None:
    on_shared_storage.stage.world.finished_task("pve02", "qmigrate", 103, at=NOW - 60)

    assert on_shared_storage.type(STATUS) == ""


def test_an_owed_start_comes_first_and_does_not_end_the_failback(on_shared_storage: StageOperator) -> None:
    operator, world = on_shared_storage, on_shared_storage.stage.world
    world.statuses(103)[103] = "stopped"
    rescue_stage.record_failover(world, is_start_owed=True)

    assert operator.type(STATUS) == "fab guest.start 103"

    assert operator.type("fab guest.start 103") == operator.type(STATUS) == FAILBACK


def test_a_discarded_failback_leaves_the_guest_where_it_is_and_the_status_ok(on_shared_storage: StageOperator) -> None:
    operator = on_shared_storage
    operator.type(STATUS)

    assert operator.type(operator.last.findings[0].commands[-1]) == STATUS

    assert operator.stage.world.running_on[103] == "pve03"
    assert operator.type(STATUS) == ""


def test_the_status_reports_a_guest_that_the_failover_has_not_started_until_it_has_run(start: Start) -> None:
    operator = start()
    lose_pve02(operator.stage)

    assert operator.type("fab guest.failover pve02 --start none") == "fab guest.start 100"
    assert operator.type(STATUS) == "fab guest.start 100"
    assert "HLD-W-0002" in [finding.code for finding in operator.last.findings]

    operator.type("fab guest.start 100 --discard")
    assert stages(operator) == {100: ("pve02", Stage.RUNNING)}


def test_the_status_keeps_a_job_disabled_that_the_scheduler_has_not_reversed_yet(start: Start) -> None:
    operator = start()
    lose_pve02(operator.stage)
    operator.stage.run("pve03", "pvesr disable 100-0")
    move_by_hand(operator)

    operator.type(STATUS)

    (finding,) = (finding for finding in operator.last.findings if finding.subject == "100-0")
    assert finding.message == "replication job 100-0 to pve02 is disabled"
    assert finding.commands == (STATUS, "fab replication.create 100 pve01")


@pytest.mark.parametrize(("extent", "command"), [("complete", "fab guest.start 103"), ("rotated", "")])
def test_a_start_of_a_guest_that_has_moved_on_is_owed_only_while_the_task_history_covers_the_failover(
    on_shared_storage: StageOperator, extent: str, command: str
) -> None:
    world = on_shared_storage.stage.world
    world.statuses(103)[103] = "stopped"
    rescue_stage.record_failover(world, is_start_owed=True, target="pve01")
    task = f"UPID:pve03:00000001:00000001:{int(NOW) - 60:08X}:vzdump::root@pam: {int(NOW) - 50:08X} OK"
    world.override("task-history", (0, f"{extent}\n{task}\n", ""))

    assert on_shared_storage.type(STATUS) == command
