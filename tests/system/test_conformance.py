"""Run the conformance suite on the lab, and test its guards and its cleanup."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from lab.client import Lab
from lab.launch import free_block
from lab.scenes import shell
from tests.support.corosync_lab import leftover_files
from tests.support.labs import run_on_all_nodes, stop_shared_labs, wants_systemd
from tests.support.waiting import wait_for_script
from tests.system.conftest import FIRST_BLOCK, ROOT

pytestmark = [pytest.mark.lab, pytest.mark.timeout(1200)]

_STATE = """\
zfs list -H -t all -o name; find /etc/pve /var/lib/vz -name '*9991*'; ls /run/watchdog-mux.active
cd /etc/pve; cat replication.cfg ha/*.cfg | grep .; grep _addr corosync.conf | sort; nft list tables
"""
_DEFAULT_INSTALLATION = """\
pvesm set local-zfs --disable 1 && pvesm add lvmthin local-lvm --vgname pve --thinpool data --content rootdir,images
"""
# The emulation creates a node's volume group with its first volume, and has no lvremove.
_PREPARE_LVM = """\
set -e; pvesm alloc local-lvm 100 vm-100-disk-0 4M; pvesm free local-lvm:vm-100-disk-0
printf '#!/bin/sh\\nfind /var/lib/pvelab/volumes -name "${1#pve/}" -delete\\n' >/usr/sbin/lvremove
chmod +x /usr/sbin/lvremove
"""
_PUBLISH_RSA_KEY = """\
set -e; key=/etc/ssh/ssh_host_rsa_key
ssh-keygen -q -t rsa -b 2048 -N '' -f $key; echo "HostKey $key" >>/etc/ssh/sshd_config; systemctl restart ssh
echo "$(hostname) $(cat $key.pub)" >/etc/pve/local/ssh_known_hosts
"""


@pytest.fixture
def empty_lab(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Lab]:
    stop_shared_labs()
    release, block = getattr(request, "param", "9.2"), free_block(FIRST_BLOCK)
    lab = Lab.up(
        tmp_path / "lab",
        guests=0,
        ha=False,
        pve=release,
        block=block,
        haste=2.5,
        systemd=wants_systemd(request),
        tied=True,
    )
    yield lab
    lab.down()


def state_of(lab: Lab) -> list[bytes]:
    return [output for _, output, _ in run_on_all_nodes(lab, "sh", "-c", _STATE)]


def run_suite(lab: Lab, *options: str, exit_code: int = 0) -> str:
    """Return the suite's table, or its whole output if there is no table."""
    argv = [sys.executable, "-m", "pvefleet.acceptance", *options]
    environment = {**os.environ, "PVEFLEET_HOSTS": str(lab.hosts_toml)}
    result = subprocess.run(argv, cwd=ROOT, env=environment, capture_output=True, text=True, check=False)
    assert result.returncode == exit_code, result.stdout + result.stderr
    return result.stdout.rpartition("without names or addresses")[2]


@pytest.mark.parametrize(
    ("empty_lab", "part"),
    [
        pytest.param(
            "9.2",
            "killed_rolling or link or (restore_returns and vm)",
            id="stories",
            marks=pytest.mark.story(
                "cluster.restart-corosync", "cluster.remove-link", "cluster.add-link", "guest.restore"
            ),
        ),
        pytest.param("9.2", "2_cluster", marks=pytest.mark.systemd, id="systemd"),
        pytest.param("9.2", "3_guests and not container", id="vms"),
        pytest.param("9.2", "4_node_loss and not container and not shared", id="node-loss"),
        pytest.param("9.2", "container and not shared", id="containers"),
        ("8", "ha_follows"),
    ],
    indirect=["empty_lab"],
)
def test_the_suite_passes_and_removes_what_it_has_made(empty_lab: Lab, part: str) -> None:
    before = state_of(empty_lab)

    table = run_suite(empty_lab, "--change-cluster=lab", "--lose-node", "-k", part)

    assert "skipped" not in table
    assert leftover_files(empty_lab) == []
    assert state_of(empty_lab) == before


def test_the_guest_tests_need_no_zfs(empty_lab: Lab) -> None:
    shell(empty_lab, "pve01", _DEFAULT_INSTALLATION)
    for node in empty_lab.names:
        shell(empty_lab, node, _PREPARE_LVM)
    before = state_of(empty_lab)

    table = run_suite(
        empty_lab, "--change-cluster=lab", "-k", "(snapshots or restore_returns or replication) and not container"
    )

    assert table.count("[vm-lvmthin]") == table.count("  passed") == 2
    assert "skipped: needs a ZFS storage on every node" in table
    assert state_of(empty_lab) == before


@pytest.mark.parametrize("empty_lab", ["8"], indirect=True)
def test_the_agent_reaches_nodes_of_which_the_cluster_knows_only_the_rsa_key(empty_lab: Lab) -> None:
    """A real node has several host keys, and OpenSSH prefers Ed25519."""
    for node in empty_lab.names:
        wait_for_script(empty_lab, node, "systemctl is-active pveproxy")
        shell(empty_lab, node, _PUBLISH_RSA_KEY)

    assert "is uninstalled  passed" in run_suite(empty_lab, "--change-cluster=lab", "-k", "agent")


def test_the_suite_only_reads_by_default_and_refuses_to_change_a_cluster_with_guests(lab: Lab, operator) -> None:
    before = state_of(lab), operator.runs()

    table = run_suite(lab, "--lose-node")

    assert table.count("  passed") == 3
    assert not re.search(r"pve0|\blab\b|\.77\.", table)
    assert "is not prod" in run_suite(lab, "--change-cluster=prod", exit_code=3)
    assert "did not create" in run_suite(lab, "--change-cluster=lab", "-k", "snapshots", exit_code=3)
    assert (state_of(lab), operator.runs()) == before


def test_the_suite_cleans_up_after_a_failure_and_after_a_killed_suite(empty_lab: Lab) -> None:
    assert empty_lab.exec("pve01", ["zfs", "create", "-V", "4M", "rpool/data/vm-999100-disk-0"])[0] == 0
    before = state_of(empty_lab)
    leftover = "qm create 999107 --name pvefleet-acceptance --virtio0 local-zfs:1 --start 1"
    assert empty_lab.exec("pve02", leftover.split())[0] == 0
    options = ("--change-cluster=lab", "-k", "salvage and vm", "--power-off=false", "--power-on=true")

    assert "needs --lose-node" in run_suite(empty_lab, *options)
    assert "keep all data [vm-zfspool]  FAILED\n" in run_suite(empty_lab, *options, "--lose-node", exit_code=1)

    assert state_of(empty_lab) == before
