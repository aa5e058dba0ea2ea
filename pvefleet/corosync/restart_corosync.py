"""``cluster.restart-corosync``: corosync restarted on one node after another, the HA manager's last.

Only the node's own restart proves a step (another start tick); the next step begins when every node sees every other
again, in a ring that has stayed the same for a while, on all links, with /etc/pve writable and HA content.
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
from pvefleet.facts.observation import ProblemKind
from pvefleet.facts.section import Section
from pvefleet.findings.restart import GUEST_MIGRATING, RESTART_COSTS_QUORUM, RESTART_UNDER_WATCHDOG
from pvefleet.ha import disarmed_ha

ARMED_LIMIT = 40.0
"""Seconds that a restart under an armed watchdog may take: the watchdog fires 60 s after the last renewal."""
ARMED_COMMAND = 10.0
"""So many of them for the command itself, which returns within 2."""
_SAFE_LINKS = 2
_LEAST_HOLD = 3.0
"""Seconds that the cluster must stay well before the next node is touched."""


def restart_findings(facts: ClusterFacts, nodes: Sequence[str], *, disarming: bool) -> Iterator[Finding]:
    """Yield the risks of restarting corosync on *nodes*, one after another; *disarming*: is HA disarmed first?"""
    if not disarming and not cluster_health.disarmed(facts).met:
        armed = set(cluster_health.armed_nodes(facts))
        for name in nodes:
            if name in armed:
                message = cluster_health.watchdog_said(facts, name)
                yield RESTART_UNDER_WATCHDOG.finding(name, message, nodes=",".join(nodes))
    if two_alone(facts):
        subject = facts.cluster or "cluster"
        yield RESTART_COSTS_QUORUM.finding(subject, "the two-node cluster loses quorum during each corosync restart")
    for name, why in migrating(facts):
        yield GUEST_MIGRATING.finding(name, why)


def migrating(facts: ClusterFacts) -> Iterator[tuple[str, str]]:
    """Yield each node from which guests are being migrated, or of which that was not seen, and what was seen.

    At its end a migration moves the guest's configuration, and a node whose corosync restarts takes no writes for some
    seconds. That matters on the target as well, but the list of tasks names the source alone.
    """
    for node in facts.responding_nodes:
        seen = node.ha.moving if node.ha else None
        if seen is None or (seen.problem and seen.kind is not ProblemKind.ABSENT):
            yield node.name, f"could not determine whether guests are being migrated from {node.name}"
            continue
        # What a power cut has ended stays in the list until the next task begins.
        booted = node.ha.clock - node.machine.value.uptime if node.ha and node.machine.value else 0.0
        guests = [str(one.vmid) for one in seen.value or () if one.since >= booted]
        if guests:
            subject = f"guest {guests[0]} is" if len(guests) == 1 else f"guests {', '.join(guests)} are"
            yield node.name, f"{subject} being migrated from {node.name}"


def guests_stay(facts: ClusterFacts, *, accepted: Sequence[str]) -> Verdict:
    """Is no guest being migrated, or that risk accepted by name?"""
    return next((unmet(why) for name, why in migrating(facts) if f"{GUEST_MIGRATING}:{name}" not in accepted), MET)


def two_alone(facts: ClusterFacts) -> bool:
    """Are there two nodes and no QDevice, so that neither has quorum without the other?"""
    members = membership(facts)
    return len(members.peers) == 2 and any(
        not votes.may_stop(facts, node=peer.name).met for peer in members.peers if peer.listed
    )


def may_stop(facts: ClusterFacts, *, node: str, accepted: Sequence[str]) -> Verdict:
    """Does everybody else keep quorum without *node*? Or is it one of two, with that accepted and no watchdog armed?"""
    verdict = votes.may_stop(facts, node=node)
    if verdict.met or not two_alone(facts) or not any(one.startswith(f"{RESTART_COSTS_QUORUM}:") for one in accepted):
        return verdict
    armed = cluster_health.armed_nodes(facts)
    if armed:
        return unmet(f"quorum would be lost, and {cluster_health.watchdog_said(facts, armed[0])}")
    return MET


def watchdog_lets(facts: ClusterFacts, *, node: str, accepted: Sequence[str]) -> Verdict:
    """Is the node's watchdog released, or HA disarmed everywhere, or the risk accepted with two links connected?"""
    if node not in cluster_health.armed_nodes(facts) or cluster_health.disarmed(facts).met:
        return MET
    if f"{RESTART_UNDER_WATCHDOG}:{node}" not in accepted:
        return unmet(cluster_health.watchdog_said(facts, node))
    if cluster_health.link_count(facts) < _SAFE_LINKS:
        return unmet(f"{cluster_health.watchdog_said(facts, node)}, and the cluster has only one corosync link")
    return cluster_health.all_links_connected(facts)


