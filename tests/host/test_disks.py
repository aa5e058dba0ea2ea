"""Findings about pools, arrays, disks, thin pools and SAN paths."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from pvefleet.core.program import PROGRAM
from pvefleet.runbooks.list_show_print_command import list_runbooks
from pvefleet.status.reports import STATUS_SECTIONS, status_report
from tests.support import disk_faults as faults
from tests.support.disk_faults import FAULTS, TARGET, check, host_with_disks
from tests.support.fixes import objection
from tests.support.fleets import fleet_of
from tests.support.world import World

EXPECTED = {
    "DSK-W-0001": ("ZFS pool rpool on pve01 is degraded: sdf is FAULTED", "100"),
    "DSK-E-0002": ("ZFS pool rpool on pve01 is SUSPENDED", "100"),
    "DSK-W-0003": ("ZFS pool rpool on pve01 has errors on sdf", "100"),
    "DSK-E-0004": ("ZFS pool rpool on pve01 has 2 permanent data errors", "100"),
    "DSK-W-0005": ("ZFS pool rpool on pve01 does not respond: zpool status timed out", "100"),
    "DSK-W-0006": ("RAID array md0 on pve01 is degraded: sdb1 failed", "102"),
    "DSK-W-0007": ("disk sdf on pve01 has failed its health check", "100"),
    "DSK-W-0008": ("disk sdf on pve01 has 8 unreadable sectors", "100"),
    "DSK-E-0009": ("disk nvme0n1 on pve01 is dead", "101"),
    "DSK-W-0010": ("disk sdf on pve01 does not respond: smartctl timed out", "100"),
    "DSK-E-0011": ("thin pool vm-data/vm-data on pve01 has run out of data space", "101"),
    "DSK-W-0012": ("thin pool vm-data/vm-data on pve01 has little metadata space left", "101"),
    "DSK-E-0013": ("thin pool vm-data/vm-data on pve01 needs a check of its metadata", "101"),
    "DSK-W-0014": ("pve01 has lost a path to multipath device mpatha", "103"),
    "DSK-E-0015": ("pve01 has lost all paths to multipath device mpatha", "103"),
    "DSK-E-0016": (f"pve01 has lost its iSCSI session to {TARGET} at 192.0.2.8", "103"),
}
SPARES = "\tcache\n\t  sdg       ONLINE       0     0     0\n\tspares\n\t  sdh       AVAIL   \n"


@pytest.mark.parametrize("code", EXPECTED)
def test_each_fault_is_one_finding_with_its_device_guests_and_next_step(code: str) -> None:
    world = host_with_disks()
    FAULTS[code](world)
    (finding,) = check(world)

    assert (finding.code, finding.subject, finding.message, *finding.affected) == (code, "pve01", *EXPECTED[code])
    assert finding.evidence[-1].startswith(f"guests at risk: {finding.affected[0]}")
    assert objection(finding) == ""


@pytest.mark.parametrize(
    "state",
    [
        lambda _world: None,
        lambda world: faults.pool(
            world, "ONLINE", faults.mirror("ONLINE       0     0     0", state="ONLINE", more=SPARES)
        ),
        lambda world: faults.disk(world, "sdf", smart='{"smartctl": {"exit_status": 2}}', status=2),
        lambda world: faults.disk(world, "sdf", smart=faults.ata(pending=1, pending_name="Current_Pending_ECC_Cnt")),
        lambda world: faults.raid(world, "zd16p1[0]", "[2/1] [U_]"),
        lambda world: faults.raid(world, "sdb1[1] sda1[0]", "[2/2] [UU]", "      [==>....]  check = 12.6% (1/8)\n"),
        lambda world: faults.thin_pool(world, data=94, metadata=89),
    ],
    ids=["usual", "cache and spare", "asleep", "other attribute 197", "array of a guest", "md check", "thin pool"],
)
def test_a_healthy_host_is_silent(state: Callable[[World], None]) -> None:
    world = host_with_disks()
    state(world)

    assert not check(world)


@pytest.mark.parametrize("code", ["DSK-W-0001", "DSK-E-0002"])
def test_cluster_status_reports_the_state_of_a_pool(code: str) -> None:
    world = host_with_disks()
    FAULTS[code](world)

    assert code in [finding.code for finding in status_report(world.facts(*STATUS_SECTIONS)).findings]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("code", "runbook"),
    [("DSK-W-0001", "pool-degraded"), ("DSK-E-0011", "thin-pool-full"), ("DSK-W-0012", "thin-pool-full")],
)
def test_the_finding_offers_its_runbook(code: str, runbook: str) -> None:
    world = host_with_disks()
    FAULTS[code](world)

    assert [row.name for row in list_runbooks(fleet_of(world), "en").runbooks if row.fits][:1] == [runbook]
    assert check(world)[0].commands[0].startswith(f"{PROGRAM} runbook.show {runbook} --set node=pve01 --set pool=")


@pytest.mark.parametrize("code", ["DSK-W-0005", "DSK-W-0010"])
def test_a_timeout_on_an_overloaded_node_is_unknown_and_not_a_hang(code: str) -> None:
    world = host_with_disks()
    FAULTS[code](world)
    world["pve01"].load = "2 37.77 36 99.10 0.00"
    (finding,) = check(world)

    assert finding.code == "DSK-W-0017"


def test_a_degraded_pool_is_reported_when_zpool_status_hangs() -> None:
    world = host_with_disks()
    faults.pool(world, "DEGRADED", status=124)
    (finding,) = check(world)

    assert finding.evidence[0] == "the failed disk is unknown: zpool status rpool timed out"


def test_an_offline_member_of_a_degraded_array_is_not_a_second_finding() -> None:
    world = host_with_disks()
    FAULTS["DSK-W-0006"](world)
    faults.disk(world, "sdb", "offline")

    assert [finding.code for finding in check(world)] == ["DSK-W-0006"]


def test_a_rebuilding_array_is_not_told_to_replace_a_disk() -> None:
    world = host_with_disks()
    faults.raid(world, "sdb1[2] sda1[0]", "[2/1] [U_]", "      [==>.....]  recovery = 12.6% (1024/8192) finish=1min\n")
    (finding,) = check(world)

    assert finding.message.endswith("it is being rebuilt (12.6%)")
    assert finding.commands == ("cat /proc/mdstat",)


def test_a_hot_nvme_disk_needs_cooling_and_not_replacement() -> None:
    world = host_with_disks()
    faults.disk(world, "nvme0n1", "live", smart=faults.nvme(2), status=8)
    (finding,) = check(world)

    assert finding.evidence[0] == "the temperature is out of range"
    assert finding.fix.startswith("Check the cooling")


def test_lost_sessions_count_as_lost_paths_before_multipath_notices() -> None:
    world = host_with_disks()
    faults.san(world, "A", "A", sessions=("FAILED", "FAILED"))

    assert [finding.code for finding in check(world)] == ["DSK-E-0015"]
