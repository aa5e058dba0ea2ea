"""Tests for the job rows and findings of replication.status: replica age, next run and failure reason."""

from __future__ import annotations

import pytest

from pvefleet.core.errors import ExitCode
from pvefleet.features.replication.report import JobState, NextRun
from pvefleet.features.replication.status import replication_report
from tests.support.in_memory.state.replication import DAY, HOUR, MINUTE, SSH_ERROR_PREFIX
from tests.support.in_memory.world import make_storage_world
from tests.support.operation_count import count_operations
from tests.support.replication_reports import codes_and_subjects, make_replication_report, rows_by_job


def test_healthy_replication_jobs_report_all_fields_and_no_findings() -> None:
    world = make_storage_world(3)
    world.job("100-0", "pve02", rate=50, comment="base de donn%C3%A9es")
    world.job("100-1", "pve03", schedule="mon..fri 22:30", synced=12 * HOUR)
    world.job("104-0", "pve01", on="pve02", schedule=None, synced=400, took=0.5)

    report = make_replication_report(world)

    assert report.findings == ()
    assert report.exit_code is ExitCode.OK
    assert [(row.job, row.source, row.target) for row in report.jobs] == [
        ("100-0", "pve01", "pve02"),
        ("100-1", "pve01", "pve03"),
        ("104-0", "pve02", "pve01"),
    ]
    first = rows_by_job(report)["100-0"]
    assert (first.state, first.lag_seconds, first.fail_count, first.duration_seconds) == (JobState.OK, 300, 0, 3.25)
    assert (first.rate, first.comment, first.name, first.type) == (50, "", "vm100", "qemu")
    assert (first.last_sync, first.period_seconds) == ("2026-11-18T12:01:40+01:00", 900)
    assert (first.next, first.next_run) == (NextRun.AT, "2026-11-18T12:15:00+01:00")
    assert (first.running, first.target_online) == (False, True)
    assert rows_by_job(report)["100-1"].next_run == "2026-11-18T22:30:00+01:00"
    assert (rows_by_job(report)["104-0"].schedule, rows_by_job(report)["104-0"].meaning) == ("*/15", "every 15 minutes")
    assert (report.summary.jobs, report.summary.oldest_job, report.summary.oldest_seconds) == (3, "100-1", 12 * HOUR)


def test_replication_status_reports_no_jobs_without_replication_cfg() -> None:
    report = make_replication_report(make_storage_world(3))

    assert (report.jobs, report.findings, report.exit_code) == ((), (), ExitCode.OK)
    assert (report.summary.jobs, report.summary.seen_by) == (0, "pve01")


def test_replica_age_and_run_times_use_the_clock_and_time_zone_of_the_source_node() -> None:
    world = make_storage_world(3)
    world["pve02"].clock = 7200
    world.zones["pve02"] = "Asia/Tokyo"
    world.job("100-0", "pve01", on="pve02", synced=60, schedule="22:00")

    row = make_replication_report(world).jobs[0]

    assert row.lag_seconds == 60
    assert row.last_sync == "2026-11-18T22:05:40+09:00"
    assert row.next_run == "2026-11-19T22:00:00+09:00"


def test_a_utc_schedule_is_evaluated_in_utc_and_reported_in_the_source_time_zone() -> None:
    world = make_storage_world(3)
    world.job("100-0", "pve02", schedule="22:00 UTC", synced=60)

    assert make_replication_report(world).jobs[0].next_run == "2026-11-18T23:00:00+01:00"


def test_next_run_and_lateness_are_unknown_when_the_source_time_zone_is_unreadable() -> None:
    world = make_storage_world(3)
    world["pve01"].overrides["replication-zone"] = (1, "", "base64: /etc/localtime: Input/output error")
    world.job("100-0", "pve02", synced=9 * DAY)

    report = make_replication_report(world)

    row = report.jobs[0]
    assert (row.next, row.next_run, row.lag_seconds, row.period_seconds) == (NextRun.UNKNOWN, None, 9 * DAY, None)
    assert codes_and_subjects(report) == [("OUT-W-0002", "pve01")]


