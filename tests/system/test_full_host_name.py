"""Tests for a node whose host name is an FQDN. Proxmox VE and pvefleet name it by the part before the first dot."""

from __future__ import annotations

from pathlib import Path

import pytest

from lab.client import Lab
from lab.launch import free_block
from tests.lab.pve.captures import Shell
from tests.support.fab_process import FabProcess
from tests.support.labs import shared_lab
from tests.system.conftest import Operator

pytestmark = [pytest.mark.lab, pytest.mark.timeout(200)]

# Reproduce an isolated node after `pvecm delnode`: corosync is stopped, /etc/pve is read-only, and no guest runs.
CUT_OFF = """
for guest in $(pct list | awk 'NR > 1 && $2 == "running" {print $1}'); do pct stop $guest; done
systemctl stop corosync && systemctl restart pve-cluster
"""


@pytest.fixture
def lab(tmp_path_factory: pytest.TempPathFactory) -> Lab:
    """A cluster of three nodes. pve03 has a container, and its host name is an FQDN."""

    def start() -> Lab:
        new_lab = Lab.up(tmp_path_factory.mktemp("lab"), guests=3, block=free_block(141), ha=False, tied=True)
        new_lab.exec("pve03", ["sh", "-c", "hostname pve03.lab.test && systemctl restart corosync pve-cluster"])
        return new_lab

    return shared_lab("full-host-name", start)


@pytest.fixture(params=["", 'pve_name = "pve03.lab.test"'], ids=["without pve_name", "pve_name is the full host name"])
def operator(lab: Lab, request: pytest.FixtureRequest) -> Operator:
    """An operator whose hosts.toml names pve03 by its table key alone, or also by the output of ``uname -n``."""
    hosts = lab.hosts_toml.with_name("named.toml")
    table = "[clusters.lab.nodes.pve03]\n"
    assert table in lab.hosts_toml.read_text()
    hosts.write_text(lab.hosts_toml.read_text().replace(table, f"{table}{request.param}\n"))
    return Operator(hosts)


def test_node_with_an_fqdn_host_name_is_healthy_and_accepts_changes(operator: Operator, tmp_path: Path) -> None:
    assert operator.until().exit == 0

    run_change(operator.hosts, tmp_path, "-H", "pve03.lab.test", "snapshot.create", "@all", "auto", "--yes")


def test_node_with_an_fqdn_host_name_keeps_its_guests_after_cluster_reset(lab: Lab, tmp_path: Path) -> None:
    shell = Shell(lab)
    before = shell.out("pve03", "ls /etc/pve/nodes/pve03/*")
    assert ".conf" in before
    shell.out("pve03", CUT_OFF)
    shell.out("pve01", "pvecm delnode pve03")

    accept = "SEP-W-0005:pve03=it keeps them"
    run_change(lab.hosts_toml, tmp_path, "-H", "pve03", "cluster.reset", "--confirm", "reset pve03", "--accept", accept)

    assert shell.out("pve03", "ls /etc/pve/nodes") == "pve03\n"
    assert shell.out("pve03", "ls /etc/pve/nodes/pve03/*") == before


def run_change(hosts: Path, state: Path, *argv: str) -> None:
    """Run a change, and assert that it succeeds."""
    code, lines, err = FabProcess(hosts, state, *argv).end()
    assert code == 0, (err, lines[-1:])
