"""Back up a node's cluster configuration. This source is sent to the node's python3; use only the standard library.

pmxcfs may be hung or stopped, so /etc/pve is extracted from a consistent copy of its database. A backup gets its final
name only when it is complete.

There are three series of backups, and each one replaces only its own older backups: those that an operator requested,
those made before a node was removed, and those made before other changes.
"""

from __future__ import annotations

import errno
import fcntl
import hashlib
import json
import os
import re
import shutil
import sqlite3
import subprocess
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from typing import Any

from pvefleet.core.node_runtime.durable_files import sync_path

FOLDER = Path("/var/lib/pvefleet/backups")
DATABASE = Path("/var/lib/pve-cluster/config.db")
SETTINGS = ("etc/corosync", "etc/network", "etc/hosts", "etc/hostname", "etc/resolv.conf")
HOST_SETTINGS = (
    *("usr/local/lib/systemd/network/*", "etc/systemd/network/*", "etc/udev/rules.d/*"),
    *("etc/fstab", "etc/crypttab", "etc/systemd/system/*.mount", "etc/systemd/system/*.automount"),
    *("etc/kernel/cmdline", "etc/kernel/proxmox-boot-*", "etc/default/grub", "etc/default/grub.d/*"),
    *("etc/modules", "etc/modules-load.d/*", "etc/modprobe.d/*", "etc/sysctl.conf", "etc/sysctl.d/*"),
    *("etc/ssh/ssh_host_*_key", "etc/ssh/ssh_host_*.pub", "etc/ssh/sshd_config", "etc/ssh/sshd_config.d/*"),
    *("etc/hostid", "etc/lvm/lvm.conf", "etc/multipath.conf", "etc/multipath/wwids", "etc/multipath/bindings"),
    *("etc/iscsi/initiatorname.iscsi", "etc/iscsi/iscsid.conf", "etc/vzdump.conf", "etc/subuid", "etc/subgid"),
    *("etc/apt/sources.list", "etc/apt/sources.list.d/*", "etc/frr/*"),
    *("etc/default/pve-ha-manager", "etc/multipath/conf.d/*", "etc/nvme/*"),
    *("etc/cron.d/pve-zsync", "etc/sanoid/*"),
)
"""Small files that a reinstalled host needs. One that cannot be read is noted, and does not fail the backup."""
KEPT = 10
REMOVAL, REQUESTED = "cluster.remove", "cluster.backup"
CLOSED_ENTRY = '"step":"","phase":"(cleaned|done|partly|refused|undone)"'
"""Matches the journal entry that closes a run."""
_LVM_METADATA = "etc/lvm/backup/*"
"""LVM writes the layout of each volume group here. Unlike ``lvs``, reading it accesses no disk of the group."""
_INTERFACES = {"layout/ip-address.json": ("ip", "-json", "-details", "address", "show")}
_LAYOUT = {
    "layout/packages.tsv": ("dpkg-query", "-W", "-f", r"${db:Status-Abbrev}\t${binary:Package}\t${Version}\n"),
    "layout/lsblk.json": ("lsblk", "-J", "-b", "-o", "NAME,TYPE,SIZE,MODEL,SERIAL,WWN,FSTYPE,LABEL,UUID,PARTUUID"),
    "layout/mounts.txt": ("cat", "/proc/mounts"),
}
_POOLS = "layout/zpool-status.txt"
_QUICK_SECONDS, _LAYOUT_SECONDS = 5.0, 15.0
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

config.db        consistent copy of the pmxcfs database
etc/pve          the files in that database
etc/corosync     corosync.conf, authkey and the QDevice keys
etc/network ...  network configuration of this node
etc/..., usr/... NIC names, mounts, kernel and module settings, and SSH host keys of this node
layout           MAC addresses; in a backup from cluster.backup also the packages, disks and ZFS pools
peers/NAME       in a downloaded backup, the same host files of each other node
manifest.json    SHA-256 checksum of each file

