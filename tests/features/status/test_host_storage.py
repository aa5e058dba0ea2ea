"""Tests for root disks, hung mounts and usage in ``cluster.status``, ``cluster.check`` and the alerts."""

from __future__ import annotations

import io
from collections.abc import Sequence
from dataclasses import replace

import pytest

from pvefleet.core.errors import ExitCode
from pvefleet.core.finding import Finding
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.features.agent.alerts.causes import explains
from pvefleet.features.agent.alerts.snapshot import take_snapshot
from pvefleet.features.status.check import check_report, checked_sections
from pvefleet.features.status.html_view import status_page
from pvefleet.features.status.report import StatusReport
from pvefleet.features.status.reports import status_report
from pvefleet.features.status.sections import STATUS_SECTIONS
from tests.support.host_storage import mount_share, with_share
from tests.support.in_memory.state.default_usage import GIB, root_disk, statistics
from tests.support.in_memory.world import World
from tests.support.report_output import present


def status(world: World) -> StatusReport:
    return status_report(world.facts(*STATUS_SECTIONS, GUEST_CONFIGS))


def storage_check(world: World) -> Sequence[Finding]:
    return check_report(world.facts(*checked_sections()), only=("STO",)).findings


def keys(findings: Sequence[Finding]) -> list[tuple[str, str]]:
    return [(finding.code, finding.subject) for finding in findings]


@pytest.mark.parametrize(
    ("answer", "message"),
    [
        (root_disk(free=2 * GIB), "pve02: the root disk has only 2.0 GiB free (98% full)"),
        (root_disk(total=GIB, free=90 * 2**20), "pve02: the root disk has only 90.0 MiB free (91% full)"),
        (root_disk(free_inodes=0), "pve02: the root disk has no free inodes (100% used)"),
    ],
)
def test_a_full_root_disk_is_one_finding_in_status_and_check(answer: tuple[int, str, str], message: str) -> None:
    world = with_share()
    world["pve02"].overrides["root-disk"] = answer
    assert [finding.message for finding in status(world).findings] == [message]
    assert [finding.message for finding in storage_check(world)] == [message]


@pytest.mark.parametrize(
    ("option", "expected"), [("shared 1", []), ("snapshot-as-volume-chain 1", [("STO-W-0001", "pve02")])]
)
def test_a_fully_allocated_thick_lvm_storage_is_no_fault(option: str, expected: list[tuple[str, str]]) -> None:
    world = with_share()
    for node in world.nodes.values():
        node.overrides["replication-storages"] = (0, f"lvm: san\n\tvgname san\n\t{option}\n", "")
    world["pve02"].overrides["statistics"] = statistics(world["pve02"], {"san": (GIB, GIB)})
    assert keys(status_report(world.facts(*STATUS_SECTIONS)).findings) == expected


def test_check_reports_a_full_separate_file_system_for_the_task_logs() -> None:
    world = with_share()
    world["pve02"].overrides["log-disk"] = root_disk(total=256 * 2**20, free=0)

    (finding,) = storage_check(world)

    assert (finding.code, finding.message) == ("STO-W-0001", "pve02: the file system of /var/log is 100% full")


def test_logs_on_a_full_root_disk_get_no_second_finding() -> None:
    world = with_share()
    world["pve02"].overrides |= {"root-disk": root_disk(free=0), "log-disk": root_disk(free=0)}

    assert keys(storage_check(world)) == [("STO-W-0001", "pve02")]


def test_a_root_file_system_without_inode_counts_is_healthy() -> None:
    world = with_share()
    world["pve02"].overrides["root-disk"] = (0, "4096 26214400 20000000 20000000 0 0\n", "")
    assert status(world).findings == ()


