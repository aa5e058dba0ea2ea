"""Tests that cluster.status and cluster.check give no warning on a healthy cluster after routine operations."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from lab.client import Lab
from lab.launch import free_block
from tests.lab.pve.captures import Shell
from tests.support.fab_process import FabProcess
from tests.support.labs import run_on_all_nodes, shared_lab
from tests.support.scenarios.lab_link_warnings import TOLERATED_LINK_WARNINGS
from tests.system.conftest import FIRST_BLOCK, CommandResult, Operator

pytestmark = [pytest.mark.lab, pytest.mark.timeout(240)]

WAIVED = """\
[[waiver]]
code = "{code}"
subject = "{subject}"
owner = "a test"
reason = "it is off on purpose"
expires = 2099-01-01
"""
UNPROTECTED_GUESTS = WAIVED.format(code="DRL-W-0009", subject="lab")
"""Some of the lab's guests have neither a replica nor a backup."""


@pytest.fixture
def lab_cluster(tmp_path_factory: pytest.TempPathFactory) -> Lab:
    """A new three-node cluster that no other test has used, because the checks consider events of the last hour."""

    def start() -> Lab:
        directory = tmp_path_factory.mktemp("quiet")
        lab = Lab.up(directory, nodes=3, block=free_block(FIRST_BLOCK), ha=False, tied=True)
        for node in lab.names:
            Shell(lab).until(node, "test -e /etc/pve/local/pve-ssl.pem && ! corosync-cfgtool -n | grep -q 'mtu: 469$'")
        lab.hosts_toml.with_name("waivers.toml").write_text(UNPROTECTED_GUESTS)
        return lab

    return shared_lab("quiet", start)


def reboot(lab: Lab, _hosts: Path, _directory: Path) -> None:
    before = {row["name"]: row["boots"] for row in lab.status()["nodes"]}["pve02"]
    lab.exec("pve02", ["reboot"])
    while {row["name"]: row["boots"] for row in lab.status()["nodes"]}["pve02"] == before:
        pass
    lab.settle()


def restart_corosync(_lab: Lab, hosts: Path, directory: Path) -> None:
    code, _, err = FabProcess(hosts, directory, "cluster.restart-corosync", "--yes").end()
    assert code == 0, err


def switch_ha_off(lab: Lab, _hosts: Path, _directory: Path) -> None:
    assert {
        code for code, _, _ in run_on_all_nodes(lab, "systemctl", "disable", "--now", "pve-ha-crm", "pve-ha-lrm")
    } == {0}


ORDINARY: dict[str, Callable[[Lab, Path, Path], None]] = {
    "it has just booted": lambda *_: None,
    "a node was rebooted": reboot,
    "corosync was restarted everywhere": restart_corosync,
    "ha was switched off": switch_ha_off,
}


def warnings(result: CommandResult) -> list[tuple[str, str]]:
    found = [finding for finding in result.document["findings"] if finding["severity"] != "info"]
    return [
        (finding["code"], finding["subject"]) for finding in found if finding["code"] not in TOLERATED_LINK_WARNINGS
    ]


def expected_exit_code(result: CommandResult) -> int:
    """Return the exit code for a healthy cluster, allowing for link warnings that a slow test host causes."""
    return 4 if any(code in TOLERATED_LINK_WARNINGS for code, _ in result.findings) else 0


@pytest.mark.parametrize("after", ORDINARY)
def test_status_and_check_give_no_warning_after_a_routine_operation(
    lab_cluster: Lab, tmp_path: Path, after: str
) -> None:
    operator = Operator(lab_cluster.hosts_toml)
    ORDINARY[after](lab_cluster, operator.hosts, tmp_path)

    for report in ("cluster.status", "cluster.check"):
        result = operator.fab(report, "--json")
        assert (report, result.exit, warnings(result)) == (report, expected_exit_code(result), [])


def test_status_and_check_give_no_warning_on_a_standalone_host(
    tmp_path_factory: pytest.TempPathFactory, tmp_path: Path
) -> None:
    def start() -> Lab:
        directory = tmp_path_factory.mktemp("alone")
        return Lab.up(directory, nodes=2, block=free_block(FIRST_BLOCK), blank=True, tied=True)

    lab = shared_lab("alone", start)
    Shell(lab).until("pve01", "test -e /etc/pve/local/pve-ssl.pem")
    hosts = lab.hosts_toml.with_name("one.toml")
    hosts.write_text(lab.hosts_toml.read_text().partition("\n[clusters.lab.nodes.pve02]")[0])

    for report in ("cluster.status", "cluster.check"):
        result = Operator(hosts).fab(report, "--json")
        assert (report, result.exit, warnings(result)) == (report, expected_exit_code(result), [])


def test_check_gives_no_warning_for_a_powered_off_node_whose_findings_are_waived(
    lab_cluster: Lab, tmp_path: Path
) -> None:
    """The waivers also cover the findings that follow from the node being off."""
    operator, waivers = Operator(lab_cluster.hosts_toml), tmp_path / "waivers.toml"
    lab_cluster.exec("pve03", ["poweroff"])
    while lab_cluster.status()["nodes"][2]["state"] != "off":
        pass
    Shell(lab_cluster).until("pve01", "corosync-quorumtool -s | grep -q 'Total votes: *2'")

    found = warnings(operator.fab("cluster.check", "--json"))
    waivers.write_text(
        UNPROTECTED_GUESTS + "".join(WAIVED.format(code=code, subject=subject) for code, subject in found)
    )
    result = operator.fab("cluster.check", "--waivers", str(waivers), "--json")

    assert found[0] == ("NOD-E-0001", "pve03")
    assert (result.exit, warnings(result)) == (expected_exit_code(result), [])
    lab_cluster.start("pve03")
    lab_cluster.settle()


def test_cluster_check_does_not_log_that_corosync_is_exiting(lab: Lab, operator: Operator) -> None:
    def exits() -> int:
        return Shell(lab).out("pve01", "journalctl -t corosync").count("Engine exiting")

    before = exits()
    operator.fab("cluster.check")
    Shell(lab).out("pve01", "corosync -t")

    assert exits() == before + 1
