"""Changes around corosync, killed when each of their steps begins and while it waits; then gone on with or taken back.

The second process knows nothing of the first: its machine has an empty state directory. In the end the cluster is what
it is where nothing disturbs the change, and no majority was ever without quorum. Rolling restarts have the same in
test_runs.py, and five nodes in test_five_nodes.py.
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
def mended(changed: Lab) -> Iterator[None]:
    """Whatever a test did, every node runs again, with all links."""
    yield
    tidy(changed)


def named(found: list[Point]) -> list[object]:
    return [pytest.param(point, id=str(point).replace(" ", "-")) for point in found]


@pytest.mark.parametrize("point", named(points(CHANGES, "intent", "waiting")))
def test_gone_on_with_it_ends_as_if_undisturbed(changed: Lab, operator: Operator, tmp_path: Path, point: Point) -> None:
    wanted = undisturbed(changed, tmp_path / "calm", point.name, tidy)
    CHANGES[point.name].before(changed)

    assert taken_up(changed, tmp_path, point, "run.resume") == wanted


@pytest.mark.parametrize("point", named(points(EDITS, "intent")))
def test_taken_back_it_leaves_the_cluster_as_it_was(
    changed: Lab, operator: Operator, tmp_path: Path, point: Point
) -> None:
    CHANGES[point.name].before(changed)
    before = world(changed)

    assert taken_up(changed, tmp_path, point, "run.undo") == before
    assert well(operator, changed)
