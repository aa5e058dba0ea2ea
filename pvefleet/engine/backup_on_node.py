"""Back up a node's cluster configuration. This source is sent to the node's python3; use only the standard library.

pmxcfs may be hung or stopped, so /etc/pve is extracted from a consistent copy of its database. A backup gets its final
name only when it is complete. The last ten backups are kept, plus the last ten made before a node was removed, because
such a backup may be needed much later.
"""

from __future__ import annotations

import fcntl
import hashlib
import json
import os
import re
import shutil
import sqlite3
import subprocess
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

FOLDER = Path("/var/lib/pvefleet/backups")
DATABASE = Path("/var/lib/pve-cluster/config.db")
SETTINGS = ("etc/corosync", "etc/network", "etc/hosts", "etc/hostname", "etc/resolv.conf")
KEPT = 10
REMOVAL = "cluster.remove"
_IDENTITY = ("etc/corosync/authkey", "etc/pve/pve-root-ca.pem")
"""The files that identify a cluster: the corosync key or, if there is none yet, the CA certificate."""
_ROOT, _DIRECTORY_TYPE = 0, 4
"""The inode of the root directory, and the type code of a directory, in the pmxcfs database."""

RESTORE = """\
Configuration backup of {node}, made before {reason}.

First check that this backup belongs to your cluster. On any node of the cluster:
  echo "{digest}  {file}" | sha256sum --check
If this does not print OK, the backup is from another cluster (even if the name is the same), or the key was replaced.
In that case restore single files only. Do not restore config.db or etc/corosync: the node would leave its cluster.

config.db        consistent copy of the pmxcfs database (omitted, like all keys, if downloaded without secrets)
etc/pve          the files in that database
etc/corosync     corosync.conf, authkey and the QDevice keys
etc/network ...  network configuration of this node
manifest.json    SHA-256 checksum of each file

Restore a single file in a running cluster, on any quorate node:
  cp etc/pve/storage.cfg /etc/pve/storage.cfg
Do not restore corosync.conf this way, because its config_version must increase with each change. Change it with
pvefleet cluster.set-totem and the related commands.

Add a removed node (here NAME) again. It joins with an empty node directory:
  pvefleet -H NAME cluster.reset
  pvefleet -H NAME cluster.join
If its addresses or votes differed from hosts.toml, find them in etc/corosync/corosync.conf and pass --address and
--votes. Then restore the node's description, ACME settings, firewall rules and custom certificate, on any quorate node:
  for file in config host.fw pveproxy-ssl.pem pveproxy-ssl.key; do
    [ ! -e etc/pve/nodes/NAME/$file ] || cp etc/pve/nodes/NAME/$file /etc/pve/nodes/NAME/$file
  done
Then, on NAME: systemctl reload-or-restart pveproxy
The removal did not change guests, HA, replication, storages or jobs. If you edited these for the removal, etc/pve has
the previous versions: diff -r etc/pve /etc/pve

Restore the network configuration of this node:
  cp -a etc/network/. /etc/network/ && ifreload -a

Restore all of /etc/pve only on a standalone node, or while no other node of its cluster is running. When members
reconnect, they all adopt the database with the highest version, even if it is the wrong one.
  systemctl stop pve-cluster corosync
  rm -f /var/lib/pve-cluster/config.db-wal /var/lib/pve-cluster/config.db-shm
  install -m 0600 config.db /var/lib/pve-cluster/config.db
  cp -a etc/corosync/. /etc/corosync/
  systemctl start pve-cluster
While the other nodes are powered off, the node is not quorate. To regain quorum: pvecm expected 1
"""


