"""The report of ``cluster.backup``."""

from __future__ import annotations

from dataclasses import dataclass

from pvefleet.core.errors import ExitCode


@dataclass(frozen=True, slots=True)
class BackupRow:
    """One node's backup.

    Attributes:
        node: whose it is.
        path: where it is on the node; empty where there is none.
        files: how many files it has.
        size: their bytes.
        database_version: how often /etc/pve had been changed by then; members that agree have the same.
        fetched: where it is on this machine; empty where it was not fetched.
        error: why there is none, or why it was not fetched; empty where all went well.
        fingerprint: which cluster it is of: the SHA-256 of its authkey and of its certificate authority, with a colon
            between them; each empty where there is none.
        secrets: the settings in the fetched, unencrypted file that may contain secrets, as ``PATH: KEY, KEY``.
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


@dataclass(frozen=True, slots=True)
class BackupReport:
    """The whole of ``cluster.backup``.

    Attributes:
        cluster: the cluster's name.
        name: of the backup, on every node.
        nodes: one row per node.
        encrypted: how what was fetched is decrypted; empty where it is not encrypted.
        exit_code: 0, 11 where no node has one, 20 where some have none.
    """

    cluster: str
    name: str
    nodes: tuple[BackupRow, ...]
    encrypted: str
    exit_code: ExitCode
