"""Takeovers and failbacks on an in-memory cluster, with the real restore scripts and the real hold program."""

from __future__ import annotations

from pathlib import Path

import pytest

from pvefleet.core.bmc import Power
from pvefleet.engine import journal_copies, runs
from pvefleet.engine.reports.runs import RunState
from pvefleet.features.guest_power.procedures import ShutDownGuests, StartGuests
from pvefleet.features.recovery.guest_restore.procedure import RestoreGuests
from tests.support import kill_sweep
from tests.support.in_memory.node import NOW
from tests.support.in_memory.stage import Stage
from tests.support.interrupted_runs import release_stray_leases, resume_open_run
from tests.support.standby import (
    OTHER_UUID,
    PROD_IS_OFF,
    SiteWorld,
    command_report,
    problem_codes,
    restored_without_start,
    run_standby_command,
    site_lost,
    two_clusters,
    vm_config_with_identity,
)

pytestmark = pytest.mark.slow

RESTORE_GUEST = "guest.restore 100 --from prod"
RETURN = "guest.restore 100 --from dr --backups nas"


def world_of(stage: Stage) -> SiteWorld:
    assert isinstance(stage.world, SiteWorld)
    return stage.world


def complete(stage: Stage, arguments: str) -> None:
    report = run_standby_command(stage.process("operator"), arguments)
    assert report.state is RunState.DONE, report.steps


def asked(stage: Stage, *words: str) -> list[int]:
    return [int(line.split()[2]) for _, line in stage.commands_run if any(word in line.split()[:2] for word in words)]


def back_up(stage: Stage, to: Stage) -> str:
    """Copy a new backup of VM 100 to the other site."""
    stage.advance_time(60)
    volid = world_of(to).backup(100, world_of(stage).config_text(100), age=int(NOW - stage.now))
    to.advance_time(max(0.0, stage.now - to.now))
    return volid


def test_a_takeover_starts_the_guests_in_order_and_leaves_a_colliding_guest_alone(tmp_path: Path) -> None:
    standby, own = two_clusters(), vm_config_with_identity(102, "onboot: 1\n", uuid=OTHER_UUID)
    standby.add_guest(102, own)
    standby.other.hold(100, 101, 102, site="dr")
    stage = Stage(tmp_path, standby)

    report = run_standby_command(stage.process("operator"), "guest.restore @all --from prod")
    complete(stage, "guest.restore 102 --from prod --as 902")

    assert [step.id for step in report.steps if step.phase == "refused"] == ["blocked/102"]
    assert asked(stage, "start") == [101, 100, 902]
    assert (standby.config_text(102), stage.world.pools.origins("pve01")["vm-102-disk-0"]) == (
        own,
        "vm-102-disk-0 of pve01",
    )
    for vmid in (100, 101, 902):
        assert "onboot: 1" in standby.config_text(vmid)
        assert "bridge=vmbr0" in standby.config_text(vmid)
    assert standby.holds == {}
    assert command_report(standby, "guest.restore @all --from prod").steps == ()


@pytest.mark.parametrize("command", ["guest.start 100", RESTORE_GUEST])
def test_guest_taken_over_with_start_none_can_be_started_later_without_a_second_restore(
    tmp_path: Path, command: str
) -> None:
    stage = Stage(tmp_path, standby := two_clusters())
    complete(stage, f"{RESTORE_GUEST} --start none")
    assert (standby.running, "onboot: 0" in standby.config_text(100), list(standby.holds)) == (set(), True, [100])
    standby.other.lose()

    complete(stage, f"{command} {PROD_IS_OFF}")

    assert (standby.running, "onboot: 1" in standby.config_text(100), standby.holds) == ({100}, True, {})
    assert asked(stage, "create") == [100]


def test_takeover_does_not_start_the_guest_if_the_source_site_returns_during_the_restore(tmp_path: Path) -> None:
    stage = Stage(tmp_path, standby := site_lost())
    process = stage.process(
        "operator", on_kill_point=lambda _: standby.other.power_on_node() if stage.commands_run else None
    )

    report = run_standby_command(process, f"{RESTORE_GUEST} {PROD_IS_OFF}")

    assert [step.id for step in report.steps if step.phase == "refused"] == ["start/100"]
    assert " guest.start 100 --off prod-pve01=fire " in report.next_command
    assert (standby.running, "onboot: 0" in standby.config_text(100), list(standby.holds)) == (set(), True, [100])


def ready_to_return(directory: Path) -> tuple[Stage, str]:
    """Take VM 100 over, hold it at both sites, and back it up. Return the stage of prod and that backup."""
    standby = site_lost()
    there, home = Stage(directory / "dr", standby), Stage(directory / "prod", standby.other)
    complete(there, RESTORE_GUEST)
    standby.other.power_on_node()
    complete(home, "guest.stop 100 --hold-for dr")
    assert not [code for code in problem_codes(command_report(standby, "cluster.status")) if code.startswith("SBY")]
    complete(there, "guest.shutdown 100 --hold-for prod")
    return home, back_up(there, home)


