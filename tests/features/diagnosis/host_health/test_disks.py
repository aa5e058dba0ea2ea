"""Findings about pools, arrays, disks, thin pools and SAN paths."""

from __future__ import annotations

import json
from collections.abc import Callable

import pytest

from pvefleet.core.finding import Severity
from pvefleet.core.program import PROGRAM
from pvefleet.features.runbooks.list_show_print_command import list_runbooks
from pvefleet.features.status.reports import status_report
from pvefleet.features.status.sections import STATUS_SECTIONS
from tests.support import disk_faults as faults
from tests.support.disk_faults import FAULTS, TARGET, disk_findings, host_with_disks
from tests.support.fixes import fix_problem
from tests.support.fleets import fleet_of
from tests.support.in_memory.world import World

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
    "DSK-E-0011": ("thin pool vm-ssd/fast-pool on pve01 has run out of data space", "101"),
    "DSK-W-0012": ("thin pool vm-ssd/fast-pool on pve01 has little metadata space left", "101"),
    "DSK-E-0013": ("thin pool vm-ssd/fast-pool on pve01 needs a check of its metadata", "101"),
    "DSK-W-0014": ("pve01 has lost a path to multipath device mpatha", "103"),
    "DSK-E-0015": ("pve01 has lost all paths to multipath device mpatha", "103"),
    "DSK-E-0016": (f"pve01 has lost its iSCSI session to {TARGET} at 192.0.2.8", "103"),
    "DSK-E-0018": ("RAID array md0 on pve01 is broken: sdb1 failed", "102"),
}
SPARES = "\tcache\n\t  sdg       ONLINE       0     0     0\n\tspares\n\t  sdh       AVAIL   \n"


@pytest.mark.parametrize("code", EXPECTED)
def test_each_disk_fault_gives_one_finding_with_its_device_guests_and_next_step(code: str) -> None:
    world = host_with_disks()
    FAULTS[code](world)
    (finding,) = disk_findings(world)

    assert (finding.code, finding.subject, finding.message, *finding.affected) == (code, "pve01", *EXPECTED[code])
    assert finding.evidence[-1].startswith(f"guests at risk: {finding.affected[0]}")
    assert fix_problem(finding) == ""


@pytest.mark.parametrize(
    "state",
    [
        lambda _world: None,
        lambda world: faults.set_pool_state(
            world, "ONLINE", faults.mirror_status("ONLINE       0     0     0", state="ONLINE", more=SPARES)
        ),
        lambda world: faults.set_disk_state(
            world, "sdf", smart=faults.ata_smart_output(pending=1, pending_name="Current_Pending_ECC_Cnt")
        ),
        lambda world: faults.set_raid_state(world, "zd16p1[0]", "[2/1] [U_]"),
        lambda world: faults.set_raid_state(
            world, "sdb1[1] sda1[0]", "[2/2] [UU]", "      [==>....]  check = 12.6% (1/8)\n"
        ),
        lambda world: faults.set_thin_pool_usage(world, data=94, metadata=89),
    ],
    ids=["usual", "cache and spare", "other attribute 197", "array of a guest", "md check", "thin pool"],
)
def test_healthy_disks_pools_and_arrays_give_no_finding(state: Callable[[World], None]) -> None:
    world = host_with_disks()
    state(world)

    assert not disk_findings(world)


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
def test_degraded_pool_and_thin_pool_findings_suggest_their_runbooks(code: str, runbook: str) -> None:
    world = host_with_disks()
    FAULTS[code](world)

    assert [row.name for row in list_runbooks(fleet_of(world), "en").runbooks if row.fits][:1] == [runbook]
    assert (
        disk_findings(world)[0].commands[0].startswith(f"{PROGRAM} runbook.show {runbook} --set node=pve01 --set pool=")
    )


@pytest.mark.parametrize("code", ["DSK-W-0005", "DSK-W-0010"])
def test_disk_query_timeout_on_an_overloaded_node_is_unknown_and_not_a_hang(code: str) -> None:
    world = host_with_disks()
    FAULTS[code](world)
    world["pve01"].load = "2 37.77 36 99.10 0.00"
    (finding,) = disk_findings(world)

    assert finding.code == "DSK-W-0017"


def test_a_degraded_pool_is_reported_when_zpool_status_hangs() -> None:
    world = host_with_disks()
    faults.set_pool_state(world, "DEGRADED", status=124)
    (finding,) = disk_findings(world)

    assert finding.evidence[0] == "the failed disk is unknown: zpool status rpool timed out"


def test_an_offline_member_of_a_degraded_array_is_not_a_second_finding() -> None:
    world = host_with_disks()
    FAULTS["DSK-W-0006"](world)
    faults.set_disk_state(world, "sdb", "offline")

    assert [finding.code for finding in disk_findings(world)] == ["DSK-W-0006"]


