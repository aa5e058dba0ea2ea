"""What would make the runs of a new job fail, or take something away: each thing on its own."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from pvefleet.facts.zfs import ZFS
from pvefleet.guests.replica_fit import PlannedReplica, replica_fit_findings, run_loses_no_data
from tests.support.pools import GIB
from tests.support.replication_stage import copied
from tests.support.replication_world import STORAGES, ReplicationWorld

DISK = "vm-100-disk-0"
COPY = PlannedReplica("100-0", "pve01", "pve02")


def build(disks: str = f"scsi0: local-zfs:{DISK},size=4G\n") -> ReplicationWorld:
    """Guest 100 on pve01, with a volume there and nowhere else."""
    world = ReplicationWorld(3)
    world.vm(100, "pve01", disks)
    copied(world, 100, "pve01")
    return world


def codes(world: ReplicationWorld, *copies: PlannedReplica) -> list[tuple[str, str]]:
    found = replica_fit_findings(world.replication(ZFS), copies or (COPY,))
    return [(one.code, one.subject) for one in found]


def storages(old: str, new: str) -> Callable[[ReplicationWorld], object]:
    """Every node holds another storage.cfg."""

    def spoil(world: ReplicationWorld) -> None:
        for node in world.nodes.values():
            node.overrides["replication-storages"] = (0, STORAGES.replace(old, new), "")

    return spoil


def another_volume(world: ReplicationWorld) -> None:
    world.pools.snapshot(DISK, "base", 9000, "pve02")


def a_former_source(world: ReplicationWorld) -> None:
    copied(world, 100, "pve02")
    world.pools.volume("pve02", DISK, written=4096)


def test_a_plain_guest_and_two_plain_nodes() -> None:
    assert codes(build()) == []


@pytest.mark.parametrize(
    ("spoil", "code"),
    [
        (storages("pool rpool/data\n", "pool rpool/data\n\tnodes pve01,pve03\n"), ("JOB-E-0002", "pve02")),
        (storages("pool rpool/data\n", "pool rpool/data\n\tdisable\n"), ("JOB-E-0002", "pve02")),
        (storages("pool rpool/data\n", "pool tank\n"), ("JOB-E-0002", "pve02")),
        (lambda world: world.pools.without.add("pve02"), ("JOB-E-0002", "pve02")),
        (lambda world: world.pools.free.update(pve02=3 * GIB), ("JOB-E-0003", "pve02")),
        (another_volume, ("JOB-E-0004", "100-0")),
        (a_former_source, ("JOB-E-0005", "100-0")),
        (lambda world: world.kill("pve02"), ("JOB-W-0006", "100-0")),
        (lambda world: world.kill("pve01"), ("JOB-W-0006", "100-0")),
    ],
)
def test_what_stands_in_the_way_of_a_copy(spoil: Callable[[Any], object], code: tuple[str, str]) -> None:
    world = build()
    spoil(world)
    assert codes(world) == [code]


@pytest.mark.parametrize(
    ("encrypted", "versions", "why"),
    [
        (
            "pve01",
            ("9.1.2", "9.1.7"),
            "pve01 cannot send it: libpve-storage-perl 9.1.3 is required, but 9.1.2 is installed",
        ),
        (
            "pve01",
            ("9.1.3", "8.3.7"),
            "pve02 may store it unencrypted: libpve-storage-perl 9.1.3 is required, but 8.3.7 is installed",
        ),
        ("pve01", ("9.1.3", ""), "the version of libpve-storage-perl on pve02 is unknown"),
        ("pve01", ("9.1.3", "10.0.0"), ""),
        ("pve02", ("8.3.7", "8.3.7"), ""),
    ],
)
def test_encrypted_disks_go_between_nodes_that_are_new_enough(
    encrypted: str, versions: tuple[str, str], why: str
) -> None:
    world = build()
    world.pools.encrypted = {encrypted}
    for name, version in zip(("pve01", "pve02"), versions, strict=True):
        world[name].overrides["storage-version"] = (0, version, "")

    found = list(replica_fit_findings(world.replication(ZFS), (COPY,)))

    prefix = f"ZFS volume rpool/data/{DISK} is encrypted, and "
    assert [(one.code, one.message) for one in found] == ([("JOB-E-0013", prefix + why)] if why else [])


@pytest.mark.parametrize(
    ("disks", "expected"),
    [
        ("net0: virtio\n", [("JOB-E-0001", "100")]),
        (f"scsi0: local-zfs:{DISK},replicate=0\n", [("REP-W-0018", "100"), ("JOB-E-0001", "100")]),
        (f"scsi0: local-zfs:{DISK}\nscsi1: local-lvm:vm-100-disk-1\n", [("REP-E-0024", "100")]),
    ],
)
def test_what_of_a_guest_cannot_be_copied(disks: str, expected: list[tuple[str, str]]) -> None:
    assert codes(build(disks)) == expected


def test_copies_that_fit_one_by_one_may_not_fit_together() -> None:
    world = build()
    world.vm(101, "pve01", "scsi0: local-zfs:vm-101-disk-0\n")
    copied(world, 101, "pve01")
    world.pools.free["pve02"] = 6 * GIB
    other = PlannedReplica("101-0", "pve01", "pve02")

    assert codes(world, COPY) == codes(world, other) == []
    assert codes(world, COPY, other) == [("JOB-E-0003", "pve02")]


def test_a_copy_that_is_there_needs_no_room() -> None:
    world = build()
    copied(world, 100, "pve02")
    world.pools.free["pve02"] = 0

    assert codes(world) == []


def test_whether_anything_is_lost_has_to_be_known() -> None:
    world = build()
    assert run_loses_no_data(world.replication(ZFS), copy=COPY).met

    a_former_source(world)
    assert run_loses_no_data(world.replication(ZFS), copy=COPY).why.startswith(
        "the next run of replication job 100-0 would overwrite"
    )
    assert not run_loses_no_data(world.replication(ZFS), copy=COPY, accepted=["JOB-E-0005:101-0"]).met
    assert run_loses_no_data(world.replication(ZFS), copy=COPY, accepted=["JOB-E-0005:100-0"]).met

    world.kill("pve02")
    assert not run_loses_no_data(world.replication(ZFS), copy=COPY).met
