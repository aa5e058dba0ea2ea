"""A failed run releases its lease unless it has left a change half done or a temporary setting in place."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import ClassVar

import pytest

from pvefleet.core.advice import remark, suggest
from pvefleet.core.errors import ExitCode, LocalFailure
from pvefleet.core.finding import Finding
from pvefleet.core.task_call import TaskCall
from pvefleet.engine import journal_copies, planning, runs
from pvefleet.engine.commands import Command
from pvefleet.engine.lanes import Lane
from pvefleet.engine.procedure import Procedure
from pvefleet.engine.reports.runs import RunReport, RunState
from pvefleet.engine.steps import ActionStep, Revert, Step, VerificationStep
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.model.verdict import MET, Verdict, failed_permanently
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World
from tests.support.plans import facts_for


@dataclass(frozen=True, slots=True)
class NoPremise:
    """The scripted procedure depends on no facts."""


def run_steps(directory: Path, *names: str, final: tuple[str, ...] = (), abort: bool = False) -> tuple[RunReport, bool]:
    """Run one lane of named steps, and return the report and whether a node still holds the lease.

    A step whose name contains ``fails`` never reaches its goal. The first word selects the kind of step.
    The steps named *final* form a final lane. With *abort*, the stopped run is then aborted.
    """
    stage = Stage(directory, World(3))
    stage.ignore("^systemctl start")

    def build_step(name: str) -> Step:
        kind = name.partition("-")[0]
        has_commands = kind not in ("check", "verify")

        def is_done(_facts: ClusterFacts) -> Verdict:
            ran = not has_commands or ("pve01", f"systemctl start {name}") in stage.commands_run
            return MET if ran and "fails" not in name else failed_permanently(f"{name} has no effect")

        if not has_commands:
            return VerificationStep(id=name, title=name, done=(is_done,), timeout=5.0, closes_run=kind == "verify")
        act = (Command("pve01", ("systemctl", "start", name), 5.0),)
        revert = Revert.in_lane(build_step("restore")) if kind == "temporary" else None
        return ActionStep(id=name, title=name, gate=(), act=act, done=(is_done,), timeout=5.0, revert=revert)

    @dataclass(frozen=True, slots=True)
    class Scripted(Procedure[NoPremise]):
        name: ClassVar[str] = "test.scripted"

        @property
        def summary(self) -> str:
            return "run the steps"

        def findings(self, facts: ClusterFacts) -> Iterator[Finding]:
            yield from ()

        def premise(self, facts: ClusterFacts) -> NoPremise:
            return NoPremise()

        def lanes(self, premise: NoPremise) -> Iterator[Lane]:
            if final:
                yield Lane(tuple(map(build_step, final)), final=True)
            yield Lane(tuple(map(build_step, names)))

        def advice(self, outcome):
            if outcome.applied:
                yield remark("keep pve03 powered off")
            if outcome.incomplete:
                yield remark(f"acted: {', '.join(sorted(outcome.acted))}")
                yield suggest(TaskCall("node.undrain pve01"))

    site = stage.process("first").run_context()
    report = runs.start(planning.plan(Scripted(), facts_for(Scripted(), site), ()), site, "20261121-032104-0001")
    if abort:
        report = runs.clean(journal_copies.read_runs(site).runs[0], Scripted(), site, 2, tuple(site.nodes.values()))
    return report, bool(journal_copies.read_runs(site).leases)


@pytest.mark.slow
@pytest.mark.parametrize(
    "names",
    [
        ("change", "check-fails"),
        ("temporary", "change", "restore", "check-fails"),
        ("change-1", "verify-fails", "change-2", "verify-2"),
        ("check-fails", "change"),
    ],
    ids=" ".join,
)
def test_failed_check_of_a_complete_change_releases_the_lease(tmp_path: Path, names: tuple[str, ...]) -> None:
    report, holds_lease = run_steps(tmp_path, *names)

    assert (report.state, report.exit_code, holds_lease) == (RunState.PARTLY, ExitCode.NEEDS_HANDS, False)


@pytest.mark.slow
@pytest.mark.parametrize(
    "names",
    [
        ("change-fails",),
        ("change-1", "check-fails", "change-2"),
        ("temporary", "change", "verify-fails", "restore"),
        ("change-1", "verify-1", "change-fails", "verify-2"),
    ],
    ids=" ".join,
)
def test_unfinished_change_keeps_the_lease(tmp_path: Path, names: tuple[str, ...]) -> None:
    report, holds_lease = run_steps(tmp_path, *names)

    assert (report.state, holds_lease) == (RunState.STUCK, True)


def test_follow_up_notes_are_printed_when_only_the_final_check_fails(tmp_path: Path) -> None:
    report, _ = run_steps(tmp_path, "change", "check-fails")

    assert report.next == ("keep pve03 powered off", "acted: change, check-fails", "fab node.undrain pve01")
    assert report.next_command == "fab node.undrain pve01"


def test_aborted_run_lists_the_changes_that_it_leaves_in_place(tmp_path: Path) -> None:
    report, holds_lease = run_steps(tmp_path, "temporary", "change", "change-fails", "restore", abort=True)

    assert (report.state, report.left, holds_lease) == (RunState.CLEANED, (), False)
    assert report.next[:2] == ("completed and not reverted: change", "started and possibly incomplete: change-fails")
    assert report.seconds is not None


def test_open_run_prints_its_recovery_notes_and_no_follow_up_notes(tmp_path: Path) -> None:
    report, _ = run_steps(tmp_path, "change-fails")

    assert report.next[0] == "acted: change-fails"
    assert "keep pve03 powered off" not in report.next
    assert "fab node.undrain pve01" not in report.next, "the lease of the open run would refuse that command"


@pytest.mark.parametrize(("name", "phases"), [("change", ["stuck", "done"]), ("change-fails", ["waiting", "stuck"])])
def test_final_lane_starts_only_after_the_other_lanes_succeed(tmp_path: Path, name: str, phases: list[str]) -> None:
    report, _ = run_steps(tmp_path, name, final=("verify-fails",))

    assert [step.phase for step in report.steps] == phases


def test_a_local_failure_leaves_the_run_open_for_resume(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(*_args: object, **_options: object) -> None:
        raise LocalFailure("local error on this host: Too many open files")

    monkeypatch.setattr("pvefleet.engine.step_execution.execute_steps", fail)

    with pytest.raises(LocalFailure, match="has stopped: local error on this host") as caught:
        run_steps(tmp_path, "change")
    assert caught.value.exit_code is ExitCode.STOPPED_MIDWAY
    assert caught.value.hint.endswith("run.resume 20261121-032104-0001")
    (lock,) = tmp_path.rglob("at-work")
    assert journal_copies.was_killed_locally(lock.parents[1], lock.parent.name)
