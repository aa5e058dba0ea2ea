"""Tests for replication.status with partial facts or filters, and for the list, log and summary reports."""

from __future__ import annotations

from dataclasses import replace

import pytest

from pvefleet.core.errors import ExitCode, UnreachableReason, UsageError
from pvefleet.features.guests.selector import SelectorError, parse
from pvefleet.features.replication.job_list import replication_list
from pvefleet.features.replication.job_log import log_owner, replication_log
from pvefleet.features.replication.report import JobState, LogEnd, NextRun
from pvefleet.features.replication.status import replication_findings, replication_report, replication_summary
from tests.support.in_memory.state.replication import ABSENT, HOUR
from tests.support.in_memory.world import World, make_storage_world
from tests.support.replication_reports import codes_and_subjects, make_replication_report


def test_without_quorum_replica_ages_are_reported_and_the_next_run_waits_for_quorum() -> None:
    world = make_storage_world(3)
    world.job("100-0", "pve02", synced=2 * HOUR)
    world.job("101-0", "pve02", synced=2 * HOUR)
    world.kill("pve02")
    world.kill("pve03")

    report = make_replication_report(world)

    assert {(row.state, row.lag_seconds, row.next) for row in report.jobs} == {
        (JobState.LATE, 2 * HOUR, NextRun.QUORATE)
    }
    assert not [code for code, _ in codes_and_subjects(report) if code.startswith("REP")], "lost quorum is the finding"
    assert report.exit_code is ExitCode.CRITICAL


def test_replication_status_uses_the_job_config_of_a_quorate_node_in_a_split_cluster() -> None:
    world = make_storage_world(3)
    world["pve01"].partition = 1
    world.job("100-0", "pve03", on="pve02")
    world.cfgs["pve01"] = ""

    report = make_replication_report(world)

    assert (report.summary.seen_by, report.summary.jobs) == ("pve02", 1)
    assert "REP-W-0011" not in {code for code, _ in codes_and_subjects(report)}, "a split explains the difference"


def test_replication_status_warns_if_replication_cfg_differs_within_one_partition() -> None:
    world = make_storage_world(3)
    world.job("100-0", "pve02")
    world.cfgs["pve03"] = ""

    report = make_replication_report(world)

    assert codes_and_subjects(report) == [("REP-W-0011", "lab")]
    assert report.findings[0].evidence == (
        "identical on pve01 (1 job), pve02 (1 job)",
        "identical on pve03 (0 jobs)",
    )


def test_replica_ages_come_from_the_state_files_when_pmxcfs_is_stopped_on_all_nodes() -> None:
    world = make_storage_world(3)
    world.job("100-0", "pve02", synced=HOUR)
    world.job("101-0", "pve01", on="pve02", synced=HOUR, tried=60, fails=3, error="disk full")
    for name in world.nodes:
        world[name].pmxcfs = "stopped"

    report = make_replication_report(world)

    assert [(row.job, row.guest, row.source, row.target, row.state, row.lag_seconds) for row in report.jobs] == [
        ("", 100, "pve01", "pve02", JobState.NOT_SEEN, HOUR),
        ("", 101, "pve02", "pve01", JobState.FAILING, HOUR),
    ]
    assert ("REP-W-0022", "lab") in codes_and_subjects(report)
    assert report.summary.jobs is None


def test_replication_status_exits_with_no_node_read_when_all_nodes_are_dead() -> None:
    world = make_storage_world(3)
    world.job("100-0", "pve02")
    for name in world.nodes:
        world.kill(name)

    report = make_replication_report(world)

    assert report.exit_code is ExitCode.NO_NODE_READ
    assert (report.jobs, report.summary.jobs) == ((), None)


def test_replication_status_run_on_one_node_knows_only_that_nodes_job_states() -> None:
    world = make_storage_world(3)
    world.job("100-0", "pve02", on="pve01")
    world.job("101-0", "pve01", on="pve02")

    report = replication_report(world.replication(here="pve01"))

    assert {row.job: row.state for row in report.jobs} == {"100-0": JobState.OK, "101-0": JobState.NOT_SEEN}
    assert report.here == "pve01"


