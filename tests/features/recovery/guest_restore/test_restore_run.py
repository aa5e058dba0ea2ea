"""guest.restore keeps all old data, whether it succeeds, fails, or is killed and then resumed or undone."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from lab.pve.cfs import CommandError
from pvefleet.engine import journal_copies, planning, runs
from pvefleet.engine.reports.runs import RunReport, RunState
from pvefleet.features.guests.backup import hold_program
from pvefleet.features.guests.backup.hold import hold_command
from pvefleet.features.recovery.guest_restore.options import Start
from pvefleet.features.recovery.guest_restore.procedure import RestoreGuests
from tests.support.failover_stage import make_proof
from tests.support.in_memory.call import Call, Interrupted
from tests.support.in_memory.process import Killed, Process
from tests.support.in_memory.programs.restore import allocate, leave_failed_restore
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.state.pools import DATA
from tests.support.interrupted_runs import resume_open_run
from tests.support.kill_points import KillPoints
from tests.support.outcomes import advice_after_success
from tests.support.plans import facts_for
from tests.support.restore_stage import KEY, damaged_world, make_restore, make_restore_stage
from tests.support.script_kills import kill_script
from tests.support.sweep_sampling import sample_kill_points

OLD = f"old-{KEY}-vm-100-disk-0"


def run(process: Process, procedure: RestoreGuests) -> RunReport:
    site = process.run_context()
    planned = planning.plan(procedure, facts_for(procedure, site), ())
    assert planned.report.refusals == ()
    return runs.start(planned, site, f"20261121-032104-{process.runs_directory.name}")


def restore(stage: Stage, guests: str = "100-102", name: str = "one", **options: Any) -> RunReport:
    return run(stage.process(name), make_restore(stage.world, guests, **options))


def asked(stage: Stage, prefix: str) -> list[int]:
    return [int(line.split()[2]) for _, line in stage.commands_run if line.startswith(prefix)]


def state(stage: Stage) -> tuple[object, ...]:
    """Return the guests' configurations and volumes, their settings in the cluster, and the holds."""
    world = stage.world
    data = {node: stage.world.pools.origins(node) for node in world.nodes}
    return (
        dict(world.shared.confs),
        data,
        world.ha.resources,
        world.cfg,
        hold_program.RECORD in stage.world.shared.files,
    )


def hold_as_node_restore(stage: Stage, vmid: int) -> None:
    assert stage.run_script("pve01", hold_command("pve01", [vmid], by="node.restore").argv, "").exit == 0


def interrupt_next_restore(stage: Stage, failure: Exception | None = None) -> None:
    """End the next native restore with *failure* after it has created its volume. By default, its script is killed."""

    def restore_partly(call: Call) -> None:
        leave_failed_restore(call, vmid := int(call.argv[2]))
        allocate(call, vmid, call.argv[1].rpartition("/")[2])
        raise failure or Interrupted

    stage.on("^qmrestore", restore_partly, times=1)


def leftovers(report: RunReport) -> list[str]:
    """Return the command in each note on a failed restore."""
    return [step.command for step in report.advice if step.text.startswith("a failed restore")]


def assert_vm_100_is_restored(stage: Stage) -> None:
    world = stage.world
    assert stage.world.running_on[100] == "pve01"
    volume = world.shared.confs["pve01", "qemu", 100].partition("local-zfs:")[2].partition(",")[0]
    assert stage.world.pools.origins("pve01")[volume].startswith("vzdump-qemu-100-")
    assert [stage.world.pools.origins(node)[OLD] for node in ("pve01", "pve02")] == [
        f"vm-100-disk-0 of pve0{n}" for n in (1, 2)
    ]
    assert world.shared.files[f"pvefleet-replaced/{KEY}/100.conf"].startswith("name: vm100")
    assert (world.ha.resources, world.cfg) == (damaged_world().ha.resources, damaged_world().cfg)
    assert hold_program.RECORD not in stage.world.shared.files


