"""The on-disk copy of the tree, /var/lib/pve-cluster/config.db, which has the columns of the real database."""

from __future__ import annotations

import sqlite3
from pathlib import Path

from .load_check import CannotLoad, check_rows
from .memdb import ROOT, Change, Entry

_SCHEMA = """\
CREATE TABLE IF NOT EXISTS tree (
  inode INTEGER PRIMARY KEY NOT NULL,
  parent INTEGER NOT NULL CHECK(typeof(parent)=='integer'),
  version INTEGER NOT NULL CHECK(typeof(version)=='integer'),
  writer INTEGER NOT NULL CHECK(typeof(writer)=='integer'),
  mtime INTEGER NOT NULL CHECK(typeof(mtime)=='integer'),
  type INTEGER NOT NULL CHECK(typeof(type)=='integer'),
  name TEXT NOT NULL,
  data BLOB)
"""
_COLUMNS = "inode, parent, version, writer, mtime, type, name, data"
_DIR, _FILE = 4, 8
_ROOT_NAME = "__version__"


class Store:
    """An open config.db."""

    def __init__(self, path: Path) -> None:
        path.parent.mkdir(parents=True, exist_ok=True)
        self._db = sqlite3.connect(path, isolation_level=None, check_same_thread=False)
        path.chmod(0o600)
        # A lab node crashes by having its processes killed while the kernel survives, so no fsync is needed.
        for statement, failure in (
            ("PRAGMA journal_mode=WAL", "unable to set WAL mode"),
            ("PRAGMA synchronous=OFF", "unable to set synchronous mode"),
            (_SCHEMA, "init database failed"),
            (
                f"EXPLAIN INSERT INTO tree ({_COLUMNS}) VALUES (0, 0, 0, 0, 0, 0, 0, 0)",
                "sqlite3_prepare 'sql_insert_entry' failed",
            ),
        ):
            try:
                self._db.execute(statement).fetchall()
            except sqlite3.DatabaseError as error:
                self._db.close()
                # The real message ends in a line break, which the journal shows as #010.
                raise CannotLoad(f"[database] crit: {failure}: {error}#010") from error

    def load(self) -> list[Entry]:
        """Return all entries (none in a new database). Raise CannotLoad if the real pmxcfs would refuse to start."""
        try:
            rows = self._db.execute(f"SELECT {_COLUMNS} FROM tree ORDER BY inode").fetchall()
        except sqlite3.DatabaseError as error:
            raise CannotLoad.from_database(f"select returned error: {error}") from error
        check_rows(rows)
        return [_entry(*row) for row in rows]

    def save(self, change: Change) -> None:
        """Save the changes of an operation in one transaction."""
        self._db.execute("BEGIN")
        self._db.executemany("DELETE FROM tree WHERE inode = ?", [(inode,) for inode in change.gone])
        rows = [
            (
                entry.inode,
                entry.parent,
                entry.version,
                entry.writer,
                entry.mtime,
                _FILE if entry.inode == ROOT or not entry.is_dir else _DIR,
                _ROOT_NAME if entry.inode == ROOT else entry.name,
                entry.data or None,
            )
            for entry in change.put
        ]
        self._db.executemany("INSERT OR REPLACE INTO tree VALUES (?, ?, ?, ?, ?, ?, ?, ?)", rows)
        self._db.execute("COMMIT")

    def close(self) -> None:
        """Close the database, which checkpoints the write-ahead log."""
        self._db.close()


def _entry(
    inode: int, parent: int, version: int, writer: int, mtime: int, kind: int, name: str, data: bytes | None
) -> Entry:
    root = inode == ROOT
    return Entry(inode, parent, version, writer, mtime, root or kind == _DIR, "" if root else name, data or b"")
