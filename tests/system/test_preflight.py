"""Tests for ``fab cluster.preflight`` on nodes that have not joined a cluster yet, with and without network faults."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from lab.client import Lab
from lab.launch import free_block
from tests.lab.pve.captures import Shell
from tests.support.labs import mark_lab_for_replacement, shared_lab
from tests.system.conftest import FIRST_BLOCK, ROOT, Operator

pytestmark = [pytest.mark.lab, pytest.mark.timeout(240)]

EXPECTED_INFO_CODES = ("PFL-I-0032", "PFL-I-0034")
"""Informational findings that apply to every node that has never been in a cluster."""

FIREWALL = """
nft -f - <<END
table inet closed {
  chain input { type filter hook input priority 0; iifname eth1 udp dport 5406 drop; }
  chain output { type filter hook output priority 0; meta length > 1000 oifname eth0 icmp type echo-request drop; }
}
END
"""
LOSSY = """
nft -f - <<END
table inet lossy {
  chain input { type filter hook input priority 0; iifname eth1 icmp type echo-request numgen inc mod 3 1 drop; }
}
END
"""
PROGRAM = "pgrep -f '[p]ython3 -I -S -'"


@pytest.fixture
def blank(tmp_path_factory: pytest.TempPathFactory) -> Lab:
    """Three standalone nodes."""

    def start() -> Lab:
        return Lab.up(tmp_path_factory.mktemp("blank"), nodes=3, block=free_block(FIRST_BLOCK), blank=True, tied=True)

    return shared_lab("preflight", start)


@pytest.fixture
def one_member(blank: Lab) -> Lab:
    """A cluster that consists of pve01, and two standalone nodes. The lab is replaced after the test."""
    mark_lab_for_replacement()
    shell = Shell(blank)
    shell.out("pve01", "pvecm create lab --link0 10.77.0.1 --link1 10.78.0.1")
    shell.until("pve01", "corosync-quorumtool -s && touch /etc/pve/nodes/pve01/lab-probe")
    return blank


def preflight_findings(operator: Operator, *argv: str) -> set[tuple[str, str]]:
    result = operator.fab(*argv, "cluster.preflight", "--json")
    return {finding for finding in result.findings if finding[0] not in EXPECTED_INFO_CODES}


def test_preflight_passes_on_new_nodes_and_probes_every_pair_on_every_link(blank: Lab) -> None:
    result = Operator(blank.hosts_toml).fab("cluster.preflight", "--json")

    assert [finding for finding in result.findings if finding[0] not in EXPECTED_INFO_CODES] == []
    assert result.document["founder"] == "pve01"
    paths = [path for pair in result.document["pairs"] for path in pair["paths"]]
    assert len(paths) == 3 * 2 * 2
    assert all(path["heard"] and path["whole"] and path["latency_ms"] < 5 for path in paths)


def test_preflight_attributes_firewall_latency_and_host_faults_to_the_right_node_and_link(blank: Lab) -> None:
    shell, operator = Shell(blank), Operator(blank.hosts_toml)
    shell.out("pve02", FIREWALL)
    shell.out("pve03", "sed -i 's/^10.77.0.3 /127.0.1.1 /' /etc/hosts; echo 'vmbr: x' >/etc/pve/jobs.cfg")
    blank.latency("pve03", 7.5)
    try:
        assert preflight_findings(operator, "-H", "pve01,pve02,pve03") == {
            ("PFL-E-0026", "pve02/link1"),
            ("PFL-W-0028", "pve02/link0"),
            ("PFL-W-0029", "pve03/link0"),
            ("PFL-W-0029", "pve03-pve01/link1"),
            ("PFL-E-0010", "pve03"),
            ("PFL-W-0013", "pve03"),
        }
    finally:
        blank.latency("pve03", None)
        shell.out("pve02", "nft delete table inet closed")
        shell.out("pve03", "sed -i 's/^127.0.1.1 /10.77.0.3 /' /etc/hosts; rm /etc/pve/jobs.cfg")


def test_preflight_reports_intermittent_packet_loss_on_a_link(blank: Lab) -> None:
    shell = Shell(blank)
    shell.out("pve02", LOSSY)
    try:
        assert preflight_findings(Operator(blank.hosts_toml)) == {("PFL-W-0041", "pve02/link1")}
    finally:
        shell.out("pve02", "nft delete table inet lossy")


def test_preflight_probes_on_the_nodes_exit_after_the_workstation_process_is_killed(blank: Lab) -> None:
    shell = Shell(blank)
    shell.out("pve02", FIREWALL)
    environment = os.environ | {"PVEFLEET_HOSTS": str(blank.hosts_toml)}
    fab = Path(sys.executable).with_name("fab")
    process = subprocess.Popen([fab, "cluster.preflight"], cwd=ROOT, env=environment, stdout=subprocess.DEVNULL)
    try:
        shell.until("pve01", PROGRAM)
        process.send_signal(signal.SIGKILL)
        process.wait()
        started_at = time.monotonic()
        shell.until("pve01", f"! {PROGRAM}")
        assert time.monotonic() - started_at < 20
    finally:
        process.kill()
        shell.out("pve02", "nft delete table inet closed")


def test_preflight_and_acceptance_suite_allow_guests_on_the_node_that_creates_the_cluster(blank: Lab) -> None:
    shell = Shell(blank)
    shell.out("pve02", "qm create 100 --memory 16")
    try:
        result = Operator(blank.hosts_toml).fab("-H", "pve02,pve01", "cluster.preflight", "--with-testinfra", "--json")
    finally:
        shell.out("pve02", "qm destroy 100")

    assert [finding for finding in result.findings if finding[0] not in EXPECTED_INFO_CODES] == []
    outcomes = {
        test["node"]: test["outcome"] for test in result.document["suite"] if test["name"] == "node has no guests"
    }
    assert outcomes == {"pve02": "skipped", "pve01": "passed"}


def test_preflight_and_acceptance_suite_probe_a_member_whose_corosync_port_is_in_use(one_member: Lab) -> None:
    result = Operator(one_member.hosts_toml).fab(
        "-H", "pve02", "cluster.preflight", "--to", "lab", "--with-testinfra", "--json"
    )

    assert [test for test in result.document["suite"] if test["outcome"] == "failed"] == []
    assert [finding for finding in result.findings if finding[0] not in EXPECTED_INFO_CODES] == [
        ("PFL-W-0022", "pve02")
    ]
    assert {row["name"]: row["standing"] for row in result.document["nodes"]} == {"pve01": "member", "pve02": "alone"}
    assert [[path["heard"] for path in pair["paths"]] for pair in result.document["pairs"]] == [[True, True]] * 2
    outcomes = {(test["node"], test["name"]): test["outcome"] for test in result.document["suite"]}
    assert outcomes["pve02", "node has no guests"] == "passed"
    assert outcomes["pve01", "node has no guests"] == "skipped"
    assert outcomes["pve01", "cluster is quorate and all nodes are online"] == "passed"
    assert outcomes["pve02", "corosync packets arrive on every link"] == "passed"


def test_acceptance_suite_names_the_link_and_port_that_a_firewall_blocks(one_member: Lab) -> None:
    shell = Shell(one_member)
    shell.out("pve02", FIREWALL)
    argv = [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", "tests/acceptance", "-k", "arrive"]
    result = subprocess.run(
        [*argv, "--hosts=fabric://pve01,fabric://pve02"],
        cwd=ROOT,
        env=os.environ | {"PVEFLEET_HOSTS": str(one_member.hosts_toml)},
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )

    assert "link 1, UDP port 5406" in result.stdout
    assert "1 failed, 1 skipped" in result.stdout


def test_preflight_probes_every_pair_of_sixteen_nodes_on_both_links(tmp_path_factory: pytest.TempPathFactory) -> None:
    def start() -> Lab:
        return Lab.up(tmp_path_factory.mktemp("many"), nodes=16, block=free_block(FIRST_BLOCK), blank=True, tied=True)

    result = Operator(shared_lab("sixteen", start).hosts_toml).fab("cluster.preflight", "--json")

    paths = [path for pair in result.document["pairs"] for path in pair["paths"]]
    assert len(paths) == 16 * 15 * 2
    assert all(path["heard"] and path["latency_ms"] is not None for path in paths)
