"""Read the database from a backup on the workstation, for the plan and again when the run needs its content."""

from __future__ import annotations

from functools import cache

from pvefleet.core.errors import Refused, UsageError
from pvefleet.core.program import PROGRAM
from pvefleet.features.recovery.backup.contents import Backup
from pvefleet.features.recovery.backup.open_command import open_backup, passphrase_source
from pvefleet.features.recovery.sources.database_check import DatabaseBackup, DatabaseCopy, copy_from
from pvefleet.features.recovery.sources.database_check_program import DatabaseFiles, check_files, describe_tree


@cache
def _open(path: str, passphrase_file: str, node: str, interactive: bool) -> tuple[Backup, bytes]:
    """Open the backup once, so that the operator types its passphrase once."""
    backup = open_backup(path, passphrase_source(interactive=interactive, file=passphrase_file), node=node)
    if backup.database is None:
        raise UsageError(
            f"{path} has no config.db, because it was downloaded without secrets",
            hint=f"use a backup from {PROGRAM} cluster.backup --with-secrets",
        )
    return backup, backup.database


def describe_backup_file(path: str, passphrase_file: str, node: str, *, interactive: bool) -> DatabaseBackup:
    """Return the checked database of the backup at *path*, without its content."""
    backup, database = _open(path, passphrase_file, node, interactive)
    return DatabaseBackup(path, check_database(database), backup.fingerprint.authkey)


def read_planned_database(planned: DatabaseBackup, passphrase_file: str, node: str, interactive: bool) -> bytes:
    """Return config.db from the backup. Raise Refused unless that is still the *planned* one."""
    if describe_backup_file(planned.path, passphrase_file, node, interactive=interactive) != planned:
        raise Refused(f"{planned.path} is not the backup that this run was planned with")
    return _open(planned.path, passphrase_file, node, interactive)[1]


def check_database(database: bytes) -> DatabaseCopy:
    """Return the defects, version, identity and files of the content of a config.db.

    The database is intact if the result has no ``defects``. SQLite reads it from a private temporary directory.
    """
    return copy_from(describe_tree(check_files(DatabaseFiles(database))))