@pytest.mark.parametrize(
    ("options", "codes"),
    [("rw,errors=remount-ro", []), ("ro,errors=remount-ro", ["STO-E-0003"]), ("rw,emergency_ro", ["STO-E-0003"])],
)
def test_a_read_only_root_is_recognized_by_its_superblock_options(options: str, codes: list[str]) -> None:
    world = with_share()
    world["pve02"].overrides["mounts"] = (0, f"mount 28 1 252:1 / / rw - ext4 /dev/mapper/pve-root {options}\n", "")
    assert [finding.code for finding in status(world).findings] == codes


def test_a_share_that_hangs_on_several_nodes_is_one_finding_with_its_guests() -> None:
    world = with_share()
    for name in ("pve01", "pve02"):
        mount_share(world[name])
    (finding,) = status(world).findings
    assert (finding.code, finding.message) == ("STO-E-0004", "storage nas does not respond on pve01, pve02")
    assert finding.evidence == ("pve01, pve02: /mnt/pve/nas (nfs4, 192.0.2.9:/srv) hangs", "guests at risk: 101")


@pytest.mark.parametrize(
    ("directory", "result", "expected"),
    [
        ("/mnt/pve/nas", "0 ", []),
        ("/mnt/pve/nas", "1 Permission denied", []),
        ("/mnt/pve/nas", "1 Stale file handle", [("STO-W-0002", "nas")]),
        ("/mnt/pve/nas", "143 ", [("STO-W-0002", "nas")]),
        ("/mnt/my\\040media", None, [("STO-W-0005", "pve01")]),
    ],
)
def test_the_mount_probe_result_determines_the_storage_finding(
    directory: str, result: str | None, expected: list[tuple[str, str]]
) -> None:
    world = with_share()
    mount_share(world["pve01"], directory=directory, result=result)
    assert keys(status(world).findings) == expected


def test_a_mount_that_times_out_on_an_overloaded_node_is_unknown_and_not_hung() -> None:
    world = with_share()
    world["pve02"].load = "2 36.00 36 99.00 0.00"
    mount_share(world["pve02"])
    (finding,) = status(world).findings
    assert "overloaded" in finding.message


def test_a_blocked_pvesm_status_points_to_the_shares_without_a_responding_mount() -> None:
    world = with_share()
    world["pve02"].overrides["room-storages"] = (124, "", "")
    assert ("STO-W-0006", "nas") in keys(storage_check(world))
    mount_share(world["pve02"], result="0 ")
    assert keys(storage_check(world)) == [("OUT-W-0002", "pve02")]


def test_the_alert_for_a_hung_storage_covers_the_sources_that_it_blocks() -> None:
    world = with_share()
    mount_share(world["pve02"])
    world["pve02"].overrides["room-storages"] = (124, "", "")
    facts = world.facts(*checked_sections())
    cause, effect = take_snapshot(facts, check_report(facts, only=("STO",)), observer="pve01", at=0).findings
    assert (cause.finding.code, cause.nodes, effect.finding.code) == ("STO-E-0004", {"pve02"}, "OUT-W-0002")
    assert explains(cause, effect, cause_age=0)


def test_usage_is_shown_in_80_columns_and_outdated_statistics_are_unknown(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("COLUMNS", "80")
    world = with_share()
    world["pve03"].overrides["statistics"] = statistics(world["pve03"], {"local-zfs": (GIB, GIB)}, age=200)
    report, output = status(world), io.StringIO()
    present(report, as_json=False, out=output)
    assert "FULLEST STORAGE" not in output.getvalue(), "the table says nothing about the finding"
    present(replace(report, findings=(), exit_code=ExitCode.OK), as_json=False, out=output)
    lines = [" ".join(line.split()) for line in output.getvalue().splitlines()]
    assert "pve01 3% of 16 25% of 64.0G 12% of 100.0G 40% of 900.0G (local-zfs)" in lines
    assert "pve03 ? 25% of 64.0G 12% of 100.0G ?" in lines
    assert "40% of 900.0G (local-zfs)" in status_page(report)
    assert keys(report.findings) == [("SVC-W-0003", "pve03")]
