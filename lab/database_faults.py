"""Damage the database of a stopped pmxcfs, with each kind of corruption that is known to matter.

This file is also run on a node, as `python3 - FAULT DATABASE`, so it uses only the standard library.
"""

from __future__ import annotations

import sqlite3
import sys
from contextlib import closing
from pathlib import Path

_PAGE = 4096
_VERSION = "(SELECT version FROM tree WHERE inode = 0)"
_NEXT_VERSION = "UPDATE tree SET version = version + 1 WHERE inode = 0;"
_NODES = "(SELECT inode FROM tree WHERE parent = 0 AND name = 'nodes')"
_STORAGE = "(SELECT inode FROM tree WHERE parent = 0 AND name = 'storage.cfg')"
_GUEST = "(SELECT min(inode) FROM tree WHERE name GLOB '[1-9]*.conf')"
_GUEST_DIRECTORY = f"(SELECT parent FROM tree WHERE inode = {_GUEST})"
_OWNER = f"(SELECT parent FROM tree WHERE inode = {_GUEST_DIRECTORY})"


def _add(parent: str, kind: int, name: str, data: str = "NULL") -> str:
    """Return SQL that adds a row as the next write of pmxcfs would."""
    written = "(SELECT mtime FROM tree WHERE inode = 0)"
    values = f"{_VERSION}, {parent}, {_VERSION}, 1, {written}, {kind}, {name}, {data}"
    return f"{_NEXT_VERSION} INSERT INTO tree VALUES ({values});"


def _column(column: str, inode: str) -> str:
    return f"(SELECT {column} FROM tree WHERE inode = {inode})"


STATEMENTS = {
    "duplicate-file": _add("0", 8, "'storage.cfg'", _column("data", _STORAGE)),
    "duplicate-directory": _add(_OWNER, 4, _column("name", _GUEST_DIRECTORY)),
    "missing-directory": f"DELETE FROM tree WHERE inode = {_GUEST_DIRECTORY};",
    "parent-is-file": _add(_STORAGE, 8, "'stray.cfg'", "x'780a'"),
    "directory-with-data": f"UPDATE tree SET data = x'780a' WHERE inode = {_NODES};",
    "unknown-type": f"UPDATE tree SET type = 3 WHERE inode = {_STORAGE};",
    "no-name": _add("0", 8, "''", "x'780a'"),
    "root-name": "UPDATE tree SET name = 'version' WHERE inode = 0;",
    "duplicate-vmid": _add(
        f"(SELECT max(inode) FROM tree WHERE name IN ('lxc', 'qemu-server') AND inode != {_GUEST_DIRECTORY})",
        8,
        _column("name", _GUEST),
        _column("data", _GUEST),
    ),
    "guest-directory-is-file": "UPDATE tree SET type = 8 WHERE name = 'openvz';",
    "no-table-columns": "ALTER TABLE tree RENAME COLUMN writer TO author;",
    "no-version": "DELETE FROM tree WHERE inode = 0;",
    "low-version": "UPDATE tree SET version = (SELECT max(inode) - 1 FROM tree) WHERE inode = 0;",
    "directory-loop": f"UPDATE tree SET parent = inode WHERE inode = {_GUEST_DIRECTORY};",
}
FILE_FAULTS = ("bad-header", "bad-schema", "bad-page", "truncated", "empty")
FAULTS = (*STATEMENTS, *FILE_FAULTS)


def damage(fault: str, database: Path) -> None:
    """Apply one of :data:`FAULTS` to *database*. The faults about guests need at least one guest."""
    with closing(sqlite3.connect(database)) as connection:
        connection.executescript(STATEMENTS.get(fault, "SELECT 1 FROM tree;"))
    if fault in STATEMENTS:
        return
    content = bytearray(database.read_bytes())
    if fault == "bad-header":
        content[:100] = b"\xa5" * 100
    elif fault == "bad-schema":
        content[100:_PAGE] = b"\xa5" * (_PAGE - 100)
    elif fault == "bad-page":
        leaves = [start for start in range(_PAGE, len(content), _PAGE) if content[start] == 0x0D]
        start = leaves[len(leaves) // 2]
        content[start : start + _PAGE] = b"\xa5" * _PAGE
    elif fault == "truncated":
        del content[-_PAGE:]
    elif fault == "empty":
        content.clear()
    else:
        raise ValueError(f"unknown fault {fault}; use one of {', '.join(FAULTS)}")
    database.write_bytes(content)


if __name__ == "__main__":
    damage(sys.argv[1], Path(sys.argv[2]))