@pytest.mark.slow
def test_guest_restore_keeps_the_old_volumes_and_starts_the_restored_guests_in_startup_order(tmp_path: Path) -> None:
    stage = make_restore_stage(tmp_path)

    report = restore(stage)

    assert report.state is RunState.DONE, report.steps
    assert_vm_100_is_restored(stage)
    assert asked(stage, "qm start") == [102, 100, 101]
    assert "onboot: 1" in stage.world.shared.confs["pve02", "qemu", 101]
    assert (report.notes, leftovers(report)) == ((), [])
    assert f"pvefleet-replaced/{KEY}" in report.next[0]
    assert f"/old-{KEY}" in report.next[1]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("vmid", "verify"),
    [(100, True), (101, True), (102, True), (102, False)],
    ids=["with volumes", "held", "deleted", "deleted and not verified"],
)
def test_restore_from_a_truncated_archive_changes_nothing(tmp_path: Path, vmid: int, verify: bool) -> None:
    world = damaged_world()
    newest = world.backup(vmid, age=60)
    stage = make_restore_stage(tmp_path, world)
    stage.world.truncated_archives.add(newest)
    hold_as_node_restore(stage, 101)
    world.shared.files[f"firewall/{vmid}.fw"] = "current\n"
    before = state(stage)

    report = restore(stage, str(vmid), verify=verify)

    is_verified = verify and vmid != 102
    assert asked(stage, "qmrestore") == ([] if is_verified else [vmid])
    assert (report.state, state(stage), world.shared.files[f"firewall/{vmid}.fw"]) == (
        RunState.REFUSED,
        before,
        "current\n",
    )
    (failure,) = [step.why for step in report.steps if step.why]
    assert ("the archive is damaged or unreadable" if is_verified else "short vma extent") in failure
    assert f"guest.restore {vmid} --before " in failure
    if verify:
        assert report.next == (report.next_command,)
        assert failure.endswith(f": {report.next_command}")


@pytest.mark.slow
def test_guest_restore_of_a_damaged_archive_suggests_guest_backups_if_there_is_no_older_backup(tmp_path: Path) -> None:
    stage = make_restore_stage(tmp_path)
    stage.world.truncated_archives.add(make_restore(stage.world, "101").choice.backups[0].volid)

    assert restore(stage, "101").next_command.endswith(" guest.backups 101")


@pytest.mark.slow
def test_guest_restore_continues_past_a_damaged_archive_and_a_retry_restores_only_the_failed_guest(
    tmp_path: Path,
) -> None:
    stage = make_restore_stage(tmp_path)
    procedure = make_restore(stage.world, "100-102", start=Start.NONE)
    stage.world.truncated_archives.add(procedure.choice.backups[1].volid)

    assert run(stage.process("one"), procedure).state is RunState.PARTLY
    assert sorted(asked(stage, "qmrestore")) == [100, 102]
    stage.world.truncated_archives.clear()

    report = run(stage.process("two"), procedure)

    assert (report.state, asked(stage, "qmrestore")[2:], stage.world.running_on) == (RunState.DONE, [101], {})
    assert "state ignored" in stage.world.ha.resources
    assert any("HA still ignores guest 100" in line for line in report.next)
    assert make_restore(stage.world, "@all", held=True).choice.backups == ()


@pytest.mark.slow
def test_guest_restore_restores_starts_and_releases_a_guest_held_by_node_restore(tmp_path: Path) -> None:
    stage = make_restore_stage(tmp_path)
    hold_as_node_restore(stage, 101)

    report = restore(stage, "@all", held=True)

    assert [step.id for step in report.steps] == ["verify/101", "restore/101", "start/101", "release/101", "health"]
    assert (report.state, stage.world.running_on) == (RunState.DONE, {101: "pve02"})
    assert hold_program.RECORD not in stage.world.shared.files


@pytest.mark.slow
def test_restoring_a_dead_nodes_guest_elsewhere_leaves_replication_disabled_and_ha_ignored(tmp_path: Path) -> None:
    world = damaged_world()
    world.kill("pve01")
    world.ha.manager["master_node"] = "pve02"
    stage = make_restore_stage(tmp_path, world)
    stage.proofs = (make_proof("pve01"),)

    report = restore(stage, "100", to="pve02")

    assert (report.state, stage.world.running_on) == (RunState.DONE, {100: "pve02"}), report.steps
    assert stage.world.pools.origins("pve02")[OLD] == "vm-100-disk-0 of pve02"
    assert "disable 1" in (world.cfg or "")
    assert "state ignored" in world.ha.resources


