"""Tests for rendering the steps of a fix as text, as commands and as the "next" line of a report."""

from __future__ import annotations

import json

import pytest

from pvefleet.cli.views.json_output import document
from pvefleet.cli.views.untrusted_text import sanitized
from pvefleet.core.advice import (
    fix_text,
    hint_steps,
    hint_text,
    manual_step,
    native_step,
    next_steps,
    pvefleet_step,
    remark,
)
from pvefleet.core.findings.quorum import QUORUM_LOST
from pvefleet.core.task_call import TaskCall
from pvefleet.engine.reports.runs import RunReport, RunState

CAUTION = remark("Do not force quorum")
CABLE = manual_step("Repair the cable")
PING = native_step("Test the link on pve02", "ping -c 3 10.0.0.1", node="pve02")
STATUS = pvefleet_step("Check the cluster", TaskCall("cluster.status"))
FAILOVER = pvefleet_step("fail over", TaskCall("-H pve01 guest.failover pve02"), condition="If pve02 stays down")


@pytest.mark.parametrize(
    ("fix", "line"),
    [
        ((CAUTION, STATUS, PING), "fab cluster.status"),
        ((CAUTION, PING, STATUS), "on pve02: ping -c 3 10.0.0.1"),
        ((CAUTION, CABLE, PING, STATUS), "Repair the cable. Test the link on pve02: ping -c 3 10.0.0.1"),
        ((FAILOVER,), "If pve02 stays down, fail over: fab -H pve01 guest.failover pve02"),
        ((CABLE,), "Repair the cable."),
        ((CAUTION,), ""),
    ],
)
def test_next_step_line_includes_the_manual_steps_and_conditions_of_its_command(fix, line):
    assert fix_text(next_steps(fix)) == line


def test_advice_step_has_a_task_name_only_if_it_runs_pvefleet():
    assert [step.task for step in (STATUS, FAILOVER, PING, CABLE)] == ["cluster.status", "guest.failover", "", ""]


def test_a_hint_that_is_plain_text_is_never_taken_for_a_command():
    assert hint_steps("fab cluster.status") == (remark("fab cluster.status"),)
    assert hint_text("create hosts.toml") == "create hosts.toml"


def test_steps_are_sanitized():
    assert sanitized((remark("A name\x1b[2J"), PING)) == (remark("A name [2J"), PING)


def test_json_run_report_has_the_advice_steps_of_the_run_and_of_its_findings():
    finding = QUORUM_LOST.finding("lab", "no quorum", votes=1)
    report = RunReport("r", "lab", "p", RunState.DONE, "", "", (), advice=(PING,), findings=(finding,))

    printed = json.loads("".join(document(report)))

    assert printed["next"] == ["Test the link on pve02: ping -c 3 10.0.0.1"]
    assert printed["advice"] == [
        {"kind": "native", "text": PING.text, "command": PING.command, "node": "pve02", "condition": ""}
    ]
    assert [(step["kind"], step["command"], step["condition"]) for step in printed["findings"][0]["advice"]] == [
        ("manual", "", ""),
        ("pvefleet", "fab cluster.expected 1", "If the missing nodes are confirmed down and cannot be started"),
    ]
    assert "placeholders" not in printed["findings"][0]
