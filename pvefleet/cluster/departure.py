"""Since when is a node away, and for how long can it have had no quorum?

By the memberships that the corosyncs of its peers have formed, the oldest first.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from pvefleet.cluster.membership import membership
from pvefleet.cluster.verdict import MET, Verdict, unmet
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.departure import Formation

_NOTICED = 10
"""Seconds by which the members may differ in when they missed a node: one of them may be gone since."""


def died_at(facts: ClusterFacts, lost: str) -> int | None:
    """Return since when a node is no member, at the latest, in whole seconds; None where no one can say.

    A node that was only cut off has gone on since: see :mod:`pvefleet.evidence.last_moment`.
    """
    members = membership(facts)
    peer = members.by_name(lost)
    if peer is None or members.main is None:
        return None
    ids = {one.name: one.nodeid for one in members.peers}
    formed = {
        ids[node.name]: node.formations.value
        for node in facts.responding_nodes
        if node.name in members.main.viewers and node.name in ids and node.formations and node.formations.value
    }
    since = missed_since(formed, peer.nodeid)
    return None if since is None else int(since)


def still_away(facts: ClusterFacts, *, lost: str, since: int) -> Verdict:
    """Has the node been away since then? If it was back meanwhile, it may have written for days, and no copy has it."""
    now = died_at(facts, lost)
    if now is None:
        return unmet(f"could not determine when {lost} left the corosync membership")
    if now > since + _NOTICED:
        return unmet(f"{lost} was online again after the plan was made and may have newer data: create a new plan")
    return MET


def away_since(formed: Sequence[Formation], nodeid: int) -> float | None:
    """Return since when a node is no member, at the latest, by one peer's memberships; None while it is one."""
    since = None
    for one in reversed(formed):
        if nodeid in one.members:
            break
        since = one.since
    return since


def missed_since(peers: Mapping[int, Sequence[Formation]], nodeid: int) -> float | None:
    """Return since when none of the *peers* has had a node with it, at the latest; None where no one can say.

    The last one to lose it decides: a peer that was cut off itself has missed it for longer than the others. A peer
    whose history begins after the node's end cannot tell when that was. It does not count if one that can tell went on
    with it.
    """
    lost = {peer: since for peer, formed in peers.items() if (since := away_since(formed, nodeid)) is not None}
    knowing = {peer for peer in lost if any(nodeid in one.members for one in peers[peer])}
    vouched = {member for peer in knowing for one in peers[peer] if one.since == lost[peer] for member in one.members}
    return max((since for peer, since in lost.items() if peer in knowing or peer not in vouched), default=None)


def without_quorum(peers: Sequence[tuple[float, Sequence[Formation]]], nodeid: int, votes: Mapping[int, int]) -> float:
    """Return for how many seconds a node cannot have had quorum, not even with everybody who may have been with it.

    A peer in a membership without the node vouches for its members: none of them was with the node. So survivors may
    form as many memberships as they like, may even lose each other: what counts is whom none of them vouches for.

    Args:
        peers: of each peer its clock when it was read, and its memberships. Only ages are compared: clocks may differ.
        votes: of everybody who has any, by id.
    """
    needed = sum(votes.values()) // 2 + 1
    histories = [[(max(0.0, clock - one.since), one) for one in formed] for clock, formed in peers]
    reached = 0.0
    for age in sorted({age for history in histories for age, _ in history}):
        vouched: set[int] = set()
        for history in histories:
            members = _vouched(history, age)
            if nodeid in members:
                return reached
            vouched |= members
        if sum(count for one, count in votes.items() if one not in vouched) >= needed:
            return reached
        reached = age
    return reached


def _vouched(history: Sequence[tuple[float, Formation]], age: float) -> frozenset[int]:
    """Return who was surely with a peer from *age* seconds ago until its next membership; nobody before the first."""
    joined: frozenset[int] = frozenset()
    for formed, one in reversed(history):
        if formed >= age:
            return one.members - joined
        joined = one.joined
    return frozenset()
