"""Test the distributed state machine (DFSM) of the emulated pmxcfs.

The nodes converge on one file tree after any sequence of partitions and merges. Only quorum decides whether a node may
write.
"""

from __future__ import annotations

import errno
from collections import deque
from collections.abc import Callable

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lab.pve.pmxcfs.dfsm import Dfsm, Hooks, Pending
from lab.pve.pmxcfs.memdb import Memdb
from lab.pve.pmxcfs.messages import CHUNK
from lab.pve.pmxcfs.operations import Operation

NODES = (1, 2, 3)


class Bus:
    """A simulated corosync process group (CPG): a partition sees messages and membership changes in one order."""

    def __init__(self, *, votes: Callable[[int], bool] = lambda members: members * 2 > len(NODES)) -> None:
        self._votes = votes
        self.logs: dict[int, list[str]] = {node: [] for node in NODES}
        self.parts: list[tuple[int, ...]] = []
        self.queues: dict[tuple[int, ...], deque[tuple[int, bytes]]] = {}
        self.saved: dict[int, int] = dict.fromkeys(NODES, 0)
        self.unaware: set[int] = set()
        """The nodes that have not yet been notified that they have quorum."""
        self.nodes = {node: Dfsm(Memdb(), self._hooks(node)) for node in NODES}
        for node, dfsm in self.nodes.items():
            dfsm.joined((node, 1000 + node))

    def _hooks(self, node: int) -> Hooks:
        def applied(operation: Operation, result: int, pending: Pending | None) -> None:
            self.saved[node] += 1
            if pending is not None:
                pending.settle(result)

        return Hooks(
            send=lambda data: self.queues[self.part(node)].append((node, data)),
            log=self.logs[node].append,
            is_quorate=lambda: node not in self.unaware and self._votes(len(self.part(node))),
            applied=applied,
            synced=lambda changed: None,
            lock_expired=lambda path: self.nodes[node].memdb.lock_expired(path, 10_000.0),
        )

    def part(self, node: int) -> tuple[int, ...]:
        return next(part for part in self.parts if node in part)

    def split(self, *parts: tuple[int, ...], lost_in: tuple[int, ...] = ()) -> None:
        """Change the membership to the partitions *parts*.

        Messages in flight still reach the nodes that stay together, except in a changed partition that contains a node
        of `lost_in`. Messages that the nodes send meanwhile are delivered in the new membership.
        """
        for old, queue in self.queues.items():
            in_flight, self.queues[old] = list(queue), deque()
            for part in parts:
                for sender, data in () if part != old and set(part) & set(lost_in) else in_flight:
                    for node in set(part) & set(old):
                        self.nodes[node].deliver((sender, 1000 + sender), data)
        late = [message for queue in self.queues.values() for message in queue]
        self.parts = list(parts)
        self.queues = {part: deque(message for message in late if message[0] in part) for part in parts}
        for part in parts:
            for node in part:
                known = [member for member in part if (member, 1000 + member) in self.nodes[node].members]
                # Departures are reported in a single change, and arrivals one node at a time.
                views = [known] if set(known) != {member for member, _ in self.nodes[node].members} else []
                views += [known + new for new in _growing([member for member in part if member not in known])]
                for view in views:
                    self.nodes[node].confchg(tuple(sorted((member, 1000 + member) for member in view)))

    def announce_quorum(self) -> None:
        """Notify every quorate node that it has quorum, as corosync does."""
        self.unaware.clear()
        for part in self.parts:
            for node in part if self._votes(len(part)) else ():
                self.nodes[node].has_quorum()

    def run(self, steps: int = 10_000) -> None:
        for _ in range(steps):
            part = next((part for part in self.parts if self.queues[part]), None)
            if part is None:
                return
            sender, data = self.queues[part].popleft()
            for node in part:
                self.nodes[node].deliver((sender, 1000 + sender), data)
        assert steps < 10_000, "the message queues never became empty"

    def write(self, node: int, path: str, text: bytes) -> Pending:
        self.nodes[node].submit(Operation("create", path, 1))
        return self.nodes[node].submit(Operation("write", path, 1, data=text, truncate=True))

    def text(self, node: int, path: str) -> bytes | None:
        entry = self.nodes[node].memdb.lookup(path)
        return entry.data if entry else None


