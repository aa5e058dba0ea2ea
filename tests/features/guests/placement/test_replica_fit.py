"""Tests for the pre-checks of a new replication job: each condition that would make it fail or destroy data."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from pvefleet.facts.storage.zfs import ZFS
from pvefleet.features.guests.placement.replica_fit import replica_fit_findings, run_loses_no_data
from pvefleet.model.replicas.jobs import JobPlace
from tests.support.in_memory.state.pools import GIB
from tests.support.in_memory.state.storages import ALL_STORAGES
from tests.support.in_memory.world import World, make_storage_world

DISK = "vm-100-disk-0"
REPLICA = JobPlace("100-0", "pve01", "pve02")


def make_world(disks: str = f"scsi0: local-zfs:{DISK},size=4G\n") -> World:
    """Return a cluster model in which guest 100 and its only volume are on pve01."""
    world = make_storage_world(3)
    world.vm(100, "pve01", disks)
    world.add_replicas(100, "pve01")
    return world


def codes(world: World, *replicas: JobPlace) -> list[tuple[str, str]]:
    findings = replica_fit_findings(world.replication(ZFS), replicas or (REPLICA,))
    return [(finding.code, finding.subject) for finding in findings]


def edit_storage_cfg(old: str, new: str) -> Callable[[World], object]:
    """Return a fault that replaces *old* with *new* in the storage.cfg of every node."""

    def spoil(world: World) -> None:
        for node in world.nodes.values():
            node.overrides["replication-storages"] = (0, ALL_STORAGES.replace(old, new), "")

    return spoil


def another_volume(world: World) -> None:
    world.pools.snapshot(DISK, "base", 9000, "pve02")


def a_former_source(world: World) -> None:
    world.add_replicas(100, "pve02")
    world.pools.volume("pve02", DISK, written=4096)


def test_a_replication_job_between_two_healthy_nodes_has_no_findings() -> None:
    assert codes(make_world()) == []


@pytest.mark.parametrize(
    ("inject_fault", "code"),
    [
        (edit_storage_cfg("pool rpool/data\n", "pool rpool/data\n\tnodes pve01,pve03\n"), ("JOB-E-0002", "pve02")),
        (edit_storage_cfg("pool rpool/data\n", "pool rpool/data\n\tdisable\n"), ("JOB-E-0002", "pve02")),
        (edit_storage_cfg("pool rpool/data\n", "pool tank\n"), ("JOB-E-0002", "pve02")),
        (lambda world: world.pools.without.add("pve02"), ("JOB-E-0002", "pve02")),
        (lambda world: world.pools.free.update(pve02=3 * GIB), ("JOB-E-0003", "pve02")),
        (another_volume, ("JOB-E-0004", "100-0")),
        (a_former_source, ("JOB-E-0005", "100-0")),
        (lambda world: world.kill("pve02"), ("JOB-W-0006", "100-0")),
        (lambda world: world.kill("pve01"), ("JOB-W-0006", "100-0")),
    ],
)
def test_each_blocker_of_a_new_replication_job_produces_one_finding(
    inject_fault: Callable[[Any], object], code: tuple[str, str]
) -> None:
    world = make_world()
    inject_fault(world)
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
def test_replicating_an_encrypted_volume_needs_a_recent_storage_library_on_both_nodes(
    encrypted: str, versions: tuple[str, str], why: str
) -> None:
    world = make_world()
    world.pools.encrypted = {encrypted}
    for name, version in zip(("pve01", "pve02"), versions, strict=True):
        world[name].overrides["storage-version"] = (0, version, "")

    findings = list(replica_fit_findings(world.replication(ZFS), (REPLICA,)))

    prefix = f"ZFS volume rpool/data/{DISK} is encrypted, and "
    assert [(finding.code, finding.message) for finding in findings] == ([("JOB-E-0013", prefix + why)] if why else [])


@pytest.mark.parametrize(
    ("disks", "expected"),
    [
        ("net0: virtio\n", [("JOB-E-0001", "100")]),
        (f"scsi0: local-zfs:{DISK},replicate=0\n", [("REP-W-0018", "100"), ("JOB-E-0001", "100")]),
        (f"scsi0: local-zfs:{DISK}\nscsi1: local-lvm:vm-100-disk-1\n", [("REP-E-0024", "100")]),
    ],
)
def test_a_guest_with_missing_excluded_or_non_zfs_disks_gets_a_replication_finding(
    disks: str, expected: list[tuple[str, str]]
) -> None:
    assert codes(make_world(disks)) == expected


def test_replicas_that_fit_separately_can_exceed_the_free_space_of_the_target_together() -> None:
    world = make_world()
    world.vm(101, "pve01", "scsi0: local-zfs:vm-101-disk-0\n")
    world.add_replicas(101, "pve01")
    world.pools.free["pve02"] = 6 * GIB
    other = JobPlace("101-0", "pve01", "pve02")

    assert codes(world, REPLICA) == codes(world, other) == []
    assert codes(world, REPLICA, other) == [("JOB-E-0003", "pve02")]


def test_an_existing_replica_needs_no_free_space_on_the_target() -> None:
    world = make_world()
    world.add_replicas(100, "pve02")
    world.pools.free["pve02"] = 0

    assert codes(world) == []


def test_data_loss_check_fails_for_an_unaccepted_overwrite_or_an_unreachable_target() -> None:
    world = make_world()
    assert run_loses_no_data(world.replication(ZFS), copy=REPLICA).met

    a_former_source(world)
    assert run_loses_no_data(world.replication(ZFS), copy=REPLICA).why.startswith(
        "the next run of replication job 100-0 would overwrite"
    )
    assert not run_loses_no_data(world.replication(ZFS), copy=REPLICA, accepted=["JOB-E-0005:101-0"]).met
    assert run_loses_no_data(world.replication(ZFS), copy=REPLICA, accepted=["JOB-E-0005:100-0"]).met

    world.kill("pve02")
    assert not run_loses_no_data(world.replication(ZFS), copy=REPLICA).met
