"""Vote arithmetic: the votes left when a node stops, the valid range of ``pvecm expected``, and the restart order.

The calculations use the present, expected and needed votes that votequorum reports on each node. Only the running
values decide about quorum, so the configuration is used only for a forecast without any node.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass

from parsers.corosync_conf import CorosyncConf
from parsers.corosync_quorumtool import QuorumStatus
from pvefleet.core.finding import Finding
from pvefleet.core.findings.totem import (
    EXPECTED_VOTES_OUT_OF_RANGE,
    MEMBERSHIP_DISPUTED,
    QUORUM_STATUS_UNREAD,
    QUORUM_WOULD_BE_LOST,
    UNSUPPORTED_VOTEQUORUM_OPTION,
    WOULD_WAIT_FOR_ALL,
)
from pvefleet.core.formatting import count
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts
from pvefleet.model.ha.state import build_ha_model
from pvefleet.model.membership import Membership, membership
from pvefleet.model.verdict import MET, Verdict, unmet

_TWO_NODE, _WAIT_FOR_ALL, _TIE_BREAKER = "2Node", "WaitForAll", "AutoTieBreaker"
_KNOWN_FLAGS = frozenset(
    {"Quorate", "Qdevice", _TWO_NODE, _WAIT_FOR_ALL, _TIE_BREAKER, "LastManStanding", "AllowDownscale"}
)
"""The known ``corosync-quorumtool`` flags. LastManStanding and AllowDownscale can only lower the quorum, later on."""
_LOWEST_WINS = 1
"""The value of ``runtime.votequorum.atb_type`` with which the partition that has the lowest node ID wins a tie."""


@dataclass(frozen=True, slots=True)
class VotesLeft:
    """The votes that one node would count after another node has stopped, including the QDevice's.

    *reason* explains a loss of quorum.
    """

    left: int
    quorate: bool
    reason: str = ""


@dataclass(frozen=True, slots=True)
class ExpectedRange:
    """The values that are valid for ``pvecm expected N`` in a partition.

    Attributes:
        lowest: the votes present. Corosync rejects a lower value.
        highest: the highest value with which the partition stays or becomes quorate. If the partition is quorate,
            corosync rejects a higher value; if not, corosync accepts it, but quorum is not regained.
        configured: the votes of all nodes and the QDevice, which a reload restores; None if unknown.
    """

    lowest: int
    highest: int
    configured: int | None

    def explained(self) -> tuple[str, ...]:
        """Return sentences that explain the range to the operator."""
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
    """Return the votequorum flags whose effect on the vote arithmetic pvefleet does not know."""
    return [flag for flag in status.flags if flag not in _KNOWN_FLAGS]


def votes_left(status: QuorumStatus, nodeid: int, *, tie_breaker: int | None = None) -> VotesLeft:
    """Return the votes that the node which reported *status* would count after the node *nodeid* has stopped.

    If the QDevice votes for that node now, it continues to do so: it votes for the partition that keeps the majority,
    and stopping one node does not split the cluster.

    Args:
        nodeid: the node that stops. If it is not a member, no votes are lost.
        tie_breaker: the reporting node's ``runtime.votequorum.atb_type``; None if it was not read.
    """
    leaving = sum(member.votes for member in status.members if member.nodeid == nodeid)
    left = status.total_votes - leaving
    staying = [member.nodeid for member in status.members if member.nodeid != nodeid]
    tie = _TIE_BREAKER in status.flags and tie_breaker == _LOWEST_WINS and 2 * left == status.expected_votes
    if not status.quorate:
        return VotesLeft(left, False, "already not quorate")
    # In two_node mode, votequorum has already lowered the quorum to 1. A tie goes to the lowest node ID.
    if left >= status.quorum or (tie and staying and min(staying) < nodeid):
        return VotesLeft(left, True)
    return VotesLeft(left, False, f"{count(left, 'vote')} would remain, quorum needs {status.quorum}")


def has_configured_quorum(conf: CorosyncConf, lost: Collection[str], *, has_qdevice: bool = True) -> bool:
    """Check that corosync.conf leaves quorum without the nodes *lost*, and without the QDevice unless *has_qdevice*."""
    remaining = [node for node in conf.nodes if node.name not in lost]
    left, total = (sum(node.votes for node in nodes) for nodes in (remaining, conf.nodes))
    if not remaining:
        return False
    if device := conf.qdevice:
        votes = device.votes or (len(conf.nodes) - 1 if device.algorithm == "lms" else 1)
        return 2 * (left + (votes if has_qdevice else 0)) > total + votes
    options = dict(section.settings()) if (section := conf.find("quorum")) else {}
    if options.get("auto_tie_breaker") == "1" and 2 * left == total:
        ids = [str(nodeid) for nodeid in sorted(node.nodeid for node in conf.nodes)]
        choice = options.get("auto_tie_breaker_node", "lowest")
        winner = {"lowest": ids[0], "highest": ids[-1]}.get(choice, choice.partition(" ")[0])
        return any(str(node.nodeid) == winner for node in remaining)
    return 2 * left > total or (options.get("two_node") == "1" and len(conf.nodes) == 2)


def corosync_stop_findings(facts: ClusterFacts, node: str) -> Iterator[Finding]:
    """Yield the vote-related findings that block stopping corosync on *node*."""
    members = membership(facts)
    peer = members.by_name(node)
    if peer is None:
        yield QUORUM_STATUS_UNREAD.finding(
            node, f"{node} is not in the nodelist of any corosync.conf that could be read"
        )
        return
    unread = [other.name for other in facts.nodes if other.name != node and not other.quorum.is_read]
    unread += [other.name for other in members.peers if not other.listed]
    for name in unread:
        yield QUORUM_STATUS_UNREAD.finding(name, f"the quorum status (vote count) of {name} could not be read")
    views = [(other, other.quorum.value) for other in facts.responding_nodes if other.quorum.is_read]
    if len({frozenset(member.nodeid for member in status.members) for _, status in views}) > 1:
        parts = [
            f"{', '.join(part.viewers)}: {', '.join(members.name_of(nodeid) for nodeid in sorted(part.members))}"
            for part in members.partitions
        ]
        yield MEMBERSHIP_DISPUTED.finding(node, "the nodes report different corosync memberships", parts)
        return
    lost: list[str] = []
    for viewer, status in views:
        unknown = _unknown_flags(status)
        if unknown:
            message = f"votequorum on {viewer.name} uses unsupported flags: {', '.join(unknown)}"
            yield UNSUPPORTED_VOTEQUORUM_OPTION.finding(viewer.name, message)
        elif viewer.name != node:
            after = votes_left(status, peer.nodeid, tie_breaker=_tie_breaker(viewer))
            if not after.quorate:
                lost.append(f"{viewer.name}: {after.reason}")
    if lost:
        yield QUORUM_WOULD_BE_LOST.finding(node, f"the cluster would lose quorum without {node}", lost)
    yield from _wait_for_all_findings(members, node, views)


def _wait_for_all_findings(
    members: Membership, node: str, views: Sequence[tuple[NodeFacts, QuorumStatus]]
) -> Iterator[Finding]:
    waiting = [viewer.name for viewer, status in views if _WAIT_FOR_ALL in status.flags]
    present = {member.nodeid for _, status in views for member in status.members}
    offline = [peer.name for peer in members.peers if peer.nodeid not in present]
    if waiting and offline:
        message = (
            f"{node} would not regain quorum after a corosync restart: wait_for_all requires all nodes to be online "
            f"(offline: {', '.join(offline)})"
        )
        yield WOULD_WAIT_FOR_ALL.finding(node, message, [f"wait_for_all is enabled on {', '.join(waiting)}"])


def _tie_breaker(node: NodeFacts) -> int | None:
    return node.cmap.value.int("runtime.votequorum.atb_type") if node.cmap.or_none else None


def keeps_quorum_without(facts: ClusterFacts, *, node: str) -> Verdict:
    """Check that every other node would stay quorate without *node*, according to its own vote count."""
    finding = next(corosync_stop_findings(facts, node), None)
    return unmet("; ".join((finding.message, *finding.evidence))) if finding else MET


def expected_range(status: QuorumStatus, configured: int | None = None) -> ExpectedRange:
    """Return the valid range for ``pvecm expected``, according to one node's quorum status."""
    return ExpectedRange(status.total_votes, max(1, 2 * status.total_votes - 1), configured)