@pytest.mark.slow
def test_guest_restore_does_not_replace_a_guest_that_is_started_during_the_run(tmp_path: Path) -> None:
    stage = make_restore_stage(tmp_path)

    def start_once_held(_moment: int) -> None:
        if hold_program.RECORD in stage.world.shared.files:
            stage.world["pve02"].vms[101] = "running"

    report = run(stage.process("one", on_kill_point=start_once_held), make_restore(stage.world, "101"))

    assert (report.state, asked(stage, "qmrestore"), stage.world.owners[101]) == (RunState.PARTLY, [], "pve02")


@pytest.mark.slow
def test_guest_restore_reports_that_a_guest_stays_disabled_if_it_fails_to_start_and_starts_the_others(
    tmp_path: Path,
) -> None:
    stage = make_restore_stage(tmp_path)
    stage.world.obstacles["start", 100] = "no such bridge"

    report = restore(stage)

    assert (report.state, sorted(stage.world.running_on)) == (RunState.PARTLY, [101, 102])
    assert any("stay disabled for guest 100," in line for line in report.next)


@pytest.mark.slow
@pytest.mark.parametrize("vmid", [100, 101], ids=["with volumes", "without volumes"])
def test_undo_returns_the_original_after_a_restore_was_killed_on_the_node(tmp_path: Path, vmid: int) -> None:
    stage = make_restore_stage(tmp_path)
    configs, _, resources, *_ = state(stage)
    interrupt_next_restore(stage)
    assert restore(stage, str(vmid)).state is RunState.PARTLY
    assert "memory: 128\n" in stage.world.shared.confs.values()
    site = stage.process("two").run_context()
    (known,) = journal_copies.read_runs(site).runs

    report = runs.undo(known, known.options_as(RestoreGuests), site, 2, list(site.nodes.values()))

    assert (report.state, stage.world.shared.confs, stage.world.ha.resources) == (
        RunState.UNDONE,
        configs,
        resources,
    )
    assert stage.world.pools.origins("pve01")["vm-100-disk-0"] == "vm-100-disk-0 of pve01"
    assert leftovers(report) == [f"zfs destroy -r {DATA}/failed-{KEY}-vm-{vmid}-disk-0"]


@pytest.mark.slow
@pytest.mark.parametrize("key", [KEY, "20261122000000"], ids=["retry", "new run"])
def test_later_run_distinguishes_the_volume_of_an_interrupted_restore_from_the_original(
    tmp_path: Path, key: str
) -> None:
    stage = make_restore_stage(tmp_path)
    procedure = make_restore(stage.world, "100")
    interrupt_next_restore(stage)
    assert run(stage.process("one"), procedure).state is RunState.PARTLY

    report = run(stage.process("two"), replace(procedure, key=key))

    assert report.state is RunState.DONE, report.steps
    (partial,) = [command.rpartition("/")[2] for command in leftovers(report)]
    assert stage.world.pools.origins("pve01")[partial].startswith("vzdump-qemu-100-")
    assert stage.world.pools.origins("pve01")[OLD] == "vm-100-disk-0 of pve01"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("is_offline", "command"),
    [(False, "pvesm free nas:vm-102-disk-0"), (True, "pvesm list nas --vmid 102")],
    ids=["volume left", "storage offline"],
)
def test_failed_qmrestore_reports_only_the_volumes_that_it_created_as_leftovers(
    tmp_path: Path, is_offline: bool, command: str
) -> None:
    stage = make_restore_stage(tmp_path)
    stage.world.pools.volume("pve03", "vm-102-disk-7")
    interrupt_next_restore(stage, CommandError("", 137))
    if is_offline:
        stage.before("^qmrestore", lambda _: stage.fail("^perl", "storage 'nas' is not online"))

    report = restore(stage, "102", storage="nas", start=Start.NONE)

    assert (report.state, leftovers(report)) == (RunState.PARTLY, [command])
    assert 102 not in stage.world.owners
    assert not any("guest.start" in line for line in report.next)