def test_a_replication_job_just_past_its_scheduled_time_is_due_but_still_ok() -> None:
    world = make_storage_world(3)
    world.job("100-0", "pve02", synced=20 * MINUTE)

    row = make_replication_report(world).jobs[0]

    assert (row.state, row.next, row.next_run) == (JobState.OK, NextRun.DUE, "2026-11-18T12:00:00+01:00")


def test_a_replication_job_counts_as_running_only_if_pid_and_start_time_match() -> None:
    world = make_storage_world(3)
    world.job("100-0", "pve02", pid=4711)
    world.job("101-0", "pve02", pid=4712)
    world.processes["pve01"] = [(4711, 47110), (4712, 999)]

    found = rows_by_job(make_replication_report(world))

    assert (found["100-0"].running, found["100-0"].next) == (True, NextRun.RUNNING)
    assert (found["101-0"].running, found["101-0"].next) == (False, NextRun.AT), "another process has reused the PID"


def test_a_replication_job_is_late_when_overdue_by_more_than_a_period_plus_run_time() -> None:
    world = make_storage_world(3)
    world.job("100-0", "pve02", synced=20 * MINUTE)
    world.job("101-0", "pve02", synced=60 * MINUTE)
    world.job("102-0", "pve02", schedule="mon..fri 22:30", synced=13 * HOUR)

    report = make_replication_report(world)

    states = {job: row.state for job, row in rows_by_job(report).items()}
    assert states == {"100-0": JobState.OK, "101-0": JobState.LATE, "102-0": JobState.OK}
    assert codes_and_subjects(report) == [("REP-W-0003", "101-0")]
    assert report.findings[0].message == "replication job 101-0 from pve01 to pve02 is overdue: the replica is 1h old"
    assert report.exit_code is ExitCode.WARNING


def test_a_nightly_replication_job_is_late_when_overdue_by_more_than_half_a_day() -> None:
    world = make_storage_world(3)
    world.job("100-0", "pve02", schedule="1:00", synced=DAY + HOUR)
    world.job("101-0", "pve02", schedule="20:00", synced=DAY + 16 * HOUR)
    world.job("102-0", "pve02", schedule="sat 22:00", synced=3 * DAY)

    states = {job: row.state for job, row in rows_by_job(make_replication_report(world)).items()}

    assert states == {"100-0": JobState.OK, "101-0": JobState.LATE, "102-0": JobState.OK}


def test_one_finding_covers_a_node_whose_replication_jobs_are_all_late() -> None:
    world = make_storage_world(3)
    for n in range(4):
        world.job(f"10{n}-0", "pve02", synced=2 * HOUR)
    world.job("110-0", "pve01", on="pve02")

    report = make_replication_report(world)

    assert codes_and_subjects(report) == [("REP-W-0013", "pve01")]
    assert len(report.findings[0].evidence) == 4


@pytest.mark.parametrize(
    ("fails", "minutes", "code"),
    [(1, 5, "REP-W-0002"), (2, 10, "REP-W-0002"), (3, 15, "REP-E-0001"), (4, 30, "REP-E-0001"), (40, 30, "REP-E-0001")],
)
def test_the_retry_delay_of_a_failed_replication_job_grows_with_its_failure_count(
    fails: int, minutes: int, code: str
) -> None:
    world = make_storage_world(3)
    world.job("100-0", "pve02", synced=2 * HOUR, tried=60, fails=fails, error="No common base snapshot on volume(s) x")

    report = make_replication_report(world)

    row = report.jobs[0]
    assert (row.state, row.fail_count, row.next) == (JobState.FAILING, fails, NextRun.AT)
    assert row.next_run == f"2026-11-18T12:{5 + minutes:02}:40+01:00"
    assert codes_and_subjects(report) == [(code, "100-0")]
    assert "No common base snapshot on volume(s) x" in report.findings[0].message