def test_the_problems_option_hides_healthy_jobs_but_keeps_findings_and_summary() -> None:
    world = make_storage_world(3)
    world.job("100-0", "pve02")
    world.job("101-0", "pve02", synced=2 * HOUR)
    facts = world.replication()

    filtered, unfiltered = replication_report(facts, problems=True), replication_report(facts)

    assert [row.job for row in filtered.jobs] == ["101-0"]
    assert (filtered.findings, filtered.exit_code, filtered.summary) == (
        unfiltered.findings,
        unfiltered.exit_code,
        unfiltered.summary,
    )


@pytest.fixture
def three_jobs() -> World:
    """Return a cluster in which job 100-0 on pve01 fails, while 101-0 on pve01 and 104-0 on pve02 are healthy."""
    world = make_storage_world(3)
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
def test_filtering_replication_status_by_guest_or_node_also_filters_the_findings(
    three_jobs: World, selector: str, on: tuple[str, ...], jobs: list[str], code: ExitCode
) -> None:
    report = replication_report(three_jobs.replication(), parse(selector), on)

    assert [row.job for row in report.jobs] == jobs
    assert (report.summary.jobs, report.exit_code) == (len(jobs), code)


def test_replication_status_rejects_a_selector_for_a_nonexistent_guest(three_jobs: World) -> None:
    with pytest.raises(SelectorError):
        replication_report(three_jobs.replication(), parse("999"))


def test_replication_status_ignores_the_selector_when_the_guest_list_is_unreadable(
    three_jobs: World,
) -> None:
    for node in three_jobs.nodes.values():
        node.pmxcfs = "stopped"

    report = replication_report(three_jobs.replication(), parse("101"))

    assert sorted(row.guest for row in report.jobs) == [100, 101, 104]


def test_replication_status_shows_nodes_by_their_names_in_hosts_toml() -> None:
    world = make_storage_world(2)
    world.job("100-0", "pve02")
    facts = world.replication()
    renamed = type(facts)(
        facts.cluster,
        facts.taken_at,
        tuple(replace(node, name=f"x-{node.name}") for node in facts.nodes),
        facts.clock_limit,
    )

    row = replication_report(renamed).jobs[0]

    assert (row.source, row.target, row.state, row.target_online) == ("x-pve01", "x-pve02", JobState.OK, True)


def test_the_replication_summary_counts_jobs_by_state_and_names_the_oldest_replica() -> None:
    world = make_storage_world(3)
    world.job("100-0", "pve02")
    world.job("101-0", "pve02", synced=2 * HOUR)
    world.job("102-0", "pve02", disable=True)
    facts = world.replication()

    summary = replication_summary(facts)

    assert (summary.seen_by, summary.jobs) == ("pve01", 3)
    assert [(state_count.state, state_count.jobs) for state_count in summary.states] == [
        (JobState.DISABLED, 1),
        (JobState.LATE, 1),
        (JobState.OK, 1),
    ]
    assert (summary.oldest_job, summary.oldest_seconds) == ("101-0", 2 * HOUR)


def test_replication_findings_for_cluster_status_omit_problems_caused_by_a_dead_node() -> None:
    world = make_storage_world(3)
    world.job("100-0", "pve02", synced=2 * HOUR)
    world.job("101-0", "pve03", synced=2 * HOUR, tried=60, fails=1, error="ssh failed")
    world.job("102-0", "pve01", on="pve03")
    world.kill("pve03")
    facts = world.replication()

    assert [finding.code for finding in replication_findings(facts)] == ["REP-W-0003"]


