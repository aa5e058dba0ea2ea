"""replication.status: whose copy speaks, what is not seen, and the smaller reports: list, log, summary."""

from __future__ import annotations

import pytest

from pvefleet.cluster.membership import membership
from pvefleet.cluster.replication_report import JobState, LogEnd, NextRun
from pvefleet.core.errors import ExitCode, UnreachableReason, UsageError
from pvefleet.guests.selector import SelectorError, parse
from pvefleet.replication.status_and_list import (
    log_owner,
    replication_findings,
    replication_list,
    replication_log,
    replication_report,
    replication_summary,
)
from tests.support.replication_reading import codes, report_of
from tests.support.replication_world import ABSENT, HOUR, ReplicationWorld


def test_without_quorum_ages_are_known_and_the_next_run_waits() -> None:
    world = ReplicationWorld(3)
    world.job("100-0", "pve02", synced=2 * HOUR)
    world.job("101-0", "pve02", synced=2 * HOUR)
    world.kill("pve02")
    world.kill("pve03")

    report = report_of(world)

    assert {(row.state, row.lag_seconds, row.next) for row in report.jobs} == {
        (JobState.LATE, 2 * HOUR, NextRun.QUORATE)
    }
    assert not [code for code, _ in codes(report) if code.startswith("REP")], "lost quorum is the finding"
    assert report.exit_code is ExitCode.CRITICAL


def test_the_quorate_nodes_copy_of_the_jobs_speaks_for_the_cluster() -> None:
    world = ReplicationWorld(3)
    world["pve01"].part = 1
    world.job("100-0", "pve03", on="pve02")
    world.cfgs["pve01"] = ""

    report = report_of(world)

    assert (report.summary.seen_by, report.summary.jobs) == ("pve02", 1)
    assert "REP-W-0011" not in {code for code, _ in codes(report)}, "a split explains the difference"


def test_copies_that_differ_within_one_partition_are_a_finding() -> None:
    world = ReplicationWorld(3)
    world.job("100-0", "pve02")
    world.cfgs["pve03"] = ""

    report = report_of(world)

    assert codes(report) == [("REP-W-0011", "lab")]
    assert report.findings[0].evidence == (
        "identical on pve01 (1 job), pve02 (1 job)",
        "identical on pve03 (0 jobs)",
    )


def test_with_every_pmxcfs_dead_the_states_still_tell_the_age_of_each_copy() -> None:
    world = ReplicationWorld(3)
    world.job("100-0", "pve02", synced=HOUR)
    world.job("101-0", "pve01", on="pve02", synced=HOUR, tried=60, fails=3, error="disk full")
    for name in world.nodes:
        world[name].pmxcfs = "stopped"

    report = report_of(world)

    assert [(row.job, row.guest, row.source, row.target, row.state, row.lag_seconds) for row in report.jobs] == [
        ("", 100, "pve01", "pve02", JobState.NOT_SEEN, HOUR),
        ("", 101, "pve02", "pve01", JobState.FAILING, HOUR),
    ]
    assert ("REP-W-0022", "lab") in codes(report)
    assert report.summary.jobs is None


def test_a_cluster_that_nobody_could_read_is_no_healthy_one() -> None:
    world = ReplicationWorld(3)
    world.job("100-0", "pve02")
    for name in world.nodes:
        world.kill(name)

    report = report_of(world)

    assert report.exit_code is ExitCode.NO_NODE_READ
    assert (report.jobs, report.summary.jobs) == ((), None)


def test_one_nodes_own_view_knows_its_own_jobs() -> None:
    world = ReplicationWorld(3)
    world.job("100-0", "pve02", on="pve01")
    world.job("101-0", "pve01", on="pve02")

    report = replication_report(world.replication(here="pve01"))

    assert {row.job: row.state for row in report.jobs} == {"100-0": JobState.OK, "101-0": JobState.NOT_SEEN}
    assert report.here == "pve01"


def test_problems_leaves_out_the_rows_that_are_well_and_no_finding() -> None:
    world = ReplicationWorld(3)
    world.job("100-0", "pve02")
    world.job("101-0", "pve02", synced=2 * HOUR)
    facts = world.replication()

    few, all_ = replication_report(facts, problems=True), replication_report(facts)

    assert [row.job for row in few.jobs] == ["101-0"]
    assert (few.findings, few.exit_code, few.summary) == (all_.findings, all_.exit_code, all_.summary)


