"""Test `inv lab.up --ceph` and the parts that the lab emulates around real Ceph: pveceph, ceph-volume and the units."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from lab import ceph_faults, scenes
from lab.client import Lab
from lab.launch import free_block
from tests.support.ceph_lab import TIMEOUT
from tests.support.labs import stop_shared_labs
from tests.support.waiting import wait_for_script

pytestmark = [pytest.mark.lab, pytest.mark.timeout(TIMEOUT)]


@pytest.fixture(scope="module")
def ceph(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lab]:
    stop_shared_labs()
    state = tmp_path_factory.mktemp("ceph")
    options = ("--ceph", "--osds", "2", "--guests", "0", "--state", str(state), "--block", str(free_block(147)))
    try:
        subprocess.run([sys.executable, "-m", "invoke", "lab.up", *options], cwd=Path(__file__).parents[2], check=True)
        yield Lab.attach(state)
    finally:
        if Lab.is_running_in(state):
            Lab.attach(state).down()


def test_ceph_is_healthy_with_two_osds_on_each_node(ceph: Lab) -> None:
    status, tree = ceph_faults.query(ceph, "status"), ceph_faults.query(ceph, "osd", "tree")["nodes"]

    assert (status["health"]["status"], sorted(status["quorum_names"])) == ("HEALTH_OK", list(ceph.names))
    hosts = {node["name"]: sorted(node["children"]) for node in tree if node["type"] == "host"}
    assert hosts == {"pve01": [0, 1], "pve02": [2, 3], "pve03": [4, 5]}


@pytest.mark.parametrize(
    ("command", "error"),
    [
        ("osd destroy 0", "osd is in use (in == 1)"),
        ("osd destroy 2", "OSD osd.2 does not belong to node pve01!"),
        ("osd create /dev/sdb", "device '/dev/sdb' is already in use"),
        ("mon create", "monitor address '10.77.0.1' already in use"),
    ],
)
def test_emulated_pveceph_refuses_invalid_osd_and_monitor_changes(ceph: Lab, command: str, error: str) -> None:
    code, _, err = ceph.exec("pve01", ["pveceph", *command.split()], timeout=60)

    assert (code, err.decode().strip()) == (255, error)


def test_ceph_daemon_at_its_start_limit_starts_only_after_reset_failed(ceph: Lab) -> None:
    restart = ["systemctl", "restart", "ceph-mgr@pve02"]

    assert [ceph.exec("pve02", restart, timeout=120)[0] for _ in range(3)] == [0, 0, 1]

    scenes.shell(ceph, "pve02", "systemctl reset-failed 'ceph-mgr@*' && systemctl start ceph-mgr.target")
    assert scenes.shell(ceph, "pve02", "systemctl is-active ceph-mgr@pve02") == "active\n"


def test_ceph_monitor_rejoins_the_quorum_after_it_is_destroyed_and_recreated(ceph: Lab) -> None:
    scenes.shell(ceph, "pve03", "pveceph mon destroy pve03 && ! grep 10.77.0.3 /etc/pve/ceph.conf")
    assert len(ceph_faults.query(ceph, "mon", "dump")["mons"]) == 2

    scenes.shell(ceph, "pve03", "pveceph mon create")
    wait_for_script(ceph, "pve01", "ceph mon stat | grep -q 'quorum 0,1,2'")


def test_osds_survive_a_reinstallation_that_keeps_the_pool(ceph: Lab) -> None:
    conf = scenes.shell(ceph, "pve01", "cat /etc/pve/ceph.conf")
    scenes.reinstall(ceph, "pve03", "pool")
    wait_for_script(ceph, "pve01", "ceph osd stat | grep -q ' 4 up'")

    assert ceph.exec("pve03", ["ceph-volume", "lvm", "activate", "--all"])[0] == 127
    scenes.shell(ceph, "pve03", "cat >/etc/ceph/ceph.conf && pveceph install", stdin=conf)
    scenes.shell(ceph, "pve03", "ceph-volume lvm activate --all")

    wait_for_script(ceph, "pve01", "ceph osd stat | grep -q ' 6 up'")
