"""Tests for cluster.expected on real corosync. It lowers the expected votes only if the other nodes are proven off."""

from __future__ import annotations

import signal
from pathlib import Path

import pytest

from lab.client import Lab
from tests.support.fab_process import FabProcess, resume
from tests.system.conftest import Operator, wait_until_healthy

pytestmark = [pytest.mark.lab, pytest.mark.timeout(240)]

LOCK = "/etc/pve/priv/lock/file-corosync_conf"


@pytest.mark.story("cluster.expected")
def test_expected_gives_the_last_node_quorum_once_the_others_are_proven_powered_off(
    operator: Operator, lab: Lab, tmp_path: Path
) -> None:
    # pvecm delnode leaves this lock behind if its own reload causes a loss of quorum.
    assert lab.exec("pve01", ["mkdir", LOCK])[0] == 0
    for name in ("pve02", "pve03"):
        lab.kill(name)
    lost = operator.until(("QUO-E-0001", "lab"), ("NOD-E-0001", "pve02"), ("NOD-E-0001", "pve03"))
    assert lost.exit == 5, lost.out
    state = {"PVEFLEET_STATE": str(tmp_path)}
    # Use a short timeout, because every poll waits for the two unresponsive nodes.
    expected = ("-t", "2", "cluster.expected")

    plan = operator.fab(*expected, "1", "--plan", "--json", **state)
    assert (plan.exit, plan.document["confirmation"]) == (0, "expected 1"), plan.out
    unconfirmed = operator.fab(*expected, "1", "--yes", **state)
    assert unconfirmed.exit == 3
    done = operator.fab(*expected, "1", "--confirm", "expected 1", **state)

    assert done.exit == 0, done.err
    assert "cluster.expected --restore" in done.out
    assert lab.exec("pve01", ["touch", "/etc/pve/a-test"])[0] == 0
    assert lab.exec("pve01", ["test", "-e", LOCK])[0] == 1, "the next delnode would wait for it in vain"
    assert ("QUO-W-0003", "lab") in operator.status().findings

    early = operator.fab(*expected, "--restore", "--yes", **state)
    assert early.exit == 3
    assert "still offline" in early.err
    lab.restore()
    assert wait_until_healthy(operator, lab)
    assert operator.fab(*expected, "--restore", "--yes", **state).exit == 0
    assert lab.exec("pve01", ["rm", "/etc/pve/a-test"])[0] == 0


def test_expected_with_hold_lowers_the_votes_again_after_a_corosync_reload(
    operator: Operator, lab: Lab, tmp_path: Path
) -> None:
    for name in ("pve02", "pve03"):
        lab.kill(name)
    assert operator.until(("QUO-E-0001", "lab"), others=True).exit == 5

    held = FabProcess(operator.hosts, tmp_path, "cluster.expected", "1", "--hold", "--confirm", "expected 1")
    assert next(event for event in held.events() if event["kind"] == "RunReport")["state"] == "done"
    assert lab.exec("pve01", ["corosync-cfgtool", "-R"])[0] == 0
    assert next(event for event in held.events() if event["kind"] == "RunReport")["state"] == "done"
    assert b"Expected votes:   1" in lab.exec("pve01", ["corosync-quorumtool", "-s"])[1]
    held.process.send_signal(signal.SIGINT)
    assert held.end()[0] == 0


def test_expected_can_be_resumed_after_it_was_killed_while_lowering_the_votes(
    operator: Operator, lab: Lab, tmp_path: Path
) -> None:
    for name in ("pve02", "pve03"):
        lab.kill(name)
    assert operator.until(("QUO-E-0001", "lab"), others=True).exit == 5
    killed = FabProcess(operator.hosts, tmp_path / "one", "cluster.expected", "1", "--confirm", "expected 1")
    run = killed.until("expect/1", "intent")["run"]
    killed.kill()

    code, _, err = resume(operator.hosts, tmp_path / "two", run)

    assert code == 0, err
    assert b"Expected votes:   1" in lab.exec("pve01", ["corosync-quorumtool", "-s"])[1]
    lab.restore()
    assert wait_until_healthy(operator, lab)
    # Returning nodes raise the expected votes, so nothing is left to restore once all are back.
    restored = operator.fab("cluster.expected", "--restore", "--yes", PVEFLEET_STATE=str(tmp_path / "two"))
    assert restored.exit == 0
    assert "Nothing to do on lab: expected votes already equal the total of all nodes." in restored.out


@pytest.mark.parametrize("fault", ["partitioned", "frozen", "no ssh, no pmxcfs"])
def test_expected_is_refused_while_a_missing_node_shows_signs_of_life(
    operator: Operator, lab: Lab, tmp_path: Path, fault: str
) -> None:
    """pve03 is dead. pve02 is still powered on, but it is partitioned, frozen, or without sshd and pmxcfs."""
    lab.kill("pve03")
    if fault == "partitioned":
        lab.partition(["pve01"], ["pve02", "pve03"])
    elif fault == "frozen":
        lab.freeze("pve02")
    else:
        lab.exec("pve02", ["systemctl", "stop", "corosync", "pve-cluster", "ssh"])
    assert operator.until(("QUO-E-0001", "lab"), others=True).exit == 5

    command = ("cluster.expected", "1", "--off=pve02=a test says so", "--off=pve03=a test says so")
    plan = operator.fab(*command, "--plan", "--json", PVEFLEET_STATE=str(tmp_path))
    result = operator.fab(*command, "--confirm=pve02 is off, pve03 is off", PVEFLEET_STATE=str(tmp_path))

    # A node that is only partitioned can still be read, and reports its own membership.
    code, subject = ("EXP-E-0002", "lab") if fault == "partitioned" else ("EVD-E-0001", "pve02")
    assert (code, subject) in plan.findings
    assert result.exit == 3, result.err
    assert f"blocked by {code}" in result.err
    assert b"Expected votes:   3" in lab.exec("pve01", ["corosync-quorumtool", "-s"])[1]
