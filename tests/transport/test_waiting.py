"""Tests for tracking which nodes have responded and which are awaited, also with several waiting threads."""

from __future__ import annotations

import pytest

from pvefleet.core.errors import Unreachable, UnreachableReason
from pvefleet.core.node import Node, Outcome
from pvefleet.transport.waiting import WaitSnapshot, WaitTracker
from tests.support.fleets import fleet_of
from tests.support.in_memory.world import World
from tests.support.waiting import wait_until

pytestmark = pytest.mark.clocked

ALL = ("pve01", "pve02", "pve03", "pve04")


def success_on(node: str) -> Outcome[int]:
    return Outcome(node, 1, None, 0.1)


def test_wait_tracker_lists_a_busy_node_as_awaited_but_not_a_failed_node() -> None:
    fleet = fleet_of(World(4))

    def work(node: Node) -> WaitSnapshot:
        if node.name == "pve02":
            raise Unreachable("pve02", "it is off", reason=UnreachableReason.TIMEOUT)
        if node.name == "pve03":
            wait_until(lambda: fleet.waits.now().awaited == ("pve03",))
        return fleet.waits.now()

    snapshot = fleet.fan_out(work, nodes=fleet.nodes, seconds=10)[2].value

    assert snapshot == WaitSnapshot(ALL, answered=("pve01", "pve04"), awaited=("pve03",))
    assert fleet.waits.now() == WaitSnapshot(ALL, answered=("pve01", "pve03", "pve04"))


def test_node_stays_awaited_until_every_waiter_has_received_its_outcome() -> None:
    waits = WaitTracker(ALL[:2])
    assert waits.now() == WaitSnapshot(ALL[:2], awaited=ALL[:2])

    with waits.waiting_for(ALL) as notify_first, waits.waiting_for(["pve02"]) as notify_second:
        notify_first(success_on("pve02"))
        assert waits.now().awaited == ALL
        notify_second(success_on("pve02"))
        assert waits.now() == WaitSnapshot(ALL, answered=("pve02",), awaited=("pve01", "pve03", "pve04"))
    # The wait has ended without the other outcomes, as after an interrupt or when the caller no longer needs them.
    assert waits.now() == WaitSnapshot(ALL, answered=("pve02",))


def test_node_is_listed_as_probed_until_its_last_probe_ends() -> None:
    waits = WaitTracker()
    with waits.probing(["pve02"]):
        with waits.probing(["pve02", "pve03"]):
            assert waits.now().probed == ("pve02", "pve03")
        assert waits.now().probed == ("pve02",)
    assert waits.now() == WaitSnapshot()
