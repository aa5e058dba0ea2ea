"""Tests for faults during test-link, refresh-node, expected and set-totem.

The run must exit with a defined code, leave nothing half done, and be able to finish later. The fault always hits the
node that is being changed. The pvefleet process is suspended meanwhile, so the fault occurs between two of its actions.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import nullcontext
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from lab.client import Lab
from tests.support.corosync_lab import (
    command_output,
    config_versions,
    kill_all_but_pve01,
    leftover_files,
    make_pve03_stale,
    read_cluster_conf,
)
from tests.support.fab_process import FabProcess, resume, suspended
from tests.support.node_faults import FAULTS, RESUME_TIMEOUT_SECONDS, STOPPED_EXIT_CODES, resume_or_undo
from tests.support.scenarios.lab_corosync_changes import corosync_change_lab, operator
from tests.support.waiting import wait_until
from tests.system.conftest import Operator, reset_lab, wait_until_healthy

__all__ = ["corosync_change_lab", "operator"]

pytestmark = [pytest.mark.lab, pytest.mark.timeout(400)]


@pytest.fixture(autouse=True)
def reset_lab_afterwards(corosync_change_lab: Lab) -> Iterator[None]:
    """After each test, restore all nodes and links and release any lease on the cluster."""
    yield
    reset_lab(corosync_change_lab)


@dataclass(frozen=True)
class Change:
    """A change, and the point at which a fault is injected on its node.

    Attributes:
        argv: the task and its options.
        node: the node that the task changes.
        reached: reads the run's events until the injection point.
        before: creates the condition that makes the change necessary.
    """

    argv: tuple[str, ...]
    node: str
    reached: Callable[[FabProcess], Any]
    before: Callable[[Lab], None] = lambda _lab: None


CHANGES = {
    "test-link": Change(
        ("cluster.test-link", "--link", "0", "--node", "pve02", "--yes"),
        "pve02",
        lambda running: running.until_waiting("drop/pve02"),
    ),
    "refresh-node": Change(
        ("cluster.refresh-node", "pve03", "--yes"),
        "pve03",
        lambda running: running.until("file/pve03", "done"),
        make_pve03_stale,
    ),
    "test-link, put back": Change(
        ("cluster.test-link", "--link", "0", "--node", "pve02", "--yes"),
        "pve02",
        lambda running: running.until("restore/pve02", "intent"),
    ),
    "refresh-node, started": Change(
        ("cluster.refresh-node", "pve03", "--yes"),
        "pve03",
        lambda running: running.until("start/pve03", "intent"),
        make_pve03_stale,
    ),
    "expected": Change(
        ("cluster.expected", "1", "--confirm", "expected 1"),
        "pve01",
        lambda running: running.until("expect/1", "intent"),
        kill_all_but_pve01,
    ),
    "set-totem": Change(
        ("cluster.set-totem", "--set", "token=1320", "--yes"),
        "pve02",
        lambda running: running.until("write/", "intent"),
    ),
}


def run_with_fault(
    lab: Lab, operator: Operator, directory: Path, change: str, fault: str
) -> tuple[int, dict[str, Any]]:
    """Inject a fault during the change, repair it after the process exits, and return the exit code and report."""
    case, (inject, heal) = CHANGES[change], FAULTS[fault]
    case.before(lab)
    running = FabProcess(operator.hosts, directory, *case.argv)
    case.reached(running)
    with suspended(running):
        inject(lab, case.node)
    try:
        code, lines, _ = running.end()
    finally:
        heal(lab, case.node)
    return code, lines[-1]


EXPECTED_EXIT_CODES = {
    ("test-link", "killed"): {21},
    ("test-link", "frozen"): {21},
    ("test-link", "a link cut"): {21},
    ("test-link", "no corosync"): {21},
    # The link test needs to store nothing on that disk.
    ("test-link", "disk full"): {0},
    ("test-link", "no quorum"): {21},
    ("refresh-node", "killed"): {20},
    ("refresh-node", "frozen"): {20},
    ("refresh-node", "a link cut"): {0},
    ("refresh-node", "no corosync"): {21},
    ("refresh-node", "disk full"): {20},
    # The remaining steps need neither disk space nor the cut link. However, pmxcfs exits on a full disk as soon as the
    # node rejoins.
    ("test-link, put back", "disk full"): {0},
    ("refresh-node, started", "a link cut"): {0},
    ("refresh-node, started", "disk full"): {21},
}
"""The exit code for each combination of change and fault that has only one possible result."""


@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.parametrize("change", ["test-link", "refresh-node", "test-link, put back", "refresh-node, started"])
def test_change_hit_by_a_fault_exits_with_the_expected_code_and_resumes_after_repair(
    corosync_change_lab: Lab, operator: Operator, tmp_path: Path, change: str, fault: str
) -> None:
    code, report = run_with_fault(corosync_change_lab, operator, tmp_path / "one", change, fault)

    assert code in EXPECTED_EXIT_CODES.get((change, fault), STOPPED_EXIT_CODES), report["steps"]
    assert wait_until(
        lambda: (
            not any(
                command_output(corosync_change_lab, node, "nft", "list", "tables") for node in corosync_change_lab.names
            )
        ),
        RESUME_TIMEOUT_SECONDS,
    )
    if code:
        assert report["state"] in ("stopped", "stuck")
        assert wait_until(
            lambda: resume(operator.hosts, tmp_path / "two", report["id"])[0] == 0, RESUME_TIMEOUT_SECONDS
        )
    assert wait_until_healthy(operator, corosync_change_lab)
    assert len(set(config_versions(corosync_change_lab))) == 1
    assert leftover_files(corosync_change_lab) == []


@pytest.mark.parametrize(
    ("fault", "codes"),
    [
        # The exit code is 3 if the fault occurs before the run has changed anything.
        ("killed", {3, 21}),
        ("frozen", {3, 21}),
        ("a link cut", {0}),
        ("no corosync", {3, 21}),
        # Changing the expected votes needs no disk space.
        ("disk full", {0}),
    ],
)
def test_expected_votes_can_be_restored_after_a_fault_while_they_were_being_lowered(
    corosync_change_lab: Lab, operator: Operator, tmp_path: Path, fault: str, codes: set[int]
) -> None:
    first_code, report = run_with_fault(corosync_change_lab, operator, tmp_path / "one", "expected", fault)

    assert first_code in codes, report
    corosync_change_lab.restore()
    back = ("run.undo", report["id"]) if first_code else ("cluster.expected", "--restore")
    code, lines, err = FabProcess(operator.hosts, tmp_path / "two", *back, "--yes").end()
    assert code == 0, (lines, err)
    assert "Expected votes:   3" in command_output(corosync_change_lab, "pve01", "corosync-quorumtool", "-s")
    assert wait_until_healthy(operator, corosync_change_lab)


@pytest.mark.parametrize("change", ["refresh-node", "test-link", "expected", "set-totem"])
def test_second_operator_is_refused_while_a_corosync_change_is_running(
    corosync_change_lab: Lab, operator: Operator, tmp_path: Path, change: str
) -> None:
    case = CHANGES[change]
    case.before(corosync_change_lab)
    running = FabProcess(operator.hosts, tmp_path / "one", *case.argv)
    case.reached(running)
    # Suspend only the changes that could finish before the second operator starts. The temporary settings of a link
    # test or an edit would expire during a suspension.
    with suspended(running) if change in ("expected", "refresh-node") else nullcontext():
        code, _, err = FabProcess(operator.hosts, tmp_path / "two", *case.argv).end()

    assert code == 3, err
    assert running.end()[0] == 0
    if change == "expected":
        corosync_change_lab.restore()
        restored = FabProcess(operator.hosts, tmp_path / "two", "cluster.expected", "--restore", "--yes").end()
        assert restored[0] == 0, restored
    assert wait_until_healthy(operator, corosync_change_lab)


# The pgrep pattern must not match this script's own command line.
AT_COMMAND = (
    "for i in $(seq 1500); do pid=$(pgrep -of 'sh -s -- [0-9]*-[0-9]*-[0-9a-f]* 1 20'); "
    'if [ -n "$pid" ] && pgrep -f "$1" >/dev/null; then {deed}; exit 0; fi; sleep 0.01; done; exit 1'
)
"""Runs an action on the node's step script as soon as that script has started the command that matches $1."""
DISCONNECTED = AT_COMMAND.format(deed='kill -9 "$(ps -o ppid= -p "$pid" | tr -d " ")"')
"""Kills the sshd process that is the parent of the step script."""
KILLED = "all() { echo $1; for child in $(pgrep -P $1); do all $child; done; }; " + AT_COMMAND.format(
    deed="kill -9 $(all $pid)"
)
"""Kills the step script and all of its descendants."""
FOR_EACH_CHANGE = pytest.mark.parametrize(
    ("argv", "node", "during"),
    [
        (("cluster.set-totem", "--set", "token=1310", "--yes"), "pve01", "[p]vefleet-write"),
        (CHANGES["test-link"].argv, "pve02", "[p]vefleet-test-link"),
        (CHANGES["refresh-node"].argv, "pve03", "[s]ystemctl restart corosync"),
    ],
    ids=["set-totem", "test-link", "refresh-node"],
)