@pytest.fixture
def three_jobs() -> ReplicationWorld:
    """100 on pve01 fails, 101 beside it and 104 on pve02 are well."""
    world = ReplicationWorld(3)
    world.job("100-0", "pve02", fails=3, error="no space left on device")
    world.job("101-0", "pve02")
    world.job("104-0", "pve01", on="pve02")
    return world


@pytest.mark.parametrize(
    ("selector", "on", "jobs", "code"),
    [
        ("@all", (), ["100-0", "101-0", "104-0"], ExitCode.CRITICAL),
        ("100", (), ["100-0"], ExitCode.CRITICAL),
        ("101-104", (), ["101-0", "104-0"], ExitCode.OK),
        ("@all", ("pve02",), ["104-0"], ExitCode.OK),
        ("@all,-100", ("pve01",), ["101-0"], ExitCode.OK),
    ],
)
def test_the_jobs_of_some_guests_or_nodes_come_with_their_own_findings_alone(
    three_jobs: ReplicationWorld, selector: str, on: tuple[str, ...], jobs: list[str], code: ExitCode
) -> None:
    report = replication_report(three_jobs.replication(), parse(selector), on)

    assert [row.job for row in report.jobs] == jobs
    assert (report.summary.jobs, report.exit_code) == (len(jobs), code)


def test_guests_that_do_not_exist_have_no_jobs_to_show(three_jobs: ReplicationWorld) -> None:
    with pytest.raises(SelectorError):
        replication_report(three_jobs.replication(), parse("999"))


def test_where_nobody_says_which_guests_there_are_every_job_is_shown(three_jobs: ReplicationWorld) -> None:
    for node in three_jobs.nodes.values():
        node.pmxcfs = "stopped"

    report = replication_report(three_jobs.replication(), parse("101"))

    assert sorted(row.guest for row in report.jobs) == [100, 101, 104]


def test_names_in_hosts_toml_stand_for_the_names_in_the_cluster() -> None:
    world = ReplicationWorld(2)
    world.job("100-0", "pve02")
    facts = world.replication()
    renamed = type(facts)(
        facts.cluster,
        facts.taken_at,
        tuple(
            type(node)(**{f: getattr(node, f) for f in node.__slots__} | {"name": f"x-{node.name}"})
            for node in facts.nodes
        ),
        facts.clock_limit,
    )

    row = replication_report(renamed).jobs[0]

    assert (row.source, row.target, row.state, row.target_online) == ("x-pve01", "x-pve02", JobState.OK, True)


def test_the_summary_is_one_line_for_the_clusters_own_report() -> None:
    world = ReplicationWorld(3)
    world.job("100-0", "pve02")
    world.job("101-0", "pve02", synced=2 * HOUR)
    world.job("102-0", "pve02", disable=True)
    facts = world.replication()

    summary = replication_summary(facts, membership(facts))

    assert (summary.seen_by, summary.jobs) == ("pve01", 3)
    assert [(one.state, one.jobs) for one in summary.states] == [
        (JobState.DISABLED, 1),
        (JobState.LATE, 1),
        (JobState.OK, 1),
    ]
    assert (summary.oldest_job, summary.oldest_seconds) == ("101-0", 2 * HOUR)


def test_the_findings_for_the_cluster_leave_out_what_is_the_clusters_own() -> None:
    world = ReplicationWorld(3)
    world.job("100-0", "pve02", synced=2 * HOUR)
    world.job("101-0", "pve03", synced=2 * HOUR, tried=60, fails=1, error="ssh failed")
    world.job("102-0", "pve01", on="pve03")
    world.kill("pve03")
    facts = world.replication()

    assert [one.code for one in replication_findings(facts, membership(facts))] == ["REP-W-0003"]


def test_dead_pmxcfs_everywhere_is_the_clusters_finding_and_not_one_of_replication() -> None:
    world = ReplicationWorld(3)
    world.job("100-0", "pve02")
    for name in world.nodes:
        world[name].pmxcfs = "hung"
    facts = world.replication()

    assert replication_findings(facts, membership(facts)) == ()
    assert replication_report(facts).exit_code is ExitCode.CRITICAL


