"""The quorum state that the responding nodes report, and the findings about corosync itself."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import replace

from pvefleet.core.advice import pvefleet_step
from pvefleet.core.finding import Finding
from pvefleet.core.findings.quorum import (
    CLUSTER_PARTITIONED,
    COROSYNC_NOT_RUNNING,
    COROSYNC_UNRESPONSIVE,
    EXPECTED_VOTES_SET_MANUALLY,
    JUST_BOOTED,
    QUORUM_LOST,
    RING_IDS_DIFFER,
    SPLIT_BRAIN,
)
from pvefleet.core.report import QuorumRow
from pvefleet.core.task_call import TaskCall
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts
from pvefleet.facts.observation import ProblemKind
from pvefleet.model.advice.advice_facts import with_advice_facts
from pvefleet.model.membership import (
    Membership,
    Partition,
    in_no_cluster,
    may_be_standalone,
    membership,
    newest_corosync_conf,
)
from pvefleet.model.network.isolation import with_reconnection_as_fix
from pvefleet.model.nodes.health import unread_source_findings
from pvefleet.model.nodes.overload import describe_stall, is_unread_due_to_load, overload_findings
from pvefleet.model.nodes.reinstalled import no_cluster_finding, with_rejoin_as_fix
from pvefleet.model.quorum.config_consistency import foreign_node_findings, running_config_version
from pvefleet.model.quorum.qdevice import configured_qdevice_votes
from pvefleet.model.services import may_be_booting

_BOOT_GRACE_SECONDS = 120.0
"""Seconds after a boot during which corosync may still be starting and joining the other nodes."""


def quorum_row(facts: ClusterFacts, membership: Membership) -> QuorumRow:
    """Return the quorum state of the main partition. All values are None or empty if no node reported it."""
    if membership.main is None:
        return QuorumRow(None, None, None, None, None, (), None, (), standalone=all(map(in_no_cluster, facts.nodes)))
    status = facts.node(membership.main.viewers[0]).quorum.value
    return QuorumRow(
        quorate=status.quorate,
        total=status.total_votes,
        expected=status.expected_votes,
        highest_expected=status.highest_expected,
        needed=status.quorum,
        flags=status.flags,
        qdevice_votes=status.qdevice.votes if status.qdevice else None,
        seen_by=membership.main.viewers,
    )


def is_quorum_tool_slow(facts: ClusterFacts, node: NodeFacts) -> bool:
    """Check that only corosync-quorumtool timed out: corosync answers another tool, and no node reports it absent."""
    if node.quorum.kind is not ProblemKind.TIMED_OUT or not (node.links.or_none or node.cmap.or_none):
        return False
    members, is_stalled = membership(facts), any(stall.daemon == "corosync" for stall in node.stalls)
    return not is_stalled and (not members.partitions or bool(members.seen_by(node.name)))


def corosync_findings(facts: ClusterFacts) -> Iterator[Finding]:
    """Yield the findings about corosync on the responding nodes."""
    complete = with_advice_facts(facts)
    for node in facts.responding_nodes:
        problem = node.quorum.problem
        if problem is None or may_be_standalone(node):
            continue
        if in_no_cluster(node):
            # A standalone host is not a fault if it is the only node.
            if len(facts.nodes) > 1:
                yield no_cluster_finding(facts, node)
        elif problem.kind is not ProblemKind.NOT_UNDERSTOOD and _has_just_booted(complete.node(node.name)):
            yield just_booted_finding(node)
        elif is_unread_due_to_load(node, node.quorum):
            yield from overload_findings(node)
        elif is_quorum_tool_slow(facts, node):
            yield from unread_source_findings(node, (node.quorum,))
        elif problem.kind is ProblemKind.TIMED_OUT:
            yield _unresponsive_finding(facts, node, problem.message)
        elif problem.kind in (ProblemKind.FAILED, ProblemKind.ABSENT):
            yield COROSYNC_NOT_RUNNING.finding(node.name, f"corosync is not running on {node.name}", [problem.message])


def _unresponsive_finding(facts: ClusterFacts, node: NodeFacts, timeout: str) -> Finding:
    """Advise a restart only if corosync is known to be stalled, or if the other nodes have lost contact with it."""
    evidence, fix = describe_stall(node, "corosync")
    message, members = f"corosync on {node.name} is unresponsive", membership(facts)
    if evidence or (members.partitions and not members.seen_by(node.name)):
        return COROSYNC_UNRESPONSIVE.finding(node.name, message, [timeout, *evidence], fix=fix)
    check, restart = COROSYNC_UNRESPONSIVE.fix
    explain = pvefleet_step("show the repair", TaskCall("explain", COROSYNC_UNRESPONSIVE), condition=restart.condition)
    finding = COROSYNC_UNRESPONSIVE.finding(node.name, message, [timeout], fix=(check, explain))
    return finding.from_timeouts([node.quorum.source])


def quorum_findings(facts: ClusterFacts, membership: Membership) -> Iterator[Finding]:
    """Yield findings for lost quorum, a split cluster, differing ring IDs, and manually set expected votes."""
    subject = facts.cluster or facts.here or "cluster"
    parts = membership.partitions
    yield from split_brain_findings(facts)
    if parts and not any(part.quorate for part in parts):
        evidence = [_describe_partition(part, membership) for part in parts]
        # Corosync rejects a value for expected votes that is below the votes present.
        votes_present = max(1, facts.node(parts[0].viewers[0]).quorum.value.total_votes)
        lost = QUORUM_LOST.finding(subject, "no reachable node is quorate", evidence, votes=votes_present)
        yield with_rejoin_as_fix(facts, with_reconnection_as_fix(facts, lost))
    booting = _alone_since_boot(facts, parts)
    if any(part.quorate for part in parts):
        yield from map(just_booted_finding, booting)
    separate = [part for part in parts if not set(part.viewers) <= {node.name for node in booting}]
    if len({part.members for part in separate}) > 1:
        evidence = [_describe_partition(part, membership) for part in separate]
        yield CLUSTER_PARTITIONED.finding(subject, f"the cluster is split into {len(separate)} partitions", evidence)
    yield from _ring_findings(facts, membership, subject)
    yield from _expected_votes_findings(facts, membership, subject)


def split_brain_findings(facts: ClusterFacts) -> Iterator[Finding]:
    """Yield a finding if partitions of one cluster are quorate without having a member in common."""
    members = membership(facts)
    quorate = [part for part in members.partitions if part.quorate]
    if len(quorate) > 1:
        foreign = {finding.subject for finding in foreign_node_findings(facts)}
        quorate = [part for part in quorate if foreign.isdisjoint(part.viewers)]
    if others := [part for part in quorate[1:] if part.members.isdisjoint(quorate[0].members)]:
        evidence = [_describe_partition(part, members) for part in (quorate[0], *others)]
        message = f"split brain: {len(others) + 1} partitions are quorate"
        yield SPLIT_BRAIN.finding(facts.cluster or "cluster", message, evidence, node=others[0].viewers[0])


def _alone_since_boot(facts: ClusterFacts, parts: tuple[Partition, ...]) -> list[NodeFacts]:
    """Return the nodes that have just booted and have not joined the other nodes yet."""
    alone = {name for part in parts if not part.quorate and len(part.members) == 1 for name in part.viewers}
    return [node for node in facts.responding_nodes if node.name in alone and _has_just_booted(node)]


def booting_findings(nodes: Iterable[NodeFacts]) -> list[Finding]:
    """Return a finding for each of these absent *nodes* whose corosync may still be starting or joining."""
    return [just_booted_finding(node) for node in nodes if _has_just_booted(node)]


def _has_just_booted(node: NodeFacts) -> bool:
    return may_be_booting(node, "corosync", _BOOT_GRACE_SECONDS)


def just_booted_finding(node: NodeFacts, pending: str = "is not a cluster member yet") -> Finding:
    """Return the finding for a node whose boot explains what is *pending*."""
    return JUST_BOOTED.finding(node.name, f"{node.name} booted {node.machine.value.uptime:.0f} s ago and {pending}")


def _ring_findings(facts: ClusterFacts, membership: Membership, subject: str) -> Iterator[Finding]:
    for part in membership.partitions:
        rings = [(name, facts.node(name).quorum.value.ring_id) for name in part.viewers]
        if len({ring for _, ring in rings}) > 1:
            evidence = [f"{name}: ring ID {ring}" for name, ring in rings]
            message = "nodes with the same corosync membership report different ring IDs"
            yield RING_IDS_DIFFER.finding(subject, message, evidence, node=min(rings, key=_ring_sort_key)[0])


def _ring_sort_key(node_and_ring: tuple[str, str]) -> tuple[int, str]:
    """Return a key that sorts ring IDs oldest first, by the hexadecimal sequence number after the dot."""
    number = node_and_ring[1].rpartition(".")[2]
    return len(number), number


def _expected_votes_findings(facts: ClusterFacts, membership: Membership, subject: str) -> Iterator[Finding]:
    """Yield a finding for each partition whose expected votes differ from the votes in corosync.conf.

    Two-node mode and a QDevice affect the sum. A partition that runs another config version cannot be compared.
    """
    record = newest_corosync_conf(facts)
    device = configured_qdevice_votes(record.conf) if record else None
    if record is None or device is None:
        return
    configured = sum(peer.votes for peer in membership.peers) + device
    for part in membership.partitions:
        status = facts.node(part.viewers[0]).quorum.value
        if status.expected_votes != configured and not _runs_other_version(facts, part, record.conf.config_version):
            message = f"expected votes is {status.expected_votes}, but corosync.conf defines {configured} votes"
            restore = replace(EXPECTED_VOTES_SET_MANUALLY.fix[-1], text="Restore expected votes", condition="")
            fix = (restore,) if len(part.viewers) == len(membership.peers) else ()
            evidence = [f"reported by {', '.join(part.viewers)}"]
            yield EXPECTED_VOTES_SET_MANUALLY.finding(subject, message, evidence, fix=fix)


def _runs_other_version(facts: ClusterFacts, part: Partition, version: int | None) -> bool:
    nodes = map(facts.node, part.viewers)
    return {running_config_version(node) for node in nodes if node.cmap.is_read} != {version}


def _describe_partition(part: Partition, membership: Membership) -> str:
    members = ", ".join(membership.name_of(nodeid) for nodeid in sorted(part.members)) or "no members"
    return f"{'quorate' if part.quorate else 'not quorate'}: {members} (reported by {', '.join(part.viewers)})"