@FOR_EACH_CHANGE
def test_corosync_change_succeeds_when_ssh_disconnects_during_its_node_command(
    corosync_change_lab: Lab, operator: Operator, tmp_path: Path, argv: tuple[str, ...], node: str, during: str
) -> None:
    """The command continues without the connection, and pvefleet reads its outcome from the cluster state."""
    if node == "pve03":
        make_pve03_stale(corosync_change_lab)
    running = FabProcess(operator.hosts, tmp_path / "one", *argv)
    code, _, _ = corosync_change_lab.exec(node, ["sh", "-c", DISCONNECTED, "cut", during], timeout=60)
    assert code == 0, "the command was not seen"

    code, lines, err = running.end()

    assert code == 0, (lines[-1]["steps"], err)
    if "token=1310" in argv:
        assert "token: 1310" in read_cluster_conf(corosync_change_lab)
    assert wait_until_healthy(operator, corosync_change_lab)
    assert len(set(config_versions(corosync_change_lab))) == 1
    assert leftover_files(corosync_change_lab) == []


@FOR_EACH_CHANGE
def test_corosync_change_can_finish_after_its_script_on_the_node_is_killed(
    corosync_change_lab: Lab, operator: Operator, tmp_path: Path, argv: tuple[str, ...], node: str, during: str
) -> None:
    """However far the script got, the run finishes either immediately or after a resume."""
    if node == "pve03":
        make_pve03_stale(corosync_change_lab)
    running = FabProcess(operator.hosts, tmp_path / "one", *argv)
    code, _, _ = corosync_change_lab.exec(node, ["sh", "-c", KILLED, "kill", during], timeout=60)
    assert code == 0, "the command was not seen"

    code, lines, err = running.end()

    assert code in {0, *STOPPED_EXIT_CODES}, (lines[-1]["steps"], err)
    if code:
        assert resume_or_undo(operator.hosts, tmp_path, lines[-1]["id"]) == "done"
    if "token=1310" in argv:
        assert "token: 1310" in read_cluster_conf(corosync_change_lab)
    assert wait_until_healthy(operator, corosync_change_lab)
    assert len(set(config_versions(corosync_change_lab))) == 1
    assert leftover_files(corosync_change_lab) == []
