"""When a node left the corosync membership, and for how long it has certainly been without quorum.

Both are derived from the membership histories of the node's peers, which are ordered oldest first.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.quorum.memberships import EVIDENCE, Formation
from pvefleet.model.membership import membership
from pvefleet.model.verdict import MET, Verdict, unmet

_DETECTION_SPREAD_SECONDS = 10
"""Tolerance in seconds: members notice a loss at slightly different times, and one of them may have left since."""


def left_membership_at(facts: ClusterFacts, lost: str) -> int | None:
    """Return the latest time at which *lost* can have left the membership, in whole seconds, or None if unknown.

    A node that was only isolated has kept running after that time: see :mod:`pvefleet.model.evidence.last_write`.
    """
    members = membership(facts)
    peer = members.by_name(lost)
    if peer is None or members.main is None:
        return None
    ids = {member.name: member.nodeid for member in members.peers}
    formed = {
        ids[node.name]: seen.value
        for node in facts.responding_nodes
        if node.name in members.main.viewers and node.name in ids and (seen := node[EVIDENCE]).or_none
    }
    since = left_all_peers_at(formed, peer.nodeid)
    return None if since is None else int(since)


def is_still_offline(facts: ClusterFacts, *, lost: str, since: int) -> Verdict:
    """Check that *lost* has been offline ever since the time *since*.

    If the node was online in between, it may have written data for days that no replica contains.
    """
    left_at = left_membership_at(facts, lost)
    if left_at is None:
        return unmet(f"could not determine when {lost} left the corosync membership")
    if left_at > since + _DETECTION_SPREAD_SECONDS:
        return unmet(f"{lost} was online again after the plan was made and may have newer data: create a new plan")
    return MET


def left_peer_at(history: Sequence[Formation], nodeid: int) -> float | None:
    """Return the latest time at which the node can have left one peer's membership, or None if it is a member."""
    since = None
    for formation in reversed(history):
        if nodeid in formation.members:
            break
        since = formation.since
    return since


def left_all_peers_at(peers: Mapping[int, Sequence[Formation]], nodeid: int) -> float | None:
    """Return the latest time at which the node can have left the last of the *peers*, or None if unknown.

    The last peer to lose the node decides, because a peer that was isolated itself lost the node earlier than the
    others. A peer whose history starts after the node left does not know the time. Such a peer is ignored if it was in
    the membership that another peer formed when it lost the node.
    """
    lost_at = {peer: since for peer, formed in peers.items() if (since := left_peer_at(formed, nodeid)) is not None}
    witnesses = {peer for peer in lost_at if any(nodeid in formation.members for formation in peers[peer])}
    vouched = {
        member
        for peer in witnesses
        for formation in peers[peer]
        if formation.since == lost_at[peer]
        for member in formation.members
    }
    return max((since for peer, since in lost_at.items() if peer in witnesses or peer not in vouched), default=None)


def seconds_without_quorum(
    peers: Sequence[tuple[float, Sequence[Formation]]], nodeid: int, votes: Mapping[int, int]
) -> float:
    """Return for how many seconds the node cannot have had quorum, even with every node that may have been with it.

    A peer in a membership without the node vouches for all members of that membership: none of them was with the node.
    The surviving nodes may therefore form any number of memberships, and even lose each other. Only the votes of the
    nodes that no peer vouches for can have counted for the node.

    Args:
        peers: each peer's clock at the time it was read, and its membership history. Only ages are compared, because
            the clocks may differ.
        votes: the votes of every voter, by node ID.
    """
    needed = sum(votes.values()) // 2 + 1
    histories = [[(max(0.0, clock - formation.since), formation) for formation in formed] for clock, formed in peers]
    reached = 0.0
    for age in sorted({age for history in histories for age, _ in history}):
        vouched: set[int] = set()
        for history in histories:
            members = _certain_members(history, age)
            if nodeid in members:
                return reached
            vouched |= members
        if sum(count for voter, count in votes.items() if voter not in vouched) >= needed:
            return reached
        reached = age
    return reached


def _certain_members(history: Sequence[tuple[float, Formation]], age: float) -> frozenset[int]:
    """Return the nodes that were certainly with a peer from *age* seconds ago until its next membership.

    The result is empty if *age* is before the start of the peer's history.
    """
    joined: frozenset[int] = frozenset()
    for formation_age, formation in reversed(history):
        if formation_age >= age:
            return formation.members - joined
        joined = formation.joined
    return frozenset()
