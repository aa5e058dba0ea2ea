"""``cluster.restart-corosync``: restart corosync on one node at a time, with the CRM master last.

A step is done only when the node's corosync has a new start time. The next step starts once all nodes see each other on
all links, the ring has been stable for a while, /etc/pve is writable and HA has settled.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial

from pvefleet.core.errors import Refused
from pvefleet.core.finding import Finding
from pvefleet.core.findings.restart import GUEST_MIGRATING, RESTART_LOSES_QUORUM, RESTART_WATCHDOG_ARMED
from pvefleet.core.formatting import listed, named
from pvefleet.engine import expected_findings
from pvefleet.engine.commands import Command
from pvefleet.engine.lanes import Lane
from pvefleet.engine.procedure import Procedure, Traits
from pvefleet.engine.steps import ActionStep
from pvefleet.facts.observation import ProblemKind
from pvefleet.features.guests.steps.released_starts import ReleasedStarts
from pvefleet.features.ha import disarm_steps
from pvefleet.model import cluster_health
from pvefleet.model.advice.votes import missing_votes_fix
from pvefleet.model.cluster import Cluster
from pvefleet.model.quorum import qdevice, votes
from pvefleet.model.quorum.timers import cluster_timers
from pvefleet.model.quorum.totem import Timers
from pvefleet.model.verdict import MET, Verdict, unmet

ARMED_STEP_TIMEOUT = 40.0
"""Seconds allowed for a restart while the watchdog is armed. The watchdog fires 60 s after its last renewal."""
ARMED_COMMAND_TIMEOUT = 10.0
"""The part of that time allowed for the restart command, which normally returns within 2 s."""
_SAFE_LINKS = 2
_MIN_STABLE_SECONDS = 3.0
"""Minimum number of seconds for which the cluster must stay healthy before the next node is restarted."""


def migration_sources(cluster: Cluster) -> Iterator[tuple[str, str]]:
    """Yield the name and a message for each node from which guests are migrating, or for which that is unknown.

    A migration ends by moving the guest's configuration, and /etc/pve is read-only for a few seconds on a node whose
    corosync restarts. This also affects the target node, but the task list names only the source.
    """
    for node in cluster.responding_nodes:
        migrations = node.outgoing_migrations
        if migrations.problem and migrations.kind is not ProblemKind.ABSENT:
            yield node.name, f"could not determine whether guests are being migrated from {node.name}"
            continue
        if guests := list(map(str, migrations.or_else({}))):
            subject = f"guest {guests[0]} is" if len(guests) == 1 else f"guests {', '.join(guests)} are"
            yield node.name, f"{subject} being migrated from {node.name}"


def no_guest_migrating(cluster: Cluster, *, accepted: Sequence[str]) -> Verdict:
    """Check that no guest is being migrated, unless that risk is accepted for the source node."""
    return next(
        (unmet(reason) for name, reason in migration_sources(cluster) if f"{GUEST_MIGRATING}:{name}" not in accepted),
        MET,
    )


def is_two_node_without_qdevice(cluster: Cluster) -> bool:
    """Return whether the cluster has two nodes and no QDevice, so that neither is quorate without the other."""
    members = cluster.membership
    return len(members.peers) == 2 and any(
        not votes.keeps_quorum_without(cluster, node=peer.name).met for peer in members.peers if peer.listed
    )


def quorum_allows_restart(cluster: Cluster, *, node: str, accepted: Sequence[str]) -> Verdict:
    """Check that the other nodes keep quorum without *node*.

    A two-node cluster also passes if the loss of quorum is accepted and no watchdog is armed.
    """
    verdict = votes.keeps_quorum_without(cluster, node=node)
    if (
        verdict.met
        or not is_two_node_without_qdevice(cluster)
        or not any(risk.startswith(f"{RESTART_LOSES_QUORUM}:") for risk in accepted)
    ):
        return verdict
    armed = cluster_health.armed_nodes(cluster)
    if armed:
        return unmet(f"quorum would be lost, and {cluster_health.describe_watchdog(cluster, armed[0])}")
    return MET


def watchdog_allows_restart(cluster: Cluster, *, node: str, accepted: Sequence[str]) -> Verdict:
    """Check that the watchdog of *node* is released.

    An armed watchdog also passes if that risk is accepted and at least two links are connected.
    """
    if node not in cluster_health.armed_nodes(cluster):
        return MET
    if f"{RESTART_WATCHDOG_ARMED}:{node}" not in accepted:
        return unmet(cluster_health.describe_watchdog(cluster, node))
    if cluster_health.link_count(cluster) < _SAFE_LINKS:
        return unmet(f"{cluster_health.describe_watchdog(cluster, node)}, and the cluster has only one corosync link")
    return cluster_health.all_links_connected(cluster)


@dataclass(frozen=True, slots=True)
class RestartPremise:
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
class RestartCorosync(Procedure[RestartPremise]):
    """Restart corosync on one node at a time, by default on all nodes. Stop at the first node that does not rejoin."""

    name = "cluster.restart-corosync"
    traits = Traits(members_only=True, edits_cluster_files=False)

    nodes: tuple[str, ...] = ()
    accepted: tuple[str, ...] = ()
    disarm_ha: bool = False

    @property
    def summary(self) -> str:
        return f"restart corosync on {', '.join(self.nodes) or 'every node'}"

    def detailed_summary(self, premise: RestartPremise) -> str:
        return f"restart corosync on {named(premise.order, 'node')}"

    def findings(self, cluster: Cluster) -> Iterator[Finding]:
        """Yield the risks of the restart. All other preconditions are gates."""
        nodes = votes.corosync_restart_order(cluster, self.nodes)
        if not self.disarm_ha:
            armed = cluster_health.armed_nodes(cluster)
            for name in nodes:
                if name in armed:
                    message = cluster_health.describe_watchdog(cluster, name)
                    yield RESTART_WATCHDOG_ARMED.finding(name, message, nodes=",".join(nodes))
        if is_two_node_without_qdevice(cluster):
            message = "the two-node cluster loses quorum during each corosync restart"
            yield RESTART_LOSES_QUORUM.finding(cluster.name or "cluster", message, fix=missing_votes_fix(cluster))
        for name, reason in migration_sources(cluster):
            yield GUEST_MIGRATING.finding(name, reason)
        if self.disarm_ha:
            yield from disarm_steps.disarm_findings(cluster)

    def premise(self, cluster: Cluster) -> RestartPremise:
        """Return the order of the nodes, the start time of each corosync, and the timers."""
        read = cluster_health.all_nodes_responded(cluster)
        if not read.met:
            raise Refused(read.why)
        timers = cluster_timers(cluster)
        if timers is None:
            raise Refused("the running corosync timers could not be read from any node")
        order = votes.corosync_restart_order(cluster, self.nodes)
        started = {name: cluster_health.corosync_start_id(cluster, name).value for name in order}
        disarms = order[-1] if self.disarm_ha and disarm_steps.must_disarm_ha(cluster) else ""
        armed = () if disarms else cluster_health.armed_nodes(cluster)
        device = qdevice.is_qdevice_voting(cluster).met
        return RestartPremise(order, started, tuple(name for name in order if name in armed), timers, device, disarms)

    def impact(self, premise: RestartPremise, cluster: Cluster) -> tuple[str, ...]:
        """Return where /etc/pve is temporarily read-only, and which nodes could self-fence."""
        where = (
            "on both nodes during each restart"
            if is_two_node_without_qdevice(cluster)
            else "on each node during its restart"
        )
        lines = [f"guests keep running; /etc/pve is read-only {where}"]
        if premise.armed:
            lines.append(f"worst case: a failed restart fences the node and stops its guests ({listed(premise.armed)})")
        return tuple(lines)

    def lanes(self, premise: RestartPremise) -> Iterator[Lane]:
        """Yield a single lane, so that only one node restarts at a time."""
        steps = (self._restart_step(name, premise) for name in premise.order)
        yield Lane(disarm_steps.with_ha_disarmed(steps, through=premise.disarms))

    def _restart_step(self, node: str, premise: RestartPremise) -> ActionStep:
        timers = premise.timers
        command_timeout, timeout = timers.restart, timers.restart + timers.rejoin + timers.ha_return
        if node in premise.armed:
            command_timeout = min(command_timeout, ARMED_COMMAND_TIMEOUT)
            timeout = min(timeout, ARMED_STEP_TIMEOUT - command_timeout)
        return ActionStep(
            id=f"restart/{node}",
            title=f"restart corosync on {node}",
            # Reuse the poll that confirmed a stable cluster after the previous node as this node's gate.
            allow_cached_facts=node != premise.order[0],
            gate=(
                cluster_health.all_nodes_are_members,
                cluster_health.all_links_connected,
                cluster_health.all_run_same_config,
                cluster_health.all_configs_valid,
                partial(cluster_health.has_cluster_authkey, node=node),
                partial(cluster_health.has_space_for_corosync, node=node),
                cluster_health.is_ha_settled,
                partial(quorum_allows_restart, node=node, accepted=self.accepted),
                partial(watchdog_allows_restart, node=node, accepted=self.accepted),
                partial(no_guest_migrating, accepted=self.accepted),
            ),
            act=(Command(node, ("systemctl", "restart", "corosync"), timeout=command_timeout),),
            gives_quorum=ReleasedStarts((node,)),
            done=(partial(cluster_health.has_corosync_restarted, node=node, since=premise.started[node]),),
            settled=(
                cluster_health.all_nodes_are_members,
                cluster_health.all_links_connected,
                cluster_health.all_run_same_config,
                *(partial(cluster_health.is_pmxcfs_writable, node=name) for name in premise.order),
                cluster_health.is_ha_settled,
                *((qdevice.is_qdevice_voting,) if premise.device else ()),
            ),
            steady=cluster_health.ring_ids,
            timeout=timeout,
            expects=expected_findings.corosync_restart(node),
            stable_for=max(_MIN_STABLE_SECONDS, 2 * (timers.worst_case - timers.token)),
        )
