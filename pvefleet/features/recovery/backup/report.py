"""The report of ``cluster.backup``."""

from __future__ import annotations

from dataclasses import dataclass

from pvefleet.core.errors import ExitCode
from pvefleet.features.recovery.backup.withheld import WithheldFile


@dataclass(frozen=True, slots=True)
class BackupRow:
    """One node's backup.

    Attributes:
        node: the node's name.
        path: the backup's directory on the node; empty if no backup was created.
        files: the number of files.
        size: the total size of the files in bytes.
        database_version: the number of changes to /etc/pve so far; equal on members that are in sync.
        fetched: the path of the downloaded file; empty if the backup was not downloaded.
        error: why the backup was not created or not downloaded; empty on success.
        fingerprint: identifies the cluster: the SHA-256 digests of its authkey and of its CA certificate, separated by
            a colon. A digest is empty if the file does not exist.
        secrets: always empty, because an unencrypted file has only settings that are on the allow list.
        missing_secrets: the kinds of secret that the fetched file omits, and that a restore needs.
        peers: the other nodes whose host files are in the fetched file.
        warnings: the parts that could not be saved or recorded, each with the reason.
        complete: false if the database is suspect or a host file is missing. Such a backup replaces no older one.
        removed: the older backups that were deleted from the node.
        withheld: the files of this node and of /etc/pve that the fetched file omits, or has only in part.
    """

    node: str
    path: str = ""
    files: int = 0
    size: int = 0
    database_version: int = 0
    fetched: str = ""
    error: str = ""
    fingerprint: str = ""
    secrets: tuple[str, ...] = ()
    missing_secrets: tuple[str, ...] = ()
    peers: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()
    complete: bool = False
    removed: tuple[str, ...] = ()
    withheld: tuple[WithheldFile, ...] = ()


@dataclass(frozen=True, slots=True)
class BackupReport:
    """The result of ``cluster.backup``.

    Attributes:
        cluster: the cluster's name.
        name: the backup's name, which is the same on every node.
        nodes: one row per node.
        encrypted: the command that decrypts the downloaded files; empty if they are not encrypted.
        exit_code: 0 on success, 4 if a node has warnings, 11 if no node has a backup, 20 if some nodes failed.
        removed: the older downloads that ``--keep`` deleted.
        notes: why ``--keep`` did not delete older downloads, why the encryption keys do not count as exported, or
            which files have an outdated /etc/pve.
    """

    cluster: str
    name: str
    nodes: tuple[BackupRow, ...]
    encrypted: str
    exit_code: ExitCode
    removed: tuple[str, ...] = ()
    notes: tuple[str, ...] = ()