def test_finding_for_a_rebuilding_md_array_does_not_advise_replacing_a_disk() -> None:
    world = host_with_disks()
    faults.set_raid_state(
        world, "sdb1[2] sda1[0]", "[2/1] [U_]", "      [==>.....]  recovery = 12.6% (1024/8192) finish=1min\n"
    )
    (finding,) = disk_findings(world)

    assert finding.message.endswith("it is being rebuilt (12.6%)")
    assert finding.commands == ("cat /proc/mdstat",)


def test_a_hot_nvme_disk_needs_cooling_and_not_replacement() -> None:
    world = host_with_disks()
    faults.set_disk_state(world, "nvme0n1", "live", smart=faults.nvme_smart_output(2), status=8)
    (finding,) = disk_findings(world)

    assert finding.evidence[0] == "the temperature is out of range"
    assert finding.fix.startswith("Check the cooling")


def test_lost_iscsi_sessions_count_as_lost_paths_before_multipath_notices() -> None:
    world = host_with_disks()
    faults.set_san_paths(world, "A", "A", sessions=("FAILED", "FAILED"))

    assert [finding.code for finding in disk_findings(world)] == ["DSK-E-0015"]


def summary(world: World) -> str:
    """Return the code and message of each finding, without the name of the node."""
    findings = disk_findings(world)
    assert not any(map(fix_problem, findings))
    return "; ".join(f"{finding.code} {finding.message.replace(' on pve01', '')}" for finding in findings)


@pytest.mark.parametrize(
    ("kind", "members", "details", "expected"),
    [
        ("inactive raid1", "sda1[0] sdb1[1](F)", "", "DSK-E-0018 RAID array md0 is inactive: sdb1 failed"),
        ("broken raid0", "sda1[0] sdb1[1]", "", "DSK-E-0018 RAID array md0 is broken: its members are sda1, sdb1"),
        ("melted raid1", "sda1[0]", "[1/1] [U]", "DSK-E-0018 RAID array md0 is melted: its members are sda1"),
        (
            "active raid5",
            "sda1[0] sdb1[1]",
            "[4/2] [UU__]",
            "DSK-E-0018 RAID array md0 has lost too many members: it has only sda1, sdb1",
        ),
        ("active raid6", "a[0] b[1]", "[4/2] [UU__]", "DSK-W-0006 RAID array md0 is degraded: it has only a, b"),
        ("inactive", "sda1[0](S)", "", "DSK-W-0006 RAID array md0 is inactive: it has only sda1"),
        (
            "active raid1",
            "sda1[0] sdc1[2](F) sdb1[1]",
            "[2/2] [UU]",
            "DSK-W-0006 RAID array md0 has lost a member or spare: sdc1 failed",
        ),
        ("active (auto-read-only) raid1", "sda1[0] sdc1[2](S) sdb1[1]", "[2/2] [UU]", ""),
        ("active raid0", "sda1[0] sdb1[1]", "512k chunks", ""),
        ("inactive", "sda[1](S) sdb[0](S)", "super external:imsm", ""),
        ("inactive", "zd16p1[0](S)", "", ""),
    ],
)
def test_an_md_array_is_healthy_only_if_active_and_complete(
    kind: str, members: str, details: str, expected: str
) -> None:
    world = host_with_disks()
    faults.set_raid_state(world, members, details, kind=kind)

    assert summary(world) == expected


@pytest.mark.parametrize(
    ("status", "code", "fault"),
    [
        ("raid raid1 2 DA 8/8 idle 0 0 -", "DSK-W-0006", "is degraded: image 0 failed"),
        ("raid raid1 2 Aa 2/8 recover 0 0 -", "DSK-W-0006", "is degraded: it is being rebuilt (25.0%)"),
        ("raid raid5_ls 3 DAD 8/8 idle 0 0 -", "DSK-E-0018", "has lost too many members: image 0, image 2 failed"),
        ("mirror 2 252:3 252:4 8/8 1 AR 1 core", "DSK-W-0006", "is degraded: image 1 failed"),
        ("raid raid1 2 aa 2/8 resync 0 0 -", "", ""),
        ("raid raid10 4 AAAA 2/8 check 0 0 -", "", ""),
        ("mirror 2 8:1 8:17 2/8 1 AA 1 core", "", ""),
    ],
)
def test_the_images_of_an_lvm_raid_volume_are_checked(status: str, code: str, fault: str) -> None:
    world = host_with_disks()
    faults.set_source_output(world, "dm-status", f"vg-data: 0 8 {status}\n")

    assert summary(world) == (code and f"{code} LVM RAID volume vg-data {fault}")


