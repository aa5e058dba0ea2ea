"""Tests that a wrong clock, on the workstation or on a node, never makes snapshot.prune delete more."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.engine import planning
from pvefleet.features.snapshots.prune import PruneSnapshots
from pvefleet.features.snapshots.retention import Keep
from tests.support.in_memory.node import NOW
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World
from tests.support.plans import facts_for
from tests.support.scenarios.delete_snapshots import DAY, prune, world_with_snapshot_history

YEAR = 365 * DAY


def name(day: int) -> str:
    return f"auto-202611{day}-030000"


def shift(world: World, seconds: int, *names: str) -> None:
    """Change the dates of snapshots of VM 100."""
    conf = world.config(100)
    for snapshot in names or conf.snapshots:
        conf.snapshots[snapshot]["snaptime"] = str(int(conf.snapshots[snapshot]["snaptime"]) + seconds)
    world.save(100, conf)


def plan(directory: Path, world: World, procedure: PruneSnapshots) -> planning.Planned:
    context = Stage(directory, world).process("one").run_context()
    return planning.plan(procedure, facts_for(procedure, context), ())


def selected(planned: planning.Planned) -> list[str]:
    assert planned.report.refusals == ()
    deletions = planned.premise.going if planned.premise else ()
    return [snapshot for deletion in deletions for snapshot in deletion.names]


@pytest.mark.parametrize("ahead", [YEAR, -YEAR])
def test_prune_counts_ages_by_the_clock_of_the_nodes(tmp_path: Path, ahead: int) -> None:
    world = world_with_snapshot_history(guests=1)
    for node in world.nodes.values():
        node.clock = -ahead
    shift(world, -ahead)

    assert selected(plan(tmp_path, world, prune(Keep(older_than=2.5 * DAY)))) == [name(18)]


def test_prune_does_not_trust_a_command_time_that_is_ahead_of_the_nodes(tmp_path: Path) -> None:
    procedure = replace(prune(Keep(older_than=30 * DAY)), now=int(NOW) + YEAR)

    assert selected(plan(tmp_path, world_with_snapshot_history(guests=1), procedure)) == []


def test_prune_does_not_trust_a_node_whose_clock_has_jumped_ahead(tmp_path: Path) -> None:
    world = world_with_snapshot_history(guests=1)
    world["pve01"].clock = YEAR

    assert selected(plan(tmp_path, world, prune(Keep(older_than=30 * DAY)))) == []


def test_prune_counts_ages_from_the_command_and_not_from_a_later_poll(tmp_path: Path) -> None:
    procedure = replace(prune(Keep(older_than=3 * DAY - 300)), now=int(NOW) - 600)

    assert selected(plan(tmp_path, world_with_snapshot_history(guests=1), procedure)) == []


def test_prune_keeps_and_reports_snapshots_that_are_dated_in_the_future(tmp_path: Path) -> None:
    world = world_with_snapshot_history(guests=1, days=5)
    shift(world, YEAR, name(19), name(20))

    planned = plan(tmp_path, world, prune(Keep(daily=2)))

    assert selected(planned) == [name(17)]
    (finding,) = (finding for finding in planned.report.findings if finding.code == "SNP-I-0005")
    assert [line.partition(":")[0] for line in finding.evidence] == [f"100/{name(19)}", f"100/{name(20)}"]


def test_prune_keeps_the_current_parent_although_it_is_dated_in_the_past(tmp_path: Path) -> None:
    world = world_with_snapshot_history(guests=1)
    shift(world, -YEAR, name(21))

    assert selected(plan(tmp_path, world, prune(Keep(last=2)))) == [name(18)]


def test_the_snapshot_that_is_taken_first_counts_as_the_newest(tmp_path: Path) -> None:
    procedure = replace(prune(Keep(last=1)), now=int(NOW) - 20, coming="auto-20261121-031000")

    names = selected(plan(tmp_path, world_with_snapshot_history(guests=1, days=2), procedure))

    assert names == [name(20), name(21)]
