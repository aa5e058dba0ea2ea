"""``cluster.compare``: whose /etc/pve wins when separated nodes reconnect, and which changes are lost.

pmxcfs keeps the copy with the highest version, which counts writes; among equal versions, it keeps the one written
last. Quorum plays no part: a node that was modified in isolation, with lowered expected votes or in local mode, can
overwrite the changes of all other nodes.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from datetime import UTC

from pvefleet.core.finding import Finding
from pvefleet.core.findings.pmxcfs import ISOLATED_NODE_LOSES_CHANGES, ISOLATED_NODE_WOULD_OVERWRITE
from pvefleet.core.formatting import count
from pvefleet.core.report import ClusterReport
from pvefleet.features.corosync.sources.database import DATABASE, Database, LastWrite
from pvefleet.features.replication.rows import format_timestamp
from pvefleet.features.reporting.fields import common_fields, live_state_finding
from pvefleet.model.cluster import Cluster
from pvefleet.model.membership import Membership, in_no_cluster, was_removed
from pvefleet.model.node import ClusterNode
from pvefleet.model.nodes.health import unread_source_findings
from pvefleet.model.nodes.unreachable import unreachable_node_findings


@dataclass(frozen=True, slots=True)
class Undone:
    """One change that is lost when the sides reconnect.

    Attributes:
        path: the file, below /etc/pve.
        at: when the file was written, in UTC ISO 8601 format; null if it was deleted and would reappear.
    """

    path: str
    at: str | None


@dataclass(frozen=True, slots=True)
class Side:
    """Nodes that share one copy of /etc/pve and are separated from the other nodes.

    Attributes:
        nodes: the node names.
        version: the version of their copy; the highest version wins.
        written: the time of the last write, in UTC ISO 8601 format. It decides between equal versions.
        quorate: whether the nodes have quorum. This does not affect the result.
        wins: whether all nodes have this copy after reconnecting.
        undone: this side's changes that are lost on reconnecting.
    """

    nodes: tuple[str, ...]
    version: int
    written: str
    quorate: bool
    wins: bool
    undone: tuple[Undone, ...]


@dataclass(frozen=True, slots=True)
class CompareReport(ClusterReport):
    """Which copy of /etc/pve wins when separated nodes reconnect.

    Attributes:
        sides: the groups of connected nodes, the winner first.
    """

    scope = "the copies of /etc/pve"

    sides: tuple[Side, ...]


_GUEST = re.compile(r"nodes/[^/]+/(?:qemu-server|lxc)/(\d+\.conf)\Z")
_VOLATILE = re.compile(r"priv/lock/|nodes/[^/]+/lrm_status|ha/(manager_status|crm_commands)|.*\.tmp\.\d+\Z")
"""Files that the daemons rewrite constantly, so losing a change to them does not matter."""
_MAX_EVIDENCE_LINES = 20


@dataclass(frozen=True, slots=True)
class _Partition:
    """Nodes that share one copy of /etc/pve. If a node lags behind by a write, *database* is the newest copy."""

    nodes: tuple[str, ...]
    database: Database
    main: bool
    quorate: bool

    @property
    def rank(self) -> tuple[int, int, bool]:
        return self.database.last.version, self.database.last.at, self.main


def compare_report(cluster: Cluster) -> CompareReport:
    """Return which side would win and what would be lost if all responding nodes reconnected now."""
    members = cluster.membership
    sides = sorted(_sides(cluster, members), key=lambda side: side.rank, reverse=True)
    shown = tuple(_side_row(side, sides[0]) for side in sides)
    findings = [
        *_findings(sides, shown),
        *([live_state_finding(cluster)] if cluster.is_config_only else []),
        *([] if cluster.here else unreachable_node_findings(cluster, members)),
        *_unanswered(cluster),
    ]
    return CompareReport(**common_fields(cluster, findings), sides=shown)


def lost_changes(winner: Database, loser: Database) -> tuple[Undone, ...]:
    """Return the changes that exist only in *loser* and are lost when *winner* replaces it.

    A guest's file counts as the same file in any node's directory, because it moves with the guest. Of two writes to
    one file, the later one counts. Writes that both copies share were made before the split. So a file that only one
    copy has was deleted on the other side if it is older than the newest shared write, and was created after the split
    if it is newer. The last writes before the split may be mistaken for later ones if no file tells them apart; such a
    write is reported, but such a deletion is not.
    """
    winner_files, loser_files = _by_identity(winner), _by_identity(loser)
    split_version = max(
        (write.version for key, (path, write) in loser_files.items() if winner_files.get(key) == (path, write)),
        default=0,
    )
    changes = []
    for key, (path, write) in loser_files.items():
        other = winner_files.get(key)
        if write.at > other[1].at if other else write.version > split_version:
            changes.append(Undone(path, format_timestamp(write.at, UTC)))
    changes += [
        Undone(path, None)
        for key, (path, write) in winner_files.items()
        if key not in loser_files and write.version <= split_version
    ]
    return tuple(sorted(changes, key=lambda change: change.path))


def _by_identity(database: Database) -> Mapping[str, tuple[str, LastWrite]]:
    return {
        found[1] if (found := _GUEST.match(path)) else path: (path, write)
        for path, write in database.files.items()
        if not _VOLATILE.match(path)
    }


def _sides(cluster: Cluster, members: Membership) -> Iterator[_Partition]:
    record = cluster.corosync_conf
    groups: dict[int | str, list[tuple[ClusterNode, Database]]] = {}
    for node in cluster.responding_nodes:
        database = node[DATABASE].or_none
        if database is None or in_no_cluster(node) or was_removed(node, record):
            continue
        groups.setdefault(_group(node, members), []).append((node, database))
    for key, group in groups.items():
        newest = max(
            (database for _, database in group), key=lambda database: (database.last.version, database.last.at)
        )
        quorate = isinstance(key, int) and members.partitions[key].quorate
        yield _Partition(tuple(node.name for node, _ in group), newest, key == 0, quorate)


def _group(node: ClusterNode, members: Membership) -> int | str:
    """Return the index of the partition that shares writes with *node*, or its name if its pmxcfs is isolated."""
    connected = node.members.is_read and node.members.value.cluster is not None
    partitions = (number for number, part in enumerate(members.partitions) if node.name in part.viewers)
    return next(partitions, node.name) if connected else node.name


def _side_row(side: _Partition, winner: _Partition) -> Side:
    last = side.database.last
    lost = () if side is winner else lost_changes(winner.database, side.database)
    return Side(side.nodes, last.version, format_timestamp(last.at, UTC), side.quorate, side is winner, lost)


def _findings(sides: list[_Partition], shown: tuple[Side, ...]) -> Iterator[Finding]:
    for side, row in zip(sides, shown, strict=True):
        if not row.undone:
            continue
        losers, winners = ", ".join(side.nodes), ", ".join(sides[0].nodes)
        changes = count(len(row.undone), "change")
        evidence = [_describe_change(change) for change in row.undone[:_MAX_EVIDENCE_LINES]]
        if len(row.undone) > _MAX_EVIDENCE_LINES:
            evidence.append(f"and {len(row.undone) - _MAX_EVIDENCE_LINES} more; --json lists all")
        if side.main:
            for name in sides[0].nodes:
                message = f"when {name} reconnects, its /etc/pve would overwrite {changes} made on {losers}"
                yield ISOLATED_NODE_WOULD_OVERWRITE.finding(name, message, evidence)
        else:
            message = f"on reconnecting, /etc/pve of {winners} would overwrite {changes} made on {losers}"
            yield ISOLATED_NODE_LOSES_CHANGES.finding(losers, message, evidence, node=side.nodes[0])


def _describe_change(change: Undone) -> str:
    if change.at is None:
        return f"{change.path}: deleted, but the file would reappear"
    # Views convert timestamps that end in Z to the operator's time zone.
    return f"{change.path}: written {change.at.replace('+00:00', 'Z')}"


def _unanswered(cluster: Cluster) -> Iterator[Finding]:
    for node in cluster.responding_nodes:
        if node.has(DATABASE) and not in_no_cluster(node):
            yield from unread_source_findings(node, (node[DATABASE],))