def _growing(members: list[int]) -> list[list[int]]:
    return [members[: count + 1] for count in range(len(members))]


def make_synced_bus() -> Bus:
    bus = Bus()
    bus.split(NODES)
    bus.run()
    return bus


def test_dfsm_write_is_applied_on_every_node_when_it_completes() -> None:
    bus = make_synced_bus()
    pending = bus.write(2, "f", b"text")
    assert not pending.done.is_set()
    bus.run()
    assert pending.done.is_set()
    assert pending.result == 4
    assert [bus.text(node, "f") for node in NODES] == [b"text"] * 3


def test_dfsm_grants_a_lock_to_only_the_first_of_two_competing_nodes() -> None:
    bus = make_synced_bus()
    bus.nodes[1].submit(Operation("mkdir", "priv", 1))
    bus.nodes[1].submit(Operation("mkdir", "priv/lock", 1))
    first, second = (bus.nodes[node].submit(Operation("mkdir", "priv/lock/x", 1)) for node in (3, 1))
    bus.run()
    assert (first.result, second.result) == (0, -errno.EEXIST)


def test_dfsm_isolated_node_keeps_its_old_data_and_catches_up_after_rejoining() -> None:
    bus = make_synced_bus()
    bus.write(1, "f", b"before")
    bus.run()
    bus.split((1, 2), (3,))
    bus.run()
    bus.write(1, "f", b"after")
    bus.run()
    assert bus.text(3, "f") == b"before"
    bus.split(NODES)
    bus.run()
    assert bus.text(3, "f") == b"after"
    assert "waiting for updates from leader" in bus.logs[3]


def test_dfsm_write_fails_with_eperm_after_the_node_loses_quorum() -> None:
    bus = make_synced_bus()
    pending = bus.write(3, "f", b"x")
    bus.queues[NODES].clear()
    bus.split((1, 2), (3,))
    late = bus.write(3, "f", b"x")
    bus.run()
    assert late.result == -errno.EPERM
    assert bus.text(3, "f") is None
    assert not pending.done.is_set()


@pytest.mark.parametrize("late", NODES)
def test_dfsm_node_that_is_notified_of_quorum_late_misses_no_writes(late: int) -> None:
    bus = make_synced_bus()
    bus.unaware.add(late)
    bus.write(2, "f", b"x")
    bus.run()
    assert bus.text(late, "f") is None

    bus.announce_quorum()
    bus.write(1, "g", b"meanwhile")
    bus.run()

    assert [(bus.text(node, "f"), bus.text(node, "g")) for node in NODES] == [(b"x", b"meanwhile")] * 3


def test_dfsm_write_submitted_during_synchronisation_is_applied_afterwards() -> None:
    bus = Bus()
    bus.split(NODES)
    pending = bus.write(2, "f", b"early")
    bus.run()
    assert pending.result == 5
    assert bus.text(1, "f") == b"early"


@pytest.mark.parametrize(
    ("before", "after"), [((NODES,), ((1, 2), (3,))), (((1, 2), (3,)), (NODES,))], ids=["left", "joined"]
)
def test_dfsm_queued_write_survives_a_second_membership_change(
    before: tuple[tuple[int, ...], ...], after: tuple[tuple[int, ...], ...]
) -> None:
    bus = Bus()
    bus.split(*before)
    bus.run(3)
    pending = bus.write(2, "f", b"early")
    bus.split(*after)
    bus.run()
    assert pending.result == 5
    assert bus.text(1, "f") == bus.text(2, "f") == b"early"


def test_dfsm_merge_keeps_the_highest_version_even_if_it_is_the_minoritys() -> None:
    bus = Bus(votes=lambda _members: True)
    bus.split(NODES)
    bus.run()
    bus.split((1, 2), (3,))
    bus.run()
    bus.write(1, "majority", b"x")
    bus.write(3, "minority", b"x")
    bus.run()
    bus.nodes[3].submit(Operation("mtime", "minority", 2))
    bus.run()
    bus.split(NODES)
    bus.run()
    assert [bus.text(node, "majority") for node in NODES] == [None] * 3
    assert [bus.text(node, "minority") for node in NODES] == [b"x"] * 3