Restore a reinstalled node, or rebuild the whole cluster, from a backup that was downloaded with its secrets:
  pvefleet node.restore NAME FILE
  pvefleet runbook.show cluster-lost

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
  cp -rb etc/network/interfaces* /etc/network/ && rm -f /etc/network/interfaces.new && ifreload -a

Restore all of /etc/pve only on a standalone node, or while no other node of its cluster is running. When members
reconnect, they all adopt the database with the highest version, even if it is the wrong one. pvefleet checks this:
  pvefleet node.repair-db NAME --backup DIRECTORY
By hand, stop HA first, or its watchdog resets the node. Continue only if each command succeeds.
  systemctl stop pve-ha-lrm
  systemctl stop pve-ha-crm
  systemctl stop pve-cluster corosync
  cp -a /var/lib/pve-cluster /etc/corosync "$(mktemp -d /root/before-restore.XXXXXX)"
  rm -f /var/lib/pve-cluster/config.db-wal /var/lib/pve-cluster/config.db-shm
  install -m 0600 config.db /var/lib/pve-cluster/config.db
  cp -a etc/corosync/. /etc/corosync/
  systemctl start pve-cluster
While the other nodes are powered off, the node is not quorate. To regain quorum: pvecm expected 1
When the guests' configurations are correct: systemctl start pve-ha-crm pve-ha-lrm
"""


def keep(name: str, reason: str, count: int = 0, *, root: Path = Path("/")) -> dict[str, object]:
    """Make a backup called *name*, and return its description. Later names must sort after earlier names.

    *count* is the number of backups to keep in its series, or 0 for the default.
    """
    backups = root / FOLDER.relative_to("/")
    for directory in (backups.parent, backups):
        directory.mkdir(mode=0o700, exist_ok=True)
    with (backups / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        for leftover in backups.glob("*.new"):
            shutil.rmtree(leftover)
        try:
            with ExitStack() as cleanup:
                manifest = _make(root, backups / f"{name}.new", reason, count, cleanup)
        except BaseException:
            # On a full disk, pmxcfs needs the space more than an incomplete backup does.
            shutil.rmtree(backups / f"{name}.new", ignore_errors=True)
            raise
        (backups / f"{name}.new").rename(backups / name)
        sync_path(backups)
        expired = _expired(backups, backups / name, count) if manifest["complete"] else []
        # With --keep 1, this becomes the only backup, so all of it must survive a power failure.
        for path in (backups / name, *(backups / name).rglob("*")) if expired and reason == REQUESTED else ():
            if not path.is_symlink():
                sync_path(path)
        for old in expired:
            # If this is interrupted, the next backup deletes the remainder.
            shutil.rmtree(old.rename(old.with_name(f"{old.name}.new")))
    return manifest | {"removed": [old.name for old in expired]}


def _expired(backups: Path, new: Path, count: int) -> list[Path]:
    """Return the backups that *new* replaces.

    Without a *count*, each backup is kept as long as its own ``--keep`` asked for. A backup that is made by hand
    therefore does not shorten the history of a scheduled one.
    """
    current = _read_manifest(new)
    older = sorted((path for path in backups.iterdir() if re.match(r"\d{8}-", path.name) and path != new), reverse=True)
    series = [
        (path, manifest)
        for path, manifest in ((path, _read_manifest(path)) for path in older)
        if _series(manifest) == _series(current) and not _is_from_another_cluster(manifest, current)
    ]
    return [
        path
        for newer, (path, manifest) in enumerate(series, start=1)
        if newer >= (count or max(KEPT, manifest.get("keep", 0))) and not _is_open(backups.parent / "runs" / path.name)
    ]


def _read_manifest(backup: Path) -> dict[str, Any]:
    """Return the manifest of a backup; empty if it is unreadable."""
    try:
        return dict(json.loads((backup / "manifest.json").read_text(encoding="utf-8")))
    except (OSError, ValueError, TypeError):
        return {}


def _series(manifest: dict[str, Any]) -> str:
    return str(manifest["reason"]) if manifest.get("reason") in (REMOVAL, REQUESTED) else ""


def _is_from_another_cluster(old: dict[str, Any], new: dict[str, Any]) -> bool:
    """Check that *old* has a corosync key or a CA, and that *new* has neither of them."""
    before, now = ({manifest.get("files", {}).get(path) for path in _IDENTITY} - {None} for manifest in (old, new))
    return bool(before) and not before & now


def _is_open(run: Path) -> bool:
    """Check whether a run can still be resumed or undone. Only its last entry counts: run.undo reopens a run."""
    try:
        lines = (run / "journal").read_text(encoding="utf-8", errors="replace").splitlines()
    except OSError as error:
        return not isinstance(error, FileNotFoundError)
    entries = [line for line in lines if '"step":""' in line]
    return not (entries and re.search(CLOSED_ENTRY, entries[-1]))


def _make(root: Path, target: Path, reason: str, count: int, cleanup: ExitStack) -> dict[str, object]:
    target.mkdir(mode=0o700)
    unread: dict[str, str] = {}
    # The backup before a change must be quick, so it omits the layout of disks and packages.
    is_requested = reason == REQUESTED
    commands = _INTERFACES | (_LAYOUT | _pool_commands(root, unread) if is_requested else {})
    deadline = time.monotonic() + (_LAYOUT_SECONDS if is_requested else _QUICK_SECONDS)
    # pveversion takes as long as the whole backup, so run the programs in the background.
    release = _start_program(("pveversion",), cleanup)
    programs = {path: _start_program(argv, cleanup) for path, argv in commands.items()}
    version = _copy_database(root / DATABASE.relative_to("/"), target / "config.db")
    _unpack(target / "config.db", target / "etc/pve")
    for setting in SETTINGS:
        _copy(root / setting, target / setting)
    for pattern in (*HOST_SETTINGS, *((_LVM_METADATA,) if is_requested else ())):
        _copy_host_files(root, pattern, target, unread)
    (target / "layout").mkdir()
    for path, process in ((path, process) for path, process in programs.items() if process):
        output, problem = _program_output(process, deadline)
        if problem:
            unread[path] = f"{commands[path][0]} {problem}"
        else:
            (target / path).write_bytes(output)
    identity = {path: _digest(target / path) if (target / path).is_file() else "" for path in _IDENTITY}
    path, digest = next(((path, digest) for path, digest in identity.items() if digest), (_IDENTITY[0], "no key"))
    (target / "RESTORE").write_text(
        RESTORE.format(node=os.uname().nodename.partition(".")[0], reason=reason, digest=digest, file=f"/{path}"),
        encoding="utf-8",
    )
    # A symbolic link is never followed: it may point into /etc/pve.
    paths = [path for path in sorted(target.rglob("*")) if not path.is_symlink() and path.is_file()]
    files = {str(path.relative_to(target)): path for path in paths}
    size = sum(path.stat().st_size for path in files.values())
    problems = list(_database_problems(target))
    manifest: dict[str, object] = {
        "format": 1,
        "name": target.name.removesuffix(".new"),
        "node": os.uname().nodename.partition(".")[0],
        "reason": reason,
        "pve": _program_output(release, deadline)[0].decode(errors="replace").strip(),
        "database_version": version,
        "fingerprint": ":".join(identity.values()),
        "keep": count,
        "unread": unread,
        "problems": problems,
        # Only a complete backup replaces older ones. A restore does not need the layout of disks and packages.
        "complete": not problems and all(path in _LAYOUT or path.startswith(_POOLS) for path in unread),
    }
    sums = {path: _digest(file) for path, file in files.items()}
    (target / "manifest.json").write_text(json.dumps(manifest | {"files": sums}, indent=1) + "\n", encoding="utf-8")
    for name in ("config.db", "manifest.json"):
        sync_path(target / name)
    return manifest | {"files": len(files), "bytes": size}


def _database_problems(backup: Path) -> Iterator[str]:
    """Yield the signs that a database is not the cluster's working one, although SQLite accepts it."""
    with closing(sqlite3.connect(backup / "config.db")) as copy:
        for (name,) in copy.execute("SELECT name FROM tree GROUP BY parent, name HAVING count(*) > 1 LIMIT 1"):
            yield f"config.db has two entries named {name}"
    guests = [file.stem for kind in ("qemu-server", "lxc") for file in backup.glob(f"etc/pve/nodes/*/{kind}/*.conf")]
    for vmid, number in Counter(filter(str.isdigit, guests)).most_common(1):
        if number > 1:
            yield f"config.db has guest {vmid} twice"
    has_cluster_files = all((backup / "etc/pve" / name).exists() for name in ("corosync.conf", "pve-root-ca.pem"))
    if (backup / "etc/corosync/corosync.conf").exists() and not has_cluster_files:
        yield "config.db lacks the cluster's configuration"


