"""Best-practice checks of the cluster's design: votes, QDevice, links, size and timers."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from pvefleet.core.finding import Finding
from pvefleet.core.findings.architecture import (
    EVEN_VOTES,
    QDEVICE_VOTES_MISMATCH,
    SINGLE_LINK,
    TIMEOUTS_NEAR_HA_LIMIT,
    TWO_NODES_WITHOUT_QDEVICE,
    UNUSUALLY_MANY_NODES,
)
from pvefleet.core.formatting import count
from pvefleet.model.cluster import Cluster
from pvefleet.model.membership import Membership

_MANY_NODES = 32
_RECOVERY_LIMIT_MS = 30_000
"""The limit for token plus consensus. An armed node resets 60 s after losing quorum, and HA needs time as well."""


def architecture_findings(cluster: Cluster, membership: Membership) -> Iterator[Finding]:
    """Yield the weaknesses in the cluster's design that leave too little margin for the next fault."""
    record = cluster.corosync_conf
    if record is None or not membership.peers:
        return
    subject = cluster.name or record.conf.cluster_name or "cluster"
    nodes = len(membership.peers)
    qdevice = record.conf.qdevice
    votes = sum(peer.votes for peer in membership.peers)
    if qdevice is None and nodes == 2:
        yield TWO_NODES_WITHOUT_QDEVICE.finding(subject, "the cluster has two nodes and no QDevice")
    elif qdevice is None and votes % 2 == 0:
        yield EVEN_VOTES.finding(subject, f"the cluster has an even number of votes ({votes}) and no QDevice")
    if qdevice is not None and qdevice.votes is not None:
        valid_votes = nodes - 1 if qdevice.algorithm == "lms" else 1
        if qdevice.votes != valid_votes or (qdevice.algorithm != "lms" and nodes % 2):
            yield QDEVICE_VOTES_MISMATCH.finding(
                subject,
                f"the QDevice has {count(qdevice.votes, 'vote')} with algorithm {qdevice.algorithm or 'unknown'}, "
                f"which is not a valid setup for {nodes} nodes",
            )
    used = {link for peer in membership.peers for link, _ in peer.addresses}
    free = next(link for link in range(len(used) + 1) if link not in used)
    yield from single_link_findings(subject, {peer.name: len(peer.addresses) for peer in membership.peers}, free=free)
    if nodes > _MANY_NODES:
        yield UNUSUALLY_MANY_NODES.finding(subject, f"the cluster has {nodes} nodes, which is unusually many")
    yield from _timers(cluster, subject)


def single_link_findings(subject: str, addresses: Mapping[str, int], *, free: int = 1) -> Iterator[Finding]:
    """Yield a finding if any node has fewer than two corosync addresses, unless there is only one node.

    *addresses* has the number of addresses of each node. *free* is the link number to suggest.
    """
    single = [name for name, links in addresses.items() if links < 2]
    if len(addresses) > 1 and single:
        evidence = [f"nodes with only one corosync address: {', '.join(single)}"]
        yield SINGLE_LINK.finding(subject, "corosync has only one link", evidence, link=free)


def _timers(cluster: Cluster, subject: str) -> Iterator[Finding]:
    for name, cmap in cluster.answers(lambda node: node.cmap).items():
        token, consensus = cmap.int("runtime.config.totem.token"), cmap.int("runtime.config.totem.consensus")
        if token is not None and consensus is not None and token + consensus > _RECOVERY_LIMIT_MS:
            message = (
                f"the corosync token timeout ({token} ms) and consensus timeout ({consensus} ms) add up to "
                f"{(token + consensus) / 1000:.0f} s, which may be too long for HA"
            )
            yield TIMEOUTS_NEAR_HA_LIMIT.finding(subject, message, [f"values in effect on {name}"])
            return
