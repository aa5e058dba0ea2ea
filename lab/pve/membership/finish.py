"""The second half of a join: the new node installs the cluster's files, discards its database and restarts daemons."""

from __future__ import annotations

import gzip
import sqlite3
import time
from contextlib import closing
from pathlib import Path

from lab.pve import cfs, updatecerts
from lab.pve.layout import COROSYNC_CONF, PMXCFS_DIR

from .command import call
from .create import AUTHKEY

DATABASE = PMXCFS_DIR / "config.db"
MAX_BACKUPS = 10


def finish(name: str, corosync_conf: str, authkey: bytes) -> None:
    """Install the cluster's configuration and wait for quorum, without a timeout.

    Args:
        name: this node's name.
        corosync_conf: the configuration at the time the node was added. If the cluster has changed it since, corosync
            exits.
        authkey: the cluster's corosync key.

    Raises:
        CommandError: a daemon could not be stopped or started.
    """
    AUTHKEY.parent.mkdir(parents=True, exist_ok=True)
    AUTHKEY.write_bytes(authkey)
    COROSYNC_CONF.write_text(corosync_conf)
    print("stopping pve-cluster service")
    call(["systemctl", "stop", "pve-cluster"], "can't stop pve-cluster service")
    print(f"backup old database to '{back_up(DATABASE)}'")
    for path in (DATABASE, *DATABASE.parent.glob(f"{DATABASE.name}-*")):
        path.unlink()
    call(["systemctl", "start", "corosync", "pve-cluster"], "starting pve-cluster failed")
    _wait_for_quorum()
    updatecerts.ensure_node_files(force=True)
    print("merge authorized SSH keys")
    print("generated new node certificate, restart pveproxy and pvedaemon services")
    call(["systemctl", "reload-or-restart", "pvedaemon", "pveproxy"])
    print(f"successfully added node '{name}' to cluster.")


def _wait_for_quorum() -> None:
    if _is_quorate():
        return
    print("waiting for quorum...", end="", flush=True)
    while not _is_quorate():
        time.sleep(1.0)
    print("OK")


def _is_quorate() -> bool:
    try:
        return cfs.is_quorate()
    except OSError:
        return False


def back_up(database: Path) -> Path:
    """Dump the database as SQL into the adjacent `backup` directory, keep the ten newest dumps, and return the path."""
    directory = database.parent / "backup"
    directory.mkdir(mode=0o755, exist_ok=True)
    file = directory / f"config-{int(time.time())}.sql.gz"
    with closing(sqlite3.connect(database)) as source, gzip.open(file, "wt") as target:
        target.writelines(f"{line}\n" for line in source.iterdump())
    for old in sorted(directory.glob("config-*.sql.gz"))[:-MAX_BACKUPS]:
        old.unlink()
    return file
