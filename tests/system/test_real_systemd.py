"""Tests that need real systemd: the order of a shutdown, the journal, and the lab's own isolation and cleanup."""

from __future__ import annotations

import os
import signal
from pathlib import Path

import pytest

from lab import cgroups
from lab.client import Lab
from lab.launch import free_block
from lab.scenes import shell
from pvefleet.facts.agent.black_box import FOLDER, LAST_SEEN
from tests.support.labs import mark_lab_for_replacement, stop_shared_labs, wants_systemd
from tests.support.scenarios.lab_ha import LabHa, ha, is_ha_healthy, lab_cluster
from tests.support.scenarios.lab_maintenance import SETTLE_TIMEOUT_SECONDS, running_lab_guests
from tests.support.waiting import wait_for_script, wait_until
from tests.system.conftest import FIRST_BLOCK, Operator

__all__ = ["ha", "lab_cluster"]

pytestmark = [pytest.mark.lab, pytest.mark.systemd, pytest.mark.timeout(900)]


def test_the_timer_records_and_no_probe_logs_a_corosync_shutdown(operator: Operator, lab: Lab) -> None:
    assert operator.fab("cluster.check").exit in (0, 4)
    assert operator.fab("node.install", "--yes", seconds=120).exit == 0
    shell(lab, "pve01", f"touch -d @0 {FOLDER}/begun; touch /etc/corosync/corosync.conf /run/since")

    wait_for_script(lab, "pve01", f"find {LAST_SEEN}/pve02.json -newer /run/since | grep -q .", 120)

    assert operator.fab("node.uninstall", "--yes").exit == 0
    for node in lab.names:
        assert "exiting" not in shell(lab, node, "journalctl -b -t corosync")
        assert shell(lab, node, "systemctl --failed --no-legend") == ""


def test_a_cluster_shutdown_stops_the_services_in_order(
    operator: Operator, lab: Lab, ha: LabHa, tmp_path: Path
) -> None:
    mark_lab_for_replacement()
    before, boots = running_lab_guests(lab), ha.boots()

    operator.change(tmp_path, "cluster.shutdown", "--confirm", "lab")

    assert wait_until(lambda: {row["state"] for row in lab.status()["nodes"]} == {"off"}, 60)
    assert ha.boots() == boots, "no watchdog has reset a node"
    for node in lab.names:
        lab.start(node)
    lab.settle()
    for node in lab.names:
        journal = shell(lab, node, "journalctl -b -1 -t systemd -o cat")
        # pvefleet has killed the disarmed LRM, which would otherwise arm the watchdog again.
        units = ("pve-guests", "pve-ha-crm", "corosync", "pve-cluster")
        positions = [journal.rindex(f"Stopped {unit}.service") for unit in units]
        assert positions == sorted(positions)
        assert "timed out" not in journal
        assert "pve-cluster.service: Failed" not in journal
    operator.change(tmp_path, "cluster.start")
    ha.until(is_ha_healthy)
    assert wait_until(lambda: running_lab_guests(lab) == before, SETTLE_TIMEOUT_SECONDS)


def test_a_killed_lab_leaves_no_control_group(request: pytest.FixtureRequest, tmp_path: Path) -> None:
    stop_shared_labs()
    block, systemd = free_block(FIRST_BLOCK), wants_systemd(request)
    lab = Lab.up(tmp_path, nodes=2, blank=True, block=block, systemd=systemd, tied=True)
    try:
        init_group = Path(f"/proc/{lab.status()['nodes'][0]['pid']}/cgroup").read_text().rpartition("0::")[2]
        group = cgroups.own_group() / Path(init_group).parts[-3]
        assert group.is_dir()
        assert shell(lab, "pve01", "findmnt -no OPTIONS /proc/sys").startswith("ro,")

        os.kill(lab.state.pid(), signal.SIGKILL)

        assert wait_until(lambda: not group.exists(), 30)
    finally:
        lab.down()
