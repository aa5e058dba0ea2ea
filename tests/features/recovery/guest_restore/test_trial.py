"""guest.restore --test: its plan, its run, and how other commands treat its test guests and results."""

from __future__ import annotations

import json
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from pvefleet.core.errors import Refused, UsageError
from pvefleet.engine import planning, runs
from pvefleet.engine.acceptance import Accept
from pvefleet.engine.reports.runs import RunReport, RunState
from pvefleet.features.agent import black_box_content
from pvefleet.features.drill.predict import DRILL_SECTIONS, Objectives, predict_recovery
from pvefleet.features.drill.report import DrillMethod, DrillReport
from pvefleet.features.drill.view import drill_page
from pvefleet.features.failover.decide import FailoverOptions, decide_failover
from pvefleet.features.guest_power.procedures import StartGuests
from pvefleet.features.guests.backup.restore_tests import marker
from pvefleet.features.recovery.guest_restore.options import RestoreOptions, Start
from pvefleet.features.recovery.guest_restore.trial import RunRestoreTests
from pvefleet.features.recovery.guest_restore.trial_command import restore_test
from pvefleet.features.status.reports import status_findings
from pvefleet.features.status.sections import STATUS_SECTIONS
from pvefleet.model.membership import membership
from tests.support.backup_scenarios import with_restore_point
from tests.support.fixes import fix_problem
from tests.support.fleets import fleet_of
from tests.support.in_memory.node import NOW
from tests.support.in_memory.process import Killed, Process
from tests.support.in_memory.state.backups import listing_with, vm_config
from tests.support.in_memory.state.storages import volumes_answer
from tests.support.in_memory.world import World
from tests.support.interrupted_runs import resume_open_run
from tests.support.kill_points import KillPoints
from tests.support.plans import facts_for
from tests.support.report_output import present
from tests.support.trial_stage import (
    TEST_SECONDS,
    TOKEN,
    backed_up_world,
    make_restore_test,
    make_trial_stage,
    restore_test_result,
    set_restore_test_records,
)

GIB = 2**30


def plan(world: World, guests: str = "100", *accepts: Accept, **options: Any) -> planning.Planned:
    procedure = make_restore_test(world, guests, **options)
    planned = planning.plan(procedure, facts_for(procedure, world, accepts), accepts)
    assert not any(map(fix_problem, planned.report.findings))
    return planned


def codes(planned: planning.Planned) -> list[str]:
    return [finding.code for finding in planned.report.findings]


def run(process: Process, guests: str) -> RunReport:
    site, procedure = process.run_context(), make_restore_test(backed_up_world(), guests)
    return runs.start(planning.plan(procedure, facts_for(procedure, site), ()), site, "20261121-032104-0001")


def test_restore_test_is_planned_on_the_guests_own_node_with_a_spare_vmid_and_a_memory_reserve() -> None:
    planned = plan(backed_up_world(), "100,101")

    places = [(test.test_id, test.node, test.storage) for test in planned.premise.tests]
    assert places == [(1000100, "pve01", "local-zfs"), (1000101, "pve02", "local-zfs")]
    assert planned.premise.tests[0].memory > 3 * GIB
    assert (planned.report.refusals, planned.report.confirmation) == ((), "")


@pytest.mark.parametrize(
    "occupy",
    [
        lambda world: world.vm(1000100, "pve03"),
        lambda world: setattr(world.ha, "resources", "vm: 1000100\n\tstate started\n"),
        lambda world: world.job("1000100-0", "pve02"),
    ],
    ids=["guest", "HA resource", "replication job"],
)
def test_restore_test_skips_a_used_vmid_and_refuses_it_if_explicitly_requested(
    occupy: Callable[[World], None],
) -> None:
    world = backed_up_world()
    occupy(world)

    assert [test.test_id for test in plan(world, "100,101").premise.tests] == [1000101, 1000102]
    refused = plan(world, as_id=1000100)
    assert (codes(refused), refused.report.exit_code) == (["GRS-E-0005"], 3)


def test_restore_test_avoids_vmids_with_backups_jobs_or_leftover_volumes() -> None:
    world = with_restore_point()
    world.backup(1000100, None)
    world["pve02"].overrides["volumes"] = volumes_answer(
        {("nas", "nfs"): "name\t1000101/vm-1000101-disk-0.raw\nwhole\n"}
    )
    world["pve02"].overrides["backup-jobs"] = (0, "job nightly\nvmid 100,1000102\n", "")

    request = restore_test(fleet_of(world), RestoreOptions("100"), 300).request
    procedure = make_restore_test(backed_up_world(), "100")
    procedure = replace(procedure, request=replace(procedure.request, used_ids=request.used_ids))

    assert procedure.premise(facts_for(procedure, backed_up_world())).tests[0].test_id == 1000103


