"""Tests for running a function on many nodes in parallel."""

from __future__ import annotations

import subprocess
import sys
import threading
import time
from pathlib import Path

import pytest

from pvefleet.core.errors import (
    ExitCode,
    NodeError,
    NotUnderstood,
    ProcessingFailure,
    TimedOut,
    Unreachable,
    UnreachableReason,
)
from pvefleet.core.node import Node
from pvefleet.transport.fanout import fan_out, start_in_background
from pvefleet.transport.local import LocalNode

pytestmark = pytest.mark.clocked

NODES = [LocalNode(f"pve{number:02}") for number in range(1, 7)]


def test_fan_out_returns_outcomes_in_node_order_regardless_of_completion_order() -> None:
    gates = {node.name: threading.Event() for node in NODES}
    gates[NODES[-1].name].set()

    def work(node: Node) -> str:
        gates[node.name].wait(5)
        before = [other.name for other in NODES].index(node.name) - 1
        if before >= 0:
            gates[NODES[before].name].set()
        return node.name.upper()

    outcomes = fan_out(NODES, work, limit=6, seconds=5)
    assert [(outcome.node, outcome.value) for outcome in outcomes] == [(n.name, n.name.upper()) for n in NODES]
    assert all(outcome.error is None and outcome.via == "local" for outcome in outcomes)


def test_fan_out_concurrency_reaches_but_never_exceeds_the_limit() -> None:
    barrier = threading.Barrier(3)
    busy: set[str] = set()
    peak = 0
    lock = threading.Lock()

    def work(node: Node) -> None:
        nonlocal peak
        with lock:
            busy.add(node.name)
            peak = max(peak, len(busy))
        barrier.wait(5)
        with lock:
            busy.discard(node.name)

    assert all(outcome.error is None for outcome in fan_out(NODES, work, limit=3, seconds=5))
    assert peak == 3


def test_fan_out_records_an_exception_only_in_the_outcome_of_its_node() -> None:
    unreachable = Unreachable("pve02", "pve02 cannot be reached", reason=UnreachableReason.TIMEOUT)

    def work(node: Node) -> int:
        if node.name == "pve02":
            raise unreachable
        if node.name == "pve03":
            raise NotUnderstood("what is this", hint="look at it")
        if node.name == "pve04":
            raise ValueError("x")
        return 1

    outcomes = {outcome.node: outcome for outcome in fan_out(NODES, work, limit=2, seconds=5)}
    assert outcomes["pve01"].value == 1
    assert outcomes["pve02"].error is unreachable
    unparsable, bug = outcomes["pve03"].error, outcomes["pve04"].error
    assert isinstance(unparsable, NodeError)
    assert (unparsable.message, unparsable.hint, unparsable.exit_code) == (
        "what is this",
        "look at it",
        ExitCode.NOT_UNDERSTOOD,
    )
    assert isinstance(bug, ProcessingFailure)
    assert bug.exit_code is ExitCode.BUG
    assert "ValueError: x" in bug.message
    assert isinstance(bug.__cause__, ValueError)


def test_fan_out_times_out_a_stuck_node_and_gives_its_slot_to_the_next() -> None:
    release = threading.Event()

    def work(node: Node) -> int:
        if node.name == "pve01":
            release.wait(30)
        return 1

    start = time.monotonic()
    try:
        stuck, *others = fan_out(NODES, work, limit=1, seconds=0.3)
    finally:
        release.set()
    assert isinstance(stuck.error, TimedOut)
    assert (stuck.value, stuck.error.seconds) == (None, 0.3)
    assert [outcome.value for outcome in others] == [1] * 5
    assert time.monotonic() - start < 3


def test_stuck_fan_out_worker_does_not_prevent_the_process_from_exiting() -> None:
    program = (
        "import threading\n"
        "from pvefleet.transport.fanout import fan_out\n"
        "from pvefleet.transport.local import LocalNode\n"
        "print(fan_out([LocalNode('x')], lambda n: threading.Event().wait(), limit=1, seconds=0.2)[0].error)\n"
    )
    root = Path(__file__).parents[2]
    process = subprocess.run([sys.executable, "-c", program], cwd=root, capture_output=True, text=True, timeout=20)
    assert (process.returncode, process.stderr) == (0, "")
    assert "timed out after" in process.stdout


def test_fan_out_over_no_nodes_returns_no_outcomes() -> None:
    assert fan_out([], lambda _node: 1, limit=1, seconds=1) == ()


def test_fan_out_with_a_limit_of_zero_raises_a_value_error() -> None:
    with pytest.raises(ValueError, match="at least 1"):
        fan_out(NODES, lambda _node: 1, limit=0, seconds=1)


def test_waiting_for_a_background_call_returns_its_result_or_raises_its_exception() -> None:
    release = threading.Event()
    wait_for_result = start_in_background(lambda: release.wait(5))
    release.set()

    assert wait_for_result() is True
    with pytest.raises(ZeroDivisionError):
        start_in_background(lambda: 1 / 0)()
