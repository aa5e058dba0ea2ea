"""Votes: what is left when a node stops, what ``pvecm expected`` takes, and in which order nodes are restarted.

Reckoned from every node's own view, by what votequorum itself counts now: votes present, expected, and needed. A
configuration says what should be; only the running numbers decide.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from parsers.corosync_quorumtool import QuorumStatus
from pvefleet.cluster.ha_view import ha_view
from pvefleet.cluster.membership import Membership, membership
from pvefleet.cluster.verdict import MET, Verdict, unmet
from pvefleet.core.finding import Finding
from pvefleet.core.formatting import count
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts
from pvefleet.findings.totem import (
    DIFFERENT_MEMBERS_SEEN,
    EXPECTED_VOTES_OUT_OF_RANGE,
    QUORUM_WOULD_BE_LOST,
    UNKNOWN_VOTING_RULES,
    VOTES_NOT_SEEN,
    WOULD_WAIT_FOR_ALL,
)

_TWO_NODE, _WAIT_FOR_ALL, _TIE_BREAKER = "2Node", "WaitForAll", "AutoTieBreaker"
_KNOWN_FLAGS = frozenset(
    {"Quorate", "Qdevice", _TWO_NODE, _WAIT_FOR_ALL, _TIE_BREAKER, "LastManStanding", "AllowDownscale"}
)
"""What ``corosync-quorumtool`` may name. Last man standing and downscaling only ever lower what is needed, later."""
_LOWEST_WINS = 1
"""``runtime.votequorum.atb_type``: in a tie the side with the lowest node id wins."""


@dataclass(frozen=True, slots=True)
class VotesLeft:
    """The votes that one node, the viewer, would count when another one has stopped.

    Attributes:
        present: what it counts now, the QDevice's included.
        quorate: would it keep quorum?
        why: how, where that is not simply the majority.
    """

    present: int
    leaving: int
    left: int
    quorate: bool
    why: str


@dataclass(frozen=True, slots=True)
class ExpectedRange:
    """What ``pvecm expected N`` takes here.

    Attributes:
        lowest: the votes that are present: corosync takes nothing lower.
        highest: the highest number that leaves, or makes, this partition quorate. With quorum corosync refuses what is
            higher; without it takes it, to no use.
        configured: the votes of all nodes and the QDevice, which a reload puts back; None where they are not known.
    """

    lowest: int
    highest: int
    configured: int | None

    def explained(self) -> tuple[str, ...]:
        """Return the range in sentences for the operator."""
        lines = [
            f"votes present: {self.lowest}; corosync rejects a lower value for expected votes",
            f"with expected votes set to {self.highest + 1}, quorum would need {(self.highest + 1) // 2 + 1} votes, "
            f"more than the {self.lowest} present",
            "the setting lasts until corosync reloads or restarts: any change to corosync.conf resets expected votes"
            " to the sum of the nodelist",
            "when a node rejoins, expected votes rises only to the number of votes then present",
        ]
        if self.configured is not None:
            lines.append(f"total votes configured for the nodes and any QDevice: {self.configured}")
        return tuple(lines)


def _unknown_flags(status: QuorumStatus) -> list[str]:
    """Return features votequorum runs with whose arithmetic is not known here."""
    return [flag for flag in status.flags if flag not in _KNOWN_FLAGS]


def votes_left(status: QuorumStatus, nodeid: int, *, tie_breaker: int | None = None) -> VotesLeft:
    """Return what the viewer, whose *status* it is, would see when the node *nodeid* has stopped.

    The QDevice's votes stay with the viewer if they are its own now: it decides for the part that keeps the majority,
    and one node that stops leaves no two parts.

    Args:
        nodeid: one that is no member takes no votes along.
        tie_breaker: ``runtime.votequorum.atb_type`` there; None where it was not read.
    """
    leaving = sum(member.votes for member in status.members if member.nodeid == nodeid)
    left = status.total_votes - leaving
    staying = [member.nodeid for member in status.members if member.nodeid != nodeid]
    tie = _TIE_BREAKER in status.flags and tie_breaker == _LOWEST_WINS and 2 * left == status.expected_votes
    if not status.quorate:
        quorate, why = False, "already not quorate"
    elif left >= status.quorum:
        # Of the two nodes one alone suffices: votequorum has set what is needed to 1 by itself.
        two_node = _TWO_NODE in status.flags and status.quorum == 1
        quorate, why = True, "one vote is enough in two_node mode" if two_node else ""
    elif tie and staying and min(staying) < nodeid:
        quorate, why = True, "the votes are tied, and auto_tie_breaker favors the remaining lowest node ID"
    else:
        quorate, why = False, f"{count(left, 'vote')} would remain, quorum needs {status.quorum}"
    return VotesLeft(status.total_votes, leaving, left, quorate, why)


def stop_findings(facts: ClusterFacts, node: str) -> Iterator[Finding]:
    """Yield what speaks against stopping corosync on *node*, by the votes alone."""
    members = membership(facts)
    peer = members.by_name(node)
    if peer is None:
        yield VOTES_NOT_SEEN.finding(node, f"{node} is not in the nodelist of any corosync.conf that could be read")
        return
    unseen = [one.name for one in facts.nodes if one.name != node and one.quorum.value is None]
    unseen += [one.name for one in members.peers if not one.listed]
    for name in unseen:
        yield VOTES_NOT_SEEN.finding(name, f"the quorum status (vote count) of {name} could not be read")
    views = [(one, one.quorum.value) for one in facts.responding_nodes if one.quorum.value is not None]
    if len({frozenset(member.nodeid for member in status.members) for _, status in views}) > 1:
        parts = [
            f"{', '.join(part.viewers)}: {', '.join(members.name_of(one) for one in sorted(part.members))}"
            for part in members.partitions
        ]
        yield DIFFERENT_MEMBERS_SEEN.finding(node, "the nodes report different corosync memberships", parts)
        return
    lost: list[str] = []
    for seen, status in views:
        unknown = _unknown_flags(status)
        if unknown:
            message = f"votequorum on {seen.name} uses unsupported flags: {', '.join(unknown)}"
            yield UNKNOWN_VOTING_RULES.finding(seen.name, message)
        elif seen.name != node:
            after = votes_left(status, peer.nodeid, tie_breaker=_tie_breaker(seen))
            if not after.quorate:
                lost.append(f"{seen.name}: {after.why}")
    if lost:
        yield QUORUM_WOULD_BE_LOST.finding(node, f"the cluster would lose quorum without {node}", lost)
    yield from _waits_for_all(members, node, views)


def _waits_for_all(
    members: Membership, node: str, views: Sequence[tuple[NodeFacts, QuorumStatus]]
) -> Iterator[Finding]:
    waiting = [seen.name for seen, status in views if _WAIT_FOR_ALL in status.flags]
    present = {member.nodeid for _, status in views for member in status.members}
    away = [peer.name for peer in members.peers if peer.nodeid not in present]
    if waiting and away:
        message = (
            f"{node} would not regain quorum after a corosync restart: wait_for_all requires all nodes to be online "
            f"(offline: {', '.join(away)})"
        )
        yield WOULD_WAIT_FOR_ALL.finding(node, message, [f"wait_for_all is enabled on {', '.join(waiting)}"])


def _tie_breaker(node: NodeFacts) -> int | None:
    return node.cmap.value.int("runtime.votequorum.atb_type") if node.cmap.value else None


def may_stop(facts: ClusterFacts, *, node: str) -> Verdict:
    """Would every other node keep quorum without *node*, by its own view? The check that procedures gate on."""
    found = next(stop_findings(facts, node), None)
    return unmet("; ".join((found.message, *found.evidence))) if found else MET


def expected_range(status: QuorumStatus, configured: int | None = None) -> ExpectedRange:
    """Return which numbers ``pvecm expected`` takes, by one node's view."""
    return ExpectedRange(status.total_votes, max(1, 2 * status.total_votes - 1), configured)


