"""replication.status: jobs that cannot run, that nobody wants any more, or that run otherwise than they seem to."""

from __future__ import annotations

import pytest

from pvefleet.cluster.replication_report import JobState, NextRun
from pvefleet.core.errors import ExitCode
from pvefleet.replication.status_and_list import replication_report
from tests.support.replication_reading import codes, report_of
from tests.support.replication_world import HOUR, ReplicationWorld
from tests.support.world import NOW


@pytest.mark.parametrize(
    ("options", "why"),
    [
        ({"target": "pve01"}, "the target is the guest's own node"),
        ({"target": "pve09"}, "the target pve09 is not a cluster node"),
        ({"schedule": "*/60"}, "the schedule '*/60' is invalid"),
        ({"schedule": "2015-10-21"}, "the schedule '2015-10-21' has no future runs"),
    ],
)
def test_a_job_that_can_never_run_is_critical(options: dict[str, str], why: str) -> None:
    world = ReplicationWorld(3)
    world.job("100-0", options.pop("target", "pve02"), **options)  # type: ignore[arg-type]

    report = report_of(world)

    row = report.jobs[0]
    assert (row.state, row.next, row.note) == (JobState.CANNOT_RUN, NextRun.NEVER, why)
    assert codes(report) == [("REP-E-0007", "100-0")]
    assert report.exit_code is ExitCode.CRITICAL


def test_a_job_of_a_guest_that_does_not_exist_is_an_orphan() -> None:
    world = ReplicationWorld(3)
    world.job("100-0", "pve02", exists=False)

    report = report_of(world)

    row = report.jobs[0]
    assert (row.state, row.source, row.type, row.next) == (JobState.ORPHAN, None, None, NextRun.NEVER)
    assert codes(report) == [("REP-W-0008", "100-0")]


def test_a_guest_that_was_moved_by_hand_is_a_warning_before_its_old_source_is_overwritten() -> None:
    world = ReplicationWorld(3)
    world.job("100-0", "pve02", on="pve02", source="pve01", synced=None)

    report = report_of(world)

    assert ("REP-W-0009", "100-0") in codes(report)
    assert "REP-E-0007" not in {code for code, _ in codes(report)}, "the scheduler turns it round within a minute"


def test_a_job_without_a_source_is_an_old_one() -> None:
    world = ReplicationWorld(3)
    world.job("100-0", "pve02", source=None)

    assert codes(report_of(world)) == [("REP-W-0010", "100-0")]


def test_an_odd_schedule_is_a_note_that_names_the_first_job_and_counts_the_others() -> None:
    world = ReplicationWorld(3)
    world.job("100-0", "pve02", schedule="mon..fri 22")
    world.job("101-0", "pve02", schedule="mon..fri 22")

    report = report_of(world)

    assert codes(report) == [("REP-I-0016", "100-0")]
    assert (
        report.findings[0].message
        == "the schedule mon..fri 22 of replication job 100-0 and 1 more may not run when you expect"
    )
    assert report.exit_code is ExitCode.OK


def test_a_run_in_the_future_is_a_clock_that_was_set_back() -> None:
    world = ReplicationWorld(3)
    world.job("100-0", "pve02", synced=-HOUR)

    report = report_of(world)

    assert codes(report) == [("REP-W-0021", "100-0")]
    assert report.jobs[0].lag_seconds == -HOUR


def test_a_time_that_is_in_no_calendar_does_not_break_the_report() -> None:
    world = ReplicationWorld(3)
    world.job("100-0", "pve02", synced=-(10**15))

    row = report_of(world).jobs[0]

    assert row.last_sync == f"@{int(NOW) + 10**15}"
    assert row.next is NextRun.NEVER


@pytest.mark.parametrize(("hours", "found", "code"), [(2, [], 0), (1, ["REP-W-0012"], 4), (0.9, ["REP-E-0025"], 5)])
def test_the_policy_says_how_old_a_copy_may_be(hours: float, found: list[str], code: int) -> None:
    """The copy is two hours old, as its schedule has it."""
    world = ReplicationWorld(3)
    world.job("100-0", "pve02", schedule="0/4:00", synced=2 * HOUR)
    facts = world.replication()

    assert replication_report(facts).findings == ()
    report = replication_report(facts, rpo_seconds=hours * HOUR)

    assert ([one.code for one in report.findings], report.exit_code) == (found, code)


def test_a_copy_that_is_too_old_is_told_with_both_ages() -> None:
    world = ReplicationWorld(3)
    world.job("100-0", "pve02", schedule="0/4:00", synced=2 * HOUR)

    (found,) = replication_report(world.replication(), rpo_seconds=HOUR).findings

    assert found.message == "replication job 100-0: the replica on pve02 is 2h old, which exceeds the RPO of 1h"
