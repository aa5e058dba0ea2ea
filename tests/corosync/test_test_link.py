"""cluster.test-link in memory: whatever dies on the way, the link is back, by us or by the timer set before."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from pvefleet.cluster.run import RunReport, RunState
from pvefleet.corosync.test_link import TestLink as LinkTest
from pvefleet.engine import journal_copies, runs
from tests.support import branches
from tests.support.scenarios.corosync_test_link import (
    BREAKS,
    LINK,
    NODE,
    RUN,
    LinkStage,
    planned,
    staged,
    start,
)
from tests.support.stage import Killed
from tests.support.takeover import take_up


def is_as_before(stage: LinkStage, moment: int) -> None:
    assert stage.world.cut == set(), moment
    assert stage.left_behind() == [], moment
    assert not journal_copies.read_runs(stage.process("witness").site()).leases, moment


def test_another_link_takes_over_and_everything_is_back(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage")

    report = start(stage.process("one"))

    assert report.state is RunState.DONE, report.steps
    assert stage.cuts == 1
    is_as_before(stage, -1)


def test_a_second_link_that_is_down_refuses_it(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage")
    stage.world.cut.add(("pve03", 0))

    assert planned(stage.process("one")).report.refusals[0] == f"CHG-E-0007:link{LINK}"


HOWS: dict[str, tuple[Callable[..., RunReport], RunState]] = {
    "resumed": (runs.resume, RunState.DONE),
    "undone": (runs.undo, RunState.UNDONE),
    "cleaned": (runs.clean, RunState.CLEANED),
}


@pytest.mark.sweep
@pytest.mark.parametrize("sweep", HOWS)
def test_killed_at_any_moment_the_link_is_back_in_the_end(tmp_path: Path, sweep: str) -> None:
    how, goal = HOWS[sweep]

    def check(stage: LinkStage, moment: int) -> None:
        report = take_up(stage.process("two"), LinkTest, how, sweep=sweep)
        if report is not None:
            assert report.state is goal, (moment, report.steps)
            is_as_before(stage, moment)

    branches.sweep(tmp_path, staged, start, check)


def test_nobody_comes_back_and_the_timer_lets_the_packets_through(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage")

    def once_cut(_moment: int) -> None:
        if stage.world.cut:
            raise Killed

    with pytest.raises(Killed):
        start(stage.process("one", at_moment=once_cut))
    assert stage.world.cut == {(NODE, LINK)}
    stage.pass_time(120)

    assert stage.world.cut == set()
    report = take_up(stage.process("two"), LinkTest)
    assert report is not None
    assert report.state is RunState.DONE, report.steps
    assert stage.world.cut == set()


def test_every_gate_of_the_cut_has_a_world_that_breaks_it(tmp_path: Path) -> None:
    (lane,) = planned(staged(tmp_path / "stage").process("one")).lanes

    assert {getattr(one, "func", one).__name__ for one in lane.steps[0].gate} == set(BREAKS)


@pytest.mark.parametrize("gate", BREAKS)
def test_a_world_that_breaks_between_plan_and_cut_is_left_alone(tmp_path: Path, gate: str) -> None:
    stage = staged(tmp_path / "stage")
    process = stage.process("one")
    plan = planned(process)

    def once_begun(_moment: int) -> None:
        if list(stage.root.glob("nodes/pve03/pvefleet/runs/*/journal")):
            BREAKS[gate](stage)

    process.at_moment = once_begun
    report = runs.start(plan, process.site(), RUN)

    assert report.state is RunState.REFUSED
    assert stage.cuts == 0
