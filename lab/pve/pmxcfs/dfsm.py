"""The distributed state machine that replicates the tree.

Every node applies the same operations in the same order, and the nodes resynchronize after each membership change. All
I/O goes through `Hooks`. The transport must deliver messages and membership changes to all nodes in the same order
(CPG's agreed order).

To synchronize, the lowest member sends `start`, and each member replies with `state`, the digests of its entries. The
member with the highest version (then the latest change) becomes the leader. It sends the entries that others lack,
followed by `complete`. Operations that arrive in the meantime are queued, even across further membership changes.

A node without quorum skips operations that quorate nodes may have applied. When it regains quorum, it sends `again` to
request another synchronization.
"""

from __future__ import annotations

import errno
import threading
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from . import messages
from .memdb import ROOT, Entry, Memdb
from .messages import CHUNK, Member
from .operations import Operation


@dataclass(slots=True)
class Pending:
    """A submitted operation. `result` is valid once `done` is set."""

    done: threading.Event = field(default_factory=threading.Event)
    result: int = -errno.EBUSY

    def settle(self, result: int) -> None:
        """Set the result and wake the waiting thread."""
        self.result = result
        self.done.set()


@dataclass(frozen=True, slots=True)
class Hooks:
    """The callbacks through which the state machine reaches the rest of the daemon.

    Attributes:
        send: multicasts a message to the group, including this node.
        log: writes a message to the system journal.
        is_quorate: returns corosync's current quorum state.
        applied: receives each successful operation, its result and, if this node submitted it, its `Pending`.
        synced: is called after a synchronization, with whether the local tree changed.
        lock_expired: returns whether a lock has expired according to this node's clock.
    """

    send: Callable[[bytes], None]
    log: Callable[[str], None]
    is_quorate: Callable[[], bool]
    applied: Callable[[Operation, int, Pending | None], None]
    synced: Callable[[bool], None]
    lock_expired: Callable[[str], bool]


@dataclass(frozen=True, slots=True)
class State:
    """A member's tree: its version, the time and writer of the last change, and the digest of every entry."""

    version: int
    mtime: int
    writer: int
    index: dict[int, str]