def keep(name: str, reason: str, *, root: Path = Path("/")) -> dict[str, object]:
    """Make a backup called *name*, and return its description. Later names must sort after earlier names."""
    backups = root / FOLDER.relative_to("/")
    for directory in (backups.parent, backups):
        directory.mkdir(mode=0o700, exist_ok=True)
    with (backups / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        for leftover in backups.glob("*.new"):
            shutil.rmtree(leftover)
        try:
            manifest = _make(root, backups / f"{name}.new", reason)
        except BaseException:
            # On a full disk, pmxcfs needs the space more than an incomplete backup does.
            shutil.rmtree(backups / f"{name}.new", ignore_errors=True)
            raise
        (backups / f"{name}.new").rename(backups / name)
        _sync(backups)
        existing = sorted(path for path in backups.iterdir() if re.match(r"\d{8}-", path.name))
        removals = [path for path in existing if _reason(path) == REMOVAL]
        for old in (*removals[:-KEPT], *[path for path in existing if path not in removals][:-KEPT]):
            shutil.rmtree(old)
    return manifest


def _reason(backup: Path) -> str:
    """Return the command before which a backup was made, or an empty string if the manifest is unreadable."""
    try:
        return str(json.loads((backup / "manifest.json").read_text(encoding="utf-8"))["reason"])
    except (OSError, ValueError, KeyError):
        return ""


def _make(root: Path, target: Path, reason: str) -> dict[str, object]:
    target.mkdir(mode=0o700)
    # pveversion takes as long as the whole backup, so run it in the background.
    release = _start_program("pveversion")
    version = _copy_database(root / DATABASE.relative_to("/"), target / "config.db")
    _unpack(target / "config.db", target / "etc/pve")
    for setting in SETTINGS:
        _copy(root / setting, target / setting)
    identity = {path: _digest(target / path) if (target / path).is_file() else "" for path in _IDENTITY}
    path, digest = next(((path, digest) for path, digest in identity.items() if digest), (_IDENTITY[0], "no key"))
    (target / "RESTORE").write_text(
        RESTORE.format(node=os.uname().nodename.partition(".")[0], reason=reason, digest=digest, file=f"/{path}"),
        encoding="utf-8",
    )
    files = {str(path.relative_to(target)): path for path in sorted(target.rglob("*")) if path.is_file()}
    size = sum(path.stat().st_size for path in files.values())
    manifest: dict[str, object] = {
        "format": 1,
        "name": target.name.removesuffix(".new"),
        "node": os.uname().nodename.partition(".")[0],
        "reason": reason,
        "pve": _program_output(release),
        "database_version": version,
        "fingerprint": ":".join(identity.values()),
    }
    sums = {path: _digest(file) for path, file in files.items()}
    (target / "manifest.json").write_text(json.dumps(manifest | {"files": sums}, indent=1) + "\n", encoding="utf-8")
    for name in ("config.db", "manifest.json"):
        _sync(target / name)
    return manifest | {"files": len(files), "bytes": size}


def _digest(file: Path) -> str:
    return hashlib.sha256(file.read_bytes()).hexdigest()


def _copy_database(source: Path, target: Path) -> int:
    """Copy a database that is being written to, check the copy, and return the version of its content."""
    live = sqlite3.connect(f"file:{source}?mode=ro", uri=True, timeout=10)
    with closing(live), closing(sqlite3.connect(target)) as copy:
        live.backup(copy)
        # Make the copy a single file, without a write-ahead log.
        copy.execute("PRAGMA journal_mode=DELETE")
        (result,) = copy.execute("PRAGMA quick_check(1)").fetchone()
        if result != "ok":
            raise sqlite3.DatabaseError(f"{source} is corrupt: {result}")
        (version,) = copy.execute("SELECT max(version) FROM tree").fetchone()
        return int(version or 0)


def _unpack(database: Path, target: Path) -> None:
    """Extract the files from a pmxcfs database into *target*."""
    with closing(sqlite3.connect(database)) as copy:
        rows = copy.execute("SELECT inode, parent, type, name, data FROM tree WHERE inode != ?", (_ROOT,)).fetchall()
    parents = {inode: (parent, name) for inode, parent, _, name, _ in rows}

    def parts(inode: int) -> Iterator[str]:
        while inode != _ROOT:
            inode, name = parents[inode]
            yield name

    target.mkdir(parents=True)
    for inode, _, kind, _, data in rows:
        path = target.joinpath(*reversed([*parts(inode)]))
        if kind == _DIRECTORY_TYPE:
            path.mkdir(parents=True, exist_ok=True)
        else:
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(data or b"")


def _copy(source: Path, target: Path) -> None:
    if source.is_dir():
        shutil.copytree(source, target, symlinks=True)
    elif source.exists():
        target.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy2(source, target)


def _start_program(program: str) -> subprocess.Popen[str] | None:
    """Start *program* with its output captured. Return None if it cannot be started."""
    try:
        return subprocess.Popen([program], stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True)
    except OSError:
        return None


def _program_output(process: subprocess.Popen[str] | None) -> str:
    """Return the output of a started program, or an empty string if it times out."""
    if process is None:
        return ""
    try:
        return process.communicate(timeout=5)[0].strip()
    except subprocess.TimeoutExpired:
        process.kill()
        return ""


def _sync(path: Path) -> None:
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
