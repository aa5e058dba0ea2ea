"""Tests for the state of a replica, which is the newest replication snapshot that all of its disks have in common."""

from __future__ import annotations

from dataclasses import replace

import pytest

from parsers import guest_conf
from pvefleet.facts.storage.zfs import Dataset, VolumeSnapshot
from pvefleet.features.guests.needs import LocalDisk, needs_from_config
from pvefleet.model.copies.copy import Copy
from pvefleet.model.copies.zfs import copy_in_pool
from pvefleet.model.replicas.target_only import Pool
from pvefleet.model.replicas.volumes import replication_time_of

DISKS = (LocalDisk("scsi0", "rpool/data/a"), LocalDisk("scsi1", "rpool/data/b"))
DISKLESS = needs_from_config(100, "qemu", guest_conf.read("memory: 16\n"), {})
GUEST = replace(DISKLESS, disks=DISKS)
NOW = 2000
OLD, NEW = "__replicate_100-0_1000__", "__replicate_100-0_1900__"
OTHER = "__replicate_100-1_1500__"


def pool_of(written: int = 0, **snapshots: tuple[str, ...]) -> Pool:
    names = {f"rpool/data/{name}": snapshot_names for name, snapshot_names in snapshots.items()}
    return Pool(
        {name: Dataset(name, True, 1, 1, 1, written, 4) for name in ("rpool/data", *names)},
        {
            name: tuple(VolumeSnapshot(name, snapshot, 1, 1, index) for index, snapshot in enumerate(snapshot_names))
            for name, snapshot_names in names.items()
        },
    )


@pytest.mark.parametrize(
    ("pool", "expected"),
    [
        (pool_of(a=(NEW,), b=(NEW,)), Copy(time=1900, snapshot=NEW)),
        (pool_of(a=("before-upgrade", NEW), b=(NEW,)), Copy(time=1900, snapshot=NEW)),
        (pool_of(a=(OLD, NEW), b=(OLD,)), Copy(time=1000, snapshot=OLD, newer_datasets=("rpool/data/a",))),
        (pool_of(a=(OLD, "by-hand"), b=(OLD,)),
         Copy(time=1000, snapshot=OLD, newer_datasets=("rpool/data/a",), newer_snapshots=("by-hand",))),
        (pool_of(a=(OLD, OTHER, NEW), b=(OLD, OTHER)),
         Copy(time=1500, snapshot=OTHER, newer_datasets=("rpool/data/a",))),
        (pool_of(a=(OLD,), b=(NEW,)), Copy("the replica's disks have no replication snapshot in common")),
        (pool_of(a=("by-hand",), b=("by-hand",)),
         Copy("the replica's disks have no replication snapshot in common")),
        (pool_of(a=(NEW,)), Copy("the replica is missing disk scsi1", 1900, missing=("scsi1",), snapshot=NEW)),
        (pool_of(c=(NEW,)), Copy("no replica of the guest's disks")),
        (pool_of(512, a=(NEW,), b=(NEW,)),
         Copy(time=1900, snapshot=NEW, modified_datasets=("rpool/data/a", "rpool/data/b"))),
    ],
    ids=[
        "complete replica", "older guest snapshot", "interrupted replication", "newer manual snapshot",
        "snapshot of another job",
        "no common snapshot", "never replicated", "one disk is missing", "all disks are missing", "modified replica",
    ],
)  # fmt: skip
def test_replica_state_is_the_newest_replication_snapshot_common_to_all_disks(pool: Pool, expected: Copy) -> None:
    assert replace(copy_in_pool(GUEST, pool, now=NOW), volumes=()) == expected


def test_a_guest_without_local_disks_needs_no_replica() -> None:
    assert copy_in_pool(DISKLESS, pool_of(), now=NOW) == Copy()


@pytest.mark.parametrize("disabled", [False, True])
def test_writes_of_unknown_cause_count_if_the_container_may_have_run_on_the_node(disabled: bool) -> None:
    """A node that was offline may hold the container's unreplicated data, so its disks are kept as they are."""
    pool = pool_of(4096, a=(NEW,), b=(NEW,))
    pool = replace(pool, datasets={name: replace(dataset, volume=False) for name, dataset in pool.datasets.items()})

    assert copy_in_pool(GUEST, pool, now=NOW, may_have_run=disabled).has_own_writes is disabled


@pytest.mark.parametrize("name", ["__replicate_100-0_x__", "replicate_100-0_1000__", "__replicate_100_1000__", "daily"])
def test_a_snapshot_name_that_is_not_in_replication_format_has_no_replication_time(name: str) -> None:
    assert replication_time_of(name) is None
