"""What is the last copy of a guest's data, and what is not."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from pvefleet.facts.guest_configs import GUEST_CONFIGS
from pvefleet.facts.replication import REPLICATION
from pvefleet.facts.zfs import ZFS
from pvefleet.guests import last_copy, lost_disks
from pvefleet.guests.snapshot_disks import cached_replication_view
from pvefleet.replication.status_and_list import replication_report
from pvefleet.status.reports import status_report
from tests.support.pools import DATA
from tests.support.replication_reading import codes, report_of
from tests.support.replication_stage import copied
from tests.support.replication_world import DAY, HOUR, MINUTE, ReplicationWorld

DISK = f"{DATA}/vm-100-disk-0"
OURS = (("pve01", "qemu", 100), "scsi1: local-zfs:vm-100-disk-1,size=4G\n")


@pytest.fixture
def world() -> ReplicationWorld:
    """Guest 100 of pve01 has its disk there, and a copy on pve02."""
    world = ReplicationWorld(3)
    world.job("100-0", "pve02")
    copied(world, 100, "pve01", "pve02")
    return world


def without(*nodes: str) -> Callable[[ReplicationWorld], None]:
    def spoil(world: ReplicationWorld) -> None:
        for node in nodes:
            del world.pools.volumes[node][DISK]

    return spoil


def two_disks(*nodes: str) -> Callable[[ReplicationWorld], None]:
    """Let it have a second one, which these nodes have."""

    def spoil(world: ReplicationWorld) -> None:
        world.shared.confs[OURS[0]] += OURS[1]
        copied(world, 100, *nodes, disk=1)

    return spoil


def of_another_guest(world: ReplicationWorld) -> None:
    """The number was another guest's before, or the disk was made anew by hand."""
    without("pve01")(world)
    copied(world, 100, "pve01", age=HOUR)


def from_an_old_machine(world: ReplicationWorld) -> None:
    without("pve01", "pve02")(world)
    copied(world, 100, "pve01", "pve02", age=9 * DAY)
    copied(world, 100, "pve02", age=HOUR)


def gone_back(world: ReplicationWorld) -> None:
    """The guest itself went back to a snapshot, and replication has not followed yet."""
    world.shared.confs[OURS[0]] += "parent: before\n\n[before]\nsnaptime: 1\n"
    without("pve01", "pve02")(world)
    world.pools.snapshot("vm-100-disk-0", "before", 9 * DAY, "pve01", "pve02")
    copied(world, 100, "pve02", age=HOUR)


def another_copy(age: int) -> Callable[[ReplicationWorld], None]:
    def spoil(world: ReplicationWorld) -> None:
        without("pve01", "pve02")(world)
        copied(world, 100, "pve02", "pve03", age=HOUR)
        if age < HOUR:
            copied(world, 100, "pve02", age=age)

    return spoil


def on_shared_storage(world: ReplicationWorld) -> None:
    world.shared.confs[OURS[0]] = "scsi0: nas:100/vm-100-disk-0.qcow2\n"


CASES: list[tuple[str, Callable[[ReplicationWorld], object], str]] = [
    ("all is well", lambda _world: None, ""),
    (
        "its disk is gone",
        without("pve01"),
        f"pve02 has the last copy of the data of guest 100: pve01 does not have volume {DISK}",
    ),
    ("nobody has any", without("pve01", "pve02"), ""),
    ("one of two disks is gone", two_disks("pve02"), "pve01 does not have volume rpool/data/vm-100-disk-1"),
    ("the copy lacks one of two", two_disks("pve01"), ""),
    ("another disk of that name", of_another_guest, f"pve01 has a different volume named {DISK}"),
    ("a disk of last week", from_an_old_machine, f"pve01 has a version of {DISK} that is 8d 23h older"),
    ("a rollback", gone_back, ""),
    ("a second copy as new", another_copy(HOUR), ""),
    ("a second copy that is older", another_copy(MINUTE), "pve02 has the last copy of the data of guest 100"),
    ("the node does not answer", lambda world: world.kill("pve01"), "pve01 could not be read"),
    ("shared storage", on_shared_storage, ""),
    ("shared storage, nobody answers", lambda w: (on_shared_storage(w), w.kill("pve01"), w.kill("pve02")), ""),
]


