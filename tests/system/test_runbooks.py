"""Tests that run three runbooks as an operator does. test_every_runbook.py covers the others and the printed pages."""

from __future__ import annotations

import json
import os
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from lab.client import Lab
from lab.scenes import power_off, shell
from tests.support.terminal import open_terminal
from tests.system.conftest import CHANGE_SECONDS, ROOT, Operator, wait_until_healthy

pytestmark = [pytest.mark.lab, pytest.mark.timeout(400)]


@pytest.mark.story("runbook.run")
def test_lost_node_runbook_matches_the_drill_and_a_second_operator_can_resume_it(
    operator: Operator, lab: Lab, tmp_path: Path
) -> None:
    power_off(lab, "pve03")
    listed = operator.fab("runbook.list", "--json").document["runbooks"][0]
    assert listed["command"] == "fab runbook.run lost-node --set node=pve03"
    drill = operator.fab("runbook.drill", "--lost", "pve03", "--json")
    assert (drill.exit, ("DRL-E-0001", "102") in drill.findings) == (5, True)
    (predicted,) = (guest for guest in drill.document["guests"] if guest["way"] == "failover")

    # The first operator has a terminal. That process is killed while the run waits for the node to be repaired.
    first = os.environ | {"PVEFLEET_HOSTS": str(operator.hosts), "PVEFLEET_STATE": str(tmp_path / "one")}
    argv = [Path(sys.executable).with_name("fab"), *shlex.split(listed["command"])[1:], "--set", "start=all", "--yes"]
    with (
        open_terminal(200) as screen,
        subprocess.Popen(
            argv,
            cwd=ROOT,
            env=first | {"NO_COLOR": "1"},
            stdin=screen.program_fd,
            stdout=screen.program_fd,
            stderr=screen.program_fd,
        ) as running,
    ):
        try:
            assert screen.has("'pve03, accept data loss' to continue", seconds=90), screen.written
            screen.type("PVE03,accept data loss\n")
            assert screen.has("Type 'done' when finished", seconds=90), screen.written
        finally:
            running.kill()

    runs = {run["procedure"]: run["id"] for run in operator.runs(PVEFLEET_STATE=str(tmp_path / "two"))}
    header = json.loads((tmp_path / "one/runs" / runs["guest.failover"] / "header").read_text())
    (moved,) = json.loads(header["premise"])["going"]
    assert [moved[key] for key in ("vmid", "target", "moment")] == [
        predicted[key] for key in ("vmid", "target", "moment")
    ]
    assert "running" in shell(lab, predicted["target"], "pct status 105")

    second = {"PVEFLEET_STATE": str(tmp_path / "two")}
    paused = operator.fab("run.resume", runs["runbook.run"], "--yes", **second)
    assert (paused.exit, paused.out.splitlines()[-1]) == (
        20,
        f"next: fab run.resume {runs['runbook.run']} --confirm '6 done' --yes",
    )
    lab.start("pve03")
    report = operator.change(tmp_path / "two", "run.resume", runs["runbook.run"], "--confirm", "6 done")

    phases = [step["phase"] for step in report["steps"]]
    assert (phases.pop(2), set(phases)) == ("skipped", {"done"}), "no import is pending"
    assert report["steps"][5]["why"].startswith("marked as done by ")
    assert "running" in shell(lab, "pve03", "pct status 105")
    timeline = operator.fab("run.report", report["id"], "--json", **second).document
    assert [period["members"] for period in timeline["quorum"][0]["spells"]] == [2, 3]
    shell(lab, "pve03", "pct start 102")
    assert wait_until_healthy(operator, lab)


def test_lost_node_runbook_continues_without_a_terminal_through_its_next_commands(
    operator: Operator, lab: Lab, tmp_path: Path
) -> None:
    power_off(lab, "pve03")
    command, commands = "fab runbook.run lost-node --set node=pve03 --set start=all --yes", []

    while "'6 done'" not in command:
        assert command not in commands
        commands.append(command)
        result = operator.fab(*shlex.split(command)[1:], seconds=CHANGE_SECONDS, PVEFLEET_STATE=str(tmp_path))
        assert result.exit == 20, result.err
        assert (result.err + result.out).count("\nnext: ") == 1
        command = result.out.splitlines()[-1].removeprefix("next: ")

    assert "--confirm 'pve03, accept data loss'" in commands[-1]
    assert "105" in shell(lab, "pve01", "ls /etc/pve/nodes/pve0[12]/lxc")


def run_offered_runbook(operator: Operator, name: str) -> list[str]:
    """Assert that runbook *name* is offered first, run it, and return the phase of each step."""
    listed = operator.fab("runbook.list", "--json").document["runbooks"][0]
    assert listed["name"] == name
    result = operator.fab(*shlex.split(listed["command"])[1:], "--yes", "--json", seconds=CHANGE_SECONDS)
    assert result.exit == 0, result.err
    return [step["phase"] for step in json.loads(result.out.splitlines()[-1])["steps"]]


@pytest.mark.story
def test_web_interface_down_runbook_is_offered_and_starts_a_stopped_pveproxy(operator: Operator, lab: Lab) -> None:
    shell(lab, "pve02", "systemctl stop pveproxy")

    assert run_offered_runbook(operator, "web-interface-down") == ["done", "skipped", "skipped", "done", "done"]
    shell(lab, "pve02", "systemctl is-active pveproxy")


@pytest.mark.story
def test_guest_locked_runbook_is_offered_and_removes_a_stale_backup_lock(operator: Operator, lab: Lab) -> None:
    shell(lab, "pve02", "sed -i '1i lock: backup' /etc/pve/local/qemu-server/104.conf")

    assert run_offered_runbook(operator, "guest-locked") == ["done", "skipped", "skipped", "done", "skipped"]
    assert "lock" not in shell(lab, "pve02", "qm config 104")
