"""Check a pmxcfs database that is held in memory, such as the one in a backup."""

from __future__ import annotations

from pvefleet.facts.database_check import DatabaseCopy, copy_from
from pvefleet.facts.database_check_program import DatabaseFiles, check_files, describe_tree


def check_database(database: bytes, wal: bytes = b"") -> DatabaseCopy:
    """Return the defects, version, identity and files of the content of a config.db and its write-ahead log.

    The database is intact if the result has no ``defects``. SQLite reads it from a private temporary directory.
    """
    return copy_from(describe_tree(check_files(DatabaseFiles(database, wal))))