@pytest.mark.parametrize(("options", "timeout"), [({"start": Start.NONE}, 300), ({"parallel": 4}, 300), ({}, 0)])
def test_restore_test_rejects_options_that_do_not_apply_to_it(options: dict[str, Any], timeout: int) -> None:
    with pytest.raises(UsageError):
        restore_test(fleet_of(with_restore_point()), RestoreOptions("100", **options), timeout)


def test_restore_test_avoids_or_refuses_a_node_without_spare_memory() -> None:
    world = backed_up_world()
    world["pve01"].memory = 3 * GIB

    assert plan(world).premise.tests[0].node == "pve02"
    refused = plan(world, to="pve01")
    assert (codes(refused), refused.report.exit_code) == (["GRT-E-0003"], 3)


def test_restore_test_of_disks_that_could_fill_the_storage_is_refused_unless_the_risk_is_accepted() -> None:
    world = backed_up_world()
    world.backup(100, "name: vm100\nscsi0: local-zfs:vm-100-disk-0,size=8000G\n", age=60)

    assert (codes(plan(world)), plan(world).report.exit_code) == (["GRT-W-0004"], 3)
    assert plan(world, "100", Accept("GRT-W-0004", "100", "mostly empty")).report.refusals == ()


def test_restore_test_does_not_require_the_pci_devices_and_bridges_of_the_original_guest() -> None:
    world = backed_up_world()
    world.backup(100, "name: vm100\n" + vm_config(100, "hostpci0: 01:00\nnet0: virtio,bridge=vmbr9\n"), age=60)

    assert plan(world).report.refusals == ()


def test_restore_test_plan_names_a_backup_job_that_would_include_the_test_guest() -> None:
    world = with_restore_point()
    world["pve01"].overrides["backup-jobs"] = (0, "job nightly\nall 1\njob off\nall 1\nenabled 0\n", "")
    jobs = restore_test(fleet_of(world), RestoreOptions("100"), 300).request.jobs_for_all_guests
    procedure = make_restore_test(backed_up_world(), "100")
    procedure = replace(procedure, request=replace(procedure.request, jobs_for_all_guests=jobs))

    impact = planning.plan(procedure, facts_for(procedure, backed_up_world()), ()).report.impact

    assert impact[-1].startswith("backup job nightly selects all guests")


def test_restore_test_plan_restores_a_container_without_the_mac_addresses_of_the_original() -> None:
    world = backed_up_world()
    world.backup(300, "net2: name=eth0,bridge=vnet,hwaddr=BC:24:11:00:00:01\nrootfs: local-zfs:subvol-300-disk-0\n")

    assert "--net2 name=eth2 " in " ".join(plan(world, "300").premise.tests[0].restore_argv)


def test_restore_test_skips_a_template() -> None:
    world = backed_up_world()
    world.backup(100, "name: vm100\n" + vm_config(100, "template: 1\n"), age=60)

    planned = plan(world, "100,101")

    assert (codes(planned), [test.vmid for test in planned.premise.tests]) == (["GRT-I-0005"], [101])


def test_restore_test_does_not_overwrite_a_record_of_a_newer_format() -> None:
    world = backed_up_world()
    set_restore_test_records(world, {100: []}, version=2)

    with pytest.raises(Refused, match="a newer pvefleet"):
        plan(world)


@pytest.mark.slow
def test_failed_restore_test_closes_the_run_and_does_not_stop_the_next_test(tmp_path: Path) -> None:
    stage = make_trial_stage(tmp_path)
    stage.node_program.failing.add(100)

    report = run(stage.process("one"), "100,101")

    assert (report.state, report.exit_code, stage.node_program.tested) == (RunState.PARTLY, 21, [100, 101])
    assert [step.why for step in report.steps if step.phase == "stuck"] == ["the guest agent did not answer"]
    assert "VM 101: test passed; restored and started in 42 s" in report.notes[-1]


@pytest.mark.slow
def test_restore_test_run_ends_promptly_and_reports_the_cleanup_timer_if_the_node_dies(tmp_path: Path) -> None:
    stage = make_trial_stage(tmp_path)
    stage.call_later(TEST_SECONDS / 2, lambda: stage.world.kill("pve01"))

    report = run(stage.process("one"), "100")

    assert (report.state, stage.now < NOW + 600) == (RunState.PARTLY, True)
    assert report.steps[-1].why == "pve01 has left the cluster; when it returns, its timer removes any test guest"


@pytest.mark.slow
def test_restore_test_fails_for_a_guest_without_a_backup_but_still_tests_the_other_guests(tmp_path: Path) -> None:
    stage = make_trial_stage(tmp_path)

    report = run(stage.process("one"), "100,555")

    assert (report.exit_code, stage.node_program.tested) == (20, [100])


