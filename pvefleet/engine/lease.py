"""The lease, which allows one run at a time to change a cluster. It is taken on all reachable nodes, or on none.

The first node by name is locked before the others. If two runs compete, one fails there and the other gets every node.
An optional node that cannot write is left out, but only after it has confirmed that no other run holds its lease.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from math import inf

from pvefleet.core.advice import pvefleet_step
from pvefleet.core.errors import NodeError, NodeUnfit, NotNow
from pvefleet.core.findings.storage import DISK_FULL, ROOT_READ_ONLY
from pvefleet.core.fingerprint import UNKNOWN_FINGERPRINT, ClusterFingerprint, ClusterMatch, compare_with_cluster
from pvefleet.core.node import CommandResult, Node, Outcome
from pvefleet.core.remote_files import run_script
from pvefleet.core.task_call import TaskCall
from pvefleet.engine import guard
from pvefleet.engine.guard import GuardStatus
from pvefleet.engine.journal_copies import read_lease
from pvefleet.engine.run_context import OnNodes

NO_CLUSTER_LOCK = "no node is quorate, so this run took no lock in /etc/pve; only per-node leases block other changes"
_TIMEOUT = 10.0
LOCK_TIMEOUT = 20
"""Seconds to wait for a command that is still running on a node before the lease is refused."""
REQUEST_TIMEOUT = LOCK_TIMEOUT + 2 * _TIMEOUT


@dataclass(frozen=True, slots=True)
class Lease:
    """The right of one attempt (epoch) at a run to change a cluster. Nodes reject commands from older attempts."""

    run: str
    epoch: int
    owner: str
    cluster: ClusterFingerprint = UNKNOWN_FINGERPRINT

    def arguments(self, wait: int = LOCK_TIMEOUT) -> tuple[str, str, str]:
        """Return the first three arguments of every guarded script."""
        return self.run, str(self.epoch), str(wait)


@dataclass(frozen=True, slots=True)
class AcquiredLease:
    """The result of taking a lease. No other lease was held or released in the preceding *idle_seconds* seconds.

    *left_out* names the optional nodes that could not store the lease.
    """

    notes: tuple[str, ...]
    idle_seconds: float
    has_alerts: bool = False
    left_out: tuple[str, ...] = ()


class LeaseHeld(NotNow):
    """Another run of this cluster holds the lease or the lock in /etc/pve."""

    def __init__(self, node: str, run: str, owner: str) -> None:
        super().__init__(
            f"another change has locked the cluster: run {run}{f' of {owner}' if owner else ''} (reported by {node})",
            hint=pvefleet_step("show whether that run is still active, and how to go on", TaskCall("run.show", run)),
        )
        self.run, self.reported_by = run, node


def take(
    lease: Lease, nodes: Sequence[Node], on_nodes: OnNodes, *, quorate: Sequence[str], optional: Collection[str] = ()
) -> AcquiredLease:
    """Take the lease on *nodes*, and the lock in /etc/pve through the first *quorate* holder. Raise Refused if not.

    A node in *optional* is left out if its disk is full or read-only. No earlier epoch can act there afterwards.
    """
    waiting = sorted(nodes, key=lambda node: node.name)
    attempted: list[Node] = []
    holders: list[Node] = []
    left_out: dict[str, str] = {}
    idle_seconds, has_alerts = inf, False

    def ask(node: Node) -> CommandResult:
        # Usually the first node can take the lock in /etc/pve in the same command.
        return request(lease, node, cluster_lock=not holders and node.name in quorate)

    try:
        while waiting:
            group, waiting = (waiting, []) if holders else (waiting[:1], waiting[1:])
            attempted += group
            outcomes = on_nodes(ask, group, REQUEST_TIMEOUT)
            # A release would take the lease and the lock from another process that has resumed the same run.
            taken_over = {answer.node for answer in outcomes if answer.value and answer.value.exit == GuardStatus.STALE}
            attempted = [node for node in attempted if node.name not in taken_over]
            for node, outcome in zip(group, outcomes, strict=True):
                result = outcome.value
                if result is not None and result.exit == GuardStatus.DISK and node.name in optional:
                    left_out[node.name] = _last_line(result)
                    continue
                idle_seconds = min(idle_seconds, _idle_seconds(lease, node, outcome))
                has_alerts |= result is not None and guard.has_alerts(result.text)
                holders.append(node)
        locker = next((node for node in holders if node.name in quorate), None)
        if locker is not None and locker is not holders[0]:
            _take_cluster_lock(lease, locker)
    except BaseException:
        release(lease, attempted, on_nodes)
        raise
    notes = [f"{name} was left out of this run: {why}" for name, why in left_out.items()]
    return AcquiredLease((*notes, *([] if locker else [NO_CLUSTER_LOCK])), idle_seconds, has_alerts, tuple(left_out))


def request(lease: Lease, node: Node, *, cluster_lock: bool) -> CommandResult:
    """Ask one node for the lease, and with *cluster_lock* for the lock in /etc/pve. The exit status is the answer."""
    arguments = (*lease.arguments(), lease.owner, lease.cluster.text if lease.cluster.known else "")
    return run_script(node, guard.take_lease_script(cluster_lock=cluster_lock), *arguments, timeout=REQUEST_TIMEOUT)


def _idle_seconds(lease: Lease, node: Node, outcome: Outcome[CommandResult]) -> float:
    """Return the seconds for which the node had no lease before. Raise Refused if the lease was not taken."""
    result = outcome.value
    if result is None:
        error = outcome.error
        why = error.message if error else f"{node.name} did not respond in time"
        raise NodeUnfit(
            node.name, f"cannot acquire the run lease on {node.name}: {why}", hint=error.advice if error else ()
        )
    if result.exit == GuardStatus.HELD:
        held = read_lease(node.name, result.text)
        judgement = compare_with_cluster(held.cluster, {node.name: lease.cluster}, [node.name])
        if judgement.match is ClusterMatch.ANOTHER:
            raise _foreign_lease_error(node, held.run, held.owner, judgement.reason)
        raise _held_error(node, held.run, held.owner)
    if result.exit == GuardStatus.DISK:
        raise unwritable_error(node.name, "cannot acquire the run lease", result)
    if result.exit != GuardStatus.OK:
        raise NodeUnfit(node.name, f"cannot acquire the run lease on {node.name}: {_last_line(result)}")
    return guard.lease_idle_seconds(result.text)


def unwritable_error(node: str, failure: str, result: CommandResult) -> NodeUnfit:
    """Return the error for a guarded script that could not write. *failure* is the first clause of its message."""
    kind = ROOT_READ_ONLY if guard.reports_read_only(result.text) else DISK_FULL
    finding = kind.finding(node, f"{failure} on {node}: {_last_line(result)}")
    return NodeUnfit(node, finding.message, hint=finding.advice)


def _take_cluster_lock(lease: Lease, node: Node) -> None:
    failure = f"cannot acquire the cluster-wide lock in /etc/pve on {node.name}"
    try:
        result = run_script(node, guard.TAKE_CLUSTER_LOCK, *lease.arguments(), timeout=REQUEST_TIMEOUT)
    except NodeError as error:
        raise NodeUnfit(node.name, f"{failure}: {error.message}", hint=error.advice) from error
    if result.exit == GuardStatus.HELD:
        raise _held_error(node, result.text.strip(), "")
    if result.exit != GuardStatus.OK:
        raise NodeUnfit(node.name, f"{failure}: {_last_line(result)}")


def _held_error(node: Node, run: str, owner: str) -> NotNow:
    if not run:
        return NotNow(f"another change is locking the cluster right now (reported by {node.name})", hint="try again")
    return LeaseHeld(node.name, run, owner)


def _foreign_lease_error(node: Node, run: str, owner: str, reason: str) -> NodeUnfit:
    return NodeUnfit(
        node.name,
        f"{node.name} holds the lease of run {run}{f' of {owner}' if owner else ''}, which is from another cluster: "
        f"{reason}",
        hint=pvefleet_step("release the lease (this changes nothing else)", TaskCall("run.clean --run", run)),
    )


def release(lease: Lease, nodes: Sequence[Node], on_nodes: OnNodes) -> tuple[str, ...]:
    """Release the lease on *nodes*, and return the nodes where that failed. ``run.clean`` can release it later."""
    timeout = LOCK_TIMEOUT + _TIMEOUT
    outcomes = on_nodes(
        lambda node: run_script(node, guard.RELEASE, *lease.arguments(), timeout=timeout), nodes, timeout
    )
    return tuple(outcome.node for outcome in outcomes if outcome.value is None or outcome.value.exit != GuardStatus.OK)


def _last_line(result: CommandResult) -> str:
    return (result.text.strip() or result.error_text.strip() or f"exit status {result.exit}").splitlines()[-1]
