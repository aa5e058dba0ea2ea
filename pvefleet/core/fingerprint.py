"""Which cluster is it? Two may have one name, and nodes of one name too; no two have one authkey.

Proxmox VE makes the key with the cluster, and every member holds it. Where one side has none yet, or none any more, the
certificate authority tells them apart: a node has it from its installation, or from the cluster that it joined.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum

_SHOWN = 12
"""So many digits tell one digest from another for a reader."""


@dataclass(frozen=True, slots=True)
class ClusterFingerprint:
    """A cluster, or what one node says of its own, by the SHA-256 in hex of its authkey and certificate authority.

    What is missing, or was not read, is empty. There are several authorities where nodes are still to join.
    """

    authkey: str = ""
    authorities: tuple[str, ...] = ()

    @property
    def known(self) -> bool:
        """Does it tell anything?"""
        return bool(self.authkey or self.authorities)

    @property
    def text(self) -> str:
        """One line without a space, which :func:`read_fingerprint` reads."""
        return ":".join((self.authkey, *self.authorities))

    def __str__(self) -> str:
        """Return the beginning of what tells it best, for a reader."""
        if self.authkey:
            return f"authkey {self.authkey[:_SHOWN]}"
        return f"CA {self.authorities[0][:_SHOWN]}" if self.authorities else "an unknown fingerprint"


UNSAID = ClusterFingerprint()


def read_fingerprint(text: str) -> ClusterFingerprint:
    """Return the fingerprint that *text* stands for."""
    authkey, *authorities = text.strip().split(":")
    return ClusterFingerprint(authkey, tuple(one for one in authorities if one))


class Whose(StrEnum):
    """Is it this cluster's?"""

    OURS = "ours"
    ANOTHER = "another"
    NOT_KNOWN = "not-known"


@dataclass(frozen=True, slots=True)
class Judgement:
    """Whose something is, and why: a clause that begins with *it*; empty where it is this cluster's."""

    whose: Whose
    why: str = ""


def of_nodes(nodes: Sequence[ClusterFingerprint]) -> ClusterFingerprint:
    """Return the fingerprint of the cluster that most of *nodes* are in; of several with as many, the first one's."""
    keys = Counter(one.authkey for one in nodes if one.authkey)
    authkey = keys.most_common(1)[0][0] if keys else ""
    inside = [one for one in nodes if one.authkey in ("", authkey)]
    return ClusterFingerprint(authkey, tuple(sorted({name for one in inside for name in one.authorities})))


def in_another(node: ClusterFingerprint, cluster: ClusterFingerprint) -> bool:
    """Is a node certainly in another cluster? Only with another key and another authority: one alone may be damaged."""
    told = node.authkey and cluster.authkey and node.authorities and cluster.authorities
    return bool(told) and node.authkey != cluster.authkey and not set(node.authorities) & set(cluster.authorities)


def judge(noted: ClusterFingerprint, said: Mapping[str, ClusterFingerprint], about: Collection[str]) -> Judgement:
    """Return whether what was noted in one cluster belongs to the one that is looked at.

    Nodes that are in no cluster count only where it is *about* them: others may be about to join, each with an
    authority of its own. *said* is what each node says now.
    """
    if not noted.known:
        return Judgement(Whose.NOT_KNOWN, "it has no cluster fingerprint")
    nodes = [one for name, one in said.items() if one.authkey or name in about]
    votes = [_alike(noted, node) for node in nodes]
    same, other = votes.count(True), votes.count(False)
    if same > other:
        return Judgement(Whose.OURS)
    now = of_nodes([node for node, alike in zip(nodes, votes, strict=True) if alike is not True])
    if other > same:
        return Judgement(Whose.ANOTHER, f"it belongs to the cluster with {noted}, but this cluster has {now}")
    if same:
        return Judgement(Whose.NOT_KNOWN, f"it belongs to the cluster with {noted}, but half of the nodes have {now}")
    if noted.authkey and now.authkey:
        return Judgement(
            Whose.ANOTHER,
            f"it was started with {noted}, but this cluster has {now} and the same CA: either the authkey was "
            "replaced, or this cluster was re-created from a node of the original cluster",
        )
    return Judgement(Whose.NOT_KNOWN, "the cluster fingerprint could not be read on any node")


def _alike(noted: ClusterFingerprint, node: ClusterFingerprint) -> bool | None:
    """Return whether one node is in the cluster that was noted; None where it does not tell.

    A node with another key and the same authority tells nothing: its key may be damaged, or have been replaced.
    """
    shared = bool(set(noted.authorities) & set(node.authorities))
    if noted.authkey and node.authkey:
        return True if noted.authkey == node.authkey else None if shared else False
    return shared if noted.authorities and node.authorities else None
