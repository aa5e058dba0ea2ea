"""What a copy is worth: the last moment that all of its disks have in common."""

from __future__ import annotations

from dataclasses import replace

import pytest

from pvefleet.facts.zfs import Dataset, VolumeSnapshot
from pvefleet.guests.needs import LocalDisk
from pvefleet.guests.replicas import Replica, replica_of, replication_time_of
from pvefleet.guests.unreplicated_data import Pool

DISKS = (LocalDisk("scsi0", "rpool/data/a"), LocalDisk("scsi1", "rpool/data/b"))
OLD, NEW = "__replicate_100-0_1000__", "__replicate_100-0_1900__"
OTHER = "__replicate_100-1_1500__"


def pool(written: int = 0, **snapshots: tuple[str, ...]) -> Pool:
    names = {f"rpool/data/{name}": found for name, found in snapshots.items()}
    return Pool(
        {name: Dataset(name, True, 1, 1, 1, written, 4) for name in ("rpool/data", *names)},
        {
            name: tuple(VolumeSnapshot(name, one, 1, 1, at) for at, one in enumerate(found))
            for name, found in names.items()
        },
    )


@pytest.mark.parametrize(
    ("there", "copy"),
    [
        (pool(a=(NEW,), b=(NEW,)), Replica("", 1900, NEW)),
        (pool(a=("before-upgrade", NEW), b=(NEW,)), Replica("", 1900, NEW)),
        (pool(a=(OLD, NEW), b=(OLD,)), Replica("", 1000, OLD, newer_datasets=("rpool/data/a",))),
        (pool(a=(OLD, "by-hand"), b=(OLD,)),
         Replica("", 1000, OLD, newer_datasets=("rpool/data/a",), newer_snapshots=("by-hand",))),
        (pool(a=(OLD, OTHER, NEW), b=(OLD, OTHER)), Replica("", 1500, OTHER, newer_datasets=("rpool/data/a",))),
        (pool(a=(OLD,), b=(NEW,)), Replica("the replica's disks have no replication snapshot in common")),
        (pool(a=("by-hand",), b=("by-hand",)), Replica("the replica's disks have no replication snapshot in common")),
        (pool(a=(NEW,)), Replica("the replica is missing disk scsi1")),
        (pool(c=(NEW,)), Replica("no replica of the guest's disks")),
        (pool(512, a=(NEW,), b=(NEW,)), Replica("", 1900, NEW, modified_datasets=("rpool/data/a", "rpool/data/b"))),
    ],
    ids=[
        "whole", "a snapshot of the guest's own", "a run was cut", "somebody's snapshot is newer", "another job",
        "nothing in common", "never replicated", "one disk is missing", "all are", "somebody wrote to it",
    ],
)  # fmt: skip
def test_a_copy_is_its_last_common_moment(there: Pool, copy: Replica) -> None:
    assert replica_of(DISKS, there) == copy


def test_a_guest_without_local_disks_needs_no_copy() -> None:
    assert replica_of((), pool()) == Replica()


@pytest.mark.parametrize("disabled", [False, True])
def test_writes_of_unknown_cause_count_if_the_container_may_have_run_on_the_node(disabled: bool) -> None:
    """As on a node that was away: it has what the guest wrote there last, and the guest must not go on from that."""
    there = pool(4096, a=(NEW,), b=(NEW,))
    there = replace(there, datasets={name: replace(one, volume=False) for name, one in there.datasets.items()})

    assert bool(replica_of(DISKS, there, replication_disabled=disabled).modified_datasets) is disabled


@pytest.mark.parametrize("name", ["__replicate_100-0_x__", "replicate_100-0_1000__", "__replicate_100_1000__", "daily"])
def test_only_replication_s_own_names_are_moments(name: str) -> None:
    assert replication_time_of(name) is None
