"""Stopped services, and the reasons in their journals. The messages are those of pmxcfs's source and of systemd."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.core.finding import Finding
from pvefleet.facts.host.health import HEALTH
from pvefleet.facts.host.services import UNIT_JOURNALS, JournalEntry
from pvefleet.features.certificates.sources.certificates import CERTIFICATES
from pvefleet.features.status.check import check_report
from pvefleet.features.status.reports import nodes_report, status_report
from pvefleet.features.status.sections import SERVICE_SECTIONS
from pvefleet.model.nodes.unit_failures import failure_lines
from tests.support import local_sources
from tests.support.fixes import fix_problem
from tests.support.in_memory.node import NOW
from tests.support.in_memory.world import World

MALFORMED = "[database] crit: unable to set WAL mode: database disk image is malformed#010"
UNRESOLVED = (
    "[main] crit: Unable to resolve node name 'pve02' to a non-loopback IP address - missing entry in '/etc/hosts' "
    "or DNS?"
)
NOT_OPENED = "[main] crit: memdb_open failed - unable to open database '/var/lib/pve-cluster/config.db'"
STOPPED = ("systemd[1]: Stopping pveproxy.service...", "systemd[1]: Stopped pveproxy.service - PVE API Proxy Server.")


def failed_start(unit: str, *errors: str) -> list[str]:
    return [
        f"systemd[1]: Starting {unit}.service...",
        *(f"daemon[812]: {error}" for error in errors),
        f"systemd[1]: {unit}.service: Control process exited, code=exited, status=255/EXCEPTION",
        f"systemd[1]: {unit}.service: Failed with result 'exit-code'.",
        f"systemd[1]: Stopped {unit}.service.",
        f"systemd[1]: {unit}.service: Start request repeated too quickly.",
    ]


def stop(world: World, journals: dict[str, Sequence[str]]) -> None:
    text = "".join(
        f"unit {unit}\n" + "".join(f"{NOW:.6f} pve02 {line}\n" for line in lines) for unit, lines in journals.items()
    )
    world["pve02"].overrides["unit-journals"] = (0, text, "")
    for unit, lines in journals.items():
        world["pve02"].units[unit] = "failed" if any("Failed with result" in line for line in lines) else "inactive"


def status(world: World) -> Sequence[Finding]:
    return status_report(world.facts(*SERVICE_SECTIONS)).findings


def without_pmxcfs(*errors: str) -> World:
    world = World()
    world["pve02"].pmxcfs = "stopped"
    stop(world, {"pve-cluster": failed_start("pve-cluster", *errors), "pvestatd": failed_start("pvestatd")})
    return world


@pytest.mark.parametrize(
    ("error", "cause", "first_command"),
    [
        (MALFORMED, ": its database is damaged", "fab node.repair-db pve02"),
        ("[database] crit: missing directory inode (inode = 00A1)", ": its database is damaged", "fab node.r"),
        (UNRESOLVED, ": its hostname does not resolve to a non-loopback address", "systemctl reset-failed pve-cluster"),
        ("[database] crit: unable to set WAL mode: disk I/O error", ": it cannot write to /var/lib/pve-cluster", "df"),
        (NOT_OPENED, "", "fab cluster.changes pve02"),
    ],
)
def test_status_quotes_why_pmxcfs_does_not_start(error: str, cause: str, first_command: str) -> None:
    world = without_pmxcfs(error, NOT_OPENED)
    (finding,) = status(world)

    assert (finding.code, finding.message) == ("PMX-E-0001", f"pmxcfs is not running on pve02{cause}")
    assert {f"journal of pve-cluster: {error}", "also not running: pvestatd"} <= set(finding.evidence)
    assert finding.commands[0].startswith(first_command)
    assert fix_problem(finding) == ""
    assert nodes_report(world.facts(*SERVICE_SECTIONS)).findings == (finding,)


def test_a_renamed_node_gets_its_name_back_before_pmxcfs_is_started() -> None:
    world = without_pmxcfs(UNRESOLVED.replace("pve02", "kube01"))
    world["pve02"].hostname = "kube01"

    (finding,) = (finding for finding in status(world) if finding.code == "PMX-E-0001")

    assert finding.commands == (
        "hostnamectl set-hostname pve02",
        "systemctl reset-failed pve-cluster; systemctl start pve-cluster",
    )


def test_a_damaged_database_is_checked_first_if_no_quorate_peer_has_another() -> None:
    world = without_pmxcfs(MALFORMED)
    world["pve02"].partition = 1
    (finding,) = (finding for finding in status(world) if finding.code == "PMX-E-0001")

    assert finding.commands == ("fab node.check-db pve02", "fab node.repair-db pve02 --plan")


def test_status_quotes_why_corosync_does_not_start() -> None:
    world = World()
    world["pve02"].corosync = "stopped"
    stop(world, {"corosync": failed_start("corosync", "parse error in config: No interfaces defined")})
    (finding,) = (finding for finding in status(world) if finding.code.startswith("COR"))

    assert "journal of corosync: parse error in config: No interfaces defined" in finding.evidence


def test_a_stopped_pveproxy_is_one_finding_in_each_report() -> None:
    world = World()
    stop(world, {"pveproxy": STOPPED})
    world["pve02"].overrides["certificate-served"] = (1, "", "connect:errno=111")
    facts = world.facts(*SERVICE_SECTIONS, HEALTH, CERTIFICATES)
    reports = (
        status(world),
        check_report(facts, only=("SVC", "CRT")).findings,
        check_report(facts, only=["SVC"]).findings,
    )

    assert [[finding.code for finding in found] for found in reports] == [
        ["SVC-W-0001"],
        ["CRT-W-0007"],
        ["SVC-W-0001"],
    ]
    assert all("journal of pveproxy: Stopped pveproxy" in found[0].evidence[-1] for found in reports)


def test_check_reports_a_stopped_pvestatd_once() -> None:
    world = World()
    stop(world, {"pvestatd": failed_start("pvestatd", "Can't locate PVE/Storage.pm in @INC")})
    (finding,) = check_report(world.facts(*SERVICE_SECTIONS, HEALTH), only=["SVC"]).findings

    assert finding.evidence[1] == "journal of pvestatd: Can't locate PVE/Storage.pm in @INC"


@pytest.mark.parametrize(("uptime", "codes"), [(200, []), (900, ["SVC-W-0001"])])
def test_a_queued_daemon_is_no_fault_during_the_boot(uptime: int, codes: list[str]) -> None:
    world = World()
    world["pve02"].uptime = uptime
    stop(world, {"pveproxy": ()})
    world.queue("pve02", "pveproxy")

    assert [finding.code for finding in status(world)] == codes


def test_an_old_error_is_not_quoted_as_the_reason_for_a_crash() -> None:
    crash = "pvestatd.service: Main process exited, code=killed, status=11/SEGV"
    journal = [
        JournalEntry(0, "systemd", "Started pvestatd.service - PVE Status Daemon."),
        JournalEntry(100, "pvestatd", "unable to activate storage 'nas'"),
        JournalEntry(900, "systemd", crash),
    ]

    assert failure_lines(journal) == [crash]


def test_service_sources_read_only_the_journals_of_stopped_units(tmp_path: Path) -> None:
    for unit in ("pve-cluster", "pvedaemon", "pveproxy", "pvescheduler", "ceph-osd@1"):
        (tmp_path / f"invocation:{unit}.service").symlink_to("0" * 32)
    (wanted := tmp_path / "system/ceph-osd.target.wants").mkdir(parents=True)
    for osd in (1, 2):
        (wanted / f"ceph-osd@{osd}.service").symlink_to("missing")

    def moved(shell: str) -> str:
        shell = shell.replace("/run/systemd/units", "@@").replace("/run/systemd", "@@").replace("/etc/", "@@/etc/")
        return 'journalctl() { echo "1.5 pve01 systemd[1]: $5"; }\n' + shell.replace("@@", str(tmp_path))

    answers = local_sources.run_sources(*(replace(s, shell=moved(s.shell), seconds=60) for s in UNIT_JOURNALS.sources))

    stopped = ("pvestatd", "ceph-osd@2")
    assert UNIT_JOURNALS.parse(answers).value == {unit: (JournalEntry(1.5, "systemd", unit),) for unit in stopped}
