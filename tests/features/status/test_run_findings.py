"""Tests for the findings of cluster.status about runs that are in progress, were interrupted or left a stale lease."""

from __future__ import annotations

import os
import time
from pathlib import Path

import pytest

from pvefleet.core.finding import Finding
from pvefleet.engine import planning, runs
from pvefleet.engine.journal import Entry
from pvefleet.engine.reports.runs import RunState
from pvefleet.facts.runs.held_run import RUNS, SOURCES
from pvefleet.features.corosync.restart_corosync import RestartCorosync
from pvefleet.features.status.reports import status_report
from tests.support.fixes import fix_problem
from tests.support.in_memory.process import Killed
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World
from tests.support.plans import facts_for

RUN = "20261121-032104-0001"
RESTART = RestartCorosync()


@pytest.fixture
def stage(tmp_path: Path) -> Stage:
    """Return an in-memory cluster on which a run has just been killed midway."""
    stage = Stage(tmp_path, World(3))
    process = stage.process("one", on_kill_point=lambda _: process.die() if stage.commands_run else None)
    site = process.run_context()
    with pytest.raises(Killed):
        runs.start(planning.plan(RESTART, facts_for(RESTART, site), ()), site, RUN)
    return stage


def run_findings(stage: Stage) -> list[Finding]:
    """Run the real lease source on each node, and return the RUN findings of the status report."""
    for name, node in stage.world.nodes.items():
        result = stage.run_script(name, ("/bin/sh",), SOURCES[0].shell)
        node.overrides["held-run"] = (result.exit, result.text, "")
    return [finding for finding in status_report(stage.world.facts(RUNS)).findings if finding.code.startswith("RUN")]


def state_files(stage: Stage, name: str, node: str = "*") -> list[Path]:
    return sorted(stage.root.glob(f"nodes/{node}/pvefleet/{name}"))


def backdate_run_by_three_hours(stage: Stage) -> None:
    for path in (*state_files(stage, "lease"), *state_files(stage, "runs/*/journal")):
        os.utime(path, (time.time() - 3 * 3600 - 5,) * 2)


@pytest.mark.slow
def test_status_notes_a_recently_active_run_as_in_progress(stage: Stage) -> None:
    (finding,) = run_findings(stage)

    assert (finding.code, finding.subject) == ("RUN-I-0002", RUN)
    assert finding.message.startswith(
        "cluster.restart-corosync by somebody@somewhere is in progress (started 2026-11-21T03:"
    )
    assert fix_problem(finding) == ""


@pytest.mark.slow
def test_status_advises_a_resume_for_a_run_without_a_journal_entry_for_hours(stage: Stage) -> None:
    backdate_run_by_three_hours(stage)
    (finding,) = run_findings(stage)

    assert finding.code == "RUN-W-0001"
    assert finding.evidence[1] == "lease held on pve01, pve02, pve03; last journal entry 3h ago"
    assert [step.command for step in finding.advice] == [f"fab run.resume {RUN}", f"fab run.show {RUN}"]
    assert fix_problem(finding) == ""


@pytest.mark.parametrize("state", [RunState.PAUSED, RunState.STOPPED, RunState.STUCK])
def test_status_warns_at_once_about_a_halted_run_even_if_one_node_missed_the_journal_entry(
    stage: Stage, state: RunState
) -> None:
    entry = Entry(1, 99, "2026-11-21T04:00:00Z", "", state, "a reason")
    for path in state_files(stage, "runs/*/journal")[1:]:
        path.write_text(f"{path.read_text()}\n{entry.line}\n")
    (finding,) = run_findings(stage)

    assert finding.code == "RUN-W-0001"


def test_status_notes_a_run_as_in_progress_for_as_long_as_its_command_is_running(stage: Stage) -> None:
    task = state_files(stage, "", "pve02")[0] / "tasks/migrate-100"
    task.mkdir(parents=True)
    (task / "stat").write_text(f"{os.getpid()} (sh) S 1\n")
    backdate_run_by_three_hours(stage)
    (finding,) = run_findings(stage)

    assert finding.code == "RUN-I-0002"


def test_status_reports_a_stale_lease_that_one_node_kept_after_the_run_finished(stage: Stage) -> None:
    backdate_run_by_three_hours(stage)
    for path in state_files(stage, "lease")[:2]:
        path.unlink()
    (finding,) = run_findings(stage)

    assert (finding.code, finding.fix.rpartition(": ")[2]) == ("RUN-W-0003", f"fab run.clean --run {RUN}")
    assert finding.message.startswith("stale lease on pve03: cluster.restart-corosync")
    assert finding.message.endswith("has already finished")


def test_status_reports_the_lease_of_a_run_that_never_started_as_stale(stage: Stage) -> None:
    for path in (*state_files(stage, "runs/*/header"), *state_files(stage, "runs/*/journal")):
        path.unlink()
    backdate_run_by_three_hours(stage)

    assert [(finding.code, finding.message.rpartition("somewhere ")[2]) for finding in run_findings(stage)] == [
        ("RUN-W-0003", "was never started")
    ]


def test_status_reports_a_lease_from_another_cluster_as_stale(stage: Stage) -> None:
    stage.world.key = "b" * 64
    for node in stage.world.nodes.values():
        node.authority = "d" * 64
    backdate_run_by_three_hours(stage)

    assert [(finding.code, finding.message.rpartition("somewhere ")[2]) for finding in run_findings(stage)] == [
        ("RUN-W-0003", "belongs to another cluster")
    ]


def test_status_has_no_run_findings_if_no_node_holds_a_lease(stage: Stage) -> None:
    for path in state_files(stage, "lease"):
        path.unlink()

    assert run_findings(stage) == []
