"""Check a node's pmxcfs database and, if it is damaged, its backups. This runs on the node, and changes nothing.

The output has paths, versions and times, but never the content of a file.
"""

from __future__ import annotations

import gzip
import hashlib
import json
import os
import re
import sqlite3
import sys
import zlib
from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path
from typing import Any, NamedTuple

from pvefleet.facts.database.rows_program import FILE_TYPE, SELECT_ROWS, Table, read_table, row_from
from pvefleet.facts.database.tree_program import Defect, Tree, build_tree, guest_owners

DATABASE_FILE = "var/lib/pve-cluster/config.db"
HOST_COROSYNC_CONF = "etc/corosync/corosync.conf"
REPAIRS = "var/lib/pvefleet/database-repairs"
"""Holds one directory per repair, with everything that the repair has set aside."""
PLACEHOLDER = b"pvefleet node.repair-db is replacing this database. The original is in "
"""Stands in for config.db while the file and its WAL are replaced, so that pmxcfs can never start on a mixture."""
_BACKUPS, _JOIN_DUMPS = "var/lib/pvefleet/backups", "var/lib/pve-cluster/backup"
_COPY_ATTEMPTS = 5


class DatabaseFiles(NamedTuple):
    """The content of config.db, which is None if the file does not exist, and of its WAL."""

    database: bytes | None
    wal: bytes = b""
    is_interrupted: bool = False


def read_files(path: Path) -> DatabaseFiles:
    """Return a consistent copy of a database that pmxcfs may be writing to. Follow a placeholder to the original."""
    wal_path = path.with_name(f"{path.name}-wal")
    for _ in range(_COPY_ATTEMPTS):
        header, database, wal = _content(wal_path, 32), _content(path), _content(wal_path)
        if database and database.startswith(PLACEHOLDER):
            original = Path(database.removeprefix(PLACEHOLDER).decode().strip(), path.name)
            return read_files(original)._replace(is_interrupted=True)
        # A checkpoint changes the database, and the next write changes the WAL's header. Appending is harmless.
        if database == _content(path) and header == _content(wal_path, 32):
            return DatabaseFiles(database, wal or b"")
    raise OSError(f"{path} changed during each of {_COPY_ATTEMPTS} attempts to copy it")


def _content(path: Path, size: int = -1) -> bytes | None:
    try:
        with path.open("rb") as file:
            return file.read(size)
    except FileNotFoundError:
        return None


def check_files(files: DatabaseFiles) -> Tree:
    """Return the consistent tree and the defects of a database."""
    if files.database is None:
        tree = Tree({}, [], [Defect("missing", "", "config.db does not exist", False)], 0, 0, False)
    else:
        tree = build_tree(read_table(files.database, files.wal))
    if files.is_interrupted:
        tree.defects.insert(0, Defect("interrupted", "", "a repair was interrupted while it replaced the file", True))
    return tree


def check_node(root: Path, files: DatabaseFiles) -> Tree:
    """Return :func:`check_files` of a node's own database, which must have a corosync.conf if the node has one."""
    tree = check_files(files)
    if tree.entries and "corosync.conf" not in tree.entries and (root / HOST_COROSYNC_CONF).exists():
        detail = "the file is missing, so pmxcfs runs in local mode although the node is in a cluster"
        tree.defects.append(Defect("local-mode", "corosync.conf", detail, False, "it is copied from /etc/corosync"))
    if not tree.defects and _was_recreated(root, tree):
        detail = "it has a new CA and no guests, unlike a backup: pmxcfs has started on an empty or missing file"
        tree.defects.append(Defect("recreated", "", detail, False))
    return tree