def test_unknown_states_of_a_thin_pool_and_a_path_are_not_healthy() -> None:
    pool, path = host_with_disks(), host_with_disks()
    faults.set_thin_pool_usage(pool, mode="frozen")
    faults.set_san_paths(path, "A", "X")

    assert summary(pool) == "DSK-E-0013 thin pool vm-ssd/fast-pool is in an unknown state (frozen)"
    assert summary(path).startswith("DSK-W-0014")


@pytest.mark.parametrize(
    ("states", "expected"),
    [
        ("deleting (no IO)", "DSK-E-0009 disk nvme0n1 is offline: its state is deleting (no IO)"),
        ("connecting,connecting", "DSK-E-0009 disk nvme0n1 is offline: its state is connecting"),
        ("resetting", "DSK-W-0010 disk nvme0n1 does not respond: its state is resetting"),
        ("live,connecting", "DSK-W-0014 pve01 has lost an NVMe path to nvme0n1"),
        ("live,live", ""),
        ("unknown", ""),
    ],
)
def test_a_disk_is_healthy_only_if_the_kernel_uses_it(states: str, expected: str) -> None:
    world = host_with_disks()
    faults.set_disk_state(world, "nvme0n1", states)

    assert summary(world) == expected


def attribute(name: str, raw: int) -> dict[str, object]:
    return {"ata_smart_attributes": {"table": [{"name": name, "when_failed": "", "raw": {"string": str(raw)}}]}}


def self_tests(*passed: bool) -> dict[str, object]:
    table = [{"status": {"string": "Completed" if ok else "Completed: read failure", "passed": ok}} for ok in passed]
    return {"ata_smart_self_test_log": {"standard": {"table": table}}}


@pytest.mark.parametrize(
    ("report", "expected"),
    [
        (attribute("Pending_Sector_Count", 61), "DSK-W-0008 disk sdf has 61 unreadable sectors"),
        (attribute("Current_Pending_Sector", 2**32 - 1), ""),
        (attribute("Reallocated_Sector_Ct", 1000), "DSK-W-0007 disk sdf has 1000 reallocated sectors"),
        (attribute("Reallocated_Sector_Ct", 999), ""),
        (attribute("Reallocated_Sector_Ct", 1000) | {"rotation_rate": 0}, ""),
        ({"scsi_grown_defect_list": 260}, "DSK-W-0007 disk sdf has 260 grown defects"),
        ({"nvme_smart_health_information_log": {"media_errors": 100}}, "DSK-W-0007 disk sdf has 100 media errors"),
        ({"nvme_smart_health_information_log": {"media_errors": 99}}, ""),
        (
            {"nvme_smart_health_information_log": {"critical_warning": 0x80}},
            "DSK-W-0007 disk sdf has failed its health check",
        ),
        (self_tests(False, True), "DSK-W-0007 disk sdf has a failed self-test (Completed: read failure)"),
        (self_tests(True, False), ""),
    ],
)
def test_failing_disk_is_reported_although_it_passes_the_overall_smart_check(
    report: dict[str, object], expected: str
) -> None:
    world = host_with_disks()
    faults.set_disk_state(world, "sdf", smart=json.dumps({"smart_status": {"passed": True}} | report))

    assert summary(world) == expected


@pytest.mark.parametrize(
    ("text", "severity", "code", "evidence"),
    [
        ("Smartctl open device: /dev/sdf [SAT] failed: No such device", "error", "DSK-W-0017", "No such device"),
        ("Device is in STANDBY mode, exit(2)", "information", "DSK-I-0019", "sdf: Device is in STANDBY mode"),
        ("", "", "DSK-I-0019", "sdf: SMART is not supported or is disabled"),
    ],
)
def test_disk_without_a_smart_result_is_reported_with_the_reason(
    text: str, severity: str, code: str, evidence: str
) -> None:
    world = host_with_disks()
    document = {"smartctl": {"messages": [{"string": text, "severity": severity}] if text else []}}
    faults.set_disk_state(world, "sdf", smart=json.dumps(document), status=2)
    (finding,) = disk_findings(world)

    assert finding.code == code
    assert finding.evidence[0].endswith(evidence)


def test_unchecked_disks_are_one_note_per_node() -> None:
    world = host_with_disks()
    reasons = {"sda": "raid", "sdb": "usb", "sdc": "raid"}
    listing = "".join(f"{name} running\nskipped {name} {reason}\n" for name, reason in reasons.items())
    faults.set_source_output(world, "disk-health", f"{listing}\n@probe 0 script\n")
    (finding,) = disk_findings(world)

    assert finding.severity is Severity.INFO
    assert finding.message == "the health of 3 disks on pve01 was not checked: sda, sdb, sdc"
    assert finding.evidence == ("sda, sdc: RAID volume or disk behind a RAID controller", "sdb: USB disk")
