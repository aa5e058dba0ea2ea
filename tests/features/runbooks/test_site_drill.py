"""Test runbook.drill for a lost site: the standby cluster's prediction of each guest's recovery."""

from __future__ import annotations

import json
import re
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import pytest

from pvefleet.cli.fleet import Fleet
from pvefleet.core.errors import Refused, UsageError
from pvefleet.core.inventory import ClusterEntry, Inventory, Policy, Standby
from pvefleet.facts.backup.takeovers import Takeover
from pvefleet.features.drill.report import DrillMethod, DrillReport, GuestDrill, GuestListSource
from pvefleet.features.drill.view import drill_page
from pvefleet.features.runbooks.drill_command import run_drill
from tests.support.fixes import fix_problem
from tests.support.fleets import fleet_of
from tests.support.in_memory.state.backups import HOUR, listing_with, vm_config
from tests.support.in_memory.world import World, make_storage_world
from tests.support.report_output import lines_that_must_fit, present
from tests.support.restore_plans import GIB, free_space
from tests.support.trial_stage import restore_test_result, set_restore_test_records

TABLE = Standby("prod", "nas", (("fast", "local-zfs"),), (("vmbr9", "vmbr0"),))
TIMED_OUT = (124, "", "")


def uuid(number: int) -> str:
    return f"uuid={number:08d}-0000-0000-0000-000000000000"


def config(vmid: int, more: str = "") -> str:
    disk = f"scsi0: fast:vm-{vmid}-disk-0,size=4G\n"
    memory = "" if "memory:" in more else "memory: 512\n"
    network = f"net0: virtio=BC:24:11:00:01:{vmid % 100:02d},bridge=vmbr9\n"
    return f"{memory}{disk}{network}onboot: 1\nsmbios1: {uuid(vmid)}\n{more}"


@dataclass
class Sites:
    """The cluster prod and its standby, which is named lab."""

    prod: World = field(default_factory=World)
    standby: World = field(default_factory=make_storage_world)
    table: Standby | None = TABLE
    policy: Policy = field(default_factory=Policy)

    def guest(self, vmid: int, more: str = "", *, backed_up: bool = True, **backup: Any) -> None:
        self.prod.vm(vmid, "pve01", config(vmid, more), status="running")
        if backed_up:
            self.standby.backup(vmid, f"name: vm{vmid}\n{config(vmid, more)}", **backup)

    def lose_prod(self) -> None:
        for name in self.prod.nodes:
            self.prod.kill(name)

    def fleet(self, name: str = "lab") -> Fleet:
        fleets = {"prod": replace(fleet_of(self.prod), cluster="prod"), "lab": fleet_of(self.standby)}
        clusters = (
            ClusterEntry("prod", True, fleets["prod"].entries, self.policy),
            ClusterEntry("lab", False, fleets["lab"].entries, standby=(self.table,) if self.table else ()),
        )
        inventory = Inventory(Path("hosts.toml"), clusters, (), (), Path("known_hosts"))
        return replace(fleets[name], inventory=inventory, _open_cluster=fleets.__getitem__)

    def drill(self, lost: str = "prod", **options: Any) -> DrillReport:
        report = run_drill(self.fleet(), lost, **options)
        assert [problem for problem in map(fix_problem, report.findings) if problem] == []
        return report


@pytest.fixture
def sites() -> Sites:
    sites = Sites()
    sites.guest(100)
    return sites


def codes(report: DrillReport) -> set[tuple[str, str]]:
    return {(finding.code, finding.subject) for finding in report.findings}


def rows(report: DrillReport) -> dict[int, GuestDrill]:
    return {row.vmid: row for row in report.guests}


def config_backup(directory: Path, *vmids: int) -> str:
    """Write a configuration backup of these guests in the format of cluster.backup, and return its path."""
    guests = directory / "etc/pve/nodes/pve01/qemu-server"
    guests.mkdir(parents=True)
    for vmid in vmids:
        (guests / f"{vmid}.conf").write_text(f"name: vm{vmid}\n{config(vmid)}")
    manifest = {"format": 1, "name": "20261120-010000-abcd", "node": "pve01", "pve": ""}
    (directory / "manifest.json").write_text(json.dumps(manifest))
    return str(directory)


