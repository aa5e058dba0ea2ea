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
from tests.support.corosync_lab import corosync_snapshot
from tests.support.killed_changes import (
    CHANGES,
    UNDOABLE_CHANGES,
    LabKillPoint,
    kill_and_take_over,
    lab_kill_points,
    uninterrupted_result,
)
from tests.support.scenarios.lab_corosync_changes import corosync_change_lab, operator
from tests.system.conftest import Operator, reset_lab, wait_until_healthy

__all__ = ["corosync_change_lab", "operator"]

pytestmark = [pytest.mark.lab, pytest.mark.timeout(400)]


@pytest.fixture(autouse=True)
def reset_lab_afterwards(corosync_change_lab: Lab) -> Iterator[None]:
    """After each test, restore all nodes and links."""
    yield
    reset_lab(corosync_change_lab)


def is_covered_elsewhere(point: LabKillPoint) -> bool:
    """Check whether the point is in the staging or arming of a link change's first edit.

    corosync has not yet loaded anything at that point, and set-totem runs the same scripts on the lab.
    tests/features/corosync/test_change_links.py kills each link change at every point in memory.
    """
    return point.name in ("add-link", "remove-link", "change-link") and point.at < 2


def cases(kill_points: list[LabKillPoint]) -> list[object]:
    return [
        pytest.param(point, id=str(point).replace(" ", "-")) for point in kill_points if not is_covered_elsewhere(point)
    ]


@pytest.mark.parametrize("point", cases(lab_kill_points(CHANGES, "intent", "waiting")))
def test_corosync_change_killed_at_any_step_resumes_to_the_uninterrupted_result(
    corosync_change_lab: Lab, operator: Operator, tmp_path: Path, point: LabKillPoint
) -> None:
    expected = uninterrupted_result(corosync_change_lab, tmp_path / "calm", point.name, reset_lab)
    CHANGES[point.name].before(corosync_change_lab)

    assert kill_and_take_over(corosync_change_lab, tmp_path, point, "run.resume") == expected


@pytest.mark.parametrize("point", cases(lab_kill_points(UNDOABLE_CHANGES, "intent")))
def test_corosync_conf_edit_killed_at_any_step_can_be_undone_to_the_original_state(
    corosync_change_lab: Lab, operator: Operator, tmp_path: Path, point: LabKillPoint
) -> None:
    CHANGES[point.name].before(corosync_change_lab)
    before = corosync_snapshot(corosync_change_lab)

    assert kill_and_take_over(corosync_change_lab, tmp_path, point, "run.undo") == before
    assert wait_until_healthy(operator, corosync_change_lab)
