"""Tests for removing, resetting and rejoining nodes, including a killed removal of two of three nodes."""

from __future__ import annotations

import time
from pathlib import Path

import pytest

from lab.client import Lab
from lab.launch import free_block
from tests.lab.pve.captures import Shell
from tests.support.corosync_lab import sh
from tests.support.fab_process import FabProcess, resume
from tests.support.labs import shared_lab
from tests.system.conftest import Operator

BLOCK_COROSYNC = (
    "nft 'add table inet closed; add chain inet closed in { type filter hook input priority 0; }; "
    "add rule inet closed in udp dport 5405-5412 drop'"
)
"""Drops incoming corosync packets. SSH and the API still work."""

pytestmark = [pytest.mark.lab, pytest.mark.chained, pytest.mark.timeout(400)]


@pytest.fixture(scope="module")
def lab(tmp_path_factory: pytest.TempPathFactory) -> Lab:
    """A cluster of three nodes with a single guest on pve01."""

    def start() -> Lab:
        return Lab.up(tmp_path_factory.mktemp("lab"), guests=1, block=free_block(101), ha=False, tied=True)

    return shared_lab("removal", start)


@pytest.fixture
def operator(lab: Lab) -> Operator:
    return Operator(lab.hosts_toml)


def configured_nodes(lab: Lab) -> list[str]:
    """Return the node names in corosync.conf on pve01."""
    conf = lab.exec("pve01", ["cat", "/etc/corosync/corosync.conf"])[1].decode()
    return [line.split()[1] for line in conf.splitlines() if line.strip().startswith("name:")]


def wait_until_only_member(lab: Lab) -> bool:
    """Wait until pve01 reports that it is the only member. Return False after a timeout."""
    end = time.monotonic() + 30
    while b"Total votes:      1" not in lab.exec("pve01", ["corosync-quorumtool", "-s"])[1]:
        if time.monotonic() > end:
            return False
        time.sleep(0.2)
    return True


@pytest.mark.story("cluster.remove", "cluster.reset")
def test_removed_node_that_boots_again_is_reported_and_can_be_reset_to_standalone(
    operator: Operator, lab: Lab, tmp_path: Path
) -> None:
    operator.change(tmp_path, "cluster.remove", "pve03", "--confirm", "remove pve03")
    assert configured_nodes(lab) == ["pve01", "pve02"]
    assert lab.bmc("pve03") == "off"

    lab.start("pve03")
    assert operator.until(("CFG-E-0009", "pve03")).exit == 5
    operator.change(tmp_path, "-H", "pve03", "cluster.reset", "--confirm", "reset pve03")
    assert operator.until(("CLU-W-0001", "pve03")).exit == 4
    assert sh(lab, "pve03", "grep -o 'root@pve0.$' /etc/pve/priv/authorized_keys")[1].split() == ["root@pve03"]


def test_node_whose_join_hangs_behind_a_firewall_can_be_reset_and_joined_again(
    operator: Operator, lab: Lab, tmp_path: Path
) -> None:
    """This test depends on the previous one, which reset pve03. corosync traffic is dropped once the join starts."""
    shell, join = Shell(lab), ("-H", "pve03", "cluster.join", "--yes")
    joining = FabProcess(operator.hosts, tmp_path, *join)
    run = joining.until("join/pve03", "intent")["run"]
    shell.out("pve03", BLOCK_COROSYNC)
    shell.until("pve03", "grep -q pve03 /etc/corosync/corosync.conf")
    joining.kill()
    operator.change(tmp_path, "run.clean", "--run", run)
    assert configured_nodes(lab) == ["pve01", "pve02", "pve03"]

    again = operator.fab(*join, PVEFLEET_STATE=str(tmp_path))
    assert (again.exit, "PFL-E-0026" in again.err) == (3, True), again.err

    operator.change(tmp_path, "-H", "pve03", "cluster.reset", "--confirm", "reset pve03")
    assert configured_nodes(lab) == ["pve01", "pve02"]
    shell.out("pve03", "nft delete table inet closed")
    operator.change(tmp_path, "-H", "pve03", "cluster.join")

    assert configured_nodes(lab) == ["pve01", "pve02", "pve03"]
    assert operator.until().exit == 0


def test_killed_removal_of_two_dead_nodes_resumes_and_leaves_a_one_node_cluster(
    operator: Operator, lab: Lab, tmp_path: Path
) -> None:
    """pve03 is dead. pve02 is frozen, so it shows signs of life until its power is cut."""
    lab.kill("pve03")
    lab.freeze("pve02")
    assert wait_until_only_member(lab)
    command = ("cluster.remove", "pve02,pve03", "--dead", "--confirm", "remove pve02, pve03")
    alive = operator.fab(*command, "--json", PVEFLEET_STATE=str(tmp_path / "one"))
    assert (alive.exit, "EVD-E-0001:pve02" in alive.err) == (3, True), alive.err
    lab.bmc("pve02", "off")

    running = FabProcess(operator.hosts, tmp_path / "one", *command)
    event = running.until("delnode/pve03", "intent")
    running.kill()
    code, report, err = resume(operator.hosts, tmp_path / "two", event["run"])

    assert code == 0, (err, report)
    assert configured_nodes(lab) == ["pve01"]
    assert lab.exec("pve01", ["ls", "/etc/pve/nodes"])[1] == b"pve01\n"
    assert lab.exec("pve01", ["ls", "/etc/pve/priv/lock"])[1] == b""
    assert b"Expected votes:   1" in lab.exec("pve01", ["corosync-quorumtool", "-s"])[1]
