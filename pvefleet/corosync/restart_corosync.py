"""``cluster.restart-corosync``: restart corosync on one node at a time, with the CRM master last.

A step is done only when the node's corosync has a new start time. The next step starts once all nodes see each other on
all links, the ring has been stable for a while, /etc/pve is writable and HA has settled.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import ClassVar

from pvefleet.cluster import cluster_health, qdevice, votes
from pvefleet.cluster.membership import membership
from pvefleet.cluster.timers import cluster_timers
from pvefleet.cluster.totem import Timers
from pvefleet.cluster.verdict import MET, Verdict, unmet
from pvefleet.core.errors import Refused
from pvefleet.core.finding import Finding
from pvefleet.core.formatting import listed, named
from pvefleet.engine.procedure import Command, Lane, Procedure, Step
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.corosync import COROSYNC, COROSYNC_START
from pvefleet.facts.ha import HA
from pvefleet.facts.observation import ProblemKind
from pvefleet.facts.section import Section
from pvefleet.findings.restart import GUEST_MIGRATING, RESTART_COSTS_QUORUM, RESTART_UNDER_WATCHDOG
from pvefleet.ha import disarmed_ha

ARMED_LIMIT = 40.0
"""Seconds allowed for a restart while the watchdog is armed. The watchdog fires 60 s after its last renewal."""
ARMED_COMMAND = 10.0
"""The part of that time allowed for the restart command, which normally returns within 2 s."""
_SAFE_LINKS = 2
_LEAST_HOLD = 3.0
"""Minimum number of seconds for which the cluster must stay healthy before the next node is restarted."""


def restart_findings(facts: ClusterFacts, nodes: Sequence[str], *, disarming: bool) -> Iterator[Finding]:
    """Yield the risks of restarting corosync on *nodes* in turn. *disarming* is true if HA is disarmed first."""
    if not disarming and not cluster_health.disarmed(facts).met:
        armed = set(cluster_health.armed_nodes(facts))
        for name in nodes:
            if name in armed:
                message = cluster_health.watchdog_said(facts, name)
                yield RESTART_UNDER_WATCHDOG.finding(name, message, nodes=",".join(nodes))
    if two_alone(facts):
        subject = facts.cluster or "cluster"
        yield RESTART_COSTS_QUORUM.finding(subject, "the two-node cluster loses quorum during each corosync restart")
    for name, reason in migrating(facts):
        yield GUEST_MIGRATING.finding(name, reason)


def migrating(facts: ClusterFacts) -> Iterator[tuple[str, str]]:
    """Yield the name and a message for each node from which guests are migrating, or for which that is unknown.

    A migration ends by moving the guest's configuration, and /etc/pve is read-only for a few seconds on a node whose
    corosync restarts. This also affects the target node, but the task list names only the source.
    """
    for node in facts.responding_nodes:
        migrations = node.ha.moving if node.ha else None
        if migrations is None or (migrations.problem and migrations.kind is not ProblemKind.ABSENT):
            yield node.name, f"could not determine whether guests are being migrated from {node.name}"
            continue
        # A task that was ended by a power failure stays in the list until the next task starts.
        booted = node.ha.clock - node.machine.value.uptime if node.ha and node.machine.value else 0.0
        guests = [str(migration.vmid) for migration in migrations.value or () if migration.since >= booted]
        if guests:
            subject = f"guest {guests[0]} is" if len(guests) == 1 else f"guests {', '.join(guests)} are"
            yield node.name, f"{subject} being migrated from {node.name}"


def guests_stay(facts: ClusterFacts, *, accepted: Sequence[str]) -> Verdict:
    """Check that no guest is being migrated, unless that risk is accepted for the source node."""
    return next(
        (unmet(reason) for name, reason in migrating(facts) if f"{GUEST_MIGRATING}:{name}" not in accepted), MET
    )


def two_alone(facts: ClusterFacts) -> bool:
    """Return whether the cluster has two nodes and no QDevice, so that neither is quorate without the other."""
    members = membership(facts)
    return len(members.peers) == 2 and any(
        not votes.may_stop(facts, node=peer.name).met for peer in members.peers if peer.listed
    )


def may_stop(facts: ClusterFacts, *, node: str, accepted: Sequence[str]) -> Verdict:
    """Check that the other nodes keep quorum without *node*.

    A two-node cluster also passes if the loss of quorum is accepted and no watchdog is armed.
    """
    verdict = votes.may_stop(facts, node=node)
    if verdict.met or not two_alone(facts) or not any(risk.startswith(f"{RESTART_COSTS_QUORUM}:") for risk in accepted):
        return verdict
    armed = cluster_health.armed_nodes(facts)
    if armed:
        return unmet(f"quorum would be lost, and {cluster_health.watchdog_said(facts, armed[0])}")
    return MET


def watchdog_lets(facts: ClusterFacts, *, node: str, accepted: Sequence[str]) -> Verdict:
    """Check that the watchdog of *node* is released, or that HA is disarmed on all nodes.

    An armed watchdog also passes if that risk is accepted and at least two links are connected.
    """
    if node not in cluster_health.armed_nodes(facts) or cluster_health.disarmed(facts).met:
        return MET
    if f"{RESTART_UNDER_WATCHDOG}:{node}" not in accepted:
        return unmet(cluster_health.watchdog_said(facts, node))
    if cluster_health.link_count(facts) < _SAFE_LINKS:
        return unmet(f"{cluster_health.watchdog_said(facts, node)}, and the cluster has only one corosync link")
    return cluster_health.all_links_connected(facts)


@dataclass(frozen=True, slots=True)
class Premise:
    """The facts on which the plan of a rolling restart depends.

    Attributes:
        started: the boot ID and start time of corosync, by node.
        armed: the nodes whose watchdog stays armed. Their restart has a shorter timeout.
        device: whether a QDevice votes on every node. If so, it must vote again after each restart.
        disarms: the node on which the command to disarm HA runs; empty if HA is not disarmed.
    """

    order: tuple[str, ...]
    started: Mapping[str, str]
    armed: tuple[str, ...]
    timers: Timers
    device: bool = False
    disarms: str = ""


@dataclass(frozen=True, slots=True)
class RestartCorosync(Procedure[Premise]):
    """Restart corosync on one node at a time, by default on all nodes. Stop at the first node that does not rejoin."""

    name: ClassVar[str] = "cluster.restart-corosync"
    reads: ClassVar[frozenset[Section]] = frozenset({COROSYNC, COROSYNC_START, HA})
    premise_type: ClassVar[type[Premise]] = Premise
    members_alone: ClassVar[bool] = True

    nodes: tuple[str, ...] = ()
    accepted: tuple[str, ...] = ()
    disarm_ha: bool = False

    @property
    def summary(self) -> str:
        return f"restart corosync on {', '.join(self.nodes) or 'every node'}"

    def summary_of(self, premise: Premise) -> str:
        return f"restart corosync on {named(premise.order, 'node')}"

    def findings(self, facts: ClusterFacts) -> Iterator[Finding]:
        """Yield the risks of the restart. All other preconditions are gates."""
        nodes = votes.least_risk_first(facts, self.nodes)
        yield from restart_findings(facts, nodes, disarming=self.disarm_ha)
        if self.disarm_ha:
            yield from disarmed_ha.findings(facts)

    def premise(self, facts: ClusterFacts) -> Premise:
        """Return the order of the nodes, the start time of each corosync, and the timers."""
        read = cluster_health.everyone_read(facts)
        if not read.met:
            raise Refused(read.why)
        timers = cluster_timers(facts)
        if timers is None:
            raise Refused("the running corosync timers could not be read from any node")
        order = votes.least_risk_first(facts, self.nodes)
        started = {}
        for name in order:
            start = cluster_health.corosync_start(facts, name)
            if start is None:
                raise Refused(cluster_health.start_unseen(facts, name))
            started[name] = start
        disarms = order[-1] if self.disarm_ha and disarmed_ha.needed(facts) else ""
        armed = () if disarms or cluster_health.disarmed(facts).met else cluster_health.armed_nodes(facts)
        device = qdevice.votes_everywhere(facts).met
        return Premise(order, started, tuple(name for name in order if name in armed), timers, device, disarms)

    def impact(self, premise: Premise, facts: ClusterFacts) -> tuple[str, ...]:
        """Return where /etc/pve is temporarily read-only, and which nodes could self-fence."""
        where = "on both nodes during each restart" if two_alone(facts) else "on each node during its restart"
        lines = [f"guests keep running; /etc/pve is read-only {where}"]
        if premise.armed:
            lines.append(f"worst case: a failed restart fences the node and stops its guests ({listed(premise.armed)})")
        return tuple(lines)

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        """Yield a single lane, so that only one node restarts at a time."""
        steps = (self._restart(name, premise) for name in premise.order)
        yield Lane(disarmed_ha.around(steps, through=premise.disarms))

    def _restart(self, node: str, premise: Premise) -> Step:
        timers = premise.timers
        command_timeout, timeout = timers.restart, timers.restart + timers.rejoin + timers.ha_return
        if node in premise.armed:
            command_timeout = min(command_timeout, ARMED_COMMAND)
            timeout = min(timeout, ARMED_LIMIT - command_timeout)
        return Step(
            id=f"restart/{node}",
            title=f"restart corosync on {node}",
            reads=self.reads,
            # Reuse the poll that confirmed a stable cluster after the previous node as this node's gate.
            allow_cached_facts=node != premise.order[0],
            gate=(
                cluster_health.all_nodes_are_members,
                cluster_health.all_links_connected,
                cluster_health.one_config,
                cluster_health.confs_accepted,
                partial(cluster_health.key_shared, node=node),
                partial(cluster_health.room_to_start, node=node),
                cluster_health.ha_settled,
                partial(may_stop, node=node, accepted=self.accepted),
                partial(watchdog_lets, node=node, accepted=self.accepted),
                partial(guests_stay, accepted=self.accepted),
            ),
            act=(Command(node, ("systemctl", "restart", "corosync"), timeout=command_timeout),),
            done=(partial(cluster_health.restarted, node=node, since=premise.started[node]),),
            settled=(
                cluster_health.all_nodes_are_members,
                cluster_health.all_links_connected,
                cluster_health.one_config,
                *(partial(cluster_health.pmxcfs_writable, node=name) for name in premise.order),
                cluster_health.ha_settled,
                *((qdevice.votes_everywhere,) if premise.device else ()),
            ),
            steady=cluster_health.ring_ids,
            timeout=timeout,
            stable_for=max(_LEAST_HOLD, 2 * (timers.worst_case - timers.token)),
        )
