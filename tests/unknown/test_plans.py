"""A source that times out leaves a plan unchanged, or the plan names the source and is refused.

A rescue that is safe without the source may go on instead, if the row of each affected guest says what is different.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from pathlib import Path

import pytest

from pvefleet.core.errors import ExitCode, PvefleetError
from pvefleet.core.finding import Finding
from pvefleet.engine import planning
from pvefleet.engine.acceptance import Accept
from pvefleet.engine.reports.runs import GuestMove
from pvefleet.engine.run_context import RunContext
from pvefleet.facts.observation import observations_at
from tests.commands.record import Change
from tests.released.changes import CHANGES
from tests.support.plans import facts_for
from tests.support.timeouts import Timeout, Timeouts, names_an_unread_source, service_starts


@dataclass(frozen=True)
class Result:
    """What a plan amounts to. The node that runs a cluster-wide command does not matter."""

    exit_code: ExitCode
    content: object
    findings: tuple[Finding, ...] = ()
    error: str = ""
    guests: frozenset[GuestMove] = frozenset()
    steps: tuple[str, ...] = ()
    commands: tuple[tuple[str, tuple[str, ...]], ...] = ()
    impact: tuple[str, ...] = ()


def planned(change: Change, site: RunContext, *accepts: Accept) -> Result:
    try:
        report = planning.plan(change.procedure, facts_for(change.procedure, site, accepts), accepts).report
    except PvefleetError as error:
        return Result(error.exit_code, error.message, error=error.message)
    steps = [(step.id, tuple(command.partition(": ")[2] for command in step.commands)) for step in report.steps]
    content = (steps, report.guests, report.confirmation, report.diff, report.idle, report.refusals)
    return Result(
        report.exit_code,
        content,
        report.findings,
        "",
        frozenset(report.guests),
        tuple(dict(steps)),
        tuple(steps),
        report.impact,
    )


def differs_only_for_unread_guests(result: Result, complete: Result) -> bool:
    """Check that each guest whose outcome differs is refused for an unread source, or has a row that names one."""
    unread = {finding.subject for finding in result.findings if "could not be read" in finding.message}
    refused = {vmid for vmid in unread if f"blocked/{vmid}" in result.steps}
    explained = {str(row.guest) for row in result.guests if "could not be read" in row.why}
    rows = {str(row.guest) for row in result.guests ^ complete.guests}
    steps = {step.partition("/")[2] for step, commands in {*result.commands} ^ {*complete.commands} if commands}
    return bool(rows) and rows | steps <= refused | explained


def omits_only_the_record(result: Result, complete: Result) -> bool:
    """Check that a failover lacks nothing but the step that records it, and that its plan says so."""
    differing = {step for step, _ in {*result.commands} ^ {*complete.commands}}
    says_so = any(line.startswith("not recorded") and "could not be read" in line for line in result.impact)
    return differing == {"record"} and result.guests == complete.guests and says_so


def is_honest(result: Result, complete: Result) -> bool:
    starts = service_starts(result.findings) - service_starts(complete.findings)
    # The operator has asked for that restart. The advice only adds the option that makes it safe.
    if any(not command.endswith("cluster.restart-corosync --disarm-ha") for command in starts):
        return False
    if result.content == complete.content or differs_only_for_unread_guests(result, complete):
        return True
    if omits_only_the_record(result, complete):
        return True
    reports_unknown = names_an_unread_source(result.findings) or re.search("timed out|could not be read", result.error)
    return result.exit_code == ExitCode.REFUSED and bool(reports_unknown)


@pytest.mark.sweep
@pytest.mark.parametrize("dead_node", [False, True], ids=["healthy", "dead node"])
@pytest.mark.parametrize("name", CHANGES)
def test_query_timeout_leaves_a_plan_unchanged_or_the_plan_reports_what_could_not_be_read(
    name: str, dead_node: bool, tmp_path: Path, timeouts: Timeouts
) -> None:
    change = CHANGES[name]
    stage = change.stage(tmp_path)
    if dead_node:
        stage.world.kill(list(stage.world.nodes)[-1])
    site = stage.process("one").run_context()
    complete = planned(change, site)

    wrong = {
        str(timeout): result for timeout in timeouts.each() if not is_honest(result := planned(change, site), complete)
    }

    assert wrong == {}, (
        f"the plan changes without a refusal for these timeouts: {', '.join(wrong)}. "
        f"Add the source to Traits.depends_on, or handle the unknown value. The complete plan is {complete}"
    )


@pytest.mark.slow
@pytest.mark.parametrize("name", [name for name, change in CHANGES.items() if change.procedure.traits.depends_on])
def test_every_entry_of_depends_on_names_a_source_that_the_procedure_reads(name: str, tmp_path: Path) -> None:
    procedure = CHANGES[name].procedure
    facts = facts_for(procedure, CHANGES[name].stage(tmp_path).process("one").run_context())

    unknown = [
        path
        for path in procedure.traits.depends_on
        if not any(list(observations_at(node, (path,))) for node in facts.responding_nodes)
    ]

    assert unknown == [], "name a field of NodeFacts, or a section of the procedure's reads and its field"


def with_timeout(name: str, timeout: Timeout, directory: Path, timeouts: Timeouts, *accepts: Accept) -> Result:
    site = CHANGES[name].stage(directory).process("one").run_context()
    timeouts.current = timeout
    return planned(CHANGES[name], site, *accepts)


def codes(result: Result) -> list[str]:
    return [finding.code for finding in result.findings if finding.code.startswith("OUT")]


def test_cluster_shutdown_is_refused_if_the_query_for_running_guests_times_out(
    tmp_path: Path, timeouts: Timeouts
) -> None:
    result = with_timeout("cluster.shutdown", Timeout("guest-processes", ("pve02",)), tmp_path, timeouts)

    assert (result.exit_code, codes(result)) == (ExitCode.REFUSED, ["OUT-W-0004"])


def test_cluster_shutdown_plan_succeeds_if_the_operator_accepts_a_pveversion_timeout(
    tmp_path: Path, timeouts: Timeouts
) -> None:
    accept = Accept("OUT-W-0004", "", "the battery is running out")

    result = with_timeout("cluster.shutdown", Timeout("pveversion", ("pve02",)), tmp_path, timeouts, accept)

    assert result.exit_code == ExitCode.OK


def test_failover_plan_reports_a_timeout_of_the_corosync_link_query_but_is_not_refused(
    tmp_path: Path, timeouts: Timeouts
) -> None:
    result = with_timeout("guest.failover", Timeout("links", ("pve03",)), tmp_path, timeouts)

    assert (result.exit_code, codes(result)) == (ExitCode.OK, ["OUT-W-0002"])


def test_failover_is_refused_even_with_accept_if_reading_the_replication_config_times_out(
    tmp_path: Path, timeouts: Timeouts
) -> None:
    timeout = Timeout("replication-cfg", ("pve01", "pve03"))

    refused = with_timeout("guest.failover", timeout, tmp_path / "a", timeouts)
    accepted = with_timeout("guest.failover", timeout, tmp_path / "b", timeouts, Accept("OUT-E-0005", "", "hurry"))

    assert (refused.exit_code, codes(refused)) == (ExitCode.REFUSED, ["OUT-E-0005"])
    assert accepted.error == "OUT-E-0005 cannot be overridden with --accept"


def test_failover_plan_says_that_it_is_not_recorded_if_the_record_times_out(tmp_path: Path, timeouts: Timeouts) -> None:
    complete = with_timeout("guest.failover", Timeout("none", ()), tmp_path / "a", timeouts)

    result = with_timeout("guest.failover", Timeout("owed-starts", ("pve01", "pve03")), tmp_path / "b", timeouts)

    assert result.exit_code == ExitCode.OK
    assert omits_only_the_record(result, complete)