def _pool_commands(root: Path, unread: dict[str, str]) -> dict[str, tuple[str, ...]]:
    """Return the command that prints the layout of the ZFS pools. It would block forever on a suspended pool."""
    pools = []
    for file in sorted((root / "proc/spl/kstat/zfs").glob("[A-Za-z]*/state")):
        with suppress(OSError):  # The pool was just exported.
            if (state := file.read_text(encoding="utf-8").strip()) in ("ONLINE", "DEGRADED"):
                pools.append(file.parent.name)
            else:
                unread[f"{_POOLS} ({file.parent.name})"] = f"the pool is {state}"
    return {_POOLS: ("zpool", "status", "-P", *pools)} if pools else {}


def _copy_host_files(root: Path, pattern: str, target: Path, unread: dict[str, str]) -> None:
    """Copy the regular files and symbolic links that match *pattern*."""
    directory, _, name = pattern.rpartition("/")
    # Path.glob would follow a symbolic link to check that it exists.
    with suppress(FileNotFoundError, NotADirectoryError):
        for source in (root / directory).iterdir():
            if source.match(name) and (source.is_symlink() or source.is_file()):
                copy = target / directory / source.name
                copy.parent.mkdir(parents=True, exist_ok=True)
                try:
                    shutil.copy2(source, copy, follow_symlinks=False)
                except OSError as error:
                    if error.errno in (errno.ENOSPC, errno.EDQUOT):
                        raise
                    copy.unlink(missing_ok=True)
                    unread[f"{directory}/{source.name}"] = str(error.strerror)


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
        query = "SELECT inode, parent, name, type, data, mtime FROM tree WHERE inode != ?"
        rows = copy.execute(query, (_ROOT,)).fetchall()
    parents = {inode: (parent, name) for inode, parent, name, *_ in rows}

    def parts(inode: int) -> Iterator[str]:
        while inode != _ROOT:
            inode, name = parents[inode]
            yield name

    target.mkdir(parents=True)
    for inode, _, _, kind, data, mtime in rows:
        path = target.joinpath(*reversed([*parts(inode)]))
        if kind == _DIRECTORY_TYPE:
            path.mkdir(parents=True, exist_ok=True)
        else:
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(data or b"")
            os.utime(path, (mtime, mtime))


def _copy(source: Path, target: Path) -> None:
    if source.is_dir():
        shutil.copytree(source, target, symlinks=True)
    elif source.exists():
        target.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy2(source, target)


def _start_program(argv: tuple[str, ...], cleanup: ExitStack) -> subprocess.Popen[bytes] | None:
    """Start a program with its output captured. Return None if it cannot be started."""
    try:
        process = subprocess.Popen(argv, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)
    except OSError:
        return None
    cleanup.callback(_stop_program, process)
    return process


def _stop_program(process: subprocess.Popen[bytes]) -> None:
    process.kill()
    if process.stdout:
        process.stdout.close()
    # A process that is blocked on a disk cannot be killed.
    with suppress(subprocess.TimeoutExpired):
        process.wait(timeout=1)


def _program_output(process: subprocess.Popen[bytes] | None, deadline: float) -> tuple[bytes, str]:
    """Return the output of a started program, or why there is none."""
    if process is None:
        return b"", "could not be started"
    try:
        output = process.communicate(timeout=max(1.0, deadline - time.monotonic()))[0]
    except subprocess.TimeoutExpired:
        return b"", "timed out"
    return (b"", f"exited with status {process.returncode}") if process.returncode else (output, "")
