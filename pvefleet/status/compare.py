"""``cluster.compare``: nodes that were apart meet, and one side's /etc/pve replaces the others'. Whose, and what goes?

pmxcfs takes the copy with the highest version, which counts writes, and between equal ones the one written last. Quorum
has no say: a node that was written on alone, with expected votes or in local mode, can take back what all others did.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from datetime import UTC

from pvefleet.cluster.membership import Membership, conf_of_record, in_no_cluster, membership, was_removed
from pvefleet.cluster.node_health import unanswered
from pvefleet.cluster.reach import unread_nodes
from pvefleet.cluster.report import ClusterReport
from pvefleet.cluster.report_fields import common
from pvefleet.core.finding import Finding
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts
from pvefleet.facts.database import Database, Written
from pvefleet.findings.pmxcfs import APART_WOULD_LOSE_WRITES, APART_WOULD_TAKE_BACK
from pvefleet.replication.replication_rows import iso


@dataclass(frozen=True, slots=True)
class Undone:
    """One change that is taken back when the sides meet.

    Attributes:
        path: the file, below /etc/pve.
        at: when it was written, UTC ISO 8601; None where the change is that it was deleted: it comes back.
    """

    path: str
    at: str | None


@dataclass(frozen=True, slots=True)
class Side:
    """Nodes that share one configuration, apart from the others.

    Attributes:
        nodes: their names.
        version: of their configuration: the highest wins.
        written: when it was last written, UTC ISO 8601: it decides between equal versions.
        quorate: do they have quorum? It decides nothing.
        wins: is theirs what everybody has afterwards?
        undone: their changes that are taken back then.
    """

    nodes: tuple[str, ...]
    version: int
    written: str
    quorate: bool
    wins: bool
    undone: tuple[Undone, ...]


@dataclass(frozen=True, slots=True)
class CompareReport(ClusterReport):
    """Whose configuration wins when nodes that are apart meet.

    Attributes:
        sides: the winner first.
    """

    about = "the copies of /etc/pve"

    sides: tuple[Side, ...]


_GUEST = re.compile(r"nodes/[^/]+/(?:qemu-server|lxc)/(\d+\.conf)\Z")
_PASSING = re.compile(r"priv/lock/|nodes/[^/]+/lrm_status|ha/(manager_status|crm_commands)|.*\.tmp\.\d+\Z")
"""What the daemons write anew all the time: nobody misses it."""
_SHOWN = 20


@dataclass(frozen=True, slots=True)
class _Apart:
    """Nodes with one configuration; the newest copy where one of them is a write behind."""

    nodes: tuple[str, ...]
    database: Database
    main: bool
    quorate: bool

    @property
    def rank(self) -> tuple[int, int, bool]:
        return self.database.last.version, self.database.last.at, self.main


def compare_report(facts: ClusterFacts) -> CompareReport:
    """Return who would win and what would be lost, if all nodes that were read met now."""
    members = membership(facts)
    sides = sorted(_sides(facts, members), key=lambda side: side.rank, reverse=True)
    shown = tuple(_shown(side, sides[0]) for side in sides)
    findings = [*_findings(sides, shown), *([] if facts.here else unread_nodes(facts, members)), *_unanswered(facts)]
    return CompareReport(**common(facts, findings), sides=shown)


def undone(winner: Database, loser: Database) -> tuple[Undone, ...]:
    """Return the changes that are only in *loser*, and gone once *winner* has replaced it.

    A guest's file is the same one wherever it stands, for it moves with its guest. Of two writes to one file the later
    one counts. What both have alike was written before they parted; so what one of them alone has was deleted by the
    other where it is older than that, and made since where it is newer. The last writes before may be taken for later
    ones where no file tells them apart: such a write is named, such a deletion is not.
    """
    theirs, ours = _by_identity(winner), _by_identity(loser)
    parted = max((write.version for key, (path, write) in ours.items() if theirs.get(key) == (path, write)), default=0)
    changes = []
    for key, (path, write) in ours.items():
        other = theirs.get(key)
        if write.at > other[1].at if other else write.version > parted:
            changes.append(Undone(path, iso(write.at, UTC)))
    changes += [
        Undone(path, None) for key, (path, write) in theirs.items() if key not in ours and write.version <= parted
    ]
    return tuple(sorted(changes, key=lambda change: change.path))


def _by_identity(database: Database) -> Mapping[str, tuple[str, Written]]:
    return {
        found[1] if (found := _GUEST.match(path)) else path: (path, write)
        for path, write in database.files.items()
        if not _PASSING.match(path)
    }


def _sides(facts: ClusterFacts, members: Membership) -> Iterator[_Apart]:
    record = conf_of_record(facts)
    groups: dict[int | str, list[tuple[NodeFacts, Database]]] = {}
    for node in facts.responding_nodes:
        held = node.database.value if node.database else None
        if held is None or in_no_cluster(node) or was_removed(node, record):
            continue
        groups.setdefault(_group(node, members), []).append((node, held))
    for key, group in groups.items():
        newest = max((held for _, held in group), key=lambda held: (held.last.version, held.last.at))
        quorate = isinstance(key, int) and members.partitions[key].quorate
        yield _Apart(tuple(node.name for node, _ in group), newest, key == 0, quorate)


def _group(node: NodeFacts, members: Membership) -> int | str:
    """Return the partition that shares its writes with the node, or the node's name where its pmxcfs is on its own."""
    connected = node.members.value is not None and node.members.value.cluster is not None
    places = (number for number, part in enumerate(members.partitions) if node.name in part.viewers)
    return next(places, node.name) if connected else node.name


def _shown(side: _Apart, winner: _Apart) -> Side:
    last = side.database.last
    lost = () if side is winner else undone(winner.database, side.database)
    return Side(side.nodes, last.version, iso(last.at, UTC), side.quorate, side is winner, lost)


def _findings(sides: list[_Apart], shown: tuple[Side, ...]) -> Iterator[Finding]:
    for side, row in zip(sides, shown, strict=True):
        if not row.undone:
            continue
        losers, winners = ", ".join(side.nodes), ", ".join(sides[0].nodes)
        what = f"{len(row.undone)} change{'s' if len(row.undone) > 1 else ''}"
        evidence = [_told(one) for one in row.undone[:_SHOWN]]
        if len(row.undone) > _SHOWN:
            evidence.append(f"and {len(row.undone) - _SHOWN} more; --json lists all")
        if side.main:
            for name in sides[0].nodes:
                message = f"when {name} reconnects, its /etc/pve would overwrite {what} made on {losers}"
                yield APART_WOULD_TAKE_BACK.finding(name, message, evidence)
        else:
            message = f"on reconnecting, /etc/pve of {winners} would overwrite {what} made on {losers}"
            yield APART_WOULD_LOSE_WRITES.finding(losers, message, evidence, node=side.nodes[0])


def _told(change: Undone) -> str:
    if change.at is None:
        return f"{change.path}: deleted, but the file would reappear"
    # Views convert timestamps that end in Z to the operator's time zone.
    return f"{change.path}: written {change.at.replace('+00:00', 'Z')}"


def _unanswered(facts: ClusterFacts) -> Iterator[Finding]:
    for node in facts.responding_nodes:
        if node.database is not None and not in_no_cluster(node):
            yield from unanswered(node, (node.database,))