@pytest.mark.sweep
@pytest.mark.parametrize("abort", [False, True], ids=["resume", "abort"])
def test_restore_test_killed_at_any_point_can_be_resumed_or_aborted_without_leftovers(
    tmp_path: Path, abort: bool
) -> None:
    points = KillPoints(make_trial_stage(tmp_path / "calm"))
    run(points.process, "100,101")
    for moment in points.each():
        stage = make_trial_stage(tmp_path / str(moment))
        with suppress(Killed):
            run(stage.process("one", kill_at=moment), "100,101")
        report = resume_open_run(stage.process("two"), RunRestoreTests, runs.clean if abort else runs.resume)
        if report is not None:
            assert report.state is (RunState.CLEANED if abort else RunState.DONE), (moment, report.steps)
            assert abort or stage.node_program.tested == [100, 101], moment
        assert not stage.node_program.running, moment
        assert not any(stage.node_program.state_file(node).exists() for node in stage.world.nodes), moment


def drill(*tests: dict[str, Any], version: int = 1) -> DrillReport:
    world = backed_up_world()
    world["pve02"].overrides["backups"] = listing_with("nas:backup/vzdump-qemu-100-2026_01_02-01_00_00.vma", 100)
    set_restore_test_records(world, {100: list(tests)}, version)
    return predict_recovery(world.facts(*DRILL_SECTIONS), "pve01", Objectives(), {})


def test_drill_shows_the_time_and_date_of_a_measured_restore_test(capsys: pytest.CaptureFixture[str]) -> None:
    report = drill(restore_test_result(), restore_test_result("aborted"))
    present(report)

    (guest,) = report.guests
    assert (guest.way, guest.recovery_seconds, guest.measured) == (DrillMethod.BACKUP, 42, True)
    assert guest.proven_at.startswith("2026-11-21T")
    assert all("42 s, 2026-11-21" in text for text in (capsys.readouterr().out, drill_page(report)))


def test_drill_discards_an_earlier_measured_time_after_a_failed_restore_test() -> None:
    report = drill(restore_test_result(), restore_test_result("failed"))

    (guest,), (finding,) = report.guests, report.findings
    assert (guest.recovery_seconds, guest.measured, guest.proven_at) == (70, False, "")
    assert (finding.code, fix_problem(finding)) == ("GRT-W-0001", "")
    assert "FAILED, 2026-11-21" in drill_page(report)


@pytest.mark.parametrize(
    ("test", "version"),
    [
        (restore_test_result(identity=["uuid=other"]), 1),
        (restore_test_result(), 2),
        (restore_test_result(ended="x"), 1),
        (restore_test_result(ended=1e99), 1),
    ],
    ids=["reused VMID", "newer format", "damaged", "out of range"],
)
def test_drill_ignores_a_restore_test_record_that_it_cannot_attribute_to_the_guest(
    test: dict[str, Any], version: int
) -> None:
    (guest,) = drill(test, version=version).guests

    assert (guest.restore_test, guest.measured) == (None, False)


def test_failover_drill_and_guest_start_leave_out_a_restore_test_guest_but_not_its_clone() -> None:
    world = backed_up_world()
    for vmid in (1000100, 200):
        world.vm(vmid, "pve03", f"#{marker(1000100, TOKEN)}\nmemory: 64\n")
    facts = world.facts(*black_box_content.SECTIONS, *DRILL_SECTIONS)

    summary = next(summary for summary in black_box_content.node_summaries(facts) if summary.node == "pve03")
    failover = decide_failover(facts, FailoverOptions("pve03"), hypothetical=True)
    for guests in (
        summary.guests,
        (*failover.going, *failover.staying),
        predict_recovery(facts, "pve03", Objectives(), {}).guests,
        StartGuests("@node-pve03").select(facts).guests,
    ):
        assert [guest.vmid for guest in guests] == [200]
    assert [guest.vmid for guest in StartGuests("1000100").select(facts).guests] == [1000100]


@pytest.mark.parametrize(
    ("problem", "timer", "warns"), [("", "active", False), ("locked", "active", True), ("", "inactive", True)]
)
def test_status_warns_about_a_restore_test_guest_only_if_its_cleanup_is_stuck(
    problem: str, timer: str, warns: bool
) -> None:
    world = backed_up_world()
    state = {"plan": {"token": TOKEN, "vmid": 100, "test_id": 1000100}, "started": True, "progress": ""}
    world["pve01"].overrides["active-restore-test"] = (0, f"{json.dumps(state | {'problem': problem})}\n{timer}\n", "")
    facts = world.facts(*STATUS_SECTIONS)

    findings = [finding for finding in status_findings(facts, membership(facts)) if finding.code == "GRT-W-0002"]

    assert [fix_problem(finding) for finding in findings] == [""] * warns