def test_failback_keeps_the_standbys_writes_and_the_old_disks(tmp_path: Path) -> None:
    home, backup = ready_to_return(tmp_path)
    prod = world_of(home)

    complete(home, RETURN)

    data = home.world.pools.origins("pve01")
    assert data["vm-100-disk-0"] == backup.rpartition("/")[2]
    assert next(name for name, origin in data.items() if origin == "vm-100-disk-0 of pve01").startswith("old-")
    assert (100 in prod.running, prod.holds, prod.other.running) == (True, {}, set())
    assert "onboot: 1" in prod.config_text(100)
    assert "bridge=vmbr1" in prod.config_text(100)
    assert command_report(prod.other, "guest.start 100").refusals == ("SBY-E-0005:prod",)
    assert not [code for code in problem_codes(command_report(prod, "cluster.status")) if code.startswith("SBY")]


def test_failback_without_a_start_is_completed_by_guest_start(tmp_path: Path) -> None:
    home, _ = ready_to_return(tmp_path)

    complete(home, f"{RETURN} --start none")

    assert command_report(world_of(home), "guest.start 100").refusals == ()


def test_failed_failback_keeps_the_original_disk_and_guest_start_still_refuses_it_as_outdated(tmp_path: Path) -> None:
    home, backup = ready_to_return(tmp_path)
    home.world.truncated_archives.add(backup)

    run_standby_command(home.process("operator"), f"{RETURN} --no-verify")
    context = home.process("undo").run_context()
    failed = max(journal_copies.read_runs(context).runs, key=lambda known: known.header.id)
    runs.undo(failed, failed.options_as(RestoreGuests), context, 9, list(context.nodes.values()))

    assert home.world.pools.origins("pve01")["vm-100-disk-0"] == "vm-100-disk-0 of pve01"
    assert command_report(world_of(home), "guest.start 100").refusals == ("SBY-W-0010:dr",)


def test_shutdown_with_hold_for_sets_an_ha_guest_to_ignored_and_guest_start_restores_its_ha_state(
    tmp_path: Path,
) -> None:
    stage = Stage(tmp_path, prod := two_clusters().other)
    resources = prod.ha.resources

    complete(stage, "guest.shutdown 101 --hold-for dr")
    assert ("ignored" in prod.ha.resources, 101 in prod.running, prod.holds[101]["site"]["name"]) == (True, False, "dr")
    complete(stage, "guest.start 101")

    assert (prod.ha.resources, 101 in prod.running, prod.holds) == (resources, True, {})


@pytest.mark.sweep
def test_a_killed_takeover_resumes_and_never_leaves_a_guest_that_starts_unchecked(tmp_path: Path) -> None:
    def check(stage: Stage, _moment: int) -> None:
        standby = world_of(stage)
        if stage.world.owners and not standby.running:
            assert ("onboot: 0" in standby.config_text(100), standby.holds[100]["site"]["name"]) == (True, "prod")
        if resume_open_run(stage.process("two"), RestoreGuests) is None and not standby.running:
            release_stray_leases(stage.process("three"))
            complete(stage, RESTORE_GUEST)
        assert (asked(stage, "create"), asked(stage, "start"), standby.holds) == ([100], [100], {})
        assert "onboot: 1" in standby.config_text(100)
        assert "SBY-I-0020" in {finding.code for finding in command_report(standby, "cluster.status").findings}

    kill_sweep.sweep(
        tmp_path,
        lambda path: Stage(path, site_lost()),
        lambda process: run_standby_command(process, RESTORE_GUEST),
        check,
    )


@pytest.mark.sweep
def test_killed_guest_shutdown_with_hold_for_completes_on_resume_and_disables_onboot(tmp_path: Path) -> None:
    command = "guest.shutdown 100 --hold-for dr"

    def check(stage: Stage, _moment: int) -> None:
        prod = world_of(stage)
        if resume_open_run(stage.process("two"), ShutDownGuests) is None and 100 in prod.running:
            release_stray_leases(stage.process("three"))
            complete(stage, command)
        assert (100 in prod.running, "onboot: 1" in prod.config_text(100), prod.holds[100]["onboot"]) == (
            False,
            False,
            True,
        )

    kill_sweep.sweep(
        tmp_path,
        lambda path: Stage(path, two_clusters().other),
        lambda process: run_standby_command(process, command),
        check,
    )


@pytest.mark.sweep
def test_killed_start_of_a_held_guest_completes_on_resume_and_releases_the_hold(tmp_path: Path) -> None:
    def fresh(path: Path) -> Stage:
        standby = restored_without_start()
        standby.other.lose(bmc=Power.OFF)
        return Stage(path, standby)

    def check(stage: Stage, _moment: int) -> None:
        standby = world_of(stage)
        if resume_open_run(stage.process("two"), StartGuests) is None and not standby.running:
            release_stray_leases(stage.process("three"))
            complete(stage, "guest.start 100")
        assert (asked(stage, "start"), standby.holds, "onboot: 1" in standby.config_text(100)) == ([100], {}, True)

    kill_sweep.sweep(tmp_path, fresh, lambda process: run_standby_command(process, "guest.start 100"), check)