def test_hung_pmxcfs_on_all_nodes_adds_no_replication_findings_to_cluster_status() -> None:
    world = make_storage_world(3)
    world.job("100-0", "pve02")
    for name in world.nodes:
        world[name].pmxcfs = "hung"
    facts = world.replication()

    assert replication_findings(facts) == ()
    assert replication_report(facts).exit_code is ExitCode.CRITICAL


def test_replication_list_reports_the_job_configuration_and_ignores_the_job_state() -> None:
    world = make_storage_world(3)
    world.job("100-0", "pve02", synced=2 * HOUR, rate=10, comment="x")
    world.job("101-0", "pve02", schedule="mon..fri 22", disable=True)
    world.job("102-0", "pve03", remove_job="local", exists=False)

    report = replication_list(world.replication())

    assert [(row.job, row.node, row.target, row.disabled, row.remove) for row in report.jobs] == [
        ("100-0", "pve01", "pve02", False, None),
        ("101-0", "pve01", "pve02", True, None),
        ("102-0", None, "pve03", False, "local"),
    ]
    assert report.jobs[1].meaning == "at :22 of every hour on Monday to Friday"
    assert report.jobs[1].traps
    assert [(finding.code, finding.subject) for finding in report.findings] == [("REP-W-0008", "102-0")]
    assert report.exit_code is ExitCode.WARNING


def test_replication_log_shows_the_log_tail_and_outcome_from_each_jobs_source_node() -> None:
    world = make_storage_world(3)
    progress_lines = "\n".join(f"line {n}" for n in range(20))
    world.job("100-0", "pve02", log=f"{progress_lines}\nend replication job")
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


def test_replication_log_of_one_job_is_complete_only_if_the_full_log_was_read() -> None:
    world = make_storage_world(3)
    world.job("100-0", "pve02", log="start replication job\nend replication job")
    facts = world.replication()

    assert log_owner(facts, "100-0") == "pve01"
    full_log = [f"2026-11-18 12:00:01 100-0: line {n}" for n in range(50)]
    log = replication_log(facts, job="100-0", full_log=full_log).logs[0]
    assert (len(log.lines), log.whole, log.node, log.end) == (50, True, "pve01", LogEnd.OPEN)
    kept = replication_log(facts, job="100-0").logs[0]
    assert (len(kept.lines), kept.whole) == (2, False)


def test_replication_log_points_to_an_older_log_when_the_source_node_is_dead() -> None:
    world = make_storage_world(3)
    world.job("100-0", "pve02", on="pve03")
    world.logs["pve01"] = {"100-0": "2026-11-18 12:00:01 100-0: end replication job\n"}
    world.kill("pve03")

    report = replication_log(world.replication(), job="100-0")

    assert report.logs[0].note == "pve03 could not be read; the log of an older run is on pve01"
    assert report.exit_code is ExitCode.NO_NODE_READ


def test_replication_log_rejects_an_unknown_job_and_lists_the_existing_jobs() -> None:
    world = make_storage_world(3)
    world.job("100-0", "pve02")

    with pytest.raises(UsageError) as refused:
        log_owner(world.replication(), "100-1")
    assert refused.value.hint == "existing jobs: 100-0"


def test_a_read_error_on_replication_cfg_is_not_treated_as_an_empty_configuration() -> None:
    world = make_storage_world(3)
    for name in world.nodes:
        world[name].overrides["replication-cfg"] = (1, "", "ls: cannot open directory '/etc/pve': Input/output error")

    report = make_replication_report(world)

    assert report.summary.jobs is None
    assert "REP-W-0022" in {code for code, _ in codes_and_subjects(report)}
    assert ABSENT != 1


def test_jobs_of_a_cluster_member_unreachable_over_ssh_are_reported_as_not_seen() -> None:
    world = make_storage_world(3)
    world.job("100-0", "pve02", on="pve03")
    world["pve03"].unreachable = UnreachableReason.TIMEOUT

    report = make_replication_report(world)

    assert report.jobs[0].state is JobState.NOT_SEEN
    assert codes_and_subjects(report)[0] == ("NOD-W-0002", "pve03")
