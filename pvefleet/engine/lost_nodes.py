"""Notice that a node has died while a step waits for it, so that the rescue does not wait for a timeout. No I/O.

A node is *down* in a poll if it does not respond and has left the quorate corosync membership. It is *lost* if two
consecutive polls show that. A node that is slow, or unreachable only from here, is still a member.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import dataclass, field

from pvefleet.core.findings.links import LINK_DOWN
from pvefleet.core.findings.node import NODE_DOWN
from pvefleet.core.findings.quorum import COROSYNC_NOT_RUNNING
from pvefleet.engine.lanes import Lane
from pvefleet.engine.state_machine import History
from pvefleet.engine.steps import ActionStep, DecisionStep, Step, commands_of, is_hidden_if_done
from pvefleet.facts.base import QUORUM
from pvefleet.facts.guests.replication import REPLICATION_CONFIG
from pvefleet.facts.guests.transfers import TransferKind
from pvefleet.facts.section import Reads
from pvefleet.model.cluster import Cluster
from pvefleet.model.replicas.jobs import effective_target
from pvefleet.model.runs.open_run import down_nodes

_RECONNECT_SECONDS = 120.0
"""Seconds for which a node may be down while a step restarts its services or changes its corosync links."""


@dataclass
class NodeWatch:
    """Follows the nodes of a run from poll to poll.

    Attributes:
        nodes: the nodes to follow. A node that was down before the run began is not among them.
        taken_down: the nodes that a step has taken down on purpose, and that have not rejoined yet.
        down_since: for each other node that is down in the latest poll, the time of the first such poll.
    """

    nodes: Collection[str] = ()
    taken_down: set[str] = field(default_factory=set)
    down_since: dict[str, float] = field(default_factory=dict)
    _lost: frozenset[str] = frozenset()

    @classmethod
    def for_attempt(
        cls,
        nodes: Collection[str],
        lanes: Iterable[Lane],
        past: History,
        *,
        switched_off: Collection[str],
        reverts: bool = False,
    ) -> NodeWatch:
        """Return the watch for a run whose earlier attempts may have taken nodes down. *reverts*: an undo or abort."""
        if set(nodes) <= set(switched_off):
            # A shutdown of the cluster must continue with the nodes that are left.
            return cls()
        taken_down: set[str] = set()
        for lane in lanes:
            # The intent of the next step may be stored only on the node that it has taken down.
            unfinished = (step for step in lane.steps if step.id not in past.ended and not is_hidden_if_done(step))
            next_step = next(unfinished, None)
            for step in lane.steps:
                if step.id in past.in_progress or step is next_step:
                    taken_down |= _taken_down_by(step, nodes)
                elif step.id in past.acted:
                    taken_down |= _taken_down_by(step, nodes).intersection(switched_off)
        # No step of a revert expects the outage, which may still lie ahead.
        return cls(set(nodes) - taken_down) if reverts else cls(nodes, taken_down)

    @property
    def may_lose_node(self) -> bool:
        """Whether the latest poll is the first in which a node is down."""
        return not self._lost.issuperset(self.down_since)

    def reads(self, cluster: Cluster | None, waiting: Iterable[Step]) -> Reads:
        """Return what a poll must read to judge the nodes that are unresponsive in *cluster*."""
        watched = set(self.nodes) - self.taken_down
        if cluster is None or all(node.responded for node in cluster.nodes if node.name in watched):
            return Reads()
        return Reads().union(*({QUORUM, REPLICATION_CONFIG} if _replicates(step) else {QUORUM} for step in waiting))

    def update(self, cluster: Cluster, now: float, *, acting: Iterable[Step]) -> None:
        """Record a poll. The *acting* steps have run their commands, and wait for the effect."""
        self.taken_down = {name for name in self.taken_down if not cluster.is_quorate_member(name)}
        self.taken_down.update(*(_taken_down_by(step, self.nodes) for step in acting))
        down = down_nodes(cluster, set(self.nodes) - self.taken_down)
        self._lost = frozenset(down).intersection(self.down_since)
        self.down_since = {name: self.down_since.get(name, now) for name in down}

    def lost_by(self, step: Step, cluster: Cluster, now: float, *, has_acted: bool) -> list[str]:
        """Return the lost nodes that the waiting *step* depends on."""
        if not self._lost:
            return []
        disturbed = _subjects(step, LINK_DOWN, self.nodes) if has_acted else set()
        reconnecting = {name for name in self._lost & disturbed if now - self.down_since[name] < _RECONNECT_SECONDS}
        return sorted(self._lost.intersection(_needed_nodes(step, cluster)) - reconnecting)


def _needed_nodes(step: Step, cluster: Cluster) -> set[str]:
    """Return the nodes without which *step* cannot succeed."""
    names = {node.name for node in cluster.nodes}
    if _subjects(step, COROSYNC_NOT_RUNNING, names):
        # A node may leave the membership only while all others keep the quorum, and must find them when it rejoins.
        return names
    commands = (*commands_of(step), *(step.watch if isinstance(step, ActionStep) else ()))
    # A native command names the target of a migration, or the job of a replication.
    tokens = {*step.id.split("/"), *(argument for command in commands for argument in command.argv)}
    transfers = (step.gate_transfers, None if isinstance(step, DecisionStep) else step.transfers)
    vmids = {*(target.vmid for target in step.targets), *(step.diagnosis.guests if step.diagnosis else ())}
    nodes = {
        *(command.node for command in commands),
        *map(cluster.names.in_inventory, tokens),
        *(awaited.node for awaited in transfers if awaited),
        *map(cluster.reported_owner, vmids),
    }
    if _replicates(step):
        view = cluster.replication
        nodes.update(effective_target(view, job) for job in view.jobs if job.id in tokens)
    return nodes & names


def _replicates(step: Step) -> bool:
    transfers = None if isinstance(step, DecisionStep) else step.transfers
    return transfers is not None and transfers.kind is TransferKind.REPLICATION


def _taken_down_by(step: Step, nodes: Collection[str]) -> set[str]:
    stopped = {step.stops_node} if isinstance(step, ActionStep) and step.stops_node else set()
    return stopped | _subjects(step, NODE_DOWN, nodes)


def _subjects(step: Step, code: str, nodes: Collection[str]) -> set[str]:
    """Return those of *nodes* for which *step* expects to cause the finding *code*."""
    expects = () if isinstance(step, DecisionStep) else step.expects
    subjects = {expected.subject for expected in expects if code in expected.codes}
    return {name for name in nodes if name in subjects or "" in subjects}