def expected_findings(status: QuorumStatus, wanted: int, subject: str) -> Iterator[Finding]:
    """Yield why ``pvecm expected`` *wanted* would be refused, or be of no use, on the node of that *status*."""
    valid = expected_range(status)
    if not valid.lowest <= wanted <= valid.highest:
        message = f"cannot set expected votes to {wanted}: the valid range is {valid.lowest} to {valid.highest}"
        yield EXPECTED_VOTES_OUT_OF_RANGE.finding(subject, message, valid.explained(), votes=valid.lowest)
    unknown = _unknown_flags(status)
    if unknown:
        yield UNKNOWN_VOTING_RULES.finding(subject, f"votequorum uses unsupported flags: {', '.join(unknown)}")


def least_risk_first(facts: ClusterFacts, nodes: Sequence[str] = ()) -> tuple[str, ...]:
    """Return the order in which corosync is restarted: the nodes whose restart risks least come first.

    Nodes whose watchdog is released, then those with an armed one or one that was not seen, then the HA manager's, and
    at the very end the node we stand on. Within each the order stays. Takes facts with HA; without *nodes* it is about
    the whole nodelist.
    """
    members = membership(facts)
    names = tuple(nodes) or tuple(peer.name for peer in members.peers)
    view = ha_view(facts, members)
    master = view.manager.master_node if view.manager else None
    released = {agent.name for agent in view.agents if agent.watchdog is not None and not agent.watchdog.armed}
    risk = {name: (name == facts.here, name == master, name not in released) for name in names}
    return tuple(sorted(risk, key=risk.__getitem__))
