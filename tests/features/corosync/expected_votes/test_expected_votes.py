"""Tests for cluster.expected on an in-memory cluster.

The task requires evidence that the missing nodes are down, refuses a number of votes that does not restore quorum, and
reports the consequences.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from pvefleet.core.errors import Refused
from pvefleet.engine import journal_copies, planning, runs
from pvefleet.engine.lanes import Lane
from pvefleet.engine.reports.runs import RunReport, RunState
from pvefleet.features.corosync.expected_votes.procedure import Premise, RestoreExpectedVotes, SetExpectedVotes
from tests.support.gates import check_name
from tests.support.in_memory.process import Killed, Process
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World
from tests.support.interrupted_runs import resume_open_run
from tests.support.kill_points import KillPoints
from tests.support.plans import facts_for
from tests.support.scenarios.evidence_expected_votes import (
    RUN,
    make_proof,
    plan_expected_votes,
    run_expected_votes,
    stage_with_one_survivor,
)


@pytest.fixture
def stage(tmp_path: Path) -> Stage:
    return stage_with_one_survivor(tmp_path / "stage")


def test_lowering_expected_votes_succeeds_and_advises_keeping_the_missing_nodes_off(stage: Stage) -> None:
    process = stage.process("one")
    plan = plan_expected_votes(process)
    assert plan.report.refusals == ()
    assert plan.report.confirmation == "pve02 is off, pve03 is off"

    report = runs.start(plan, process.run_context(), "20261121-032104-0001", confirmed=plan.report.confirmation)

    assert report.state is RunState.DONE
    assert stage.commands_run == [("pve01", "corosync-quorumtool -e 1")]
    assert any("cluster.expected --restore" in line for line in report.next)
    assert any("Keep pve02, pve03 powered off" in line for line in report.next)


def test_expected_votes_can_be_lowered_again_after_a_corosync_reload_reset_them(stage: Stage) -> None:
    """After ``pvecm delnode`` or any other change of corosync.conf, corosync sums the votes of the nodelist again."""
    process = stage.process("one")
    runs.start(plan_expected_votes(process), process.run_context(), RUN)
    stage.run("pve01", "corosync-cfgtool -R")

    report = runs.start(plan_expected_votes(process), process.run_context(), "20261121-032504-0002")

    assert report.state is RunState.DONE
    assert stage.commands("quorumtool") == ["corosync-quorumtool -e 1"] * 2


@pytest.mark.parametrize("alive", [True, False])
def test_lowering_expected_votes_is_refused_if_a_missing_node_is_not_proven_down(stage: Stage, alive: bool) -> None:
    stage.proofs = (make_proof("pve02"), make_proof("pve03", suffices=False, alive=alive))

    report = plan_expected_votes(stage.process("one")).report

    assert report.refusals[0] in ("EVD-E-0001:pve03", "EVD-E-0003:pve03")
    assert not any(finding.acceptable for finding in report.findings)


def test_lowering_expected_votes_is_refused_if_no_evidence_was_collected_for_a_missing_node(stage: Stage) -> None:
    stage.proofs = (make_proof("pve02"),)

    assert plan_expected_votes(stage.process("one")).report.refusals[0] == "EXP-E-0003:pve03"


@pytest.mark.parametrize("votes", [2, 3])
def test_lowering_expected_votes_is_refused_if_the_number_does_not_restore_quorum(stage: Stage, votes: int) -> None:
    report = plan_expected_votes(stage.process("one"), votes).report

    assert report.refusals[0] == "VOT-E-0006:lab"


def test_lowering_expected_votes_is_refused_if_all_nodes_are_online(tmp_path: Path) -> None:
    stage = Stage(tmp_path / "stage", World(3))

    assert "EXP-E-0004:lab" in plan_expected_votes(stage.process("one"), 3).report.refusals


def test_lowering_expected_votes_is_refused_if_a_node_proves_alive_between_plan_and_lock(stage: Stage) -> None:
    process = stage.process("one")
    plan = plan_expected_votes(process)
    stage.proofs = (make_proof("pve02"), make_proof("pve03", suffices=False, alive=True))

    with pytest.raises(Refused, match="EVD-E-0001:pve03"):
        runs.start(plan, process.run_context(), "20261121-032104-0001")

    assert stage.commands_run == []


def test_expected_votes_gate_refuses_if_a_node_proves_alive_after_the_run_has_started(stage: Stage) -> None:
    process = stage.process("one")
    plan = plan_expected_votes(process)

    def wake_up(_moment: int) -> None:
        if list(stage.root.glob("nodes/pve01/pvefleet/runs/*/journal")):
            stage.proofs = (make_proof("pve02"), make_proof("pve03", suffices=False, alive=True))

    process.on_kill_point = wake_up
    report = runs.start(plan, process.run_context(), "20261121-032104-0001")

    assert report.state is RunState.REFUSED
    assert stage.commands_run == []
    assert "pve03 is not proven down" in report.steps[0].why


def make_stage_with_one_survivor(directory: Path) -> Stage:
    stage = Stage(directory, World(3))
    for node in ("pve02", "pve03"):
        stage.world.kill(node)
    stage.proofs = (make_proof("pve02"), make_proof("pve03"))
    return stage


def bring_missing_nodes_online(stage: Stage) -> None:
    for name in ("pve02", "pve03"):
        stage.world[name].unreachable, stage.world[name].corosync = None, "running"
    stage.proofs = ()


def record_kill_points(stage: Stage) -> KillPoints:
    points = KillPoints(stage)
    run_expected_votes(points.process)
    return points


@pytest.mark.sweep
def test_lowering_expected_votes_resumes_from_any_kill_point_without_repeating_the_command(tmp_path: Path) -> None:
    for kill_point in record_kill_points(make_stage_with_one_survivor(tmp_path / "calm")).each():
        stage = make_stage_with_one_survivor(tmp_path / f"killed-{kill_point}")
        process = stage.process("one", kill_at=kill_point)
        with pytest.raises(Killed):
            runs.start(plan_expected_votes(process), process.run_context(), RUN)
        report = resume_open_run(stage.process("two"), SetExpectedVotes)
        assert report is None or (report.state, stage.world.expected) == (RunState.DONE, 1), kill_point
        assert stage.commands_run in ([], [("pve01", "corosync-quorumtool -e 1")]), kill_point


@pytest.mark.sweep
@pytest.mark.parametrize(("action", "final_state"), [(runs.undo, RunState.UNDONE), (runs.clean, RunState.CLEANED)])
def test_undo_and_clean_of_a_killed_run_restore_expected_votes_only_when_all_nodes_are_online(
    tmp_path: Path, action: Callable[..., RunReport], final_state: RunState
) -> None:
    for kill_point in record_kill_points(make_stage_with_one_survivor(tmp_path / "calm")).each():
        stage = make_stage_with_one_survivor(tmp_path / f"undone-{kill_point}")
        process = stage.process("one", kill_at=kill_point)
        with pytest.raises(Killed):
            runs.start(plan_expected_votes(process), process.run_context(), RUN)
        set_before = stage.world.expected

        early = resume_open_run(stage.process("two"), SetExpectedVotes, action, sweep=str(final_state))
        if early is not None and set_before is not None:
            assert early.state is RunState.STOPPED, kill_point
            assert "still offline: pve02, pve03" in early.steps[-1].why, kill_point
            assert stage.world.expected == 1, "restoring the votes now would cost pve01 its quorum"
        bring_missing_nodes_online(stage)
        late = resume_open_run(stage.process("three"), SetExpectedVotes, action, sweep=str(final_state))

        assert late is None or late.state is final_state, kill_point
        if early is not None:
            assert stage.world.expected is None, kill_point
            assert not journal_copies.read_runs(stage.process("four").run_context()).leases, kill_point


@pytest.mark.sweep
def test_restoring_expected_votes_resumes_from_any_kill_point_without_repeating_the_reload(tmp_path: Path) -> None:
    def make_healthy_stage(directory: Path) -> Stage:
        stage = Stage(directory, World(3))
        stage.world.expected = 1
        return stage

    def restore_votes(process: Process) -> RunReport:
        procedure = RestoreExpectedVotes()
        plan = planning.plan(procedure, facts_for(procedure, process.run_context()), ())
        return runs.start(plan, process.run_context(), RUN)

    points = KillPoints(make_healthy_stage(tmp_path / "calm"))
    restore_votes(points.process)
    for kill_point in points.each():
        stage = make_healthy_stage(tmp_path / f"killed-{kill_point}")
        with pytest.raises(Killed):
            restore_votes(stage.process("one", kill_at=kill_point))
        report = resume_open_run(stage.process("two"), RestoreExpectedVotes)
        assert report is None or (report.state, stage.world.expected) == (RunState.DONE, None), kill_point
        assert stage.commands_run in ([], [("pve01", "corosync-cfgtool -R")]), kill_point


GATE_FAULTS: dict[str, Callable[[Stage], None]] = {
    "has_exact_members": lambda stage: setattr(stage.world["pve01"], "corosync", "stopped"),
    "are_confirmed_down": lambda stage: setattr(
        stage, "proofs", (make_proof("pve02"), make_proof("pve03", suffices=False, alive=True))
    ),
}


@dataclass(frozen=True, slots=True)
class SetExpectedVotesWithoutGate(SetExpectedVotes):
    """The procedure that lowers expected votes, without the gate named by *dropped*."""

    dropped: str = ""

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        for lane in SetExpectedVotes(self.votes, self.off).lanes(premise):
            (step,) = lane.steps
            yield Lane((replace(step, gate=tuple(check for check in step.gate if check_name(check) != self.dropped)),))


def test_every_gate_of_lowering_expected_votes_has_a_fault_in_the_fault_table(stage: Stage) -> None:
    (step,) = plan_expected_votes(stage.process("one")).lanes[0].steps

    assert {check_name(check) for check in step.gate} == set(GATE_FAULTS)


@pytest.mark.sweep
@pytest.mark.parametrize("gate", GATE_FAULTS)
def test_expected_votes_are_lowered_despite_a_fault_only_if_its_gate_is_removed(tmp_path: Path, gate: str) -> None:
    """The fault appears between the plan and the step, so only the gate can stop the step."""
    for dropped in ("", gate):
        stage = make_stage_with_one_survivor(tmp_path / f"without-{dropped or 'nothing'}")
        process = stage.process("one")
        procedure = SetExpectedVotesWithoutGate(
            1, (("pve02", "its cord is pulled"), ("pve03", "its cord is pulled")), dropped=dropped
        )
        plan = planning.plan(procedure, facts_for(procedure, process.run_context()), ())

        def inject_fault_after_start(_moment: int, stage: Stage = stage) -> None:
            if list(stage.root.glob("nodes/pve01/pvefleet/runs/*/journal")):
                GATE_FAULTS[gate](stage)

        process.on_kill_point = inject_fault_after_start
        runs.start(plan, process.run_context(), RUN)

        assert bool(stage.commands_run) is bool(dropped)


def test_restoring_expected_votes_is_refused_until_all_nodes_are_online(stage: Stage) -> None:
    stage.world.expected = 1
    process = stage.process("one")
    procedure = RestoreExpectedVotes()

    early = planning.plan(procedure, facts_for(procedure, process.run_context()), ())
    assert "still offline: pve02, pve03" in early.report.refusals[0]

    for name in ("pve02", "pve03"):
        stage.world[name].unreachable, stage.world[name].corosync = None, "running"
    late = planning.plan(procedure, facts_for(procedure, process.run_context()), ())
    assert late.report.refusals == ()
    report = runs.start(late, process.run_context(), "20261121-040000-0002")

    assert report.state is RunState.DONE
    assert stage.commands_run == [("pve01", "corosync-cfgtool -R")]
    assert stage.world.expected is None


@pytest.mark.slow
@pytest.mark.parametrize("whose", ["left by a delnode", "somebody else's"])
def test_lowering_expected_votes_removes_the_stale_lock_of_a_delnode_but_not_a_new_lock(
    stage: Stage, whose: str
) -> None:
    """The holder of the stale lock lost quorum and could not release it. A lock taken later is still in use."""
    lock = stage.root / "locks" / "file-corosync_conf"
    lock.mkdir()
    if whose == "somebody else's":
        # Another process takes the lock as soon as quorum is restored.
        stage.after("^corosync-quorumtool -e", lambda _: os.utime(lock, (10**9, 10**9)))
    process = stage.process("one")

    report = run_expected_votes(process)

    assert report.state is RunState.DONE
    assert lock.exists() is (whose == "somebody else's")


def test_lowering_expected_votes_states_the_worst_case(stage: Stage) -> None:
    impact = plan_expected_votes(stage.process("one")).report.impact

    assert impact[0] == "no guest will start by itself when quorum is restored"
    assert impact[-1] == "worst case: split brain and data loss if any of these nodes still runs: pve02, pve03"