def _was_recreated(root: Path, tree: Tree) -> bool:
    """Check that a standalone node has lost all guests and its CA since a backup. pveproxy creates a missing CA."""
    if "corosync.conf" in tree.entries or "pve-root-ca.pem" not in tree.entries or guest_owners(tree.entries):
        return False
    authority = hashlib.sha256(tree.entries["pve-root-ca.pem"].data).hexdigest()
    for manifest in (root / _BACKUPS).glob("*/manifest.json"):
        with suppress(OSError, ValueError, KeyError):
            digests = json.loads(manifest.read_bytes())["files"]
            has_guests = guest_owners(path.removeprefix("etc/pve/") for path in digests)
            if (
                has_guests
                and "etc/pve/corosync.conf" not in digests
                and digests["etc/pve/pve-root-ca.pem"] != authority
            ):
                return True
    return False


def describe_tree(tree: Tree) -> dict[str, Any]:
    """Return what identifies a copy of /etc/pve and each of its files."""
    authority, conf = tree.entries.get("pve-root-ca.pem"), tree.entries.get("corosync.conf")
    name = re.search(rb"(?m)^\s*cluster_name:\s*(\S+)", conf.data) if conf else None
    return {
        "version": tree.version,
        "written_at": tree.mtime,
        "is_complete": tree.is_complete,
        "entries": len(tree.entries),
        "defects": tree.defects,
        "set_aside": [name for name, _ in tree.set_aside],
        "authority": hashlib.sha256(authority.data).hexdigest() if authority else "",
        "cluster": name[1].decode(errors="replace") if name else "",
        "nodes": [path[6:] for path in tree.entries if re.fullmatch(r"nodes/[^/]+", path)],
        "files": {path: row.version for path, row in tree.entries.items() if row.type == FILE_TYPE},
    }


def backup_paths(root: Path) -> Iterator[Path]:
    """Yield pvefleet's backups on the node, and the dumps that Proxmox VE makes when the node joins a cluster."""
    yield from sorted(path for path in (root / _BACKUPS).glob("[0-9]*") if path.suffix != ".new")
    yield from sorted((root / _JOIN_DUMPS).glob("config-*.sql.gz"))


def read_backup(path: Path) -> tuple[Tree, str]:
    """Return the tree in a backup and the SHA-256 of its authkey, if it has one. Raise ValueError if it is damaged."""
    try:
        if path.name.endswith(".sql.gz"):
            with closing(sqlite3.connect(":memory:")) as connection:
                connection.executescript(gzip.decompress(path.read_bytes()).decode())
                return build_tree(Table(tuple(map(row_from, connection.execute(SELECT_ROWS))))), ""
        manifest = json.loads((path / "manifest.json").read_bytes())
        database = (path / "config.db").read_bytes()
        if hashlib.sha256(database).hexdigest() != manifest["files"]["config.db"]:
            raise ValueError("config.db does not match the checksum in manifest.json")
        return check_files(DatabaseFiles(database)), manifest.get("fingerprint", "").partition(":")[0]
    except (OSError, EOFError, KeyError, TypeError, zlib.error, sqlite3.Error) as error:
        raise ValueError(f"cannot read it: {error}") from error


def _describe_backup(path: Path) -> dict[str, Any]:
    try:
        tree, authkey = read_backup(path)
    except ValueError as error:
        return {"path": str(path), "error": str(error)}
    return {"path": str(path), "authkey": authkey, "copy": describe_tree(tree)}


def node_report(root: Path) -> dict[str, Any]:
    """Return the result of the check. Files and backups are listed only if a repair could replace the database."""
    files = read_files(root / DATABASE_FILE)
    tree = check_node(root, files)
    copy, is_replaceable = describe_tree(tree), bool(tree.defects) or "corosync.conf" not in tree.entries
    return {
        "copy": copy if is_replaceable else copy | {"files": {}},
        "wal_bytes": len(files.wal),
        "backups": [_describe_backup(path) for path in backup_paths(root)] if is_replaceable else [],
        "repairs": {path.parent.name: path.read_text().strip() for path in (root / REPAIRS).glob("*/state")},
    }


def print_node_report() -> None:
    """Print :func:`node_report` as JSON, or exit with the reason why the database could not be read."""
    try:
        os.write(1, json.dumps(node_report(Path("/"))).encode())
    except (OSError, sqlite3.Error) as error:
        sys.exit(str(error))
