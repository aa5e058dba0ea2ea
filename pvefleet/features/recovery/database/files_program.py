"""Write the files of a repair. This runs on the node, with only the standard library."""

from __future__ import annotations

import errno
import sqlite3
from contextlib import closing
from itertools import count
from pathlib import Path

from pvefleet.core.node_runtime.durable_files import replace_file, sync_path
from pvefleet.facts.database.rows_program import DIRECTORY_TYPE, FILE_TYPE, Row
from pvefleet.facts.database.tree_program import Tree
from pvefleet.features.recovery.sources.database_check_program import DatabaseFiles

_SCHEMA = """\
CREATE TABLE tree (
  inode INTEGER PRIMARY KEY NOT NULL,
  parent INTEGER NOT NULL CHECK(typeof(parent)=='integer'),
  version INTEGER NOT NULL CHECK(typeof(version)=='integer'),
  writer INTEGER NOT NULL CHECK(typeof(writer)=='integer'),
  mtime INTEGER NOT NULL CHECK(typeof(mtime)=='integer'),
  type INTEGER NOT NULL CHECK(typeof(type)=='integer'),
  name TEXT NOT NULL,
  data BLOB)
"""


def write_durably(path: Path, content: bytes | None) -> None:
    """Replace *path* atomically and durably. Remove it if *content* is None."""
    path.parent.mkdir(parents=True, exist_ok=True)
    if content is None:
        path.unlink(missing_ok=True)
        sync_path(path.parent)
    else:
        replace_file(path, content, temporary=path.with_name(f".{path.name}.pvefleet"))
    for directory in path.parents[1:3]:
        sync_path(directory)


def unused_path(path: Path) -> Path:
    """Return *path*, with a number appended if it exists."""
    numbered = (path.with_name(f"{path.name}.{number}") for number in count(2))
    return next(name for name in numbered if not name.exists()) if path.exists() else path


def move_aside(path: Path) -> None:
    """Give *path* an unused name, if it exists."""
    if path.exists():
        path.rename(unused_path(path))


def save_files(files: DatabaseFiles, directory: Path) -> None:
    """Write a database and its WAL into *directory*."""
    write_durably(directory / "config.db-wal", files.wal or None)
    write_durably(directory / "config.db", files.database)


def extract_files(tree: Tree, work: Path) -> None:
    """Write the readable files of the damaged database, and the rows that have no place in it, as plain files."""
    rows = [(f"files/{path}", row) for path, row in tree.entries.items() if row.type == FILE_TYPE]
    for name, row in (*rows, *((f"lost+found/{name[:60]}", row) for name, row in tree.set_aside)):
        try:
            (work / name).parent.mkdir(parents=True, exist_ok=True)
            (work / name).write_bytes(row.data)
        except OSError as error:
            # A damaged name may be too long for a file. The saved database still has the row.
            if error.errno != errno.ENAMETOOLONG:
                raise


def read_directory(directory: Path, damaged: Tree) -> dict[str, Row]:
    """Return the entries in a copy of /etc/pve, without the links and status files that pmxcfs generates."""
    entries = {}
    for file in sorted(directory.rglob("*")):
        path = file.relative_to(directory).as_posix()
        if not (file.is_symlink() or path.startswith(".")):
            kind, data = (DIRECTORY_TYPE, b"") if file.is_dir() else (FILE_TYPE, file.read_bytes())
            known = damaged.entries.get(path, Row(0, 0, damaged.version, 0, damaged.mtime, kind, file.name, data))
            entries[path] = known._replace(type=kind, data=data)
    return entries


def database_content(rows: list[Row]) -> bytes:
    """Return the content of a config.db that has these rows."""
    with closing(sqlite3.connect(":memory:")) as connection:
        connection.execute(_SCHEMA)
        connection.executemany(
            "INSERT INTO tree VALUES (?, ?, ?, ?, ?, ?, CAST(? AS TEXT), ?)",
            [(*row[:6], row.name.encode(errors="surrogateescape"), row.data or None) for row in rows],
        )
        connection.commit()
        return connection.serialize()


def contents_of(entries: dict[str, Row]) -> set[tuple[str, bytes]]:
    """Return the path and the data of each entry."""
    return {(path, row.data) for path, row in entries.items()}