@pytest.mark.parametrize("lost", ["prod", "@prod"])
def test_site_drill_reports_no_findings_for_a_prepared_standby_while_production_runs(sites: Sites, lost: str) -> None:
    report = sites.drill(lost)

    (row,) = report.guests
    assert (report.exit_code, report.findings, report.lost) == (0, (), "prod")
    assert (row.way, row.name, row.age_seconds, row.obstacles) == (DrillMethod.BACKUP, "vm100", HOUR, ())
    assert row.target in sites.standby.nodes


def test_standalone_standby_host_supports_a_site_drill_but_refuses_a_node_drill() -> None:
    sites = Sites()
    sites.standby.add_standalone_node("solo")
    sites.standby.listed[:], sites.standby["solo"].boot_number = ["solo"], 1
    sites.guest(100)

    report = sites.drill()

    assert (report.findings, report.guests[0].target) == ((), "solo")
    with pytest.raises(Refused) as refusal:
        sites.drill("")
    assert refusal.value.hint.endswith("-H @lab runbook.drill --lost @prod")


@pytest.mark.parametrize(("rpo", "expected"), [(HOUR, []), (HOUR - 1, ["DRL-W-0002"]), (HOUR / 3, ["DRL-E-0003"])])
def test_site_drill_applies_only_the_backup_rpo_of_the_lost_cluster(
    sites: Sites, rpo: float, expected: list[str]
) -> None:
    sites.policy = Policy(backup_rpo_seconds=rpo, rpo_seconds=1, rto_seconds=1)

    assert [finding.code for finding in sites.drill().findings] == expected


def test_site_drill_reports_a_guest_without_a_backup_as_lost_unless_it_is_exempt_or_a_template(sites: Sites) -> None:
    sites.guest(101, backed_up=False)
    sites.standby.backup(101, node="pve01")
    sites.guest(102, "template: 1\n", backed_up=False)
    sites.guest(103, "tags: scratch\n", backed_up=False)
    sites.policy = Policy(backup_exempt="@tag-scratch")

    report = sites.drill()

    assert {row.vmid: row.way for row in report.guests} == {100: DrillMethod.BACKUP, 101: DrillMethod.NONE}
    assert (codes(report), report.exit_code) == ({("DRL-E-0001", "101")}, 5)


def test_site_drill_reports_disks_excluded_from_the_backup_or_added_after_it(sites: Sites) -> None:
    excluded = "scsi1: fast:vm-101-disk-1,backup=0,size=1G\n"
    sites.guest(101, excluded)
    sites.prod.vm(101, "pve01", config(101, f"{excluded}scsi2: fast:vm-101-disk-2,size=1G\n"))

    report = sites.drill()

    assert codes(report) == {("DRL-W-0004", "101")}
    assert rows(report)[101].obstacles == ("not in the backup: scsi1, scsi2",)


def test_site_drill_reports_a_backup_that_belongs_to_an_earlier_guest_with_the_same_vmid(sites: Sites) -> None:
    sites.prod.vm(100, "pve01", config(100).replace(uuid(100), uuid(7)))

    assert codes(sites.drill()) == {("GRS-W-0010", "100")}


def sites_with_blockers() -> Sites:
    sites = Sites(policy=Policy(backup_rpo_seconds=26 * HOUR))
    sites.guest(100)
    sites.guest(101, encrypted="a1:a1:a1:a1:a1:a1:a1:a1")
    sites.guest(102, "net1: virtio=BC:24:11:00:02:02,bridge=dmz\n")
    sites.guest(103, age=30 * HOUR)
    sites.standby.vm(103, "pve02", vm_config(103), status="running", name="own")
    sites.guest(104, backed_up=False)
    sites.guest(105, "memory: 999999\n")
    set_restore_test_records(sites.standby, {vmid: [restore_test_result(identity=[uuid(vmid)])] for vmid in (100, 102)})
    return sites


def test_site_drill_reports_all_blockers_together_and_advises_no_task_that_changes_a_guest() -> None:
    report = sites_with_blockers().drill()

    assert codes(report) == {
        *(("GRS-E-0004", "101"), ("SBY-E-0003", "102"), ("SBY-E-0004", "103"), ("DRL-W-0002", "103")),
        *(("DRL-E-0001", "104"), ("DRL-W-0004", "105")),
    }
    assert [(row.age_seconds, row.recovery_seconds) for row in report.guests[2:4]] == [(HOUR, None)] * 2
    tasks = {step.task for finding in report.findings for step in finding.advice}
    assert tasks <= {"", "guest.backups", "guest.list", "runbook.drill"}


