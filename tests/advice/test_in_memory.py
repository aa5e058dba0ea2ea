"""Following only the printed advice repairs each in-memory fault, and pairs of faults."""

from __future__ import annotations

from itertools import combinations
from pathlib import Path

import pytest

from tests.advice.all_faults import FAULTS
from tests.advice.clusters import Cluster, Layout
from tests.advice.follower import follow_advice
from tests.advice.injection import Fault, inject, repair
from tests.support.in_memory.call import UnknownCommand
from tests.support.sweep_sampling import sample_kill_points

PAIRS = [
    (first, second)
    for first, second in combinations(FAULTS, 2)
    if first.layout is second.layout and first.pairs and second.pairs and first.parts.isdisjoint(second.parts)
]
_SHARDS = 8


@pytest.mark.parametrize(
    "fault", [pytest.param(fault, id=fault.name, marks=[pytest.mark.slow] * fault.slow) for fault in FAULTS]
)
def test_following_the_printed_advice_repairs_each_single_fault_of_an_in_memory_cluster(
    fault: Fault, tmp_path: Path
) -> None:
    repair(tmp_path, fault)


@pytest.mark.sweep
@pytest.mark.parametrize("shard", range(_SHARDS))
def test_following_the_printed_advice_repairs_two_simultaneous_faults_of_an_in_memory_cluster(
    shard: int, tmp_path: Path
) -> None:
    pairs = PAIRS[shard::_SHARDS]
    for index in sample_kill_points(len(pairs)):
        first, second = pairs[index]
        print(f"{first.name} and {second.name}")
        repair(tmp_path / str(index), first, second)


@pytest.mark.parametrize("layout", Layout, ids=lambda layout: layout.name)
def test_following_the_printed_advice_runs_no_command_on_a_cluster_without_a_fault(
    layout: Layout, tmp_path: Path
) -> None:
    cluster = Cluster(tmp_path, layout)
    assert not follow_advice(cluster, inject(cluster, ())).commands


@pytest.mark.parametrize("command", ["pvecm keygen key", "qm destroy 103", "uptime >/etc/hosts"])
def test_in_memory_cluster_raises_unknown_command_for_a_shell_command_that_it_does_not_model(
    command: str, tmp_path: Path
) -> None:
    with pytest.raises(UnknownCommand):
        Cluster(tmp_path, Layout.TWO_NODES).native("pve01", command)
