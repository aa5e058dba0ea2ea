"""A report on a copy of /etc/pve states only what the copy shows, and advises commands that work without the nodes."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from pvefleet.cli.fleet import Fleet
from pvefleet.cli.on_node import recorded_fleet
from pvefleet.features.runbooks.drill_command import run_drill
from pvefleet.features.status.check import check_report, checked_sections
from pvefleet.transport.environment import Environment
from tests.support.etc_pve import FIXTURES, write_etc_pve
from tests.support.forked import pvefleet
from tests.support.offline_reports import check, codes, fleet_of, shell

COPIES = FIXTURES / "offline/copies"


@pytest.fixture
def pve(tmp_path: Path) -> Path:
    return write_etc_pve(tmp_path / "pve")


def screen(command: str, copy: Path, home: Path) -> str:
    return pvefleet(command, "--offline", str(copy), HOME=str(home)).out


def fleet_with_hosts_toml(copy: Path, hosts_toml: Path) -> Fleet:
    return recorded_fleet(Environment({"PVEFLEET_HOSTS": str(hosts_toml)}, False), {"offline": str(copy)})


@pytest.mark.slow
@pytest.mark.parametrize("command", ["cluster.status", "cluster.qdevice-status"])
def test_unread_qdevice_is_shown_as_unknown(tmp_path: Path, command: str) -> None:
    output = screen(command, COPIES / "qdevice-state-unknown", tmp_path)

    assert "unknown (192.0.2.99, ffsplit" in output
    assert "not connected" not in output


@pytest.mark.slow
@pytest.mark.parametrize(
    "command", ["cluster.status", "cluster.nodes", "cluster.check", "guest.list", "replication.list"]
)
def test_report_does_not_speak_of_polled_nodes(pve: Path, command: str) -> None:
    output = screen(command, pve, pve.parent)

    claims = ("of 3 nodes", "pve03 only", "local node", "Config version", "not queried", "UPTIME", "ROOT DISK", "LINKS")
    assert "only the configuration was checked" in output
    assert [claim for claim in claims if claim in output] == []


@pytest.mark.slow
@pytest.mark.parametrize("command", ["guest.list", "runbook.drill"])
def test_guests_of_a_cluster_without_the_nodes_directory_are_unknown(pve: Path, command: str) -> None:
    shell("cp -rL lxc ../lxc; rm -r nodes local lxc qemu-server; mv ../lxc .", pve)

    output = screen(command, pve, pve.parent)

    assert "The guests are unknown" in output
    assert "no nodes directory" in output


def test_guest_directories_of_a_standalone_host_are_read_without_the_nodes_directory(tmp_path: Path) -> None:
    copy = shutil.copytree(COPIES / "guests-without-nodes-directory", tmp_path / "copy")

    guests = fleet_of(copy).facts().nodes[0].guests_owned.value.guests
    shutil.rmtree(copy / "qemu-server")

    assert sorted((guest.vmid, guest.type) for guest in guests) == [(100, "qemu"), (200, "lxc")]
    assert "not checked: guests outside lxc/" in repr(check(copy).findings)


def test_check_reports_a_guest_in_the_directory_of_an_earlier_hostname() -> None:
    finding = check(COPIES / "guest-of-an-old-hostname").findings[0]

    assert (finding.code, finding.subject, finding.evidence) == ("GST-W-0010", "oldname", ("101",))
    assert "/etc/pve/nodes/oldname to the same place in /etc/pve/nodes/pve" in finding.advice[0].text


@pytest.mark.parametrize(("source", "is_reported"), [("/run/postgresql", False), ("/runs", True)])
def test_bind_mount_of_a_runtime_directory_needs_no_backup(pve: Path, source: str, is_reported: bool) -> None:
    shell(f"echo 'mp0: {source},mp=/mnt' >>lxc/102.conf", pve)

    assert ("BKP-I-0011" in codes(check(pve))) is is_reported


@pytest.mark.parametrize("has_hosts_toml", [False, True])
def test_fix_begins_with_discovery_only_if_there_is_no_hosts_toml(pve: Path, has_hosts_toml: bool) -> None:
    shell("sed -i /ring1/d corosync.conf" + "; touch ../hosts.toml" * has_hosts_toml, pve)
    first = [] if has_hosts_toml else ["cluster.discover"]

    report = check_report(fleet_with_hosts_toml(pve, pve.parent / "hosts.toml").facts(*checked_sections()))

    tasks = [[step.task for step in finding.advice if step.task] for finding in report.findings]
    assert tasks == [[*first, "cluster.add-link"], [*first, "cluster.status"]]
    assert "open run" not in repr(report.findings)


def test_drill_is_repeated_on_the_copy(pve: Path) -> None:
    shell("sed -i s/size=8G/backup=0/ qemu-server/103.conf", pve)

    report = run_drill(fleet_with_hosts_toml(pve, pve.parent / "hosts.toml"), "")

    assert [step.arguments for step in report.findings[0].advice if step.task] == [
        ("runbook.drill", "--lost", "pve03", "--offline", str(pve))
    ]
