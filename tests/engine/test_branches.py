"""Sweeps over kill points: what each of the killed processes finds, and that none of them fails unseen."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support import branches
from tests.support.stage import Process, Stage, restarts
from tests.support.world import World


def fresh(folder: Path) -> Stage:
    return Stage(folder, World(2), restarts)


def begin(process: Process) -> None:
    """Four moments, a file written between each and the next."""
    for number in range(4):
        process.moment()
        (process.stage.root / f"written-{number}").touch()


def test_each_finds_the_files_as_they_were_and_leaves_none_to_the_others(tmp_path: Path) -> None:
    def check(stage: Stage, moment: int) -> None:
        assert len(list(stage.root.glob("written-*"))) == moment
        (stage.root / "written-by-the-next-one").touch()

    branches.kill_at_each(tmp_path, fresh, begin, check, range(4))


def test_a_check_that_fails_is_told_with_its_moment(tmp_path: Path) -> None:
    def check(_stage: Stage, moment: int) -> None:
        assert moment < 1, "it was lost"

    with pytest.raises((pytest.fail.Exception, AssertionError), match="it was lost"):
        branches.kill_at_each(tmp_path, fresh, begin, check, range(4))