def test_guest_restore_reports_leftover_volumes_as_unknown_if_the_last_poll_times_out() -> None:
    world = damaged_world()
    procedure = make_restore(world, "100")
    premise = procedure.premise(facts_for(procedure, world))
    usual = advice_after_success(procedure, premise, lambda reads: world.facts(*reads))

    world["pve01"].overrides["detached-tasks"] = (124, "", "")

    (step,) = set(advice_after_success(procedure, premise, lambda reads: world.facts(*reads))) - set(usual)
    assert "pve01 could not be read, so it is unknown" in step.text


@pytest.mark.sweep
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("undo", [False, True], ids=["resume", "undo"])
def test_guest_restore_killed_at_any_point_can_be_resumed_or_undone(tmp_path: Path, undo: bool) -> None:
    calm = make_restore_stage(tmp_path / "calm")
    procedure, points, before = make_restore(calm.world, "100"), KillPoints(calm), state(calm)
    run(points.process, procedure)
    for moment in points.each():
        stage = make_restore_stage(tmp_path / str(moment))
        with suppress(Killed):
            run(stage.process("one", kill_at=moment), procedure)
        report = resume_open_run(stage.process("two"), RestoreGuests, runs.undo if undo else runs.resume)
        if report is None:
            continue
        assert report.state is (RunState.UNDONE if undo else RunState.DONE), (moment, report.steps)
        if not undo:
            assert_vm_100_is_restored(stage)
            assert asked(stage, "qmrestore") == [100]
        elif not asked(stage, "qmrestore"):
            assert state(stage) == before, moment


@pytest.mark.sweep
@pytest.mark.timeout(1800)
def test_guest_restore_whose_node_scripts_are_killed_loses_no_data_and_succeeds_when_run_again(tmp_path: Path) -> None:
    calm = make_restore_stage(tmp_path / "calm")
    count = kill_script(calm, "pve01")
    procedure = make_restore(calm.world, "100")
    run(calm.process("one"), procedure)
    for at in sample_kill_points(len(count.read_text()), 3):
        stage = make_restore_stage(tmp_path / str(at))
        kill_script(stage, "pve01", at=at + 1)
        if run(stage.process("one"), procedure).state is not RunState.DONE:
            assert run(stage.process("two"), procedure).state is RunState.DONE, at
        assert_vm_100_is_restored(stage)


@pytest.mark.slow
def test_restore_releases_the_reservation_of_a_thick_old_volume_and_undo_sets_it_again(tmp_path: Path) -> None:
    world = damaged_world()
    world.pools.volume("pve02", "vm-100-disk-0", reservation=4096)
    stage = make_restore_stage(tmp_path, world)
    interrupt_next_restore(stage)
    restore(stage, "100")
    site = stage.process("two").run_context()
    (known,) = journal_copies.read_runs(site).runs

    runs.undo(known, known.options_as(RestoreGuests), site, 2, list(site.nodes.values()))

    changes = [line for node, line in stage.commands_run if node == "pve02" and line.startswith("zfs set")]
    assert changes == [f"zfs set refreservation={size} rpool/data/{OLD}" for size in ("none", 4096)]


@pytest.mark.slow
def test_undo_of_a_guest_restore_does_not_put_the_configuration_back_while_a_zfs_pool_is_suspended(
    tmp_path: Path,
) -> None:
    stage = make_restore_stage(tmp_path)
    interrupt_next_restore(stage)
    restore(stage, "100")
    stage.fail("^zfs", "pool I/O is currently suspended", code=1, node="pve02")
    stage.world.pools.unavailable["pve02", "rpool"] = "SUSPENDED"
    site = stage.process("two").run_context()
    (known,) = journal_copies.read_runs(site).runs

    report = runs.undo(known, known.options_as(RestoreGuests), site, 2, list(site.nodes.values()))

    assert report.state is not RunState.UNDONE
    assert ("pve01", "qemu", 100) not in stage.world.shared.confs
