"""Tests guest placement: in startup order, each guest goes to the node with the newest replica and enough capacity."""

from __future__ import annotations

from collections.abc import Sequence

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pvefleet.core.findings.failover import (
    DATA_LOSS_EXCEEDS_RPO,
    NO_CAPACITY_AT_NEWEST_REPLICA,
    NO_CAPACITY_FOR_GUEST,
    REPLICA_DATED_AFTER_FAILURE,
)
from pvefleet.facts.guests.room import HostResources
from pvefleet.facts.storage.zfs import Dataset, VolumeSnapshot
from pvefleet.features.failover.decision import Decision, Relocated
from pvefleet.features.failover.placement import PlacementTerms, place_guests
from pvefleet.features.guests.needs import LocalDisk, Needs
from pvefleet.features.guests.placement.target_node import TargetNode
from pvefleet.features.guests.startup import Startup
from pvefleet.model.evidence.last_write import LastWriteBounds
from pvefleet.model.replicas.target_only import Pool

GIB = 2**30
DIED = 1_000_000
END = LastWriteBounds(DIED, DIED, DIED)


def guest(vmid: int, *, memory: float = 1, order: int | None = None, lock: str = "") -> Needs:
    disks = (LocalDisk("scsi0", f"rpool/{vmid}"),)
    nothing = frozenset[str]()
    startup = Startup(order)
    return Needs(
        vmid, "qemu", "", int(memory * GIB), 1, nothing, nothing, nothing, disks, (), (), lock, startup, True, False
    )


def target_node(name: str, replicas: dict[int, int], *, free: float = 100, space: float = 100) -> TargetNode:
    """Return a node with *replicas*, which maps each VMID to the replica's age in seconds at the failure."""
    top = Dataset("rpool", False, 0, int(space * GIB), 0, 0, None)
    datasets = {"rpool": top} | {
        f"rpool/{vmid}": Dataset(f"rpool/{vmid}", True, 1, 1, 1, 0, 4 * GIB) for vmid in replicas
    }
    snapshots = {
        f"rpool/{vmid}": (VolumeSnapshot(f"rpool/{vmid}", f"__replicate_{vmid}-0_{DIED - age}__", 1, 1, 1),)
        for vmid, age in replicas.items()
    }
    resources = HostResources(int(free * GIB), int(free * GIB), 8, frozenset(), frozenset())
    return TargetNode(name, Pool(datasets, snapshots), resources, frozenset())


def decide(
    guests: Sequence[Needs],
    *nodes: TargetNode,
    rpo: float | None = None,
    accepted: Sequence[str] = (),
    end: LastWriteBounds = END,
) -> Decision:
    return place_guests(guests, nodes, PlacementTerms(end, rpo, lambda _: True, accepted))


def targets(decision: Decision) -> dict[int, str]:
    return {moved.vmid: moved.target for moved in decision.going}


def test_placement_picks_the_newest_replica_and_explains_each_rejected_node() -> None:
    (moved,) = decide(
        [guest(100)], target_node("a", {100: 90}), target_node("b", {100: 30}), target_node("c", {})
    ).going

    assert (moved.target, moved.lost) == ("b", 30)
    assert {rejected.node: rejected.why for rejected in moved.rejected} == {
        "a": "the replica is 60 s older",
        "c": "no replica of the guest's disks",
    }


def test_placement_spreads_guests_over_nodes_with_equally_new_replicas() -> None:
    replicas = {100: 30, 101: 30, 102: 30, 103: 30}
    chosen = targets(decide([guest(vmid) for vmid in replicas], target_node("a", replicas), target_node("b", replicas)))

    assert chosen == {100: "a", 101: "b", 102: "a", 103: "b"}


def test_placement_uses_an_older_replica_when_other_guests_fill_the_best_node() -> None:
    both = {100: 30, 101: 30}
    decision = decide(
        [guest(100, memory=6), guest(101, memory=6)], target_node("a", both, free=10), target_node("b", {101: 900})
    )

    assert {moved.vmid: (moved.target, moved.lost) for moved in decision.going} == {100: ("a", 30), 101: ("b", 900)}


def test_placement_leaves_out_the_last_guests_in_startup_order_when_memory_runs_out() -> None:
    guests = [guest(100, memory=4), guest(101, memory=4, order=2), guest(102, memory=4, order=1)]
    decision = decide(guests, target_node("a", dict.fromkeys((100, 101, 102), 30), free=10))

    assert [moved.vmid for moved in decision.going] == [102, 101]
    assert (
        decision.staying[0].why
        == "not enough capacity on a: the guest needs 4.0 GiB of memory, but only 1.0 GiB is available"
    )
    assert [risk.code for risk in decision.staying[0].risks] == [NO_CAPACITY_FOR_GUEST]


def test_placement_rejects_a_node_whose_zfs_pool_is_nearly_full() -> None:
    decision = decide([guest(100)], target_node("a", {100: 30}, space=0.1))

    assert (
        decision.staying[0].why
        == "not enough capacity on a: the guest needs 0.2 GiB in ZFS pool rpool, but only 0.1 GiB is available"
    )


def test_data_loss_above_the_rpo_blocks_a_guest_until_it_is_accepted() -> None:
    replicas = {100: 301, 101: 300}
    decision = decide([guest(100), guest(101)], target_node("a", replicas), rpo=300)

    assert targets(decision) == {101: "a"}
    assert decision.staying[0].why == "the guest would lose 301 s of writes, but the RPO is 300 s"

    accepted = decide(
        [guest(100), guest(101)], target_node("a", replicas), rpo=300, accepted=[f"{DATA_LOSS_EXCEEDS_RPO}:100"]
    )
    assert targets(accepted) == {100: "a", 101: "a"}


