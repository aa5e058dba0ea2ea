"""Services in transition on real systemd: queued during a boot, restarting in a loop, and failed at a boot."""

from __future__ import annotations

import time

import pytest

from lab.client import Lab
from lab.scenes import shell
from tests.support.labs import mark_lab_for_replacement
from tests.support.scenarios.lab_ha import LabHa, ha, is_ha_healthy, lab_cluster
from tests.support.waiting import wait_for_script
from tests.system.conftest import Operator

__all__ = ["ha", "lab_cluster"]

pytestmark = [pytest.mark.lab, pytest.mark.systemd, pytest.mark.timeout(900)]

OUTDATED_SECONDS = 31
"""After this time, the last status of a CRM or LRM counts as old."""
IS_LRM_QUEUED = "systemctl list-jobs | grep -q 'pve-ha-lrm.service *start *waiting'"


def add_drop_in(lab: Lab, node: str, unit: str, settings: str) -> None:
    directory = f"/etc/systemd/system/{unit}.service.d"
    shell(lab, node, f"mkdir -p {directory}; printf '[Service]\\n{settings}\\n' >{directory}/test.conf; sync")
    shell(lab, node, "systemctl daemon-reload")


def remove_drop_in(lab: Lab, node: str, unit: str) -> None:
    shell(lab, node, f"rm /etc/systemd/system/{unit}.service.d/test.conf; systemctl daemon-reload")


def test_forced_quorum_names_the_guests_of_a_queued_lrm(operator: Operator, lab: Lab, ha: LabHa) -> None:
    mark_lab_for_replacement()
    for node in lab.names:
        lab.kill(node)
    lab.start("pve01")
    wait_for_script(lab, "pve01", f"systemctl -q is-active pve-ha-crm && {IS_LRM_QUEUED}", 60)

    plan = operator.fab("cluster.expected", "1", "--off", "pve02=unplugged", "--off", "pve03=unplugged", "--plan")

    shell(lab, "pve01", IS_LRM_QUEUED)
    assert "HA will start on pve01: 100" in " ".join(plan.out.split()), plan.out + plan.err
    shell(lab, "pve01", "pvecm expected 1")
    wait_for_script(lab, "pve01", "qm status 100 | grep -q running", 120)


@pytest.mark.parametrize(
    "settings",
    [
        pytest.param('ExecStart=\\nExecStart=/bin/sh -c "sleep 3; exit 255"', id="fails-to-start"),
        pytest.param("RuntimeMaxSec=3", id="dies-later"),
    ],
)
def test_status_reports_a_service_in_a_restart_loop(operator: Operator, lab: Lab, ha: LabHa, settings: str) -> None:
    add_drop_in(lab, "pve03", "pveproxy", settings)
    try:
        shell(lab, "pve03", "systemctl restart --no-block pveproxy")
        wait_for_script(lab, "pve03", "[ $(systemctl show -P NRestarts pveproxy) -ge 3 ]", 60)

        status = operator.status()
    finally:
        remove_drop_in(lab, "pve03", "pveproxy")
        shell(lab, "pve03", "systemctl reset-failed pveproxy; systemctl restart pveproxy")

    assert status.findings == [("SVC-W-0001", "pve03")]
    (finding,) = status.document["findings"]
    assert "pveproxy is restarting in a loop" in finding["message"]
    assert any(line.startswith("journal of pveproxy: ") for line in finding["evidence"]), finding
    assert operator.status().findings == []


def test_a_failed_corosync_gets_no_grace_period(operator: Operator, lab: Lab, ha: LabHa) -> None:
    mark_lab_for_replacement()
    add_drop_in(lab, "pve03", "corosync", "ExecStart=\\nExecStart=/bin/false\\nRestart=no")
    lab.kill("pve03")
    lab.start("pve03")
    wait_for_script(lab, "pve03", "systemctl -q is-failed corosync && systemctl -q is-active ssh", 60)

    try:
        findings = operator.status().findings
    finally:
        remove_drop_in(lab, "pve03", "corosync")
        shell(lab, "pve03", "systemctl start corosync")

    assert ("COR-E-0001", "pve03") in findings
    assert ("QUO-W-0005", "pve03") not in findings


def test_a_cold_start_is_not_critical_while_ha_is_starting(operator: Operator, lab: Lab, ha: LabHa) -> None:
    # The real daemons take 15 s to load.
    for node in lab.names:
        add_drop_in(lab, node, "pve-ha-crm", 'ExecStartPre=/bin/sh -c "until [ -e /run/loaded ]; do sleep 0.2; done"')
    mark_lab_for_replacement()
    for node in lab.names:
        lab.kill(node)
    time.sleep(OUTDATED_SECONDS)
    for node in lab.names:
        lab.start(node)
    lab.settle()

    status = operator.status()

    assert status.exit == 4, status.findings
    assert {("QUO-W-0005", node) for node in lab.names} <= set(status.findings)
    assert not [code for code, _ in status.findings if code.startswith(("HAV", "SVC"))]
    for node in lab.names:
        shell(lab, node, "touch /run/loaded")
    ha.until(is_ha_healthy)
