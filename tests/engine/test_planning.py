"""Planning: what may come right by itself is waited for a few seconds before a change is refused for it."""

from __future__ import annotations

from pathlib import Path

import pytest

from pvefleet.corosync.restart_corosync import RestartCorosync
from pvefleet.engine import planning
from pvefleet.engine.poller import Poller
from tests.support.stage import Stage, restarts
from tests.support.world import World


@pytest.fixture
def stage(tmp_path: Path) -> Stage:
    stage = Stage(tmp_path / "stage", World(3), restarts)
    stage.world.cut.add(("pve03", 1))
    return stage


def plan(stage: Stage) -> planning.Planned:
    procedure, looks = RestartCorosync(), Poller(stage.process("one").site())
    return planning.plan_with_retry(procedure, looks.poll(procedure.reads), (), looks)


def test_what_is_well_again_after_a_moment_refuses_nothing(stage: Stage) -> None:
    stage.later(2.0, lambda: stage.world.cut.discard(("pve03", 1)))

    assert plan(stage).report.refusals == ()


def test_what_stays_as_it_is_does_and_the_time_for_it_is_bounded(stage: Stage) -> None:
    began = stage.now

    assert len(plan(stage).report.refusals) == 1
    assert stage.now - began < 10.0


def test_a_risk_that_nobody_has_taken_refuses_at_once(tmp_path: Path) -> None:
    stage = Stage(tmp_path / "stage", World(2), restarts)
    began = stage.now

    assert plan(stage).report.refusals
    assert stage.now == began