def test_placement_compares_the_rpo_with_the_worst_case_data_loss() -> None:
    """The node may have kept running after it left the cluster, unless the operator gives the power-off time."""
    decision = decide([guest(100)], target_node("a", {100: 60}), rpo=300, end=LastWriteBounds(DIED, DIED, DIED + 1000))

    assert decision.staying[0].why == (
        "the guest would lose 60 s of writes (up to 1060 s if its node kept running after it left the cluster), but "
        "the RPO is 300 s"
    )
    assert [risk.code for risk in decision.staying[0].risks] == [DATA_LOSS_EXCEEDS_RPO]
    (moved,) = decide([guest(100)], target_node("a", {100: 60}), end=LastWriteBounds(DIED, DIED, DIED + 1000)).going
    assert (moved.lost, moved.lost_at_most) == (60, 1060)


def test_a_replica_dated_after_the_failure_means_unknown_data_loss_not_zero() -> None:
    decision = decide([guest(100)], target_node("a", {100: -40}))
    assert decision.staying[0].why == (
        "the replica's timestamp is 40 s later than the node's failure, so the data loss cannot be calculated"
    )
    assert [risk.code for risk in decision.staying[0].risks] == [REPLICA_DATED_AFTER_FAILURE]

    (moved,) = decide([guest(100)], target_node("a", {100: -40}), accepted=[f"{REPLICA_DATED_AFTER_FAILURE}:100"]).going
    assert moved.lost is None

    unknown_time = decide([guest(100)], target_node("a", {100: 40}), end=LastWriteBounds(0, 0, 0)).staying[0]
    assert unknown_time.why == "the time of the node's failure is unknown, so the data loss cannot be calculated"
    assert [risk.code for risk in unknown_time.risks] == [REPLICA_DATED_AFTER_FAILURE]


def test_placement_needs_consent_to_use_a_much_older_replica_for_lack_of_memory() -> None:
    a, b = target_node("a", {100: 30}, free=1.5), target_node("b", {100: 86_430})
    (stays,) = decide([guest(100)], a, b).staying
    assert stays.why == (
        "a has a replica that is 86400 s newer, but not enough capacity: the "
        "guest needs 1.0 GiB of memory, but only 0.5 GiB is available"
    )
    assert [risk.code for risk in stays.risks] == [NO_CAPACITY_AT_NEWEST_REPLICA]

    assert targets(decide([guest(100)], a, b, accepted=[f"{NO_CAPACITY_AT_NEWEST_REPLICA}:100"])) == {100: "b"}


def test_a_disk_that_must_be_copied_in_full_needs_its_full_size_in_the_target_pool() -> None:
    source = target_node("a", {100: 1}).pool
    target = target_node("b", {}, space=100)
    assert target.capacity_problem(guest(100), start=False, source=source) == ""

    assert source is not None
    big = Pool({**source.datasets, "rpool/100": Dataset("rpool/100", True, 96 * GIB, 0, 1, 0, GIB)}, {})
    assert (
        target.capacity_problem(guest(100), start=False, source=big)
        == "the guest needs 96.0 GiB in ZFS pool rpool, but only 95.0 GiB is available"
    )
    assert target.capacity_problem(guest(100), start=False) == "", "an existing replica needs space only to grow"


def test_placement_clears_a_backup_lock_but_leaves_a_guest_with_a_create_lock() -> None:
    decision = decide([guest(100, lock="backup"), guest(101, lock="create")], target_node("a", {100: 1, 101: 1}))

    assert [(moved.vmid, moved.unlock) for moved in decision.going] == [(100, "backup")]
    assert "only partially created" in decision.staying[0].why


SIZES = st.floats(0.5, 8)
REPLICAS = st.dictionaries(st.integers(100, 112), st.integers(0, 900))


@pytest.mark.slow
@given(st.dictionaries(st.integers(100, 112), SIZES), st.lists(st.tuples(REPLICAS, st.floats(2, 20)), max_size=4))
def test_placement_accounts_for_every_guest_and_never_overcommits_memory(
    sizes: dict[int, float], nodes: list[tuple[dict[int, int], float]]
) -> None:
    guests = [guest(vmid, memory=size) for vmid, size in sizes.items()]
    candidates = [target_node(f"n{number}", replicas, free=free) for number, (replicas, free) in enumerate(nodes)]

    decision = decide(guests, *candidates)

    assert sorted([moved.vmid for moved in (*decision.going, *decision.staying)]) == sorted(sizes)
    for number, (replicas, free) in enumerate(nodes):
        placed: list[Relocated] = [moved for moved in decision.going if moved.target == f"n{number}"]
        # Compare whole bytes, as the guests and nodes store them, because a sum of floats is not exact.
        assert sum(int(sizes[moved.vmid] * GIB) for moved in placed) <= int(free * GIB) - GIB
        assert all(moved.lost == replicas[moved.vmid] for moved in placed)
    newest = {vmid: min((replicas[vmid] for replicas, _ in nodes if vmid in replicas), default=None) for vmid in sizes}
    for moved in decision.going:
        assert moved.lost == newest[moved.vmid] or any("GiB of memory" in other.why for other in moved.rejected)