@pytest.mark.parametrize(("spoil", "why"), [case[1:] for case in CASES], ids=[case[0] for case in CASES])
def test_a_copy_may_go_where_the_data_was_seen_elsewhere(
    world: ReplicationWorld, spoil: Callable[[ReplicationWorld], object], why: str
) -> None:
    spoil(world)

    found = list(last_copy.findings(world.replication(ZFS), [(100, "pve02")]))

    assert [why in one.message for one in found] == ([True] if why else []), found
    assert not any(one.acceptable for one in found)


def test_two_copies_do_not_stand_in_for_one_another(world: ReplicationWorld) -> None:
    another_copy(HOUR)(world)
    facts = world.replication(ZFS)

    assert last_copy.no_last_copy_lost(facts, removed=[(100, "pve02")]).met
    assert last_copy.no_last_copy_lost(facts, removed=[(100, "pve03")]).met
    assert not last_copy.no_last_copy_lost(facts, removed=[(100, "pve02"), (100, "pve03")]).met


def test_a_run_takes_nothing_away_that_is_no_copy(world: ReplicationWorld) -> None:
    of_another_guest(world)

    assert last_copy.no_last_copy_lost(world.replication(ZFS), removed=[(100, "pve02")], overwritten=True).met


def test_the_report_names_the_copy_and_the_command(world: ReplicationWorld) -> None:
    without("pve01")(world)

    (found,) = [one for one in report_of(world).findings if one.code == "REP-E-0026"]

    assert found.message == ("the disks of guest 100 are missing on pve01: the only replica is on pve02 and is 5m old")
    assert found.fix.endswith("fab guest.switchover --guests 100 --to pve02")


def test_that_its_job_fails_is_no_finding_of_its_own(world: ReplicationWorld) -> None:
    without("pve01")(world)
    world.states = {}
    assert codes(report_of(world)) == [("REP-E-0026", "100")]

    world.cfg = None
    world.job("100-0", "pve02", synced=None, tried=60, fails=3, error="zfs error: dataset does not exist")
    report = report_of(world)
    assert codes(report) == [("REP-E-0026", "100")]
    assert "replication job 100-0 fails: zfs error: dataset does not exist" in report.findings[0].evidence


def test_a_pool_that_is_not_there_may_only_have_to_be_imported(world: ReplicationWorld) -> None:
    without("pve01")(world)
    world["pve01"].overrides["replication-disks"] = (0, "tank\n", "")

    (found,) = [one for one in report_of(world).findings if one.code == "REP-E-0026"]

    assert "are unavailable, because ZFS pool rpool on pve01 is not imported" in found.message
    assert found.fix.endswith("zpool import rpool")


def test_the_status_looks_at_configurations_only_where_a_disk_may_be_missing(world: ReplicationWorld) -> None:
    assert not lost_disks.may_have_lost_disks(cached_replication_view(world.facts(REPLICATION)))
    without("pve01")(world)
    assert lost_disks.may_have_lost_disks(cached_replication_view(world.facts(REPLICATION)))
    found = status_report(world.facts(REPLICATION, GUEST_CONFIGS)).findings
    assert "REP-E-0026" in {one.code for one in found}


@pytest.mark.parametrize(
    ("answer", "gone"),
    [
        ((1, "", "cannot open pool"), False),
        ((127, "", "/bin/sh: 1: zfs: not found"), False),
        ((1, "", "The ZFS modules are not loaded."), True),
    ],
)
def test_disks_are_missing_only_where_somebody_has_looked(
    world: ReplicationWorld, answer: tuple[int, str, str], gone: bool
) -> None:
    without("pve01")(world)
    world["pve01"].overrides["replication-disks"] = answer

    assert ("REP-E-0026" in {one.code for one in replication_report(world.replication()).findings}) is gone


def test_a_guest_that_is_on_its_way_to_another_node_has_lost_nothing(world: ReplicationWorld) -> None:
    """Its disk is there already, and its configuration was read a moment before it went."""
    world.vm(101, "pve01", "scsi0: local-zfs:vm-101-disk-0,size=4G\n")
    world.pools.volume("pve03", "vm-101-disk-0")

    assert "REP-E-0026" not in {code for code, _ in codes(report_of(world))}
