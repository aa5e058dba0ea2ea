"""Tests that a kill sweep gives each kill point its own files, and that it reports every failed check."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support import kill_sweep
from tests.support.in_memory.process import Process
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World


def make_stage(directory: Path) -> Stage:
    return Stage(directory, World(2))


def write_files(process: Process) -> None:
    """Pass four kill points, and write a file after each of them."""
    for number in range(4):
        process.pass_kill_point()
        (process.stage.root / f"written-{number}").touch()


def test_each_kill_point_of_a_sweep_sees_only_the_files_written_before_it(tmp_path: Path) -> None:
    def check(stage: Stage, kill_point: int) -> None:
        assert len(list(stage.root.glob("written-*"))) == kill_point
        (stage.root / "written-by-the-next-one").touch()

    kill_sweep.kill_at_each(tmp_path, make_stage, write_files, check, range(4))


def test_a_failed_check_at_a_kill_point_fails_the_sweep_with_its_message(tmp_path: Path) -> None:
    def check(_stage: Stage, kill_point: int) -> None:
        assert kill_point < 1, "it was lost"

    with pytest.raises((pytest.fail.Exception, AssertionError), match="it was lost"):
        kill_sweep.kill_at_each(tmp_path, make_stage, write_files, check, range(4))
