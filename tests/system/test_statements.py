"""The failover's questions on a terminal, with the membership history of real corosync and with a Redfish BMC."""

from __future__ import annotations

import re

import pytest

from tests.advice.lab_backend import LabBackend
from tests.support.labs import mark_lab_for_replacement
from tests.support.waiting import wait_for_script
from tests.system.conftest import Operator

pytestmark = [pytest.mark.lab, pytest.mark.timeout(600)]

FAILOVER = "pvefleet guest.failover pve02"
ANSWERS = {
    "Is pve02 powered off?": "y",
    "How do you know?": "plug pulled",
    "Power off pve02 through its BMC now?": "y",
    "Type 'pve02, accept data loss'": "pve02, accept data loss",
}
IS_OFF, HOW, POWER_OFF, CONFIRM = ANSWERS


def questions_of(lab, operator, command):
    """Run a command that must succeed on a terminal, and return the questions that it asked."""
    asked = []

    def answer(lines):
        asked.append(next(question for question in ANSWERS if lines[-1].startswith(question)))
        return ANSWERS[asked[-1]]

    exit_code, lines = LabBackend(lab, operator, {}).on_terminal(command, answer)
    assert exit_code == 0, "\n".join(lines)
    return asked


def wait_for_votes(lab, votes):
    wait_for_script(lab, "pve01", f"corosync-quorumtool -s | grep -q 'Total votes: *{votes}'")


def test_a_statement_serves_another_workstation_until_the_node_has_been_back(lab, inventory, tmp_path):
    mark_lab_for_replacement()
    inventory.write_text(re.sub(r"\[clusters\.lab\.nodes\.\w+\.bmc\]\n(?:.+\n)+", "", inventory.read_text()))
    operator = Operator(inventory)
    wait_for_script(lab, "pve02", "pvesr create-local-job 104-0 pve01")
    wait_for_script(lab, "pve02", "pvesr run --id 101-0 && pvesr run --id 104-0")
    lab.kill("pve02")
    wait_for_votes(lab, 2)

    def plan_elsewhere():
        return operator.fab("guest.failover", "pve02", "--plan", "--json", PVEFLEET_STATE=str(tmp_path / "other"))

    assert questions_of(lab, operator, f"{FAILOVER} --guests 101") == [IS_OFF, HOW, CONFIRM]
    wait_for_script(lab, "pve03", "qm status 101 | grep -q running")
    second = plan_elsewhere()
    assert second.exit == 0, second.out
    assert second.document["impact"][0].endswith("ago (plug pulled)")

    lab.start("pve02")
    wait_for_votes(lab, 3)
    lab.kill("pve02")
    wait_for_votes(lab, 2)

    assert plan_elsewhere().document["refusals"] == ["EVD-E-0003:pve02"]


def test_the_failover_asks_for_a_statement_only_if_the_bmc_does_not_respond(lab, operator):
    mark_lab_for_replacement()
    wait_for_script(lab, "pve02", "pvesr run --id 101-0")
    lab.kill("pve02")
    wait_for_votes(lab, 2)

    def refusals(statement):
        return operator.fab("guest.failover", "pve02", "--off", statement, "--plan", "--json").document["refusals"]

    lab.bmc_fault("pve02", "deny")
    assert refusals("pve02=bmc-unreachable: plug pulled") == ["EVD-E-0003:pve02"]
    lab.bmc_fault("pve02", "hang")
    assert refusals("pve02=plug pulled") == ["EVD-E-0003:pve02"]

    assert questions_of(lab, operator, f"{FAILOVER} --guests 101") == [IS_OFF, HOW, CONFIRM]
    wait_for_script(lab, "pve03", "qm status 101 | grep -q running")


def test_the_failover_powers_off_an_isolated_node_before_it_starts_its_guest(lab, operator):
    mark_lab_for_replacement()
    wait_for_script(lab, "pve02", "pvesr run --id 101-0")
    lab.partition(["pve02"], ["pve01", "pve03"])
    lab.cut("pve02", outside=True)
    wait_for_votes(lab, 2)

    assert questions_of(lab, operator, f"{FAILOVER} --guests 101") == [POWER_OFF, CONFIRM]

    assert next(row["state"] for row in lab.status()["nodes"] if row["name"] == "pve02") != "running"
    wait_for_script(lab, "pve03", "qm status 101 | grep -q running")