def test_the_list_is_the_configuration_alone() -> None:
    world = ReplicationWorld(3)
    world.job("100-0", "pve02", synced=2 * HOUR, rate=10, comment="x")
    world.job("101-0", "pve02", schedule="mon..fri 22", disable=True)
    world.job("102-0", "pve03", remove_job="local", exists=False)

    report = replication_list(world.replication())

    assert [(one.job, one.node, one.target, one.disabled, one.remove) for one in report.jobs] == [
        ("100-0", "pve01", "pve02", False, None),
        ("101-0", "pve01", "pve02", True, None),
        ("102-0", None, "pve03", False, "local"),
    ]
    assert report.jobs[1].meaning == "at :22 of every hour on Monday to Friday"
    assert report.jobs[1].traps
    assert [(one.code, one.subject) for one in report.findings] == [("REP-W-0008", "102-0")]
    assert report.exit_code is ExitCode.WARNING


def test_logs_come_from_the_node_that_runs_the_job() -> None:
    world = ReplicationWorld(3)
    course = "\n".join(f"line {n}" for n in range(20))
    world.job("100-0", "pve02", log=f"{course}\nend replication job")
    world.job("101-0", "pve02", log="start replication job\nend replication job with error: no space left", fails=1)
    world.job("102-0", "pve02", log="start replication job")
    world.job("103-0", "pve02")
    world.job("104-0", "pve02", on="pve03", log="start replication job")
    world.kill("pve03")
    facts = world.replication()

    logs = {log.job: log for log in replication_log(facts).logs}

    assert {job: log.end for job, log in logs.items()} == {
        "100-0": LogEnd.OK,
        "101-0": LogEnd.ERROR,
        "102-0": LogEnd.OPEN,
        "103-0": LogEnd.NONE,
        "104-0": LogEnd.NOT_SEEN,
    }
    assert logs["100-0"].lines[-1] == "2026-11-18 12:00:01 100-0: end replication job"
    assert (len(logs["100-0"].lines), logs["100-0"].whole) == (6, False)
    assert logs["104-0"].note == "pve03 could not be read"


def test_the_log_of_one_job_is_whole_where_it_was_read() -> None:
    world = ReplicationWorld(3)
    world.job("100-0", "pve02", log="start replication job\nend replication job")
    facts = world.replication()

    assert log_owner(facts, "100-0") == "pve01"
    whole = [f"2026-11-18 12:00:01 100-0: line {n}" for n in range(50)]
    log = replication_log(facts, job="100-0", full_log=whole).logs[0]
    assert (len(log.lines), log.whole, log.node, log.end) == (50, True, "pve01", LogEnd.OPEN)
    kept = replication_log(facts, job="100-0").logs[0]
    assert (len(kept.lines), kept.whole) == (2, False)


def test_the_log_of_an_unread_source_says_where_an_older_one_is() -> None:
    world = ReplicationWorld(3)
    world.job("100-0", "pve02", on="pve03")
    world.logs["pve01"] = {"100-0": "2026-11-18 12:00:01 100-0: end replication job\n"}
    world.kill("pve03")

    report = replication_log(world.replication(), job="100-0")

    assert report.logs[0].note == "pve03 could not be read; the log of an older run is on pve01"
    assert report.exit_code is ExitCode.NO_NODE_READ


def test_a_job_that_does_not_exist_is_a_wrong_command_line() -> None:
    world = ReplicationWorld(3)
    world.job("100-0", "pve02")

    with pytest.raises(UsageError) as refused:
        log_owner(world.replication(), "100-1")
    assert refused.value.hint == "existing jobs: 100-0"


def test_an_answer_that_says_neither_is_no_empty_configuration() -> None:
    world = ReplicationWorld(3)
    for name in world.nodes:
        world[name].overrides["replication-cfg"] = (1, "", "ls: cannot open directory '/etc/pve': Input/output error")

    report = report_of(world)

    assert report.summary.jobs is None
    assert "REP-W-0022" in {code for code, _ in codes(report)}
    assert ABSENT != 1


def test_a_node_that_only_we_cannot_reach_is_not_seen_either() -> None:
    world = ReplicationWorld(3)
    world.job("100-0", "pve02", on="pve03")
    world["pve03"].unreachable = UnreachableReason.TIMEOUT

    report = report_of(world)

    assert report.jobs[0].state is JobState.NOT_SEEN
    assert codes(report)[0] == ("NOD-W-0002", "pve03")
