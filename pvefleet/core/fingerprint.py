"""The identity of a cluster. Two clusters can have the same name and the same node names, but not the same authkey.

Proxmox VE generates the authkey when the cluster is created, and every member has it. If one side of a comparison has
no authkey, the CA certificate is compared instead. A node has that from its installation or from the cluster it joined.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum

_DISPLAYED_DIGITS = 12
"""The number of hex digits of a digest that are displayed."""


@dataclass(frozen=True, slots=True)
class ClusterFingerprint:
    """The SHA-256 digests, in hex, of the authkey and CA of a cluster, or of the cluster that one node reports.

    Values that are missing or were not read are empty. There are several CAs if some nodes have yet to join.
    """

    authkey: str = ""
    authorities: tuple[str, ...] = ()

    @property
    def known(self) -> bool:
        """Whether the fingerprint contains any digest."""
        return bool(self.authkey or self.authorities)

    @property
    def text(self) -> str:
        """The fingerprint as one line without spaces, for :func:`read_fingerprint`."""
        return ":".join((self.authkey, *self.authorities))

    def __str__(self) -> str:
        """Return the start of the most specific digest, for display."""
        if self.authkey:
            return f"authkey {self.authkey[:_DISPLAYED_DIGITS]}"
        return f"CA {self.authorities[0][:_DISPLAYED_DIGITS]}" if self.authorities else "an unknown fingerprint"


UNKNOWN_FINGERPRINT = ClusterFingerprint()


def read_fingerprint(text: str) -> ClusterFingerprint:
    """Parse a fingerprint in the format of :attr:`ClusterFingerprint.text`."""
    authkey, *authorities = text.strip().split(":")
    return ClusterFingerprint(authkey, tuple(authority for authority in authorities if authority))


class ClusterMatch(StrEnum):
    """Whether a record, such as a run journal, belongs to this cluster."""

    SAME = "same"
    ANOTHER = "another"
    NOT_KNOWN = "not-known"


@dataclass(frozen=True, slots=True)
class ClusterComparison:
    """The cluster that a record belongs to. *reason* is a clause about the record; empty if it is this cluster's."""

    match: ClusterMatch
    reason: str = ""


def majority_fingerprint(nodes: Sequence[ClusterFingerprint]) -> ClusterFingerprint:
    """Return the fingerprint of the cluster that most of *nodes* belong to. In a tie, the first one wins."""
    keys = Counter(node.authkey for node in nodes if node.authkey)
    authkey = keys.most_common(1)[0][0] if keys else ""
    members = [node for node in nodes if node.authkey in ("", authkey)]
    return ClusterFingerprint(authkey, tuple(sorted({authority for node in members for authority in node.authorities})))


def is_in_another_cluster(node: ClusterFingerprint, cluster: ClusterFingerprint) -> bool:
    """Check that *node* is certainly in another cluster: both authkey and CA differ, as one alone may be damaged."""
    comparable = node.authkey and cluster.authkey and node.authorities and cluster.authorities
    return bool(comparable) and node.authkey != cluster.authkey and not set(node.authorities) & set(cluster.authorities)


def compare_with_cluster(
    recorded: ClusterFingerprint, current_by_node: Mapping[str, ClusterFingerprint], concerned_nodes: Collection[str]
) -> ClusterComparison:
    """Decide whether a record with the fingerprint *recorded* belongs to the cluster that was just read.

    *current_by_node* has the current fingerprint of each node. A node that is in no cluster counts only if it is in
    *concerned_nodes*, the nodes that the record concerns. Other such nodes may be about to join, each with its own CA.
    """
    if not recorded.known:
        return ClusterComparison(ClusterMatch.NOT_KNOWN, "it has no cluster fingerprint")
    nodes = [
        fingerprint for name, fingerprint in current_by_node.items() if fingerprint.authkey or name in concerned_nodes
    ]
    votes = [_is_in_cluster(recorded, node) for node in nodes]
    same, other = votes.count(True), votes.count(False)
    if same > other:
        return ClusterComparison(ClusterMatch.SAME)
    current = majority_fingerprint([node for node, matches in zip(nodes, votes, strict=True) if matches is not True])
    if other > same:
        return ClusterComparison(
            ClusterMatch.ANOTHER, f"it belongs to the cluster with {recorded}, but this cluster has {current}"
        )
    if same:
        return ClusterComparison(
            ClusterMatch.NOT_KNOWN, f"it belongs to the cluster with {recorded}, but half of the nodes have {current}"
        )
    if recorded.authkey and current.authkey:
        return ClusterComparison(
            ClusterMatch.ANOTHER,
            f"it was started with {recorded}, but this cluster has {current} and the same CA: either the authkey was "
            "replaced, or this cluster was re-created from a node of the original cluster",
        )
    return ClusterComparison(ClusterMatch.NOT_KNOWN, "the cluster fingerprint could not be read on any node")


def _is_in_cluster(recorded: ClusterFingerprint, node: ClusterFingerprint) -> bool | None:
    """Return whether *node* is in the cluster with the fingerprint *recorded*; None if that cannot be decided.

    A different authkey with the same CA is inconclusive: the authkey may be damaged or may have been replaced.
    """
    shared = bool(set(recorded.authorities) & set(node.authorities))
    if recorded.authkey and node.authkey:
        return True if recorded.authkey == node.authkey else None if shared else False
    return shared if recorded.authorities and node.authorities else None
