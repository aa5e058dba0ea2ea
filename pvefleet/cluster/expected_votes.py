"""Expected votes set by hand: who is away, is that proven, and does the rest still stand as it was planned?"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from parsers.corosync_quorumtool import QuorumStatus
from pvefleet.cluster import cluster_health, votes
from pvefleet.cluster.membership import conf_of_record, membership
from pvefleet.cluster.qdevice import device_votes
from pvefleet.cluster.verdict import MET, Verdict, unmet
from pvefleet.core.finding import Finding
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.findings.expected import (
    AWAY_NODE_NOT_LOOKED_FOR,
    MEMBERS_SEEN_DIFFERENTLY,
    MEMBERS_UNKNOWN,
    NO_NODE_AWAY,
    POSSIBLE_VOTES,
)


def present(facts: ClusterFacts) -> tuple[str, ...]:
    """Return the members of the partition that speaks for the cluster, by their names in hosts.toml."""
    members = membership(facts)
    return tuple(members.name_of(one) for one in sorted(members.main.members)) if members.main else ()


def absent(facts: ClusterFacts) -> tuple[str, ...]:
    """Return the nodes of the nodelist that are not members of that partition."""
    here = set(present(facts))
    return tuple(peer.name for peer in membership(facts).peers if peer.name not in here)


def view(facts: ClusterFacts) -> QuorumStatus | None:
    """Return what the first node of that partition sees."""
    members = membership(facts)
    viewers = members.main.viewers if members.main else ()
    return next((node.quorum.value for node in facts.responding_nodes if node.name in viewers), None)


def expected_findings(facts: ClusterFacts, wanted: int) -> Iterator[Finding]:
    """Yield what speaks against expecting *wanted* votes; takes facts with the proofs of every absent node."""
    subject = facts.cluster or "cluster"
    status = view(facts)
    if status is None:
        yield MEMBERS_UNKNOWN.finding(subject, "the corosync membership could not be read on any node")
        return
    if len(membership(facts).partitions) > 1:
        yield MEMBERS_SEEN_DIFFERENTLY.finding(subject, "the reachable nodes report different corosync memberships")
    proofs = {proof.node: proof for proof in facts.proofs}
    for name in absent(facts):
        proof = proofs.get(name)
        if proof is None:
            yield AWAY_NODE_NOT_LOOKED_FOR.finding(name, f"{name} is offline and was not checked for signs of life")
        elif not proof.suffices:
            yield from proof.findings
    if not absent(facts):
        yield NO_NODE_AWAY.finding(subject, "all nodes are online, so there is no reason to lower expected votes")
    out_of_range = tuple(votes.expected_findings(status, wanted, subject))
    yield from out_of_range
    if not out_of_range:
        valid = votes.expected_range(status, configured_votes(facts))
        message = f"expected votes will be set to {wanted} (valid range: {valid.lowest} to {valid.highest})"
        yield POSSIBLE_VOTES.finding(subject, message, valid.explained())


def members_are(facts: ClusterFacts, *, names: Sequence[str]) -> Verdict:
    """Are the members still exactly these?"""
    now = present(facts)
    if set(now) == set(names):
        return MET
    return unmet(f"the corosync membership has changed and is now {', '.join(now) or 'empty'}")


def absent_proven(facts: ClusterFacts, *, names: Sequence[str]) -> Verdict:
    """Is every one of these nodes still proven down?"""
    proofs = {proof.node: proof for proof in facts.proofs}
    for name in names:
        proof = proofs.get(name)
        if proof is None or not proof.suffices:
            why = proof.findings[0].message if proof and proof.findings else "it was not checked for signs of life"
            return unmet(f"{name} is not confirmed down: {why}")
    return MET


def expects(facts: ClusterFacts, *, votes: int, names: Sequence[str]) -> Verdict:
    """Do all of these nodes expect so many votes?"""
    views = {node.name: node.quorum.value for node in facts.nodes}
    for name in names:
        status = views.get(name)
        if status is None:
            return unmet(f"corosync on {name} is not responding")
        if status.expected_votes != votes:
            return unmet(f"expected votes on {name} is {status.expected_votes}, not {votes}")
    return MET


def dropped(facts: ClusterFacts, *, votes: int) -> bool:
    """Does corosync expect another number of votes than was set? Not where nobody says so."""
    status = view(facts)
    return status is not None and status.expected_votes != votes


def quorate(facts: ClusterFacts, *, names: Sequence[str]) -> Verdict:
    """Do all of these nodes have quorum?"""
    views = {node.name: node.quorum.value for node in facts.nodes}
    for name in names:
        status = views.get(name)
        if status is None:
            return unmet(f"the quorum state of {name} is unknown")
        if not status.quorate:
            return unmet(f"{name} is not quorate")
    return MET


def all_back(facts: ClusterFacts) -> Verdict:
    """Is every node of the nodelist a member? Only then does the sum of the nodelist cost nobody quorum."""
    away = absent(facts)
    if away:
        return unmet(f"restoring expected votes could cause a loss of quorum; still offline: {', '.join(away)}")
    return cluster_health.everyone_read(facts)


def configured_votes(facts: ClusterFacts) -> int | None:
    """Return the votes of all nodes and the QDevice by the newest corosync.conf; None where none was read."""
    record = conf_of_record(facts)
    if record is None:
        return None
    return sum(peer.votes for peer in membership(facts).peers) + (device_votes(record.conf) or 0)