def test_the_failure_reason_comes_from_the_job_log_if_the_error_only_names_a_command() -> None:
    world = make_storage_world(3)
    error = f"{SSH_ERROR_PREFIX} 100-0 local-zfs:vm-100-disk-0 --last_sync 0' failed: exit code 255"
    ssh_error = "(remote_prepare_local_job) ssh: connect to host 10.77.0.2 port 22: Connection timed out"
    log = (
        "start replication job\nguest => VM 100, running => 0\nvolumes => local-zfs:vm-100-disk-0\n"
        f"{ssh_error}\nend replication job with error: {error}"
    )
    world.job("100-0", "pve02", synced=None, tried=60, fails=1, error=error, log=log)

    report = make_replication_report(world)

    row = report.jobs[0]
    assert row.reason == "ssh: connect to host 10.77.0.2 port 22: Connection timed out"
    assert row.log == (ssh_error,)
    assert row.error == error
    assert report.findings[0].message.endswith("has failed once: " + row.reason)
    assert report.findings[0].evidence == (error, ssh_error, "no replica exists")


def test_the_log_of_a_successful_replication_run_is_not_used_as_a_failure_reason() -> None:
    world = make_storage_world(3)
    error = f"{SSH_ERROR_PREFIX} 100-0' failed: exit code 255"
    log = "start replication job\nsome warning\nend replication job"
    world.job("100-0", "pve02", tried=60, synced=HOUR, fails=1, error=error, log=log)

    row = make_replication_report(world).jobs[0]

    assert (row.log, row.reason) == ((), error)


def test_a_multiline_job_error_is_kept_in_full_and_its_first_line_is_the_reason() -> None:
    world = make_storage_world(3)
    error = "No common base snapshot on volume(s) a,b\nPlease remove the problematic volume(s) from the target"
    world.job("100-0", "pve02", tried=60, synced=HOUR, fails=3, error=error)

    report = make_replication_report(world)

    assert report.jobs[0].reason == "No common base snapshot on volume(s) a,b"
    assert report.jobs[0].error == error
    assert report.findings[0].evidence == (error.splitlines()[1], "the replica is 1h old")


def test_jobs_to_a_dead_node_wait_for_the_target_and_share_one_info_finding() -> None:
    world = make_storage_world(3)
    world.kill("pve02")
    for n in range(3):
        world.job(f"10{n}-0", "pve02", synced=HOUR, tried=50 * MINUTE, fails=1, error="ssh failed")

    report = make_replication_report(world)

    assert {row.next for row in report.jobs} == {NextRun.TARGET_BACK}
    assert {row.next_run for row in report.jobs} == {None}
    assert {row.target_online for row in report.jobs} == {False}
    assert codes_and_subjects(report) == [("NOD-E-0001", "pve02"), ("REP-I-0014", "pve02")]
    assert len(report.findings[1].evidence) == 3
    assert report.exit_code is ExitCode.CRITICAL


def test_replication_jobs_of_a_dead_source_node_are_reported_as_not_seen() -> None:
    world = make_storage_world(3)
    world.job("100-0", "pve02", on="pve03")
    world.job("101-0", "pve02", on="pve01")
    world.kill("pve03")

    report = make_replication_report(world)

    row = rows_by_job(report)["100-0"]
    assert (row.source, row.state, row.note) == ("pve03", JobState.NOT_SEEN, "pve03 could not be read")
    assert (row.lag_seconds, row.last_sync, row.fail_count, row.running, row.next) == (
        None,
        None,
        None,
        None,
        NextRun.UNKNOWN,
    )
    assert codes_and_subjects(report) == [("NOD-E-0001", "pve03"), ("REP-I-0015", "pve03")]
    assert rows_by_job(report)["101-0"].state is JobState.OK


def test_replication_status_warns_about_a_source_node_missing_from_hosts_toml() -> None:
    world = make_storage_world(3)
    world.job("100-0", "pve02", on="pve03")
    world.listed = ["pve01", "pve02"]

    report = make_replication_report(world)

    assert ("REP-W-0023", "pve03") in codes_and_subjects(report)
    assert report.jobs[0].note == "pve03 is not in hosts.toml"


