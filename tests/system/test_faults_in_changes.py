"""A fault in the middle of a change that is no restart: a stated end, nothing half done, and it is brought to its end.

What is struck is always the node that the change is about, while the process stands still for a moment: the fault comes
between two things that it does.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import nullcontext
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from lab.client import Lab
from tests.support.changing import Changing, resume, standing_still
from tests.support.corosync_lab import (
    be_left_alone,
    conf,
    fall_asleep,
    left_behind,
    state,
    text,
)
from tests.support.scenarios.lab_corosync_changes import changed, operator
from tests.support.strikes import FAULTS, GOES_ON, STOPS, ended
from tests.support.waiting import wait_until
from tests.system.conftest import Operator, tidy, well

__all__ = ["changed", "operator"]

pytestmark = [pytest.mark.lab, pytest.mark.timeout(400)]


@pytest.fixture(autouse=True)
def mended(changed: Lab) -> Iterator[None]:
    """Whatever a test did, every node runs again with all links, and no run holds the cluster."""
    yield
    tidy(changed)


@dataclass(frozen=True)
class Change:
    """A change, and the moment in which its node is struck.

    Attributes:
        argv: the task and its options.
        node: the one that it is about.
        reached: reads on until that moment.
        before: what makes the change necessary.
    """

    argv: tuple[str, ...]
    node: str
    reached: Callable[[Changing], Any]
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
        fall_asleep,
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
        fall_asleep,
    ),
    "expected": Change(
        ("cluster.expected", "1", "--confirm", "expected 1"),
        "pve01",
        lambda running: running.until("expect/1", "intent"),
        be_left_alone,
    ),
    "set-totem": Change(
        ("cluster.set-totem", "--set", "token=1320", "--yes"),
        "pve02",
        lambda running: running.until("write/", "intent"),
    ),
}


def struck(lab: Lab, operator: Operator, folder: Path, change: str, fault: str) -> tuple[int, dict[str, Any]]:
    """Strike the change's node in the middle, and mend it once the process has ended: its exit status and report."""
    wanted, (strike, heal) = CHANGES[change], FAULTS[fault]
    wanted.before(lab)
    running = Changing(operator.hosts, folder, *wanted.argv)
    wanted.reached(running)
    with standing_still(running):
        strike(lab, wanted.node)
    try:
        code, lines, _ = running.end()
    finally:
        heal(lab, wanted.node)
    return code, lines[-1]


ENDS = {
    ("test-link", "killed"): {21},
    ("test-link", "frozen"): {21},
    ("test-link", "a link cut"): {21},
    ("test-link", "no corosync"): {21},
    # It keeps nothing there that the test would need.
    ("test-link", "disk full"): {0},
    ("test-link", "no quorum"): {21},
    ("refresh-node", "killed"): {20},
    ("refresh-node", "frozen"): {20},
    ("refresh-node", "a link cut"): {0},
    ("refresh-node", "no corosync"): {21},
    ("refresh-node", "disk full"): {20},
    # What is still to be done there needs neither. Without room pmxcfs ends as soon as it is a member again.
    ("test-link, put back", "disk full"): {0},
    ("refresh-node, started", "a link cut"): {0},
    ("refresh-node, started", "disk full"): {21},
}
"""The exit codes where there is but one."""


@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.parametrize("change", ["test-link", "refresh-node", "test-link, put back", "refresh-node, started"])
def test_it_ends_with_its_code_and_goes_on_once_the_fault_is_gone(
    changed: Lab, operator: Operator, tmp_path: Path, change: str, fault: str
) -> None:
    code, report = struck(changed, operator, tmp_path / "one", change, fault)

    assert code in ENDS.get((change, fault), STOPS), report["steps"]
    assert wait_until(lambda: not any(text(changed, node, "nft", "list", "tables") for node in changed.names), GOES_ON)
    if code:
        assert report["state"] in ("stopped", "stuck")
        assert wait_until(lambda: resume(operator.hosts, tmp_path / "two", report["id"])[0] == 0, GOES_ON)
    assert well(operator, changed)
    assert len(set(state(changed))) == 1
    assert left_behind(changed) == []


