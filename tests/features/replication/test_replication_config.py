"""Tests for replication.status on misconfigured jobs, orphaned jobs, misleading schedules and the RPO limit."""

from __future__ import annotations

import pytest

from pvefleet.core.errors import ExitCode
from pvefleet.features.replication.report import JobState, NextRun
from pvefleet.features.replication.status import replication_report
from tests.support.in_memory.node import NOW
from tests.support.in_memory.state.replication import HOUR
from tests.support.in_memory.world import make_storage_world
from tests.support.replication_reports import codes_and_subjects, make_replication_report


@pytest.mark.parametrize(
    ("options", "why"),
    [
        ({"target": "pve01"}, "the target is the guest's own node"),
        ({"target": "pve09"}, "the target pve09 is not a cluster node"),
        ({"schedule": "*/60"}, "the schedule '*/60' is invalid"),
        ({"schedule": "2019-03-12"}, "the schedule '2019-03-12' has no future runs"),
    ],
)
def test_a_replication_job_with_an_invalid_target_or_schedule_is_critical(options: dict[str, str], why: str) -> None:
    world = make_storage_world(3)
    world.job("100-0", options.pop("target", "pve02"), **options)  # type: ignore[arg-type]

    report = make_replication_report(world)

    row = report.jobs[0]
    assert (row.state, row.next, row.note) == (JobState.CANNOT_RUN, NextRun.NEVER, why)
    assert codes_and_subjects(report) == [("REP-E-0007", "100-0")]
    assert report.exit_code is ExitCode.CRITICAL


def test_a_replication_job_whose_guest_does_not_exist_is_reported_as_an_orphan() -> None:
    world = make_storage_world(3)
    world.job("100-0", "pve02", exists=False)

    report = make_replication_report(world)

    row = report.jobs[0]
    assert (row.state, row.source, row.type, row.next) == (JobState.ORPHAN, None, None, NextRun.NEVER)
    assert codes_and_subjects(report) == [("REP-W-0008", "100-0")]


def test_replication_status_warns_when_a_guest_was_moved_manually_to_its_target() -> None:
    world = make_storage_world(3)
    world.job("100-0", "pve02", on="pve02", source="pve01", synced=None)

    report = make_replication_report(world)

    assert ("REP-W-0009", "100-0") in codes_and_subjects(report)
    assert "REP-E-0007" not in {code for code, _ in codes_and_subjects(report)}, (
        "the scheduler reverses the job within a minute"
    )


def test_replication_status_warns_about_a_job_without_a_source_property() -> None:
    world = make_storage_world(3)
    world.job("100-0", "pve02", source=None)

    assert codes_and_subjects(make_replication_report(world)) == [("REP-W-0010", "100-0")]


def test_jobs_with_the_same_misleading_schedule_share_one_info_finding() -> None:
    world = make_storage_world(3)
    world.job("100-0", "pve02", schedule="mon..fri 22")
    world.job("101-0", "pve02", schedule="mon..fri 22")

    report = make_replication_report(world)

    assert codes_and_subjects(report) == [("REP-I-0016", "100-0")]
    assert (
        report.findings[0].message
        == "the schedule mon..fri 22 of replication job 100-0 and 1 more may not run when you expect"
    )
    assert report.exit_code is ExitCode.OK


def test_replication_status_warns_when_the_last_sync_time_is_in_the_future() -> None:
    world = make_storage_world(3)
    world.job("100-0", "pve02", synced=-HOUR)

    report = make_replication_report(world)

    assert codes_and_subjects(report) == [("REP-W-0021", "100-0")]
    assert report.jobs[0].lag_seconds == -HOUR


def test_replication_status_shows_an_out_of_range_sync_time_as_a_raw_timestamp() -> None:
    world = make_storage_world(3)
    world.job("100-0", "pve02", synced=-(10**15))

    row = make_replication_report(world).jobs[0]

    assert row.last_sync == f"@{int(NOW) + 10**15}"
    assert row.next is NextRun.NEVER


@pytest.mark.parametrize(("hours", "found", "code"), [(2, [], 0), (1, ["REP-W-0012"], 4), (0.9, ["REP-E-0025"], 5)])
def test_the_severity_of_an_old_replica_depends_on_how_far_it_exceeds_the_rpo(
    hours: float, found: list[str], code: int
) -> None:
    """The replica is two hours old, which is normal for its schedule."""
    world = make_storage_world(3)
    world.job("100-0", "pve02", schedule="0/4:00", synced=2 * HOUR)
    facts = world.replication()

    assert replication_report(facts).findings == ()
    report = replication_report(facts, rpo_seconds=hours * HOUR)

    assert ([finding.code for finding in report.findings], report.exit_code) == (found, code)


def test_the_rpo_finding_states_the_replica_age_and_the_rpo() -> None:
    world = make_storage_world(3)
    world.job("100-0", "pve02", schedule="0/4:00", synced=2 * HOUR)

    (finding,) = replication_report(world.replication(), rpo_seconds=HOUR).findings

    assert finding.message == "replication job 100-0: the replica on pve02 is 2h old, which exceeds the RPO of 1h"