@dataclass(frozen=True, slots=True)
class Premise:
    """What the plan rests on.

    Attributes:
        started: node to the boot and start tick of its corosync.
        armed: the nodes whose watchdog stays armed: their restart has a limit of its own.
        device: does a QDevice vote on every node? Then it has to again.
        disarms: the node through which HA is disarmed meanwhile; empty where it is not.
    """

    order: tuple[str, ...]
    started: Mapping[str, str]
    armed: tuple[str, ...]
    timers: Timers
    device: bool = False
    disarms: str = ""


@dataclass(frozen=True, slots=True)
class RestartCorosync(Procedure[Premise]):
    """Restart corosync on one node after another, on all unless some are named; stop at the first that stays away."""

    name: ClassVar[str] = "cluster.restart-corosync"
    reads: ClassVar[frozenset[Section]] = frozenset({Section.COROSYNC, Section.COROSYNC_START, Section.HA})
    premise_type: ClassVar[type[Premise]] = Premise
    members_alone: ClassVar[bool] = True

    nodes: tuple[str, ...] = ()
    accepted: tuple[str, ...] = ()
    disarm_ha: bool = False

    @property
    def summary(self) -> str:
        """What it does."""
        return f"restart corosync on {', '.join(self.nodes) or 'every node'}"

    def summary_of(self, premise: Premise) -> str:
        """Return the same with what the plan knows."""
        return f"restart corosync on {named(premise.order, 'node')}"

    def findings(self, facts: ClusterFacts) -> Iterator[Finding]:
        """Yield the risks; everything else that has to hold is a gate."""
        nodes = votes.least_risk_first(facts, self.nodes)
        yield from restart_findings(facts, nodes, disarming=self.disarm_ha)
        if self.disarm_ha:
            yield from disarmed_ha.findings(facts)

    def premise(self, facts: ClusterFacts) -> Premise:
        """Return the order, when each corosync was started, and the timers."""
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
        """Return where /etc/pve is read-only meanwhile, and which nodes could self-fence."""
        where = "on both nodes during each restart" if two_alone(facts) else "on each node during its restart"
        lines = [f"guests keep running; /etc/pve is read-only {where}"]
        if premise.armed:
            lines.append(f"worst case: a failed restart fences the node and stops its guests ({listed(premise.armed)})")
        return tuple(lines)

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        """Yield one lane: one node at a time."""
        steps = (self._restart(name, premise) for name in premise.order)
        yield Lane(disarmed_ha.around(steps, through=premise.disarms))

    def _restart(self, node: str, premise: Premise) -> Step:
        timers = premise.timers
        seconds, within = timers.restart, timers.restart + timers.rejoin + timers.ha_return
        if node in premise.armed:
            seconds = min(seconds, ARMED_COMMAND)
            within = min(within, ARMED_LIMIT - seconds)
        return Step(
            id=f"restart/{node}",
            title=f"restart corosync on {node}",
            reads=self.reads,
            # The look that found the cluster well for its time after one node is the one before the next node's turn.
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
            act=(Command(node, ("systemctl", "restart", "corosync"), timeout=seconds),),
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
            timeout=within,
            stable_for=max(_LEAST_HOLD, 2 * (timers.worst_case - timers.token)),
        )