@pytest.mark.parametrize(
    ("fault", "codes"),
    [
        # 3 where it was struck before it could do anything.
        ("killed", {3, 21}),
        ("frozen", {3, 21}),
        ("a link cut", {0}),
        ("no corosync", {3, 21}),
        # Votes are no matter of the disk.
        ("disk full", {0}),
    ],
)
def test_lowered_votes_are_put_back_whatever_happened_while_they_were(
    changed: Lab, operator: Operator, tmp_path: Path, fault: str, codes: set[int]
) -> None:
    ended, report = struck(changed, operator, tmp_path / "one", "expected", fault)

    assert ended in codes, report
    changed.restore()
    back = ("run.undo", report["id"]) if ended else ("cluster.expected", "--restore")
    code, lines, err = Changing(operator.hosts, tmp_path / "two", *back, "--yes").end()
    assert code == 0, (lines, err)
    assert "Expected votes:   3" in text(changed, "pve01", "corosync-quorumtool", "-s")
    assert well(operator, changed)


@pytest.mark.parametrize("change", ["refresh-node", "test-link", "expected", "set-totem"])
def test_a_second_operator_is_refused(changed: Lab, operator: Operator, tmp_path: Path, change: str) -> None:
    wanted = CHANGES[change]
    wanted.before(changed)
    running = Changing(operator.hosts, tmp_path / "one", *wanted.argv)
    wanted.reached(running)
    # What a link test or an edit has set for a time would end by itself; the others may be over before the second asks.
    with standing_still(running) if change in ("expected", "refresh-node") else nullcontext():
        code, _, err = Changing(operator.hosts, tmp_path / "two", *wanted.argv).end()

    assert code == 3, err
    assert running.end()[0] == 0
    if change == "expected":
        changed.restore()
        restored = Changing(operator.hosts, tmp_path / "two", "cluster.expected", "--restore", "--yes").end()
        assert restored[0] == 0, restored
    assert well(operator, changed)


# What is searched for must not match this text itself.
MOMENT = (
    "for i in $(seq 1500); do pid=$(pgrep -of 'sh -s -- [0-9]*-[0-9]*-[0-9a-f]* 1 20'); "
    'if [ -n "$pid" ] && pgrep -f "$1" >/dev/null; then {deed}; exit 0; fi; sleep 0.01; done; exit 1'
)
"""Does something to the script that acts, once that has come to a command."""
DISCONNECTED = MOMENT.format(deed='kill -9 "$(ps -o ppid= -p "$pid" | tr -d " ")"')
"""Ends the sshd that it belongs to."""
KILLED = "all() { echo $1; for one in $(pgrep -P $1); do all $one; done; }; " + MOMENT.format(
    deed="kill -9 $(all $pid)"
)
"""Kills the script with all that it has started."""
ACTING = pytest.mark.parametrize(
    ("argv", "node", "during"),
    [
        (("cluster.set-totem", "--set", "token=1310", "--yes"), "pve01", "[p]vefleet-write"),
        (CHANGES["test-link"].argv, "pve02", "[p]vefleet-test-link"),
        (CHANGES["refresh-node"].argv, "pve03", "[s]ystemctl restart corosync"),
    ],
    ids=["set-totem", "test-link", "refresh-node"],
)


@ACTING
def test_the_connection_is_lost_while_the_command_runs(
    changed: Lab, operator: Operator, tmp_path: Path, argv: tuple[str, ...], node: str, during: str
) -> None:
    """The command goes on without it, and the world tells what became of it."""
    if node == "pve03":
        fall_asleep(changed)
    running = Changing(operator.hosts, tmp_path / "one", *argv)
    code, _, _ = changed.exec(node, ["sh", "-c", DISCONNECTED, "cut", during], timeout=60)
    assert code == 0, "the command was not seen"

    code, lines, err = running.end()

    assert code == 0, (lines[-1]["steps"], err)
    if "token=1310" in argv:
        assert "token: 1310" in conf(changed)
    assert well(operator, changed)
    assert len(set(state(changed))) == 1
    assert left_behind(changed) == []


@ACTING
def test_the_script_on_the_node_is_killed_at_its_command(
    changed: Lab, operator: Operator, tmp_path: Path, argv: tuple[str, ...], node: str, during: str
) -> None:
    """Whatever it has done by then: the run comes to its end, now or when it is gone on with."""
    if node == "pve03":
        fall_asleep(changed)
    running = Changing(operator.hosts, tmp_path / "one", *argv)
    code, _, _ = changed.exec(node, ["sh", "-c", KILLED, "kill", during], timeout=60)
    assert code == 0, "the command was not seen"

    code, lines, err = running.end()

    assert code in {0, *STOPS}, (lines[-1]["steps"], err)
    if code:
        assert ended(operator.hosts, tmp_path, lines[-1]["id"]) == "done"
    if "token=1310" in argv:
        assert "token: 1310" in conf(changed)
    assert well(operator, changed)
    assert len(set(state(changed))) == 1
    assert left_behind(changed) == []
