"""Who has answered and who is waited for, also where several threads wait at the same time."""

from __future__ import annotations

import pytest

from pvefleet.core.errors import Unreachable, UnreachableReason
from pvefleet.core.node import Node, Outcome
from pvefleet.fleet.waiting import WaitSnapshot, WaitTracker
from tests.support.fleets import fleet_of
from tests.support.waiting import wait_until
from tests.support.world import World

pytestmark = pytest.mark.clocked

ALL = ("pve01", "pve02", "pve03", "pve04")


def came(node: str) -> Outcome[int]:
    return Outcome(node, 1, None, 0.1)


def test_while_a_node_is_busy_it_is_waited_for_and_who_failed_is_not() -> None:
    fleet = fleet_of(World(4))

    def work(node: Node) -> WaitSnapshot:
        if node.name == "pve02":
            raise Unreachable("pve02", "it is off", reason=UnreachableReason.TIMEOUT)
        if node.name == "pve03":
            wait_until(lambda: fleet.waits.now().awaited == ("pve03",))
        return fleet.waits.now()

    seen = fleet.fan_out(work, nodes=fleet.nodes, seconds=10)[2].value

    assert seen == WaitSnapshot(ALL, answered=("pve01", "pve04"), awaited=("pve03",))
    assert fleet.waits.now() == WaitSnapshot(ALL, answered=("pve01", "pve03", "pve04"))


def test_a_node_is_waited_for_until_nobody_waits_for_it() -> None:
    waits = WaitTracker(ALL[:2])
    assert waits.now() == WaitSnapshot(ALL[:2], awaited=ALL[:2])

    with waits.waiting_for(ALL) as one, waits.waiting_for(["pve02"]) as other:
        one(came("pve02"))
        assert waits.now().awaited == ALL
        other(came("pve02"))
        assert waits.now() == WaitSnapshot(ALL, answered=("pve02",), awaited=("pve01", "pve03", "pve04"))
    # An interrupt, or nobody wants to know any more.
    assert waits.now() == WaitSnapshot(ALL, answered=("pve02",))


def test_whoever_may_be_down_is_looked_for_until_the_end() -> None:
    waits = WaitTracker()
    with waits.probing(["pve02"]):
        with waits.probing(["pve02", "pve03"]):
            assert waits.now().probed == ("pve02", "pve03")
        assert waits.now().probed == ("pve02",)
    assert waits.now() == WaitSnapshot()
