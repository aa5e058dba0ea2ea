"""A kill sweep fails unless every kill point is resumed, untouched or finished, and at least one is resumed."""

from __future__ import annotations

import re
from collections.abc import Callable
from pathlib import Path

import pytest

from pvefleet.features.corosync.restart_corosync import RestartCorosync
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World
from tests.support.interrupted_runs import resume_open_run
from tests.support.kill_points import KillPoints
from tests.support.sweep_sampling import SWEPT


def journal(phase: str) -> Callable[[Stage], None]:
    def write(stage: Stage) -> None:
        run = stage.root / "nodes/pve01/pvefleet/runs/run"
        run.mkdir(parents=True, exist_ok=True)
        (run / "header").touch()
        (run / "journal").write_text(f'{{"step":"","phase":"{phase}"}}\n')

    return write


def act(stage: Stage) -> None:
    stage.commands_run.append(("pve01", "systemctl restart corosync"))


def undisturbed(directory: Path, *actions: Callable[[Stage], None]) -> KillPoints:
    """Return the kill points of a run that has one kill point after each action."""
    stage = Stage(directory, World(2))
    points = KillPoints(stage)
    for action in actions:
        action(stage)
        points.process.pass_kill_point()
    return points


def test_a_change_before_the_journal_exists_fails_the_sweep(tmp_path: Path) -> None:
    with pytest.raises(AssertionError, match="moment 0: the cluster changed without a journal"):
        undisturbed(tmp_path, act, journal("running"))


def test_a_journal_that_is_closed_too_early_fails_the_sweep(tmp_path: Path) -> None:
    points = undisturbed(tmp_path, journal("running"), journal("done"), act)

    with pytest.raises(AssertionError, match="moment 1: the journal is closed too early"):
        points.select()


def test_a_sweep_without_an_open_run_fails(tmp_path: Path) -> None:
    with pytest.raises(AssertionError, match="leaves a run to resume"):
        undisturbed(tmp_path, journal("done")).select()


@pytest.mark.sweep
def test_a_sweep_that_leaves_an_open_run_alone_fails(tmp_path: Path) -> None:
    points = undisturbed(tmp_path, journal("running"), act, journal("done"))

    with pytest.raises(AssertionError, match="the run is open, but was not resumed"):
        list(points.each())


def test_every_in_memory_kill_sweep_uses_the_shared_checks() -> None:
    texts = {path: path.read_text() for path in Path(__file__).parents[1].rglob("test_*.py")}
    loops = [path for path, text in texts.items() if re.search(r"kill_at=(moment|kill_point)", text)]

    assert len(loops) > 10
    assert [path for path in loops if not re.search(r"KillPoints\(|kill_sweep\.sweep\(", texts[path])] == []


def test_resuming_adds_nothing_to_the_sweep_count_when_no_run_is_open(tmp_path: Path) -> None:
    before = SWEPT.total()

    assert resume_open_run(Stage(tmp_path, World(2)).process("two"), RestartCorosync) is None
    assert SWEPT.total() == before
