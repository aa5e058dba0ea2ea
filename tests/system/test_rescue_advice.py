"""Tests for the advice on a hung task and on stopped HA services, and for guest tasks while a peer lacks pmxcfs."""

from __future__ import annotations

import shlex
from typing import Any

import pytest

from lab.client import Lab
from lab.scenes import shell
from tests.support.labs import mark_lab_for_replacement
from tests.support.waiting import wait_for_script
from tests.system.conftest import CHANGE_SECONDS, Operator, wait_until_healthy

pytestmark = [pytest.mark.lab, pytest.mark.timeout(400)]

DROP_IN = "/etc/systemd/system/watchdog-mux.service.d"
BUSY_WATCHDOG = f"""\
systemctl stop pve-ha-crm watchdog-mux
printf '#!/bin/sh\\necho "watchdog open: Device or resource busy" >&2\\nexit 1\\n' >/root/busy && chmod +x /root/busy
mkdir -p {DROP_IN} && printf '[Service]\\nExecStart=\\nExecStart=/root/busy\\n' >{DROP_IN}/busy.conf
systemctl daemon-reload
systemctl start watchdog-mux || true
"""


def succeed(operator: Operator, *argv: str) -> None:
    result = operator.fab(*argv, seconds=CHANGE_SECONDS)
    assert result.exit == 0, result.out + result.err


def findings(operator: Operator, *argv: str) -> list[dict[str, Any]]:
    return list(operator.fab(*argv, "--json").document["findings"])


def test_vm_locked_by_a_hung_reboot_task_stops_after_the_advised_command(operator: Operator, lab: Lab) -> None:
    durations = "/etc/pvelab/durations.json"
    shell(lab, "pve02", f"""qm start 104 && echo '{{"qmshutdown": 900}}' >{durations}""")
    shell(lab, "pve02", "systemd-run --collect qm reboot 104 --timeout 600")
    wait_for_script(lab, "pve02", "! flock -n /var/lock/qemu-server/lock-104.conf true")
    assert b"can't lock file" in lab.exec("pve02", ["qm", "stop", "104", "--overrule-shutdown", "1"])[2]
    shell(lab, "pve02", f"rm {durations}")

    plan = operator.fab("guest.stop", "104", "--plan", "--json").document
    (finding,) = plan["findings"]
    (step,) = (step for step in finding["advice"] if step["command"])
    assert "a reboot task has been running on pve02 for " in finding["message"]
    assert plan["next_command"] == f"on pve02: {step['command']}"
    shell(lab, step["node"], step["command"])

    succeed(operator, "guest.stop", "104", "--confirm", "cut power to 104")
    assert shell(lab, "pve02", "qm status 104").strip() == "status: stopped"
    assert wait_until_healthy(operator, lab)


def test_an_ha_guest_starts_after_the_advised_repair_of_a_busy_watchdog(operator: Operator, lab: Lab) -> None:
    mark_lab_for_replacement()
    for node in lab.names:
        shell(lab, node, BUSY_WATCHDOG)
    shell(lab, "pve02", "ha-manager add vm:101 --state stopped; rm -f /etc/pve/ha/manager_status")

    (refusal,) = findings(operator, "guest.start", "101", "--plan")
    assert "watchdog-mux is down on every node" in refusal["message"]
    assert findings(operator, *shlex.split(refusal["commands"][-1])[1:])[0]["code"] == "HAV-E-0001"
    status = findings(operator, "cluster.status")
    assert status[0]["commands"][0].endswith("grep /dev/watchdog")
    for finding in (finding for finding in status if finding["code"] == "HAV-W-0027"):
        # Removing the drop-in stands for the manual action that frees the device.
        shell(lab, finding["subject"], f"rm -r {DROP_IN} && systemctl daemon-reload")
        shell(lab, finding["advice"][-1]["node"], finding["advice"][-1]["command"])

    succeed(operator, "guest.start", "101", "--yes")
    assert shell(lab, "pve02", "qm status 101").strip() == "status: running"
    assert wait_until_healthy(operator, lab)


def test_a_guest_is_restored_started_and_migrated_while_pmxcfs_is_stopped_on_another_node(
    operator: Operator, lab: Lab
) -> None:
    mark_lab_for_replacement()
    succeed(operator, "node.prepare", "pve02", "--yes")
    shell(lab, "pve01", "vzdump 103 --storage local")
    shell(lab, "pve02", "systemctl stop pve-cluster")

    succeed(operator, "guest.stop", "103", "--confirm", "cut power to 103")
    succeed(operator, "guest.restore", "103", "--start", "none", "--confirm", "reset to backup")
    succeed(operator, "guest.start", "103", "--yes")
    succeed(operator, "guest.migrate", "--guests", "103", "--yes")

    assert shell(lab, "pve03", "qm status 103").strip() == "status: running"
