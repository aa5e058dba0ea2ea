"""Tests that kill each corosync change at the start of each step and while it waits, and then resume or undo it.

The second process has an empty state directory, so it knows nothing about the first. A resumed change must give the
same result as an uninterrupted one, and a majority of nodes must keep quorum throughout. test_runs.py covers rolling
restarts, and test_five_nodes.py covers five nodes.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from lab.client import Lab
from tests.support.corosync_lab import world
from tests.support.killed_changes import CHANGES, EDITS, Point, points, taken_up, undisturbed
from tests.support.scenarios.lab_corosync_changes import changed, operator
from tests.system.conftest import Operator, tidy, well

__all__ = ["changed", "operator"]

pytestmark = [pytest.mark.lab, pytest.mark.timeout(400)]


@pytest.fixture(autouse=True)
def reset_lab_afterwards(changed: Lab) -> Iterator[None]:
    """After each test, restore all nodes and links."""
    yield
    tidy(changed)


def with_ids(kill_points: list[Point]) -> list[object]:
    return [pytest.param(point, id=str(point).replace(" ", "-")) for point in kill_points]


@pytest.mark.parametrize("point", with_ids(points(CHANGES, "intent", "waiting")))
def test_corosync_change_killed_at_any_step_resumes_to_the_uninterrupted_result(
    changed: Lab, operator: Operator, tmp_path: Path, point: Point
) -> None:
    expected = undisturbed(changed, tmp_path / "calm", point.name, tidy)
    CHANGES[point.name].before(changed)

    assert taken_up(changed, tmp_path, point, "run.resume") == expected


@pytest.mark.parametrize("point", with_ids(points(EDITS, "intent")))
def test_corosync_conf_edit_killed_at_any_step_can_be_undone_to_the_original_state(
    changed: Lab, operator: Operator, tmp_path: Path, point: Point
) -> None:
    CHANGES[point.name].before(changed)
    before = world(changed)

    assert taken_up(changed, tmp_path, point, "run.undo") == before
    assert well(operator, changed)
