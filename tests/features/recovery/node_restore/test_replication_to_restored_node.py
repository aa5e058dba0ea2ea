"""Replication to a restored node is enabled again only if it overwrites nothing."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from pvefleet.engine.demands import poll_for
from pvefleet.features.recovery.node_restore.replication_jobs import enable_lane
from tests.support.node_restore_stage import NODE, RebuildWorld

DISK = "vm-102-disk-0"


def answer_zfs_with(status: int) -> Callable[[RebuildWorld], None]:
    answers = dict.fromkeys(("zfs-datasets", "zfs-snapshots"), (status, "", ""))
    return lambda world: world[NODE].overrides.update(answers)


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        pytest.param(lambda _: None, "", id="plain replica"),
        pytest.param(lambda world: world.pools.volume(NODE, DISK, written=4096), "pve01 lacks", id="written"),
        pytest.param(lambda world: world.pools.snapshot(DISK, "manual", 60, NODE), "pve01 lacks", id="snapshot"),
        pytest.param(
            lambda world: world.pools.snapshot("vm-102-disk-1", "__replicate_102-0_1__", 600, NODE),
            "pve01 lacks",
            id="further disk that the job has replicated",
        ),
        pytest.param(lambda world: world.pools.volume(NODE, "vm-102-disk-1"), "", id="further disk outside the job"),
        pytest.param(lambda world: world.hold(102), "is held", id="held"),
        pytest.param(answer_zfs_with(0), "not imported", id="pool missing"),
        pytest.param(answer_zfs_with(124), "could not be compared", id="timeout"),
    ],
)
def test_replication_to_a_restored_node_is_enabled_again_only_if_its_replica_has_no_data_of_its_own(
    change: Callable[[RebuildWorld], object], reason: str
) -> None:
    world = RebuildWorld()
    world.vm(102, "pve01", f"scsi0: local-zfs:{DISK},size=4G\n")
    world.job("102-0", NODE, on="pve01", exists=False, disable=1)
    world.pools.snapshot(DISK, "__replicate_102-0_1__", 600, "pve01", NODE)
    change(world)
    compare, enable = enable_lane(NODE, "102-0").steps
    facts = poll_for(lambda reads: world.facts(*reads), [*compare.questions, *compare.gate, *enable.preconditions])

    skipped = compare.skip_if(facts)

    assert skipped.met == bool(reason), skipped.why
    assert reason in skipped.why
    assert all(check(facts).met for check in enable.gate) == (not reason)
