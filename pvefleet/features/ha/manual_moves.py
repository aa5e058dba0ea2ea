"""The part of ``ha.what-if`` about running guests that the operator would have to move, because HA does not."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass

from pvefleet.core.advice import pvefleet_step
from pvefleet.core.finding import Finding
from pvefleet.core.findings.ha import GUESTS_WITHOUT_NODE
from pvefleet.core.program import PROGRAM
from pvefleet.core.task_call import TaskCall
from pvefleet.facts.observation import ProblemKind
from pvefleet.features.guests.placement.fit import Doubt
from pvefleet.features.guests.placement.node_fit import can_migrate
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import Guest
from pvefleet.model.ha.rule_conflicts import abbreviate_names


@dataclass(frozen=True, slots=True)
class ManualMove:
    """The *action* with which the operator moves a guest, unless there are *obstacles*."""

    vmid: int
    action: str
    obstacles: tuple[str, ...]
    doubts: tuple[Doubt, ...]

    @property
    def text(self) -> str:
        """The obstacles, or else the action."""
        return "; ".join(self.obstacles) or self.action


ForecastFailover = Callable[[Cluster, str, frozenset[str]], Iterable[ManualMove]]
"""Returns the moves for a lost node, given all nodes that cannot receive guests."""


def manual_moves(
    cluster: Cluster,
    guests: Sequence[Guest],
    lost: frozenset[str],
    drained: frozenset[str],
    forecast_failover: ForecastFailover,
) -> dict[int, ManualMove]:
    """Return the move of each of the *guests* that is on a lost or drained node, by VMID."""
    vmids, remaining = {guest.vmid for guest in guests}, {node.name for node in cluster.quorate_nodes} - lost - drained
    moves = [_migration(cluster, guest, sorted(remaining)) for guest in guests if guest.node in drained - lost]
    for node in lost & {guest.node for guest in guests}:
        moves += forecast_failover(cluster, node, lost | drained)
    if unread := tuple(Doubt(node, "the quorum state") for node in undecided_targets(cluster, lost | drained)):
        moves = [ManualMove(move.vmid, "", (), unread) if move.obstacles else move for move in moves]
    return {move.vmid: move for move in moves if move.vmid in vmids}


def undecided_targets(cluster: Cluster, unavailable: Collection[str]) -> list[str]:
    """Return the nodes that may be able to take a guest, but are not considered because their quorum is unknown."""
    nodes = (node for node in cluster.responding_nodes if node.name not in unavailable)
    return [node.name for node in nodes if node.quorum.kind is ProblemKind.TIMED_OUT]


def blocked_move_findings(blocked: Sequence[Guest], lost: frozenset[str]) -> Iterator[Finding]:
    """Yield a finding for each node that has *blocked* guests."""
    for node in sorted({guest.node for guest in blocked}):
        names = abbreviate_names([guest.sid for guest in blocked if guest.node == node])
        move = "failover" if node in lost else "migration"
        call = TaskCall("runbook.drill --lost", node) if node in lost else TaskCall("node.drain", node, "--plan")
        fix = (pvefleet_step("Show the fix for each guest", call),)
        yield GUESTS_WITHOUT_NODE.finding(node, f"a manual {move} of {names} from {node} would be blocked", fix=fix)


def _migration(cluster: Cluster, guest: Guest, targets: Sequence[str]) -> ManualMove:
    if not targets:
        return ManualMove(guest.vmid, "", ("no other node is available",), ())
    fits = (can_migrate(cluster, guest, node) for node in targets)
    best = min(fits, key=lambda fit: (len(fit.obstacles), len(fit.doubts)))
    obstacles = tuple(obstacle.why for obstacle in best.obstacles)
    return ManualMove(guest.vmid, f"move with {PROGRAM} guest.migrate", obstacles, best.doubts)
