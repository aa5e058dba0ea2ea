"""Tests for the findings of cluster.check about backup jobs, failed and old backups, and snapshots."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from pvefleet.cli.on_node import replay_fleet
from pvefleet.core.errors import ExitCode, UnreachableReason
from pvefleet.core.inventory import Policy
from pvefleet.core.objectives import GuestObjectives
from pvefleet.facts.backup.backups import BACKUP_LIST, CACHED_BACKUP_LIST
from pvefleet.facts.backup.jobs import BACKUP_JOBS, BACKUP_TASKS
from pvefleet.facts.cluster import script_for_sections
from pvefleet.facts.replay import recording
from pvefleet.features.guests.backup.backups import BackupState, backup_times
from pvefleet.features.status.check import check_report, checked_sections
from pvefleet.features.status.check_command import run_checks
from pvefleet.features.status.check_report import Waiver
from pvefleet.model.copies.restore_points import restore_points
from pvefleet.transport.environment import Environment
from tests.support.backup_scenarios import (
    DAY,
    HOUR,
    POLLED_AT,
    add_snapshots,
    backup_checker,
    backup_facts,
    make_backed_up_world,
    take_server_offline,
)
from tests.support.fleets import fleet_of
from tests.support.in_memory.world import World
from tests.support.operation_count import count_operations

DAILY = GuestObjectives(backup_rpo_seconds=DAY)
UNCOVERED, OLD, FAILED, UNKNOWN = "BKP-W-0002", "BKP-W-0004", "BKP-W-0006", "BKP-W-0008"


def reported(world: World, **objectives: Any) -> dict[str, str]:
    findings = backup_checker(**{"backup_rpo_seconds": DAY, **objectives})(world)
    return {finding.code: " ".join(finding.affected) for finding in findings if finding.code[:3] in ("BKP", "SNP")}


def test_only_a_failed_backup_job_changes_the_exit_code_without_configured_objectives() -> None:
    world = make_backed_up_world()
    assert check_report(backup_facts(world), objectives=DAILY).findings == ()
    world.backup_jobs["nightly"] += ";exclude 100"
    world.prune_backups(101)
    world.backup(101, age=9 * DAY)
    world.backup_task("pve01", 100, "no space")
    add_snapshots(world, 100, 11)

    report = check_report(backup_facts(world))

    assert [finding.code for finding in report.findings] == ["BKP-I-0001", "BKP-I-0005", "BKP-I-0003", "SNP-I-0007"]
    assert report.exit_code == 0

    world.backup_task("pve03", 102, "no space")
    assert check_report(backup_facts(world)).exit_code == 4


def test_guest_without_a_backup_job_is_the_first_note() -> None:
    world = make_backed_up_world()
    world.backup_jobs["nightly"] += ";exclude 100"
    world.ha.fence = True

    findings = check_report(world.facts(*checked_sections())).findings

    assert [finding.code for finding in findings if "-I-" in finding.code] == ["BKP-I-0001", "HAV-I-0032"]


@pytest.mark.parametrize(
    ("job", "uncovered"),
    [
        ("all 1", ""),
        ("all 0", "100 101 102"),
        ("all 1;enabled 0", "100 101 102"),
        ("exclude 100,102", "100 102"),
        ("all 1;node pve02", "100 102"),
        ("vmid 100,101;node pve02", "100 102"),
        ("pool prod", "100 101"),
        ("pool prod;exclude 102", "100 101"),
    ],
)
def test_a_backup_job_covers_the_guests_that_vzdump_selects(job: str, uncovered: str) -> None:
    world = make_backed_up_world()
    world.user_cfg = "pool:prod::102::\npool:prod/inner::101::\n"
    world.vm(9000, "pve01", "template: 1\n")
    world.backup(9000, age=HOUR)
    world.backup_jobs["nightly"] = job

    assert reported(world) == ({UNCOVERED: uncovered} if uncovered else {})


@pytest.mark.parametrize("source", ["backup-jobs", "guest-pools"])
def test_unreadable_backup_jobs_or_pools_are_not_reported_as_missing_coverage(source: str) -> None:
    world = make_backed_up_world()
    world.backup_jobs["nightly"] = "pool prod"
    for node in world.nodes.values():
        node.overrides[source] = (3, "", "Input/output error")

    assert {finding.code for finding in check_report(backup_facts(world), only=["BKP"]).findings} == {"OUT-W-0002"}


@pytest.mark.parametrize("source", ["backup-jobs", "backup-tasks", "backup-list"])
def test_check_only_bkp_reports_the_timeout_of_a_backup_source(source: str) -> None:
    world = make_backed_up_world()
    world["pve02"].overrides[source] = (124, "", "")

    assert check_report(backup_facts(world), only=["BKP"]).exit_code is ExitCode.WARNING
    assert check_report(backup_facts(world), only=["CLK"]).findings == ()


def test_backup_age_uses_the_newest_backup_on_any_storage_of_any_node() -> None:
    world = make_backed_up_world()
    world.listings.clear()
    world.backup(100, age=2 * DAY)
    world.backup(100, age=HOUR, node="pve03")
    world.backup(101, age=2 * DAY)

    assert reported(world) == {OLD: "101 102"}
    assert [(time.state, time.taken) for time in backup_times(backup_facts(world)).values()] == [
        (BackupState.KNOWN, POLLED_AT - HOUR),
        (BackupState.KNOWN, POLLED_AT - 2 * DAY),
        (BackupState.NONE, None),
    ]


@pytest.mark.parametrize("fault", ["storage", "dead node", "listing node", "disabled", "dumpdir", "provider"])
def test_an_old_or_missing_backup_is_unknown_if_a_backup_location_was_not_read(fault: str) -> None:
    world = make_backed_up_world()
    world.listings.clear()
    world.backup(100, age=HOUR, node="pve02")
    world.backup(101, age=2 * DAY, node="pve02")
    if fault == "storage":
        take_server_offline(world)
    elif fault == "dead node":
        world.kill("pve03")
    elif fault == "listing node":
        world["pve01"].unreachable = UnreachableReason.TIMEOUT
    elif fault == "dumpdir":
        world.backup_jobs["nightly"] = "all 1;dumpdir /mnt/usb"
    elif fault == "disabled":
        world.backup_storages["pbs"].is_disabled = True
    else:
        world.listings["pve03", "local"] = [
            {"volid": f"local:{vmid}", "format": "raw", "vmid": vmid} for vmid in (101, 102)
        ]

    assert reported(world) == {UNKNOWN: "101 102"}


def test_a_backup_that_failed_verification_does_not_count_for_the_age_or_clear_a_failure() -> None:
    world = make_backed_up_world()
    world.prune_backups(100)
    world.backup(100, age=2 * DAY)
    world.backup_task("pve01", 100, "no space", age=2 * HOUR)
    world.backup(100, age=HOUR, verification={"state": "failed"})

    assert reported(world) == {OLD: "100", FAILED: "100"}


def test_an_unread_shared_storage_is_reported_with_the_error_of_the_one_node_that_tried_it() -> None:
    world = make_backed_up_world()
    world.backup_storages["pbs"].offline_on = {"pve01"}

    (gap,) = backup_times(backup_facts(world))[100].gaps

    assert gap.reason == "storage pbs could not be listed on pve01: storage 'pbs' is not online"


def test_a_standalone_hosts_storage_stays_unread_although_another_host_lists_a_storage_of_that_name() -> None:
    world = make_backed_up_world()
    for node in world.nodes.values():
        node.corosync = "absent"
    world.backup_storages["pbs"].offline_on = {"pve02"}

    gaps = restore_points(backup_facts(world), BACKUP_LIST).gaps

    assert [(gap.node, gap.storage) for gap in gaps] == [("pve02", "pbs")]


def test_backup_ages_are_unknown_if_the_poll_did_not_list_the_backups() -> None:
    times = backup_times(make_backed_up_world().guest_facts(BACKUP_JOBS))

    assert {time.state for time in times.values()} == {BackupState.UNKNOWN}


def test_a_cached_backup_listing_and_a_new_vm_cause_no_old_backup_warning() -> None:
    world = make_backed_up_world()
    world.prune_backups(100)
    world.backup(100, age=DAY + 600)
    world.listing_age = 1200
    world.vm(103, "pve01", f"meta: creation-qemu=10.1.2,ctime={POLLED_AT - HOUR}\n")

    assert reported(world) == {}
    assert "CACHE=/run/" in script_for_sections(*checked_sections(), CACHED_BACKUP_LIST).script
    assert BACKUP_LIST.sources[0] not in script_for_sections(*checked_sections(), CACHED_BACKUP_LIST).sources
    assert "CACHE=/run/" not in script_for_sections(*checked_sections()).script


def test_only_a_later_backup_to_the_jobs_storage_clears_a_backup_failure() -> None:
    world = make_backed_up_world()
    world.backup_task("pve01", 100, "no space", age=2 * HOUR)
    world.backup(100, age=HOUR, node="pve01")
    assert reported(world) == {FAILED: "100"}

    world.backup_task("pve02", 100, "OK", age=HOUR)
    assert reported(world) == {}


@pytest.mark.parametrize(("age", "expected"), [(HOUR, {FAILED: "100"}), (4 * HOUR, {})])
def test_any_later_backup_clears_the_failure_of_a_manual_backup(age: int, expected: dict[str, str]) -> None:
    world = make_backed_up_world()
    world.backup_task("pve01", 100, "no space", age=age, storage="local")
    world.backup_task("pve01", 999, "unable to find VM '999'")

    assert reported(world) == expected


def test_a_backup_task_that_fails_before_any_guest_counts_for_all_guests_of_its_node() -> None:
    world = make_backed_up_world(6)
    world.backup_task("pve02", "-", "could not activate storage 'pbs'", age=HOUR)
    assert reported(world) == {FAILED: "101 104"}

    world.backup_task("pve02", 101, "OK")
    assert reported(world) == {}


def test_the_backups_of_a_task_do_not_hide_that_the_task_failed_afterwards() -> None:
    world = make_backed_up_world()
    world.backup_task("pve02", 101, "OK", age=HOUR)
    world.backup_task("pve02", "-", "command '/root/sync.sh job-end' failed: exit code 1", age=HOUR)
    assert reported(world) == {FAILED: "101"}

    world.backup_task("pve02", 101, "OK")
    assert reported(world) == {}


def test_a_failed_backup_task_does_not_count_for_a_vm_that_was_created_later() -> None:
    world = make_backed_up_world(6)
    world.backup_task("pve02", "-", "could not activate storage 'pbs'", age=HOUR)
    world.vm(150, "pve02", f"meta: ctime={POLLED_AT - 60:.0f}\n")
    world.vm(151, "pve02", f"meta: ctime={POLLED_AT - 2 * HOUR:.0f}\n")

    assert reported(world) == {FAILED: "101 104 151"}


@pytest.mark.parametrize(
    ("exempt", "expected"),
    [
        ("@tag-scratch,102", {UNCOVERED: "100"}),
        ("@all,-100", {UNCOVERED: "100"}),
        ("555,102", {"BKP-I-0009": "", UNCOVERED: "100 101"}),
        ("@all,-@tag-prd", {"BKP-I-0009": "", UNCOVERED: "100 101 102"}),
        ("100 101", {"BKP-I-0009": "", UNCOVERED: "100 101 102"}),
    ],
)
def test_backup_exempt_exempts_selected_guests_and_a_selector_error_exempts_no_others(
    exempt: str, expected: dict[str, str]
) -> None:
    world = make_backed_up_world()
    world.backup_jobs.clear()
    world.vm(101, "pve02", "tags: scratch\n")

    assert reported(world, backup_exempt=exempt) == expected


def test_scheduled_snapshots_have_a_higher_default_limit() -> None:
    world = make_backed_up_world()
    add_snapshots(world, 100, 50, "auto-daily-20261101-0000{:02d}")

    assert reported(world) == reported(world, max_snapshots=50) == {}
    assert reported(world, max_snapshots=49) == {"SNP-W-0008": "100"}
    assert reported(world, max_snapshots=49, max_snapshots_exempt="100") == {}


def test_a_waiver_removes_one_guest_from_the_missing_backup_job_finding() -> None:
    world = make_backed_up_world()
    world.backup_jobs.clear()
    waivers = [Waiver(UNCOVERED, "vm:101", "ops", "test VM", "2099-01-01")]

    report = check_report(backup_facts(world), waivers=waivers, objectives=DAILY)

    assert [finding.affected for finding in report.findings] == [("100", "102")]
    assert ([waived.finding.affected for waived in report.waived], report.idle_waivers) == ([("101",)], ())


@pytest.mark.parametrize(("older", "codes"), [(False, [UNCOVERED]), (True, [])])
def test_a_recording_replays_backup_findings_only_if_it_has_the_backup_sections(
    tmp_path: Path, older: bool, codes: list[str]
) -> None:
    world = make_backed_up_world()
    world.backup_jobs.clear()
    sections = checked_sections() - ({BACKUP_JOBS, BACKUP_TASKS, BACKUP_LIST} if older else set())
    recording.save(world.poll(*sections), tmp_path / "recording", objectives=DAILY)

    _, report = run_checks(replay_fleet(Environment({}, False), tmp_path / "recording"), only="BKP,OUT")

    assert [finding.code for finding in report.findings] == codes


def test_the_backup_policy_applies_to_a_live_poll_and_to_its_recording(tmp_path: Path) -> None:
    world = make_backed_up_world()
    world.backup_jobs.clear()
    policy = Policy(backup_rpo_seconds=1e9, backup_exempt="101")
    live = replace(fleet_of(world), policy=policy, record=tmp_path / "recording")

    polled = run_checks(live, only="BKP")[1].findings
    replayed = run_checks(replay_fleet(live.environment, tmp_path / "recording"), only="BKP")[1].findings

    assert [(finding.code, finding.affected) for finding in polled] == [(UNCOVERED, ("100", "102"))]
    assert replayed == polled


@pytest.mark.slow
def test_the_cost_of_the_backup_checks_is_linear_in_guests_jobs_and_waivers() -> None:
    def cost(guests: int) -> int:
        world = make_backed_up_world(guests)
        world.listings.clear()
        world.backup_jobs = {f"job{vmid}": f"vmid {vmid};storage pbs" for vmid in world.owners}
        for vmid in world.owners:
            world.backup(vmid, age=2 * DAY)
            world.backup_task("pve01", vmid, "no space")
        waivers = [Waiver(OLD, str(vmid), "ops", "known", "2099-01-01") for vmid in world.owners]
        facts = backup_facts(world)
        return count_operations(lambda: check_report(facts, waivers=waivers, objectives=DAILY))

    assert cost(400) < 4.2 * cost(100)


def test_the_backup_of_a_vm_does_not_count_for_a_container_with_its_id() -> None:
    world = make_backed_up_world()
    world.ct(200, "pve01")
    world.backup(200, age=HOUR)

    assert reported(world) == {OLD: "200"}


def test_a_disk_outside_the_backup_is_reported_unless_it_is_replicated() -> None:
    world = make_backed_up_world()
    world.vm(100, "pve01", "scsi0: local-zfs:vm-100-disk-0,backup=0\n")
    world.add_disks(100)
    assert reported(world) == {"BKP-I-0011": "100"}

    world.job("100-0", "pve02")

    assert reported(world) == {}