@pytest.mark.slow
def test_site_drill_table_fits_80_columns_and_matches_the_html_and_json_output(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("COLUMNS", "80")
    report = sites_with_blockers().drill()

    present(report)
    table = capsys.readouterr().out
    present(report, as_json=True)
    document = capsys.readouterr().out

    assert max(map(len, lines_that_must_fit(table))) <= 80
    assert re.search(r"100 vm100 +backup +pve0\d +yes +1h +42 s +42 s, 2026-11-21\n", table)
    assert all(text in drill_page(report) for text in ("loss of prod", "42 s, 2026-11-21", "no bridge dmz"))
    assert '"guests_from": "nodes"' in document


def test_site_drill_options_replace_the_standby_configuration_and_appear_in_the_advised_commands(sites: Sites) -> None:
    sites.table = None
    set_restore_test_records(sites.standby, {100: [restore_test_result("failed", identity=[uuid(100)])]})

    unprepared, unmapped = sites.drill(), sites.drill(backups="nas")
    mapped = sites.drill(backups="nas", storages=["fast=local-zfs"], bridges=["vmbr9=vmbr0"])

    assert (codes(unprepared), unprepared.guests[0].way) == ({("SBY-E-0002", "prod")}, DrillMethod.UNKNOWN)
    assert "--map-storage fast=NEW --map-bridge vmbr9=NEW" in unmapped.findings[0].fix
    (failed_test,) = mapped.findings
    options = "--from prod --backups nas --map-storage fast=local-zfs --map-bridge vmbr9=vmbr0"
    assert failed_test.fix.endswith(f"-H @lab guest.restore 100 {options} --test")


def test_site_drill_accumulates_used_capacity_and_restore_time_in_startup_order() -> None:
    sites = Sites()
    for vmid in (100, 101, 102):
        sites.guest(vmid, f"memory: 4096\nstartup: order={103 - vmid}\n", node="pve01")
    sites.table = replace(TABLE, backups="local")
    sites.standby["pve01"].memory = 9 * GIB
    free_space(sites.standby, 9 * GIB)

    report = sites.drill()

    assert [(row.vmid, row.recovery_seconds) for row in report.guests] == [(102, 71), (101, 142), (100, None)]
    assert codes(report) == {("DRL-W-0004", "101"), ("GRS-W-0011", "100")}
    assert "memory" in rows(report)[101].obstacles[0]


def test_site_drill_ignores_the_restore_test_of_a_standby_guest_with_the_same_vmid(sites: Sites) -> None:
    own = restore_test_result("failed", identity=[uuid(7)])
    set_restore_test_records(sites.standby, {100: [restore_test_result(identity=[uuid(100)]), own]})

    report = sites.drill()

    assert (report.findings, report.guests[0].recovery_seconds, report.guests[0].measured) == ((), 42, True)


def test_site_drill_does_not_report_a_vmid_collision_for_a_guest_that_was_taken_over(sites: Sites) -> None:
    sites.standby.vm(100, "pve01", config(100), status="running")
    takeover = Takeover(100, "prod", 100, (uuid(100),), "nas:backup/a", 0, "1")
    sites.standby.override("takeovers", (0, f"{takeover.text}\n", ""))

    report = sites.drill()

    assert (codes(report), report.guests, report.exit_code) == ({("SBY-I-0020", "prod")}, (), 0)


def test_site_drill_reads_the_guest_list_from_a_config_backup_when_the_site_is_offline(
    sites: Sites, tmp_path: Path
) -> None:
    sites.lose_prod()
    path = config_backup(tmp_path, 100, 101)

    by_option = sites.drill(config_backup=path)
    sites.table = replace(TABLE, config_backup=path)

    for report in (by_option, sites.drill()):
        assert codes(report) == {("DRL-E-0001", "101")}
        assert report.site is not None
        assert (report.site.guests_from, report.site.guests_at[:10]) == (GuestListSource.CONFIG_BACKUP, "2026-11-20")


def test_site_drill_warns_when_the_guest_list_of_the_lost_site_is_unavailable(sites: Sites) -> None:
    sites.lose_prod()

    report = sites.drill()

    assert (codes(report), report.exit_code) == ({("DRL-W-0004", "prod")}, 4)
    assert [(row.name, row.way) for row in report.guests] == [("vm100", DrillMethod.BACKUP)]


@pytest.mark.parametrize(
    ("source", "answer"),
    [
        ("restore-points", (0, "storage nas nfs 1\nerror storage 'nas' is not online\n", "")),
        ("restore-points", TIMED_OUT),
        ("archive-configs", TIMED_OUT),
        ("room-machinery", TIMED_OUT),
        ("room-machinery", (1, "", "failed")),
        ("held-guests", TIMED_OUT),
        ("vmlist", TIMED_OUT),
    ],
)
def test_site_drill_reports_a_guest_as_unknown_when_a_required_source_cannot_be_read(
    sites: Sites, source: str, answer: tuple[int, str, str]
) -> None:
    sites.standby.override(source, answer)

    report = sites.drill()

    assert report.exit_code
    assert [row.way for row in report.guests] == [DrillMethod.UNKNOWN]
    assert ("DRL-E-0001", "100") not in codes(report)


@pytest.mark.parametrize("source", ["backup-jobs", "restore-tests", "room-storages"])
def test_site_drill_exits_nonzero_when_backup_jobs_restore_tests_or_storages_cannot_be_read(
    sites: Sites, source: str
) -> None:
    sites.standby.override(source, (1, "", "failed"))

    assert sites.drill().exit_code


def test_site_drill_reports_an_offline_backup_storage_even_if_no_guest_is_known(sites: Sites) -> None:
    sites.lose_prod()
    sites.standby.override("restore-points", (0, "storage nas nfs 1\nerror storage 'nas' is not online\n", ""))

    assert ("DRL-W-0006", "pve01") in codes(sites.drill())


def test_site_drill_exits_11_when_the_standby_is_unreachable(sites: Sites) -> None:
    for name in sites.standby.nodes:
        sites.standby.kill(name)

    report = sites.drill()

    assert (report.exit_code, report.guests[0].way) == (11, DrillMethod.UNKNOWN)


def test_site_drill_reports_a_standby_backup_job_that_writes_to_the_production_backups(sites: Sites) -> None:
    server = "\tserver backup\n\tdatastore all\n\tnamespace"
    storages = f"pbs: nas\n{server} prod\n\npbs: alias\n{server} prod\n\npbs: own\n{server} lab\n\n"
    sites.standby.override("replication-storages", (0, f"{storages}zfspool: local-zfs\n\tpool rpool/data\n", ""))
    jobs = "job same\nstorage nas\njob off\nstorage nas\nenabled 0\njob alias\nstorage alias\njob own\nstorage own\n"
    sites.standby.override("backup-jobs", (0, jobs, ""))

    assert codes(sites.drill()) == {("DRL-W-0007", "same"), ("DRL-W-0007", "alias")}


def test_node_drill_on_the_standby_ignores_the_backups_of_the_production_site(sites: Sites) -> None:
    sites.standby.vm(100, "pve01", vm_config(100))
    sites.standby.override("backups", listing_with("nas:backup/vzdump-qemu-100-2026_01_02-01_00_00.vma", 100))

    report = run_drill(sites.fleet(), "pve01")

    assert report.guests[0].way is DrillMethod.NONE


def test_site_drill_started_on_the_production_cluster_refers_the_operator_to_the_standby(sites: Sites) -> None:
    with pytest.raises(UsageError) as error:
        run_drill(sites.fleet("prod"), "prod")

    assert error.value.hint.endswith("-H @lab runbook.drill --lost prod")


def test_drill_rejects_an_unknown_node_or_cluster_and_options_that_do_not_apply(sites: Sites, tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="no node prd"):
        sites.drill("prd")
    with pytest.raises(UsageError, match="require --lost CLUSTER"):
        sites.drill("pve01", backups="nas")
    with pytest.raises(UsageError, match="--record"):
        run_drill(replace(sites.fleet(), record=tmp_path), "prod")
    assert ("SBY-E-0001", "prd") in codes(sites.drill("@prd"))


@pytest.mark.parametrize(("status", "expected"), [("running", {("DRL-W-0004", "101")}), ("stopped", set())])
def test_site_drill_warns_about_a_running_guest_that_would_stay_stopped(
    sites: Sites, status: str, expected: set[tuple[str, str]]
) -> None:
    text = config(101).replace("onboot: 1\n", "")
    sites.prod.vm(101, "pve01", text, status=status)
    sites.standby.backup(101, f"name: vm101\n{text}")

    report = sites.drill()

    assert ({row.vmid: row.start for row in report.guests}, codes(report)) == ({100: True, 101: False}, expected)
