"""Follow the transfers that a step waits for, so that the step times out only on a stall. No I/O and no clock."""

from __future__ import annotations

import shlex
from collections.abc import Hashable
from dataclasses import dataclass, field

from pvefleet.core.formatting import duration, listed
from pvefleet.facts.guests.transfers import TRANSFERS, Transfer, TransferKind
from pvefleet.model.cluster import Cluster

STALL_SECONDS = 1800.0
"""The usual timeout of a step that follows transfers. It allows for silent phases, such as allocating a disk."""
_MAX_ATTEMPTS = 3
"""Further transfers of one guest are no progress, because HA and the replication scheduler repeat theirs forever."""


@dataclass(frozen=True, slots=True)
class Transfers:
    """The transfers of one *kind* that a step waits for: on *node* or any node, and of *vmids* or any guest.

    While none of them runs, the step is taken to be queued behind the transfers of other guests.
    """

    kind: TransferKind
    node: str = ""
    vmids: tuple[int, ...] = ()

    def may_be_running(self, cluster: Cluster) -> bool:
        """Check whether any node runs a transfer of this kind, or could not be asked."""
        read = (node[TRANSFERS].or_none for node in cluster.nodes)
        return any(found is None or any(transfer.kind is self.kind for transfer in found) for found in read)


def migrations_from(node: str, *vmids: int) -> Transfers:
    """Return the migrations of these guests, or of all guests, off *node*."""
    return Transfers(TransferKind.MIGRATION, node, vmids)


ALL_MIGRATIONS = Transfers(TransferKind.MIGRATION)


@dataclass
class TransferWatch:
    """The state of the *awaited* transfers during one wait."""

    awaited: Transfers
    _positions: dict[tuple[str, int], dict[str, Hashable]] = field(default_factory=dict)
    _running: list[tuple[str, Transfer]] = field(default_factory=list)
    _is_unread: bool = False

    def update(self, cluster: Cluster) -> bool:
        """Record a poll, and return whether it shows progress."""
        awaited = self.awaited
        nodes = [awaited.node] if awaited.node else [node.name for node in cluster.responding_nodes]
        read = {node: cluster.node(node)[TRANSFERS].or_none for node in nodes}
        running = [(node, found) for node in nodes for found in read[node] or () if found.kind is awaited.kind]
        self._running = [(node, found) for node, found in running if found.vmid in awaited.vmids] or running
        self._is_unread = None in read.values()
        has_advanced = False
        for node, transfer in self._running:
            attempts = self._positions.setdefault((node, transfer.vmid), {})
            if transfer.attempt in attempts or len(attempts) < _MAX_ATTEMPTS:
                has_advanced |= attempts.get(transfer.attempt) != transfer.position
                attempts[transfer.attempt] = transfer.position
        return has_advanced

    def describe(self, why: str) -> str:
        """Return the progress line of a step whose unmet condition is *why*."""
        vmids = self.awaited.vmids
        texts = {found.vmid: found.progress.text for _, found in self._running if found.progress}
        if len(vmids) == 1:
            return texts.get(vmids[0], why)
        return "; ".join((why, *(f"guest {vmid}: {text}" for vmid, text in texts.items())))

    def explain_loss(self, why: str) -> str:
        """Return *why* a step has lost a node, and what it has left running on another node."""
        for node, transfer in self._running:
            if not self.awaited.vmids or transfer.vmid in self.awaited.vmids:
                running = f"the {transfer.kind} of guest {transfer.vmid} was left running"
                return f"{why}; {running}. {_stall_advice(node, transfer)}"
        return why

    def explain_timeout(self, why: str, seconds: float) -> str:
        """Return why a step has stopped waiting after *seconds* without visible progress."""
        kind = self.awaited.kind
        if not self._running:
            unknown = f"; the progress of the {kind} could not be read, and it may still be running"
            return why + unknown if self._is_unread else why
        node, transfer = self._running[0]
        guests = listed([found.vmid for _, found in self._running])
        return (
            f"{why}; the {kind} of guest {guests} has made no progress for {duration(seconds)}, and was left running. "
            f"Check the storage and the network. {_stall_advice(node, transfer)}"
        )


def _stall_advice(node: str, transfer: Transfer) -> str:
    if transfer.kind in (TransferKind.ROLLBACK, TransferKind.DELETION):
        return f"Do not cancel the {transfer.kind}, because that leaves the disks partly changed; wait until it ends"
    cancel = f"To cancel the {transfer.kind} of guest {transfer.vmid}, run on {node}:"
    # A native task has its own session, and would outlive the script that has started it.
    if transfer.task_path:
        return f"{cancel} pvesh delete {shlex.quote(transfer.task_path)}"
    if transfer.kind is TransferKind.RESTORE:
        return f"{cancel} kill -- -{transfer.pid}"
    return f"To list the job's processes, run on {node}: ps -f --ppid {transfer.pid}"
