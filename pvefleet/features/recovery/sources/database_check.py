"""The result of checking a node's pmxcfs database: its defects, and the backups on the node that could replace it."""

from __future__ import annotations

import shlex
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from pvefleet.core.node_runtime.programs import python_program
from pvefleet.facts.pve.pmxcfs import DATABASE_PATH
from pvefleet.facts.single_source import section_of
from pvefleet.facts.sources import Source, from_json

_PROGRAM = python_program("pvefleet.features.recovery.sources.database_check_program", "print_node_report()")


@dataclass(frozen=True, slots=True)
class DatabaseDefect:
    """One inconsistency in a pmxcfs database.

    Attributes:
        kind: a stable name, such as ``duplicate-name``.
        where: the path below /etc/pve, an inode, or empty for the whole database.
        stops_pmxcfs: whether pmxcfs refuses to start. Otherwise it starts, but hides or overwrites data.
        repair: what a repair of the copy does about it.
    """

    kind: str
    where: str
    detail: str
    stops_pmxcfs: bool
    repair: str

    def __str__(self) -> str:
        return f"{self.where}: {self.detail}" if self.where else self.detail


@dataclass(frozen=True, slots=True)
class DatabaseCopy:
    """One copy of /etc/pve, as it would be after its defects are repaired.

    Attributes:
        version, written_at: those of the last write; 0 if no row is readable.
        is_complete: false if rows or transactions are lost, or if there are none.
        entries: the number of files and directories.
        set_aside: the file names under which a repair keeps the rows that have no place in /etc/pve.
        authority: the SHA-256 of the cluster's CA certificate; empty if the copy has none.
        cluster: the cluster's name in corosync.conf; empty if the copy has none.
        files: the version of the last write to each file, by path below /etc/pve.
    """

    version: int
    written_at: int
    is_complete: bool
    entries: int
    defects: tuple[DatabaseDefect, ...]
    set_aside: tuple[str, ...]
    authority: str
    cluster: str
    nodes: tuple[str, ...]
    files: Mapping[str, int]

    @property
    def stops_pmxcfs(self) -> bool:
        """Whether pmxcfs refuses to start on this copy."""
        return any(defect.stops_pmxcfs for defect in self.defects)


@dataclass(frozen=True, slots=True)
class DatabaseBackup:
    """A backup of the database. *copy* is None if *error* prevented reading it; *authkey* is a SHA-256 or empty."""

    path: str
    copy: DatabaseCopy | None
    authkey: str = ""
    error: str = ""


@dataclass(frozen=True, slots=True)
class DatabaseCheck:
    """A node's database. The files of *copy* and the *backups* are listed only if it is damaged or standalone.

    *repairs* has the state of each repair that was started on the node, by its name.
    """

    copy: DatabaseCopy
    wal_bytes: int
    backups: tuple[DatabaseBackup, ...]
    repairs: Mapping[str, str]


def copy_from(data: Any) -> DatabaseCopy:
    """Return the record for the output of ``describe_tree``."""
    return DatabaseCopy(
        int(data["version"]),
        int(data["written_at"]),
        bool(data["is_complete"]),
        int(data["entries"]),
        tuple(
            DatabaseDefect(kind, _printable(where), _printable(detail), stops, repair)
            for kind, where, detail, stops, repair in data["defects"]
        ),
        tuple(map(_printable, data["set_aside"])),
        data["authority"],
        data["cluster"],
        tuple(map(_printable, data["nodes"])),
        {_printable(path): int(version) for path, version in data["files"].items()},
    )


def _printable(text: str) -> str:
    """Replace the bytes of a damaged file name that are not UTF-8."""
    return text.encode(errors="replace").decode()


def _backup(data: Any) -> DatabaseBackup:
    if "error" in data:
        return DatabaseBackup(data["path"], None, error=data["error"])
    return DatabaseBackup(data["path"], copy_from(data["copy"]), data["authkey"])


def _check(data: Any) -> DatabaseCheck:
    backups = tuple(map(_backup, data["backups"]))
    return DatabaseCheck(copy_from(data["copy"]), int(data["wal_bytes"]), backups, dict(data["repairs"]))


# The temporary copy has secrets. The facts script removes this directory even if the program is killed.
_CHECK = f"""\
export TMPDIR="${{_answers}}database"
mkdir "$TMPDIR" && python3 -I -S -c {shlex.quote(_PROGRAM)}
"""
_SOURCE = Source("database-check", _CHECK, 30)
DATABASE_CHECK = section_of(_SOURCE, DATABASE_PATH, lambda text: from_json("database-check", text, _check))
"""The defects of the node's config.db, which is checked on a temporary copy together with its write-ahead log."""
