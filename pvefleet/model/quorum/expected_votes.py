"""Checks for lowering expected votes: which nodes are offline, their evidence, and whether the plan still holds."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from parsers.corosync_quorumtool import QuorumStatus
from pvefleet.core.finding import Finding
from pvefleet.core.findings.expected import (
    EXPECTED_VOTES_RANGE,
    MEMBERSHIP_UNKNOWN,
    MEMBERSHIPS_DIFFER,
    NO_NODE_OFFLINE,
    OFFLINE_NODE_NOT_CHECKED,
)
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.demand import ask
from pvefleet.facts.quorum.corosync import SETTINGS
from pvefleet.model import cluster_health
from pvefleet.model.cluster import Cluster
from pvefleet.model.membership import membership, newest_corosync_conf
from pvefleet.model.quorum import votes
from pvefleet.model.quorum.qdevice import configured_qdevice_votes
from pvefleet.model.verdict import MET, Verdict, unmet


def online_nodes(facts: ClusterFacts) -> tuple[str, ...]:
    """Return the members of the main partition, by their names in hosts.toml."""
    members = membership(facts)
    return tuple(members.name_of(nodeid) for nodeid in sorted(members.main.members)) if members.main else ()


def offline_nodes(facts: ClusterFacts) -> tuple[str, ...]:
    """Return the nodes in the nodelist that are not members of the main partition."""
    online = set(online_nodes(facts))
    return tuple(peer.name for peer in membership(facts).peers if peer.name not in online)


def main_quorum_status(facts: ClusterFacts) -> QuorumStatus | None:
    """Return the quorum status that the first node of the main partition reports."""
    members = membership(facts)
    return facts.node(members.main.viewers[0]).quorum.or_none if members.main else None


def expected_votes_findings(facts: Cluster, wanted: int) -> Iterator[Finding]:
    """Yield the pre-check findings for setting expected votes to *wanted*. Requires evidence for each offline node."""
    subject = facts.cluster or "cluster"
    status = main_quorum_status(facts)
    if status is None:
        yield MEMBERSHIP_UNKNOWN.finding(subject, "the corosync membership could not be read on any node")
        return
    if len(membership(facts).partitions) > 1:
        yield MEMBERSHIPS_DIFFER.finding(subject, "the reachable nodes report different corosync memberships")
    for name in offline_nodes(facts):
        proof = facts.evidence_for(name)
        if proof is None:
            yield OFFLINE_NODE_NOT_CHECKED.finding(name, f"{name} is offline and was not checked for signs of life")
        elif not proof.suffices:
            yield from proof.findings
    if not offline_nodes(facts):
        yield NO_NODE_OFFLINE.finding(subject, "all nodes are online, so there is no reason to lower expected votes")
    out_of_range = tuple(votes.expected_range_findings(status, wanted, subject))
    yield from out_of_range
    if not out_of_range:
        valid = votes.expected_range(status, configured_votes(facts))
        message = f"expected votes will be set to {wanted} (valid range: {valid.lowest} to {valid.highest})"
        yield EXPECTED_VOTES_RANGE.finding(subject, message, valid.explained())


def has_exact_members(facts: ClusterFacts, *, names: Sequence[str]) -> Verdict:
    """Check that the members of the main partition are still exactly *names*."""
    current = online_nodes(facts)
    if set(current) == set(names):
        return MET
    return unmet(f"the corosync membership has changed and is now {', '.join(current) or 'empty'}")


def are_confirmed_down(facts: Cluster, *, names: Sequence[str]) -> Verdict:
    """Check that every node in *names* is still confirmed down."""
    for name in names:
        proof = facts.evidence_for(name)
        if proof is None or not proof.suffices:
            reason = proof.findings[0].message if proof and proof.findings else "it was not checked for signs of life"
            return unmet(f"{name} is not confirmed down: {reason}")
    return MET


def has_expected_votes(facts: ClusterFacts, *, votes: int, names: Sequence[str]) -> Verdict:
    """Check that every node in *names* reports *votes* as its expected votes."""
    for name in names:
        status = facts.node(name).quorum.value
        if status.expected_votes != votes:
            return unmet(f"expected votes on {name} is {status.expected_votes}, not {votes}")
    return MET


def qdevice_raises_expected_votes(status: QuorumStatus, votes: int) -> bool:
    """Return whether corosync would raise expected votes above *votes* for a QDevice that casts no vote.

    Corosync never expects fewer votes than the members and a registered QDevice have, even if QNetd is down.
    """
    idle = (status.qdevice.configured_votes or 0) if status.qdevice else 0
    return idle > 0 and status.total_votes + idle > votes


def qdevice_has_votes(facts: ClusterFacts, *, names: Sequence[str]) -> Verdict:
    """Check that no node in *names* has set the votes to 0 that corosync.conf gives to the QDevice.

    The quorum status does not show this once a peer has joined, but corosync-qdevice still refuses to start.
    """
    ask(SETTINGS)
    if configured_votes(facts) == sum(peer.votes for peer in membership(facts).peers):
        return MET
    for node in facts.nodes:
        if node.name in names and node.cmap.value.int("quorum.device.votes") == 0:
            return unmet(f"the votes of the QDevice are set to 0 on {node.name}")
    return MET


def are_nodes_quorate(facts: ClusterFacts, *, names: Sequence[str]) -> Verdict:
    """Check that every node in *names* is quorate."""

    for name in names:
        status = facts.node(name).quorum.value
        if not status.quorate:
            return unmet(f"{name} is not quorate")
    return MET


def all_nodes_online(facts: ClusterFacts) -> Verdict:
    """Check that every node in the nodelist is a member. Only then can restoring expected votes not cost quorum."""
    offline = offline_nodes(facts)
    if offline:
        return unmet(f"restoring expected votes could cause a loss of quorum; still offline: {', '.join(offline)}")
    return cluster_health.all_nodes_responded(facts)


def configured_votes(facts: ClusterFacts) -> int | None:
    """Return the votes of all nodes and the QDevice in the newest corosync.conf, or None if no copy was read."""
    record = newest_corosync_conf(facts)
    if record is None:
        return None
    return sum(peer.votes for peer in membership(facts).peers) + (configured_qdevice_votes(record.conf) or 0)
