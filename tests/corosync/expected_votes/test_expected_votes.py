"""cluster.expected in memory: never without proof, never a number of no use, always told what it means."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from pvefleet.cluster.run import RunReport, RunState
from pvefleet.core.errors import Refused
from pvefleet.corosync.expected_votes.procedure import Premise, RestoreExpectedVotes, SetExpectedVotes
from pvefleet.engine import journal_copies, planning, runs
from pvefleet.engine.procedure import Lane
from tests.support.gates import name_of
from tests.support.kill_points import KillPoints
from tests.support.scenarios.evidence_expected_votes import RUN, alone, planned, proof, start, votequorum
from tests.support.stage import Killed, Process, Stage
from tests.support.takeover import take_up
from tests.support.world import World


@pytest.fixture
def stage(tmp_path: Path) -> Stage:
    return alone(tmp_path / "stage")


def test_who_is_left_has_quorum_and_the_operator_is_told_what_that_means(stage: Stage) -> None:
    process = stage.process("one")
    plan = planned(process)
    assert plan.report.refusals == ()
    assert plan.report.confirmation == "pve02 is off, pve03 is off"

    report = runs.start(plan, process.site(), "20261121-032104-0001", confirmed=plan.report.confirmation)

    assert report.state is RunState.DONE
    assert stage.asked == [("pve01", "corosync-quorumtool -e 1")]
    assert any("cluster.expected --restore" in line for line in report.next)
    assert any("Keep pve02, pve03 powered off" in line for line in report.next)


def test_votes_that_a_reload_has_dropped_are_set_anew(stage: Stage) -> None:
    """``pvecm delnode``, or any other change of corosync.conf: the votes of the nodelist are added up again."""
    process = stage.process("one")
    runs.start(planned(process), process.site(), RUN)
    votequorum(stage, "pve01", ["corosync-cfgtool", "-R"])

    report = runs.start(planned(process), process.site(), "20261121-032504-0002")

    assert report.state is RunState.DONE
    assert stage.asked == [("pve01", "corosync-quorumtool -e 1")] * 2


@pytest.mark.parametrize("alive", [True, False])
def test_a_node_that_is_not_proven_down_refuses_it(stage: Stage, alive: bool) -> None:
    stage.proofs = (proof("pve02"), proof("pve03", suffices=False, alive=alive))

    report = planned(stage.process("one")).report

    assert report.refusals[0] in ("EVD-E-0001:pve03", "EVD-E-0003:pve03")
    assert not any(one.acceptable for one in report.findings)


def test_a_node_that_nobody_looked_for_refuses_it(stage: Stage) -> None:
    stage.proofs = (proof("pve02"),)

    assert planned(stage.process("one")).report.refusals[0] == "EXP-E-0003:pve03"


@pytest.mark.parametrize("votes", [2, 3])
def test_a_number_of_no_use_is_refused_with_the_range(stage: Stage, votes: int) -> None:
    report = planned(stage.process("one"), votes).report

    assert report.refusals[0] == "VOT-E-0006:lab"


def test_with_everybody_present_there_is_nothing_to_make_up_for(tmp_path: Path) -> None:
    stage = Stage(tmp_path / "stage", World(3), votequorum)

    assert "EXP-E-0004:lab" in planned(stage.process("one"), 3).report.refusals


def test_a_sign_of_life_between_plan_and_lock_stops_it(stage: Stage) -> None:
    process = stage.process("one")
    plan = planned(process)
    stage.proofs = (proof("pve02"), proof("pve03", suffices=False, alive=True))

    with pytest.raises(Refused, match="EVD-E-0001:pve03"):
        runs.start(plan, process.site(), "20261121-032104-0001")

    assert stage.asked == []


def test_a_sign_of_life_at_the_last_moment_is_what_the_gate_sees(stage: Stage) -> None:
    process = stage.process("one")
    plan = planned(process)

    def wake_up(_moment: int) -> None:
        if list(stage.root.glob("nodes/pve01/pvefleet/runs/*/journal")):
            stage.proofs = (proof("pve02"), proof("pve03", suffices=False, alive=True))

    process.at_moment = wake_up
    report = runs.start(plan, process.site(), "20261121-032104-0001")

    assert report.state is RunState.REFUSED
    assert stage.asked == []
    assert "pve03 is not proven down" in report.steps[0].why


def fresh(folder: Path) -> Stage:
    stage = Stage(folder, World(3), votequorum)
    for node in ("pve02", "pve03"):
        stage.world.kill(node)
    stage.proofs = (proof("pve02"), proof("pve03"))
    return stage


def all_back(stage: Stage) -> None:
    for name in ("pve02", "pve03"):
        stage.world[name].unreachable, stage.world[name].corosync = None, "running"
    stage.proofs = ()


def kill_points(stage: Stage) -> KillPoints:
    points = KillPoints(stage)
    start(points.process)
    return points


@pytest.mark.sweep
def test_killed_at_any_moment_and_resumed_it_ends_the_same(tmp_path: Path) -> None:
    for moment in kill_points(fresh(tmp_path / "calm")).each():
        stage = fresh(tmp_path / f"killed-{moment}")
        process = stage.process("one", kill_at=moment)
        with pytest.raises(Killed):
            runs.start(planned(process), process.site(), RUN)
        report = take_up(stage.process("two"), SetExpectedVotes)
        assert report is None or (report.state, stage.world.expected) == (RunState.DONE, 1), moment
        assert stage.asked in ([], [("pve01", "corosync-quorumtool -e 1")]), moment


@pytest.mark.sweep
@pytest.mark.parametrize(("how", "goal"), [(runs.undo, RunState.UNDONE), (runs.clean, RunState.CLEANED)])
def test_killed_at_any_moment_it_is_put_back_once_everybody_is_back_and_not_before(
    tmp_path: Path, how: Callable[..., RunReport], goal: RunState
) -> None:
    for moment in kill_points(fresh(tmp_path / "calm")).each():
        stage = fresh(tmp_path / f"undone-{moment}")
        process = stage.process("one", kill_at=moment)
        with pytest.raises(Killed):
            runs.start(planned(process), process.site(), RUN)
        set_before = stage.world.expected

        early = take_up(stage.process("two"), SetExpectedVotes, how, sweep=str(goal))
        if early is not None and set_before is not None:
            assert early.state is RunState.STOPPED, moment
            assert "still offline: pve02, pve03" in early.steps[-1].why, moment
            assert stage.world.expected == 1, "without it pve01 would lose the quorum that it was given"
        all_back(stage)
        late = take_up(stage.process("three"), SetExpectedVotes, how, sweep=str(goal))

        assert late is None or late.state is goal, moment
        if early is not None:
            assert stage.world.expected is None, moment
            assert not journal_copies.read_runs(stage.process("four").site()).leases, moment


@pytest.mark.sweep
def test_the_putting_back_killed_at_any_moment_and_resumed_ends_the_same(tmp_path: Path) -> None:
    def well(folder: Path) -> Stage:
        stage = Stage(folder, World(3), votequorum)
        stage.world.expected = 1
        return stage

    def put_back(process: Process) -> RunReport:
        procedure = RestoreExpectedVotes()
        plan = planning.plan(procedure, process.site().observe(procedure.reads), ())
        return runs.start(plan, process.site(), RUN)

    points = KillPoints(well(tmp_path / "calm"))
    put_back(points.process)
    for moment in points.each():
        stage = well(tmp_path / f"killed-{moment}")
        with pytest.raises(Killed):
            put_back(stage.process("one", kill_at=moment))
        report = take_up(stage.process("two"), RestoreExpectedVotes)
        assert report is None or (report.state, stage.world.expected) == (RunState.DONE, None), moment
        assert stage.asked in ([], [("pve01", "corosync-cfgtool -R")]), moment


BREAKS: dict[str, Callable[[Stage], None]] = {
    "has_exact_members": lambda stage: setattr(stage.world["pve01"], "corosync", "stopped"),
    "are_confirmed_down": lambda stage: setattr(
        stage, "proofs", (proof("pve02"), proof("pve03", suffices=False, alive=True))
    ),
}


@dataclass(frozen=True, slots=True)
class Without(SetExpectedVotes):
    """The procedure with one gate left out."""

    dropped: str = ""

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        for lane in SetExpectedVotes(self.votes, self.off).lanes(premise):
            (step,) = lane.steps
            yield Lane((replace(step, gate=tuple(one for one in step.gate if name_of(one) != self.dropped)),))


def test_every_gate_has_a_world_that_breaks_it(stage: Stage) -> None:
    (step,) = planned(stage.process("one")).lanes[0].steps

    assert {name_of(check) for check in step.gate} == set(BREAKS)


@pytest.mark.sweep
@pytest.mark.parametrize("gate", BREAKS)
def test_without_this_gate_the_votes_would_have_been_lowered(tmp_path: Path, gate: str) -> None:
    """The world is well while the plan is made, and broken before the step: only the gate stands in between."""
    for dropped in ("", gate):
        stage = fresh(tmp_path / f"without-{dropped or 'nothing'}")
        process = stage.process("one")
        procedure = Without(1, (("pve02", "its cord is pulled"), ("pve03", "its cord is pulled")), dropped)
        plan = planning.plan(procedure, process.site().observe(procedure.reads), ())

        def once_begun(_moment: int, stage: Stage = stage) -> None:
            if list(stage.root.glob("nodes/pve01/pvefleet/runs/*/journal")):
                BREAKS[gate](stage)

        process.at_moment = once_begun
        runs.start(plan, process.site(), RUN)

        assert bool(stage.asked) is bool(dropped)


def test_it_is_put_back_only_once_everybody_is_back(stage: Stage) -> None:
    stage.world.expected = 1
    process = stage.process("one")
    procedure = RestoreExpectedVotes()

    early = planning.plan(procedure, process.site().observe(procedure.reads), ())
    assert "still offline: pve02, pve03" in early.report.refusals[0]

    for name in ("pve02", "pve03"):
        stage.world[name].unreachable, stage.world[name].corosync = None, "running"
    late = planning.plan(procedure, process.site().observe(procedure.reads), ())
    assert late.report.refusals == ()
    report = runs.start(late, process.site(), "20261121-040000-0002")

    assert report.state is RunState.DONE
    assert stage.asked == [("pve01", "corosync-cfgtool -R")]
    assert stage.world.expected is None


@pytest.mark.slow
@pytest.mark.parametrize("whose", ["left by a delnode", "somebody else's"])
def test_the_lock_that_a_delnode_has_left_is_taken_away_and_no_other(stage: Stage, whose: str) -> None:
    """Who could not give it up had lost quorum under it; who has it from later on works under it."""
    lock = stage.root / "locks" / "file-corosync_conf"
    lock.mkdir()
    if whose == "somebody else's":
        # Made anew at the moment at which there is quorum again.
        shim = stage.root / "shims" / "corosync-quorumtool"
        shim.write_text(f"{shim.read_text()}touch -d @1000000000 {lock}\n")
    process = stage.process("one")

    report = start(process)

    assert report.state is RunState.DONE
    assert lock.exists() is (whose == "somebody else's")


def test_lowering_expected_votes_states_the_worst_case(stage: Stage) -> None:
    impact = planned(stage.process("one")).report.impact

    assert impact[0] == "no guest will start by itself when quorum is restored"
    assert impact[-1] == "worst case: split brain and data loss if any of these nodes still runs: pve02, pve03"