class Dfsm:
    """The state machine of one node. Only the dispatch thread may call methods other than `submit`."""

    def __init__(self, memdb: Memdb, hooks: Hooks) -> None:
        self.memdb = memdb
        self.lock = threading.RLock()
        self.synced = False
        self.members: tuple[Member, ...] = ()
        self.me: Member = (0, 0)
        self._hooks = hooks
        self._epoch: list[int] = []
        self._counter = 0
        self._states: dict[Member, State] = {}
        self._updates: dict[int, Entry] = {}
        self._queue: list[tuple[Member, dict[str, Any], bytes]] = []
        self._pending: dict[int, Pending] = {}
        self._number = 0
        self._skipped_operations = False

    def submit(self, operation: Operation) -> Pending:
        """Multicast an operation. It takes effect when the group delivers it."""
        pending = Pending()
        with self.lock:
            self._number += 1
            number = self._number
            self._pending[number] = pending
        try:
            self._hooks.send(operation.encode(number))
        except OSError as error:
            self._settle(number, -(error.errno or errno.EBUSY))
        return pending

    def joined(self, me: Member) -> None:
        """Record that this node joined the group as *me*. A membership change follows."""
        self.me, self.synced, self.members = me, False, ()

    def lost(self) -> None:
        """Handle the loss of the transport by failing all pending operations with EBUSY."""
        self.synced, self.members, self._epoch, self._queue = False, (), [], []
        for number in list(self._pending):
            self._settle(number, -errno.EBUSY)

    def confchg(self, members: tuple[Member, ...]) -> None:
        """Handle a membership change by starting a new synchronization."""
        newcomers = set(members) - set(self.members)
        self.members, self.synced = members, False
        self._epoch, self._states, self._updates = [], {}, {}
        self._skipped_operations = False
        self._keep_queue(all_members_have_queue=not newcomers)
        self._hooks.log(f"members: {', '.join(f'{node}/{pid}' for node, pid in members)}")
        self._hooks.log("starting data syncronisation")
        self._start()

    def has_quorum(self) -> None:
        """Handle gaining quorum: request a synchronization if operations were skipped without it.

        Nodes learn about quorum at different times. At boot, a node may join the group before it can query quorum.
        """
        if self._skipped_operations and self.members:
            self._skipped_operations = False
            self._send("again")

    def _start(self) -> None:
        """Start a synchronization if this node is the lowest member."""
        if self.me == min(self.members, default=None):
            self._counter += 1
            self._send("start", epoch=[*self.me, self._counter])

    def _keep_queue(self, *, all_members_have_queue: bool) -> None:
        """Keep the queued operations if all members have them. Otherwise, drop them and resend this node's own."""
        waiting = [message for message in self._queue if message[0] in self.members]
        self._queue = waiting if all_members_have_queue else []
        if not all_members_have_queue:
            for sender, fields, payload in waiting:
                if sender == self.me:
                    self._hooks.send(messages.encode(payload=payload, **fields))

    def _send(self, kind: str, payload: bytes = b"", **fields: Any) -> None:
        self._hooks.send(messages.encode(kind, payload, **fields))

    def _settle(self, number: int, result: int) -> None:
        with self.lock:
            pending = self._pending.pop(number, None)
        if pending is not None:
            pending.settle(result)

    def deliver(self, sender: Member, data: bytes) -> None:
        """Handle a message from the group, which may come from this node."""
        fields, payload = messages.decode(data)
        if fields["kind"] == "op":
            if self.synced:
                self._apply(sender, fields, payload)
            else:
                self._queue.append((sender, fields, payload))
            return
        if fields["kind"] == "again":
            self._start()
            return
        if fields["kind"] == "start":
            if sender == min(self.members, default=None):
                self._begin(fields["epoch"])
            return
        if fields["epoch"] != self._epoch:
            return
        if fields["kind"] == "state":
            index = {int(inode): digest for inode, digest in fields["index"].items()}
            self._states[sender] = State(fields["version"], fields["mtime"], fields["writer"], index)
            if set(self._states) >= set(self.members):
                self._hooks.log("received all states")
                self._on_all_states()
        elif fields["kind"] == "update":
            self._update(fields, payload)
        elif fields["kind"] == "complete":
            self._complete(fields)

    def _begin(self, epoch: list[int]) -> None:
        self.synced = False
        self._epoch, self._states, self._updates = epoch, {}, {}
        self._hooks.log(f"received sync request (epoch {epoch[0]}/{epoch[1]}/{epoch[2]:08X})")
        root = self.memdb.root
        index = self.memdb.index()
        self._send("state", epoch=epoch, version=root.version, mtime=root.mtime, writer=root.writer, index=index)

    @property
    def _leader(self) -> Member:
        """The member with the highest version, then latest change, then lowest ID. As in the real pmxcfs, quorum is
        ignored.
        """
        return max(
            self._states, key=lambda member: (self._states[member].version, self._states[member].mtime, -member[0])
        )

    def _on_all_states(self) -> None:
        leader, leader_state = self._leader, self._states[self._leader]
        self._hooks.log(f"leader is {leader[0]}/{leader[1]}")
        behind = [state for state in self._states.values() if state != leader_state]
        synced_members = [member for member, state in sorted(self._states.items()) if state == leader_state]
        self._hooks.log(f"synced members: {', '.join(f'{node}/{pid}' for node, pid in synced_members)}")
        if not behind:
            self._become_synced(changed=False)
            return
        if leader == self.me:
            self._hooks.log("start sending inode updates")
            missing = [
                inode
                for inode, digest in leader_state.index.items()
                if any(s.index.get(inode) != digest for s in behind)
            ]
            for inode in missing:
                self._send_entry(inode)
            self._hooks.log(f"sent all ({len(missing)}) updates")
            root = self.memdb.root
            self._send("complete", epoch=self._epoch, version=root.version, mtime=root.mtime, writer=root.writer)
        elif self._states[self.me] != leader_state:
            self._hooks.log("waiting for updates from leader")

    def _send_entry(self, inode: int) -> None:
        entry = self.memdb.entry(inode)
        assert entry is not None, "the index was made from the same tree"
        head = {
            "inode": entry.inode,
            "parent": entry.parent,
            "version": entry.version,
            "writer": entry.writer,
            "mtime": entry.mtime,
            "is_dir": entry.is_dir,
            "name": entry.name,
        }
        for offset in range(0, max(len(entry.data), 1), CHUNK):
            self._send("update", entry.data[offset : offset + CHUNK], epoch=self._epoch, entry=head)

    def _update(self, fields: dict[str, Any], payload: bytes) -> None:
        """Append a chunk to an entry. The chunks arrive in order."""
        inode = fields["entry"]["inode"]
        known = self._updates.get(inode)
        self._updates[inode] = Entry(**fields["entry"], data=(known.data if known else b"") + payload)

    def _complete(self, fields: dict[str, Any]) -> None:
        leader_state, own_state = self._states[self._leader], self._states[self.me]
        if own_state == leader_state:
            self._become_synced(changed=False)
            return
        entries = [Entry(ROOT, ROOT, fields["version"], fields["writer"], fields["mtime"], True, "")]
        for inode in leader_state.index:
            entry = self._updates.get(inode) or self.memdb.entry(inode)
            if entry is None:
                self._hooks.log(f"inode {inode} is missing in the updates")
                return
            entries.append(entry)
        with self.lock:
            self.memdb.replace_all(entries)
        self._hooks.log(f"update complete - trying to commit (got {len(self._updates)} inode updates)")
        self._become_synced(changed=True)

    def _become_synced(self, *, changed: bool) -> None:
        self.synced = True
        self._epoch, self._states, self._updates = [], {}, {}
        self._hooks.log("all data is up to date")
        self._hooks.synced(changed)
        queue, self._queue = self._queue, []
        if queue:
            self._hooks.log(f"dfsm_deliver_queue: queue length {len(queue)}")
        for sender, fields, payload in queue:
            self._apply(sender, fields, payload)

    def _apply(self, sender: Member, fields: dict[str, Any], payload: bytes) -> None:
        operation = Operation.decode(fields, payload)
        own = sender == self.me
        if not self._hooks.is_quorate():
            # Quorum was lost while the operation was in flight. On a real node, the writer gets EPERM, not EACCES.
            self._skipped_operations = True
            if own:
                self._settle(fields["id"], -errno.EPERM)
            return
        if operation.name == "unlock-request":
            if own:
                self._settle(fields["id"], 0)
            if self.me == min(self.members):
                self._expire(operation)
            return
        with self.lock:
            result = operation.apply(self.memdb, sender[0])
            pending = self._pending.pop(fields["id"], None) if own else None
        if result < 0:
            if pending is not None:
                pending.settle(result)
            return
        if pending is not None:
            pending.result = result
        self._hooks.applied(operation, result, pending)

    def _expire(self, operation: Operation) -> None:
        entry = self.memdb.lookup(operation.path)
        if entry is not None and self._hooks.lock_expired(operation.path):
            self.submit(Operation("unlock", operation.path, operation.mtime, target=entry.digest))