def expected_range_findings(status: QuorumStatus, wanted: int, subject: str) -> Iterator[Finding]:
    """Yield findings if ``pvecm expected`` *wanted* would fail or not help on the node that reported *status*."""
    valid = expected_range(status)
    if not valid.lowest <= wanted <= valid.highest:
        message = f"cannot set expected votes to {wanted}: the valid range is {valid.lowest} to {valid.highest}"
        yield EXPECTED_VOTES_OUT_OF_RANGE.finding(subject, message, valid.explained(), votes=valid.lowest)
    unknown = _unknown_flags(status)
    if unknown:
        yield UNSUPPORTED_VOTEQUORUM_OPTION.finding(subject, f"votequorum uses unsupported flags: {', '.join(unknown)}")


def corosync_restart_order(facts: ClusterFacts, nodes: Sequence[str] = ()) -> tuple[str, ...]:
    """Return the order in which to restart corosync, starting with the nodes whose restart carries the least risk.

    Nodes with a released watchdog come first, then nodes whose watchdog is armed or unknown, then the CRM master, and
    finally the node on which pvefleet runs. The order within each class is unchanged. *nodes* defaults to the whole
    nodelist.
    """
    names = tuple(nodes) or tuple(peer.name for peer in membership(facts).peers)
    view = build_ha_model(facts)
    released = {lrm.name for lrm in view.lrms if lrm.watchdog is not None and not lrm.watchdog.armed}
    risk = {name: (name == facts.here, name == view.master, name not in released) for name in names}
    return tuple(sorted(risk, key=risk.__getitem__))
