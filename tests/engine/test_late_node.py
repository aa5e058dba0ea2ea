"""A node that was unreachable when the plan was made joins the run before a step acts on it."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from pvefleet.core.errors import UnreachableReason
from pvefleet.engine import journal_copies, runs
from pvefleet.engine.reports.runs import RunReport, RunState
from pvefleet.engine.step_execution import superseded_error
from pvefleet.features.snapshots.create import CreateSnapshots
from tests.support.in_memory.process import Killed, Process
from tests.support.in_memory.stage import Stage
from tests.support.interrupted_runs import resume_open_run
from tests.support.scenarios.create_snapshots import RUN, plan_snapshot_creation, world_without_snapshots


def run_with_late_node(process: Process) -> RunReport:
    """Snapshot VM 100 on pve01 and VM 101 on pve02, which answers only after the run has taken its lease."""
    stage = process.stage
    stage.world["pve02"].unreachable = UnreachableReason.TIMEOUT
    plan = plan_snapshot_creation(process, "100,101")
    stage.call_later(0.2, lambda: setattr(stage.world["pve02"], "unreachable", None))
    return runs.start(plan, process.run_context(), RUN)


def lease_file(stage: Stage) -> Path:
    return stage.root / "nodes/pve02/pvefleet/lease"


def test_late_node_gets_the_lease_and_the_journal(tmp_path: Path) -> None:
    stage = Stage(tmp_path, world_without_snapshots(2))

    report = run_with_late_node(stage.process("one"))

    assert report.state is RunState.DONE, report.steps
    for name in ("pve01", "pve03"):
        stage.world[name].unreachable = UnreachableReason.TIMEOUT
    known = journal_copies.read_runs(stage.process("two").run_context())
    assert [(run.closed, "pve02" in run.header.nodes) for run in known.runs] == [(True, True)]
    assert not known.leases


def test_run_killed_right_after_the_late_lease_is_resumed_and_releases_it(tmp_path: Path) -> None:
    stage = Stage(tmp_path, world_without_snapshots(2))
    process = stage.process("one")
    process.on_kill_point = lambda _kill_point: process.die() if lease_file(stage).exists() else None
    with suppress(Killed):
        run_with_late_node(process)
    assert lease_file(stage).exists()

    assert "pve02" in journal_copies.read_runs(stage.process("two").run_context()).runs[0].header.nodes
    report = resume_open_run(stage.process("three"), CreateSnapshots)

    assert report is not None
    assert report.state is RunState.DONE, report.steps
    assert not lease_file(stage).exists()


def test_late_node_with_the_lease_of_another_run_is_left_alone(tmp_path: Path) -> None:
    stage = Stage(tmp_path, world_without_snapshots(2))
    lease_file(stage).parent.mkdir(parents=True)
    lease_file(stage).write_text("20261120-000000-0001\t1\tother@laptop\n")

    report = run_with_late_node(stage.process("one"))

    assert [step.phase for step in report.steps] == ["done", "refused"]
    assert "another change has locked the cluster: run 20261120-000000-0001" in report.steps[1].why
    assert lease_file(stage).read_text().startswith("20261120-000000-0001")


def test_missing_lease_is_not_blamed_on_a_resume() -> None:
    assert "the node lost the lease" in superseded_error("pve02", "the lease is held by no run, attempt 0").hint
