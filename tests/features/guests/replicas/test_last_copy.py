"""Tests for detecting that a replica is the last copy of a guest's data."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.replication import REPLICATION
from pvefleet.facts.storage.zfs import ZFS
from pvefleet.features.guests.replicas import last_copy, lost_disks
from pvefleet.features.replication.status import replication_report
from pvefleet.features.status.reports import status_report
from pvefleet.model.replicas.jobs import replication_view
from tests.support.in_memory.state.pools import DATA
from tests.support.in_memory.state.replication import DAY, HOUR, MINUTE
from tests.support.in_memory.world import World, make_storage_world
from tests.support.replication_reports import codes_and_subjects, make_replication_report

DISK = f"{DATA}/vm-100-disk-0"
SECOND_DISK = (("pve01", "qemu", 100), "scsi1: local-zfs:vm-100-disk-1,size=4G\n")


@pytest.fixture
def world() -> World:
    """Return a cluster model in which guest 100 has its disk on pve01 and a replica on pve02."""
    world = make_storage_world(3)
    world.job("100-0", "pve02")
    world.add_replicas(100, "pve01", "pve02")
    return world


def remove_disk_from(*nodes: str) -> Callable[[World], None]:
    def inject_fault(world: World) -> None:
        for node in nodes:
            del world.pools.volumes[node][DISK]

    return inject_fault


def add_second_disk_on(*nodes: str) -> Callable[[World], None]:
    """Return a fault that gives the guest a second disk, whose volume exists only on *nodes*."""

    def inject_fault(world: World) -> None:
        world.shared.confs[SECOND_DISK[0]] += SECOND_DISK[1]
        world.add_replicas(100, *nodes, disk=1)

    return inject_fault


def replace_disk_with_unrelated_volume(world: World) -> None:
    """Simulate that the VMID belonged to another guest before, or that the disk was recreated manually."""
    remove_disk_from("pve01")(world)
    world.add_replicas(100, "pve01", age=HOUR)


def replace_disk_with_old_version(world: World) -> None:
    remove_disk_from("pve01", "pve02")(world)
    world.add_replicas(100, "pve01", "pve02", age=9 * DAY)
    world.add_replicas(100, "pve02", age=HOUR)


def roll_back_guest(world: World) -> None:
    """Simulate a rollback of the guest to a snapshot that replication has not followed yet."""
    world.shared.confs[SECOND_DISK[0]] += "parent: before\n\n[before]\nsnaptime: 1\n"
    remove_disk_from("pve01", "pve02")(world)
    world.pools.snapshot("vm-100-disk-0", "before", 9 * DAY, "pve01", "pve02")
    world.add_replicas(100, "pve02", age=HOUR)


def keep_only_two_replicas(age: int) -> Callable[[World], None]:
    def inject_fault(world: World) -> None:
        remove_disk_from("pve01", "pve02")(world)
        world.add_replicas(100, "pve02", "pve03", age=HOUR)
        if age < HOUR:
            world.add_replicas(100, "pve02", age=age)

    return inject_fault


def move_to_shared_storage(world: World) -> None:
    world.shared.confs[SECOND_DISK[0]] = "scsi0: nas:100/vm-100-disk-0.qcow2\n"


CASES: list[tuple[str, Callable[[World], object], str]] = [
    ("all is well", lambda _world: None, ""),
    (
        "its disk is gone",
        remove_disk_from("pve01"),
        f"pve02 has the last copy of the data of guest 100: pve01 does not have volume {DISK}",
    ),
    ("nobody has any", remove_disk_from("pve01", "pve02"), ""),
    ("one of two disks is gone", add_second_disk_on("pve02"), "pve01 does not have volume rpool/data/vm-100-disk-1"),
    ("the copy lacks one of two", add_second_disk_on("pve01"), ""),
    ("another disk of that name", replace_disk_with_unrelated_volume, f"pve01 has a different volume named {DISK}"),
    ("a disk of last week", replace_disk_with_old_version, f"pve01 has a version of {DISK} that is 8d 23h older"),
    ("a rollback", roll_back_guest, ""),
    ("a second copy as new", keep_only_two_replicas(HOUR), ""),
    ("a second copy that is older", keep_only_two_replicas(MINUTE), "pve02 has the last copy of the data of guest 100"),
    ("the node does not answer", lambda world: world.kill("pve01"), "pve01 could not be read"),
    ("shared storage", move_to_shared_storage, ""),
    ("shared storage, nobody answers", lambda w: (move_to_shared_storage(w), w.kill("pve01"), w.kill("pve02")), ""),
]


@pytest.mark.parametrize(("inject_fault", "why"), [case[1:] for case in CASES], ids=[case[0] for case in CASES])
def test_a_replica_is_the_last_copy_unless_the_guest_data_is_confirmed_on_another_node(
    world: World, inject_fault: Callable[[World], object], why: str
) -> None:
    inject_fault(world)

    findings = list(last_copy.findings(world.replication(ZFS), [(100, "pve02")]))

    assert [why in finding.message for finding in findings] == ([True] if why else []), findings
    assert not any(finding.acceptable for finding in findings)


def test_either_of_the_last_two_replicas_may_be_removed_but_not_both(world: World) -> None:
    keep_only_two_replicas(HOUR)(world)
    facts = world.replication(ZFS)

    assert last_copy.no_last_copy_lost(facts, removed=[(100, "pve02")]).met
    assert last_copy.no_last_copy_lost(facts, removed=[(100, "pve03")]).met
    assert not last_copy.no_last_copy_lost(facts, removed=[(100, "pve02"), (100, "pve03")]).met


def test_overwriting_a_volume_unrelated_to_the_guest_disk_loses_no_last_copy(world: World) -> None:
    replace_disk_with_unrelated_volume(world)

    assert last_copy.no_last_copy_lost(world.replication(ZFS), removed=[(100, "pve02")], overwritten=True).met


def test_the_missing_disks_finding_names_the_only_replica_and_the_switchover_command(world: World) -> None:
    remove_disk_from("pve01")(world)

    (finding,) = [candidate for candidate in make_replication_report(world).findings if candidate.code == "REP-E-0026"]

    assert finding.message == (
        "the disks of guest 100 are missing on pve01: the only replica is on pve02 and is 5m old"
    )
    assert finding.fix.endswith("fab guest.switchover --guests 100 --to pve02")


def test_a_job_that_fails_because_of_missing_disks_produces_no_separate_finding(world: World) -> None:
    remove_disk_from("pve01")(world)
    world.states = {}
    assert codes_and_subjects(make_replication_report(world)) == [("REP-E-0026", "100")]

    world.cfg = None
    world.job("100-0", "pve02", synced=None, tried=60, fails=3, error="zfs error: dataset does not exist")
    report = make_replication_report(world)
    assert codes_and_subjects(report) == [("REP-E-0026", "100")]
    assert "replication job 100-0 fails: zfs error: dataset does not exist" in report.findings[0].evidence


def test_the_missing_disks_finding_advises_zpool_import_when_the_pool_is_not_imported(world: World) -> None:
    remove_disk_from("pve01")(world)
    world["pve01"].overrides["replication-disks"] = (0, "tank\n", "")

    (finding,) = [candidate for candidate in make_replication_report(world).findings if candidate.code == "REP-E-0026"]

    assert "are unavailable, because ZFS pool rpool on pve01 is not imported" in finding.message
    assert finding.fix.endswith("zpool import rpool")


def test_status_needs_guest_configurations_only_when_a_disk_may_be_missing(world: World) -> None:
    assert not lost_disks.may_have_lost_disks(replication_view(world.facts(REPLICATION)))
    remove_disk_from("pve01")(world)
    assert lost_disks.may_have_lost_disks(replication_view(world.facts(REPLICATION)))
    findings = status_report(world.facts(REPLICATION, GUEST_CONFIGS)).findings
    assert "REP-E-0026" in {finding.code for finding in findings}


@pytest.mark.parametrize(
    ("answer", "missing"),
    [
        ((1, "", "cannot open pool"), False),
        ((127, "", "/bin/sh: 1: zfs: not found"), False),
        ((1, "", "The ZFS modules are not loaded."), True),
    ],
)
def test_disks_are_reported_missing_only_if_the_zfs_query_was_conclusive(
    world: World, answer: tuple[int, str, str], missing: bool
) -> None:
    remove_disk_from("pve01")(world)
    world["pve01"].overrides["replication-disks"] = answer

    assert ("REP-E-0026" in {finding.code for finding in replication_report(world.replication()).findings}) is missing


def test_a_migrating_guest_is_not_reported_as_having_lost_its_disks(world: World) -> None:
    """The disk is already on the target, and the configuration was read just before it moved there."""
    world.vm(101, "pve01", "scsi0: local-zfs:vm-101-disk-0,size=4G\n")
    world.pools.volume("pve03", "vm-101-disk-0")

    assert "REP-E-0026" not in {code for code, _ in codes_and_subjects(make_replication_report(world))}
