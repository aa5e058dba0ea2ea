"""The possible sources of a node's database: the other nodes, and backups."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from enum import StrEnum

from pvefleet.core.formatting import utc_time
from pvefleet.facts.database.tree_program import guest_owners
from pvefleet.facts.observation import ProblemKind
from pvefleet.features.recovery.sources.database_check import DATABASE_CHECK, DatabaseBackup, DatabaseCopy
from pvefleet.model.cluster import Cluster
from pvefleet.model.node import ClusterNode


class BackupFit(StrEnum):
    """Whether a backup can replace a node's database."""

    USABLE = "usable"
    UNVERIFIED = "unverified"
    """Usable, but nothing proves that it is from the node's cluster."""
    UNUSABLE = "unusable"
    ANOTHER_CLUSTER = "another-cluster"


@dataclass(frozen=True, slots=True)
class RatedBackup:
    """A backup, and whether it fits a node. *reason* is a clause, and is empty for a verified backup."""

    backup: DatabaseBackup
    fit: BackupFit
    reason: str = ""

    @property
    def is_usable(self) -> bool:
        """Whether a repair may use the backup."""
        return self.fit in (BackupFit.USABLE, BackupFit.UNVERIFIED)


def has_defect(copy: DatabaseCopy, *kinds: str) -> bool:
    """Return whether *copy* has a defect of one of these kinds."""
    return any(defect.kind in kinds for defect in copy.defects)


def is_mounted(node: ClusterNode) -> bool:
    """Return whether pmxcfs is known to be running on *node*."""
    return bool(node.pmxcfs.or_none and node.pmxcfs.value.mounted)


def is_clustered(cluster: Cluster, node: ClusterNode) -> bool:
    """Return whether anything says that *node* is a cluster member. A damaged database alone cannot rule that out."""
    check = node[DATABASE_CHECK].or_none
    return (
        node.conf_running_file.kind is not ProblemKind.ABSENT
        or bool(check and check.copy.cluster)
        or cluster.membership.by_name(node.name) is not None
    )


def healthy_peers(cluster: Cluster, node: ClusterNode) -> tuple[str, ...]:
    """Return the nodes that would fill an empty database on *node*: their pmxcfs is connected to the same corosync."""
    connected = cluster.membership.seen_by(node.name)
    return tuple(
        peer.name
        for peer in cluster.responding_nodes
        if peer.name in connected
        and peer.members.or_none
        and peer.members.value.cluster
        and peer.folders
        and node.pve_name in peer.folders.or_else(())
    )


def supplying_peers(cluster: Cluster, node: ClusterNode) -> tuple[str, ...]:
    """Return the healthy peers or, if there is none, the unreadable nodes that are in the membership of *node*.

    Without /etc/pve, a node lacks the other nodes' host keys, so pvefleet on its console may not be able to read them.
    """
    status, responding = node.quorum.or_none, {peer.name for peer in cluster.responding_nodes}
    members = (cluster.membership.by_id(member.nodeid) for member in (status.members if status else ()))
    return healthy_peers(cluster, node) or tuple(peer.name for peer in members if peer and peer.name not in responding)


def rated_backups(cluster: Cluster, node: ClusterNode) -> tuple[RatedBackup, ...]:
    """Return the backups on *node*, the one with the latest write first."""
    check = node[DATABASE_CHECK].or_none
    newest_first = sorted(
        check.backups if check else (),
        key=lambda backup: (backup.copy.written_at, backup.copy.version, backup.path) if backup.copy else (0, 0, ""),
        reverse=True,
    )
    return tuple(rate_backup(cluster, node, backup) for backup in newest_first)


def rate_backup(cluster: Cluster, node: ClusterNode, backup: DatabaseBackup) -> RatedBackup:
    """Decide whether *backup* can replace the database of *node*."""
    copy, clustered = backup.copy, is_clustered(cluster, node)
    if copy is None or copy.defects:
        return RatedBackup(backup, BackupFit.UNUSABLE, str(copy.defects[0]) if copy else backup.error)
    if clustered and not copy.cluster:
        return RatedBackup(backup, BackupFit.UNUSABLE, f"it was made before {node.name} joined its cluster")
    if copy.cluster and not clustered:
        reason = f"it is from cluster {copy.cluster}, but {node.name} is standalone"
        return RatedBackup(backup, BackupFit.ANOTHER_CLUSTER, reason)
    label, is_same = next(_identities(node, backup, copy), ("", True))
    if not is_same:
        return RatedBackup(backup, BackupFit.ANOTHER_CLUSTER, f"its {label} differs from that of {node.name}")
    if node.pve_name not in copy.nodes:
        return RatedBackup(backup, BackupFit.UNUSABLE, f"it has no directory for {node.pve_name}")
    if not label:
        return RatedBackup(backup, BackupFit.UNVERIFIED, "it has no authkey or CA that can be compared with the node's")
    return RatedBackup(backup, BackupFit.USABLE)


def _identities(node: ClusterNode, backup: DatabaseBackup, copy: DatabaseCopy) -> Iterator[tuple[str, bool]]:
    """Yield what can be compared, the most conclusive first, and whether it matches. A name can only disprove."""
    check, conf = node[DATABASE_CHECK].or_none, node.conf_running_file.or_none
    authorities = (*node.fingerprint.authorities, check.copy.authority if check else "")
    if backup.authkey and node.fingerprint.authkey:
        yield "corosync authkey", backup.authkey == node.fingerprint.authkey
    # A node that has started on an empty database has no guests and a CA of its own.
    may_be_new = bool(
        check and not check.copy.cluster and check.copy.is_complete and not guest_owners(check.copy.files)
    )
    if copy.authority and any(authorities) and (copy.authority in authorities or not may_be_new):
        yield "CA certificate", copy.authority in authorities
    if conf and conf.conf.cluster_name != copy.cluster:
        yield "cluster name", False


def write_time(copy: DatabaseCopy) -> str:
    """Return the time of the last write to *copy* in UTC, or an empty string if it is unknown."""
    is_valid = 0 < copy.written_at < 1 << 32
    return utc_time(copy.written_at) if is_valid else ""
