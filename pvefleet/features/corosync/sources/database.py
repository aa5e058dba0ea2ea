"""A node's on-disk copy of /etc/pve (config.db), which is readable whether pmxcfs is running, hung or stopped."""

from __future__ import annotations

import shlex
from collections.abc import Mapping
from dataclasses import dataclass

from parsers.errors import ParseError
from pvefleet.facts.observation import Seen
from pvefleet.facts.pve.pmxcfs import DATABASE_PATH
from pvefleet.facts.section import ParsedSection
from pvefleet.facts.sources import Answers, ParseCache, Source


@dataclass(frozen=True, slots=True)
class LastWrite:
    """The last write to a file: the resulting database version, and seconds since the epoch by the writer's clock."""

    version: int
    at: int


@dataclass(frozen=True, slots=True)
class Database:
    """One copy of the cluster configuration: its latest write, and that of each file by path below /etc/pve."""

    last: LastWrite
    files: Mapping[str, LastWrite]


_ROOT = 0
_FILE = 8
_ABSENT = "unable to open database file"
_READ = f"""\
import sqlite3, sys
try:
    rows = sqlite3.connect("file:{DATABASE_PATH}?mode=ro", uri=True).execute(
        "SELECT inode, parent, version, mtime, type, name FROM tree ORDER BY inode").fetchall()
except sqlite3.Error as error:
    sys.exit(str(error))
for row in rows:
    print(*row)
"""

SOURCES = (Source("database", f"python3 -I -S -c {shlex.quote(_READ)}", 8),)


def parse_database(answers: Answers, alike: ParseCache) -> Seen[Database]:
    """Return the versions and write times in the node's config.db."""
    return answers.read("database", DATABASE_PATH, alike.cached(_parse), absent=(_ABSENT,))


def _parse(text: str) -> Database:
    parents: dict[int, tuple[int, str]] = {}
    writes: dict[int, LastWrite] = {}
    last = None
    for line in text.splitlines():
        try:
            *numbers, name = line.split(" ", 5)
            inode, parent, version, at, kind = map(int, numbers)
        except ValueError:
            raise ParseError("config.db", "expected five numbers and a name", excerpt=line[:80]) from None
        if inode == _ROOT:
            last = LastWrite(version, at)
            continue
        parents[inode] = (parent, name)
        if kind == _FILE:
            writes[inode] = LastWrite(version, at)
    if last is None:
        raise ParseError("config.db", "the database version is missing")
    return Database(last, {_path(inode, parents): write for inode, write in writes.items()})


def _path(inode: int, parents: dict[int, tuple[int, str]]) -> str:
    parts: list[str] = []
    while inode != _ROOT:
        if inode not in parents or len(parts) > len(parents):
            raise ParseError("config.db", f"inode {inode} has no parent directory")
        inode, name = parents[inode]
        parts.append(name)
    return "/".join(reversed(parts))


DATABASE = ParsedSection("database", SOURCES, lambda answers: parse_database(answers, answers.alike))
"""The node's on-disk copy of /etc/pve: its version, and when each file was last written."""