def test_dfsm_merge_of_equal_versions_keeps_the_most_recent_change() -> None:
    bus = Bus(votes=lambda _members: True)
    bus.split((1,), (2,), (3,))
    bus.run()
    for node, when in ((1, 10), (2, 30), (3, 20)):
        bus.nodes[node].submit(Operation("create", f"of-{node}", when))
    bus.run()
    bus.split(NODES)
    bus.run()
    assert [bus.nodes[node].memdb.names("") for node in NODES] == [["of-2"]] * 3


def test_dfsm_synchronises_a_file_that_is_larger_than_one_chunk() -> None:
    bus = make_synced_bus()
    bus.split((1, 2), (3,))
    bus.run()
    text = bytes(range(256)) * (CHUNK // 128) + b"tail"
    bus.write(1, "big", text)
    bus.run()
    bus.split(NODES)
    bus.run()
    assert bus.text(3, "big") == text


def test_dfsm_unlock_request_removes_an_expired_lock_on_every_node() -> None:
    bus = make_synced_bus()
    for path in ("priv", "priv/lock", "priv/lock/x"):
        bus.nodes[2].submit(Operation("mkdir", path, 1))
    bus.run()
    request = bus.nodes[3].submit(Operation("unlock-request", "priv/lock/x", 1))
    bus.run()
    assert request.result == 0
    assert [bus.nodes[node].memdb.names("priv/lock") for node in NODES] == [[]] * 3


def test_dfsm_fails_pending_writes_with_ebusy_when_the_transport_is_lost() -> None:
    bus = make_synced_bus()
    pending = bus.write(1, "f", b"x")
    bus.nodes[1].lost()
    assert pending.done.is_set()
    assert pending.result == -errno.EBUSY


SPLITS = st.sampled_from([(NODES,), ((1, 2), (3,)), ((1,), (2, 3)), ((1, 3), (2,)), ((1,), (2,), (3,))])
ACTIONS = st.one_of(
    st.tuples(st.just("write"), st.sampled_from(NODES), st.sampled_from("abc"), st.binary(max_size=4)),
    st.tuples(st.just("delete"), st.sampled_from(NODES), st.sampled_from("abc")),
    st.tuples(st.just("split"), SPLITS, st.sampled_from([(), (1,), (3,)])),
    st.tuples(st.just("run"), st.integers(0, 9)),
    st.tuples(st.just("unaware"), st.sampled_from(NODES)),
    st.tuples(st.just("learn")),
)


@given(st.lists(ACTIONS, max_size=30), st.one_of(st.none(), SPLITS))
def test_dfsm_nodes_in_a_partition_converge_after_any_sequence_of_events(
    actions: list[tuple[object, ...]], last: object
) -> None:
    bus = make_synced_bus()
    for action in actions:
        if action[0] == "write":
            bus.write(action[1], action[2], action[3])  # type: ignore[arg-type]
        elif action[0] == "delete":
            bus.nodes[action[1]].submit(Operation("delete", action[2], 1))  # type: ignore[index, arg-type]
        elif action[0] == "split":
            bus.split(*action[1], lost_in=action[2])  # type: ignore[misc, arg-type]
        elif action[0] == "unaware":
            bus.unaware.add(action[1])  # type: ignore[arg-type]
        elif action[0] == "learn":
            bus.announce_quorum()
        else:
            bus.run(action[1])  # type: ignore[arg-type]
    if last:
        bus.split(*last)  # type: ignore[misc]
    bus.announce_quorum()
    bus.run()
    for part in bus.parts:
        trees = [bus.nodes[node].memdb for node in part]
        assert all(tree.index() == trees[0].index() and tree.root == trees[0].root for tree in trees)
        assert all(bus.nodes[node].synced for node in part)
