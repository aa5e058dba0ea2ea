"""The plan of a restore states how much data it reads, and how long that takes."""

from __future__ import annotations

import pytest

from tests.support.drain_stage import make_empty_world
from tests.support.restore_plans import GIB, plan


@pytest.mark.parametrize(
    ("bwlimit", "time"),
    [
        ("", ""),
        ("migration=1024", ""),
        ("default=999999,restore=1024", "; VM 101 takes at least 34m at the limit of 1.0 MiB/s"),
    ],
)
def test_restore_plan_states_the_size_and_a_long_duration(bwlimit: str, time: str) -> None:
    world = make_empty_world()
    world.backup(100, size=GIB)
    world.backup(101, size=2 * GIB)
    world.override("bandwidth-limits", (0, bwlimit, ""))

    assert f"to restore: 3.0 GiB of backups{time}" in plan(world, "100,101").report.impact


def test_restore_plan_says_that_the_bandwidth_limit_was_not_read() -> None:
    world = make_empty_world()
    world.backup(100, size=20 * GIB)
    world.override("bandwidth-limits", (124, "", ""))

    assert any(line.endswith("1 Gbit/s (bwlimit could not be read)") for line in plan(world, "100").report.impact)
