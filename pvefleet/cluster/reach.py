"""Findings about nodes that could not be read: exactly one per node, chosen by the cause."""

from __future__ import annotations

from collections.abc import Iterator

from pvefleet.cluster.membership import Membership
from pvefleet.core.errors import NodeError, Unreachable, UnreachableReason
from pvefleet.core.finding import Finding
from pvefleet.core.inventory import Endpoint
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts
from pvefleet.findings.node import (
    ANSWER_BROKE_OFF,
    GATEWAY_FAILED,
    HOST_KEY_CHANGED,
    HOST_KEY_UNTRUSTED,
    KEY_FILE_UNUSABLE,
    LOGIN_HANGS,
    LOGIN_NOT_ROOT,
    LOGIN_REFUSED,
    NO_MEMBER_BUT_ANSWERS,
    NODE_DOWN,
    NODE_SEEN_BY_PEERS_ONLY,
    NODE_UNKNOWN,
)

_BY_REASON = {
    UnreachableReason.HOST_KEY_CHANGED: (HOST_KEY_CHANGED, "the SSH host key of {name} differs from the trusted key"),
    UnreachableReason.HOST_KEY_UNKNOWN: (HOST_KEY_UNTRUSTED, "the SSH host key of {name} is not trusted yet"),
    UnreachableReason.AUTH_REJECTED: (LOGIN_REFUSED, "{name} rejected the SSH key"),
    UnreachableReason.AUTH_TIMEOUT: (LOGIN_HANGS, "SSH authentication on {name} timed out"),
    UnreachableReason.KEY_FILE: (KEY_FILE_UNUSABLE, "the SSH private key for {name} cannot be used"),
    UnreachableReason.NOT_ROOT: (LOGIN_NOT_ROOT, "the login user on {name} does not have root privileges"),
    UnreachableReason.GATEWAY: (GATEWAY_FAILED, "the connection to the SSH gateway of {name} failed"),
}

_CHECK_THE_NODE = (
    "Check the console, BMC and power supply of {subject}. Then confirm that the node is down: "
    "`pvefleet node.evidence {subject}`"
)

ACCEPTED = frozenset({UnreachableReason.REFUSED, UnreachableReason.NO_BANNER, UnreachableReason.CLOSED})
"""Failures which show that a kernel responded. Behind a port forwarder, that may be only the forwarder's kernel."""


def unread_nodes(facts: ClusterFacts, membership: Membership) -> Iterator[Finding]:
    """Yield one finding for each node that was not read."""
    for node in facts.nodes:
        if node.error is not None:
            yield _unread(facts, node, node.error, membership)


def _unread(facts: ClusterFacts, node: NodeFacts, error: NodeError, membership: Membership) -> Finding:
    seen_by = membership.seen_by(node.name)
    evidence = [error.message]
    if isinstance(error, Unreachable) and error.tried and not _lists_addresses(error):
        evidence.append("addresses tried: " + ", ".join(error.tried))
    if seen_by:
        evidence.append("in the corosync membership of " + ", ".join(seen_by))
    elif membership.partitions:
        viewers = ", ".join(name for part in membership.partitions for name in part.viewers)
        evidence.append(f"not in the corosync membership of {viewers}")
    guests = _guests(facts, node)
    evidence += guests
    if not isinstance(error, Unreachable):
        return ANSWER_BROKE_OFF.finding(node.name, f"the response from {node.name} was incomplete", evidence)
    if error.reason in _BY_REASON:
        code, message = _BY_REASON[error.reason]
        return code.finding(node.name, message.format(name=node.name), evidence)
    if seen_by:
        message = f"{node.name} is unreachable over SSH, but other nodes see it as a corosync member"
        return NODE_SEEN_BY_PEERS_ONLY.finding(node.name, message, evidence, peer=seen_by[0], name=node.pve_name)
    if membership.partitions and answers(error):
        message = f"{node.name} responds on the network, but SSH fails and no other node sees it as a corosync member"
        return NO_MEMBER_BUT_ANSWERS.finding(node.name, message, evidence)
    if membership.partitions:
        message = f"{node.name} appears to be down: unreachable over SSH and offline in corosync"
        # No guest can be started without quorum. Restoring quorum comes first and has its own finding.
        fix = "" if guests and any(part.quorate for part in membership.partitions) else _CHECK_THE_NODE
        return NODE_DOWN.finding(node.name, message, evidence, fix=fix)
    message = f"the state of {node.name} is unknown: it is unreachable, and no node reported the corosync membership"
    return NODE_UNKNOWN.finding(node.name, message, evidence)


def _lists_addresses(error: Unreachable) -> bool:
    """Return whether the error's message lists the addresses that were tried.

    It does if there were several, unless the reason is the same at every address.
    """
    return len(set(error.tried)) > 1 and error.reason not in _BY_REASON


def answers(error: Unreachable) -> bool:
    """Return whether the host itself responded, even though no command could be run on it."""
    if error.reason is UnreachableReason.NO_SESSION:
        return True
    hosts = [endpoint.rpartition(":")[0].strip("[]") for endpoint in error.tried if " via " not in endpoint]
    return error.reason in ACCEPTED and not any(Endpoint(host, 0).is_loopback for host in hosts)


def _guests(facts: ClusterFacts, node: NodeFacts) -> list[str]:
    """Return an evidence line that lists the guests of an unread node, from any other node's guest list."""
    for other in facts.responding_nodes:
        owned = other.guests_owned.value
        if owned is not None:
            guests = [f"{guest.vmid} ({guest.type})" for guest in owned.guests if guest.node == node.pve_name]
            return [f"guests on {node.name}: {', '.join(guests)}"] if guests else []
    return []