def test_replication_status_run_on_one_node_does_not_warn_about_jobs_of_other_nodes() -> None:
    world = make_storage_world(3)
    world.job("100-0", "pve02", on="pve03")

    report = replication_report(world.replication(here="pve01"))

    assert [code for code, _ in codes_and_subjects(report) if code.startswith("REP-W")] == []
    assert ("REP-I-0015", "pve03") in codes_and_subjects(report)
    assert report.jobs[0].note == "pve03 could not be read"


@pytest.mark.parametrize(
    ("answer", "code", "exit_code"),
    [
        ((1, "", "cat: Input/output error"), "OUT-W-0002", ExitCode.WARNING),
        ((0, "{", ""), "OUT-E-0001", ExitCode.NOT_UNDERSTOOD),
        ((124, "", ""), "OUT-W-0002", ExitCode.WARNING),
    ],
)
def test_an_unreadable_replication_state_is_reported_as_not_seen_instead_of_empty(
    answer: tuple[int, str, str], code: str, exit_code: ExitCode
) -> None:
    world = make_storage_world(3)
    world.job("100-0", "pve02")
    world["pve01"].overrides["replication-state"] = answer

    report = make_replication_report(world)

    assert (report.jobs[0].state, report.jobs[0].note) == (
        JobState.NOT_SEEN,
        "the replication state of pve01 could not be read",
    )
    assert (code, "pve01") in codes_and_subjects(report)
    assert report.exit_code is exit_code


def test_a_replication_job_that_never_succeeded_has_no_replica_age_and_is_a_warning() -> None:
    world = make_storage_world(3)
    world.job("100-0", "pve02", synced=None)

    report = make_replication_report(world)

    row = report.jobs[0]
    assert (row.state, row.lag_seconds, row.next, row.fail_count) == (JobState.NEVER, None, NextRun.DUE, 0)
    assert codes_and_subjects(report) == [("REP-W-0004", "100-0")]


def test_a_disabled_replication_job_reports_its_replica_age_and_no_next_run() -> None:
    world = make_storage_world(3)
    world.job("100-0", "pve02", synced=2 * DAY, disable=True)

    report = make_replication_report(world)

    row = report.jobs[0]
    assert (row.state, row.lag_seconds, row.next) == (JobState.DISABLED, 2 * DAY, NextRun.NEVER)
    assert codes_and_subjects(report) == [("REP-W-0005", "100-0")]


def test_a_pending_job_removal_is_info_at_first_and_a_warning_after_twenty_minutes() -> None:
    world = make_storage_world(3)
    world.job("100-0", "pve02", remove_job="full", disable=True)
    world.cfg_age = 2 * MINUTE
    assert codes_and_subjects(make_replication_report(world)) == [("REP-I-0017", "100-0")]

    world.cfg_age = 20 * MINUTE
    report = make_replication_report(world)

    assert (report.jobs[0].state, report.jobs[0].remove) == (JobState.REMOVING, "full")
    assert codes_and_subjects(report) == [("REP-W-0006", "100-0")]
    assert report.findings[0].message == "replication job 100-0 has been marked for removal for at least 20m"


@pytest.mark.slow
def test_the_cost_of_the_replication_report_grows_linearly_with_the_job_count() -> None:
    kinds = ("*/15", "mon..fri 8..17:0/15", "22:00", "hourly", "*/5", "sat 3:00", "monthly")
    log = "\n".join(f"line {n}" for n in range(30)) + "\nend replication job"

    def operations(jobs: int) -> int:
        world = make_storage_world(16)
        names = list(world.nodes)
        for n in range(jobs):
            source, target = names[n % 16], names[(n + 1 + n // 16) % 16]
            if source == target:
                target = names[(n + 2) % 16]
            failed = n % 10 == 0
            world.job(
                f"{1000 + n}-0",
                target,
                on=source,
                schedule=kinds[n % len(kinds)],
                synced=60 * (n % 90),
                tried=30 if failed else None,
                fails=3 if failed else 0,
                error="no space left" if failed else "",
                log=log,
            )

        def build_report() -> None:
            report = make_replication_report(world)
            assert len(report.jobs) == jobs
            assert sum(row.state is JobState.FAILING for row in report.jobs) == jobs // 10

        return count_operations(build_report)

    assert operations(500) <= 12 * operations(50)
