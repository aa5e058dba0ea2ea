"""Drains on the lab with an HA guest that is slow to shut down, or that starts on no other node."""

from __future__ import annotations

from pathlib import Path

import pytest

from lab.client import Lab
from tests.support.corosync_lab import sh
from tests.support.fab_process import FabProcess
from tests.support.labs import mark_lab_for_replacement
from tests.support.scenarios.lab_drain_faults import NODE_WITH_STOPPED_VMS
from tests.support.scenarios.lab_ha import RESOURCES, LabHa, ha, is_ha_healthy, lab_cluster, read_lab_file
from tests.support.scenarios.lab_maintenance import SETTLE_TIMEOUT_SECONDS, running_lab_guests
from tests.support.waiting import wait_until
from tests.system.conftest import Operator

__all__ = ["ha", "lab_cluster"]

pytestmark = [pytest.mark.lab, pytest.mark.timeout(500)]

INSTALL_HOOK = "install -D -m 755 /dev/null /var/lib/vz/snippets/hook"
KILLED = "grep -r 'terminating now' /var/log/pve/tasks"


def run_all(lab: Lab, *commands: str) -> None:
    for command in commands:
        code, output = sh(lab, NODE_WITH_STOPPED_VMS, command)
        assert code == 0, (command, output)


def test_stop_rest_honours_down_and_never_kills_an_ha_vm(
    operator: Operator, lab: Lab, ha: LabHa, tmp_path: Path
) -> None:
    mark_lab_for_replacement()
    run_all(
        lab,
        """echo '{"qmshutdown": 65}' >/etc/pvelab/durations.json""",
        "qm set 101 --hostpci0 0000:01:00.0 --startup down=3",
        "qm start 101",
        "ha-manager add vm:101 --state started",
    )
    ha.until(is_ha_healthy)

    failed = operator.fab(
        "node.drain", NODE_WITH_STOPPED_VMS, "--stop-rest", "--yes", PVEFLEET_STATE=str(tmp_path / "one")
    )

    assert failed.exit == 21, failed.out
    assert "got timeout" in failed.out
    assert failed.out.splitlines()[-1] == f"next: fab node.undrain {NODE_WITH_STOPPED_VMS}"
    assert (running_lab_guests(lab)[101], "ignored" in read_lab_file(lab, RESOURCES)) == (NODE_WITH_STOPPED_VMS, False)

    run_all(lab, "qm set 101 --startup down=90")
    ha.until(is_ha_healthy)
    operator.change(tmp_path / "two", "node.drain", NODE_WITH_STOPPED_VMS, "--stop-rest")

    assert 101 not in running_lab_guests(lab)
    assert sh(lab, NODE_WITH_STOPPED_VMS, KILLED)[0] == 1
    operator.change(tmp_path / "three", "node.undrain", NODE_WITH_STOPPED_VMS)
    assert running_lab_guests(lab)[101] == NODE_WITH_STOPPED_VMS


def test_a_drain_fails_when_an_ha_container_ends_in_error(
    operator: Operator, lab: Lab, ha: LabHa, tmp_path: Path
) -> None:
    mark_lab_for_replacement()
    run_all(
        lab,
        "sed -i 's/content iso,/content snippets,iso,/' /etc/pve/storage.cfg",
        INSTALL_HOOK,
        "pct create 130 local:vztmpl/debian.tar.zst --rootfs local-zfs:1 --hookscript local:snippets/hook",
        "ha-manager add ct:130 --state started",
    )
    assert wait_until(lambda: 130 in running_lab_guests(lab), SETTLE_TIMEOUT_SECONDS)
    ha.until(is_ha_healthy)
    # The plan sees the script on every node, but it is gone by the time HA starts the container.
    for node in ("pve01", "pve03"):
        assert sh(lab, node, INSTALL_HOOK)[0] == 0
    drain = FabProcess(operator.hosts, tmp_path, "node.drain", NODE_WITH_STOPPED_VMS, "--yes")
    drain.until("maintenance/", "intent")
    for node in ("pve01", "pve03"):
        sh(lab, node, "rm /var/lib/vz/snippets/hook")

    code, lines, errors = drain.end()

    assert code == 21, (lines[-1:], errors)
    assert "fab ha.recover 130" in str(lines[-1])
