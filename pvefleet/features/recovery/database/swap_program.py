"""Replace a node's pmxcfs database. This runs on the node as a detached task, with only the standard library.

SSH logins may fail while pmxcfs is stopped, so the program finishes or rolls back by itself. If it is killed or the
node loses power, config.db is the old database, the new one, or a placeholder that pmxcfs refuses. Running the program
again continues from each of these.
"""

from __future__ import annotations

import fcntl
import json
import os
import shutil
import signal
import sqlite3
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

from pvefleet.facts.database.rows_program import FILE_TYPE, Row
from pvefleet.facts.database.tree_program import GUEST_CONFIG, Tree, numbered_rows, replacement_version
from pvefleet.features.recovery.database.files_program import (
    contents_of,
    database_content,
    extract_files,
    move_aside,
    read_directory,
    save_files,
    unused_path,
    write_durably,
)
from pvefleet.features.recovery.database.outdated_program import with_held_guests
from pvefleet.features.recovery.sources.database_check_program import (
    DATABASE_FILE,
    HOST_COROSYNC_CONF,
    PLACEHOLDER,
    REPAIRS,
    DatabaseFiles,
    check_files,
    check_node,
    read_backup,
    read_files,
)

FROM_PEERS, FROM_COPY, FROM_BACKUP, UNDO = "peers", "copy", "backup", "undo"
SWAPPING, DONE, ROLLED_BACK = "swapping", "done", "rolled-back"
"""The states of a repair, in the file ``state`` of its directory."""
UPLOADED_BACKUP = "backup.db"
EXIT_UNCHANGED = 75
TIMED_OUT = "timed out"
HA_STOP_SECONDS, START_SECONDS = 150, 90

_HA_UNITS = ("pve-ha-lrm", "pve-ha-crm")
"""In the order in which they stop: an LRM needs a CRM master to freeze its resources."""
_DEPENDENT_UNITS = ("pvedaemon", "pveproxy", "pvestatd", "pvescheduler", "pve-firewall", *_HA_UNITS)
_COPIES, _BLOCK_BYTES = 8, 4096
"""A repair and its rollback write up to this many copies of the database; an extracted file needs a whole block."""
_WATCHDOG_MARKER = "run/watchdog-mux.active"


class SwapOrder(NamedTuple):
    """What the operator has confirmed.

    Attributes:
        name: the name of the repair's directory.
        node: the node's name in the cluster.
        defects: the kind of each defect in the plan.
        backup: the path of a backup on the node; empty for the one that was uploaded.
        backup_version: the version of that backup in the plan.
        peer: the name in the cluster of a node that supplies the database.
        needs_memory: the plan relies on a running pmxcfs for the files that are lost on the disk.
        holds_guests: hold all guests of the backup.
    """

    name: str
    method: str
    node: str
    defects: tuple[str, ...] = ()
    backup: str = ""
    backup_version: int = 0
    peer: str = ""
    needs_memory: bool = False
    holds_guests: bool = False


class Unchanged(Exception):
    """The repair has failed, and the node is as it was before."""


def run_native(*argv: str, seconds: float = 60) -> tuple[bool, str]:
    """Return whether a command succeeded in time, and its output."""
    try:
        result = subprocess.run(argv, capture_output=True, text=True, errors="replace", timeout=seconds, check=False)
    except subprocess.TimeoutExpired:
        return False, TIMED_OUT
    return result.returncode == 0, result.stdout.strip()


class Swap:
    """One attempt to carry out an order on the node whose file system begins at *root*."""

    def __init__(
        self,
        order: SwapOrder,
        root: Path,
        run: Callable[..., tuple[bool, str]] = run_native,
        pause: Callable[[float], None] = time.sleep,
    ) -> None:
        self._order, self._root, self._run, self._pause = order, root, run, pause
        self._database, self._work = root / DATABASE_FILE, root / REPAIRS / order.name
        self._original = self._work / "original/config.db"
        self._mounted_copy = self._work / "mounted"

    def repair(self) -> None:
        """Swap the new database in and start pmxcfs on it, or put the old database back."""
        files, was_mounted = read_files(self._database), self._is_mounted()
        live = check_node(self._root, files)
        if live.defects and not files.is_interrupted and self._order.method != FROM_PEERS:
            # The old database is in place, and pmxcfs may have written to it since an earlier attempt.
            write_durably(self._work / "state", None)
        is_resumed = self._state() == SWAPPING
        if not is_resumed:
            self._require_preconditions(files, live, is_mounted=was_mounted)
        with self._ha_stopped():
            # After a reboot, pmxcfs may run on a blank database, which must not replace the saved memory.
            has_restarted = self._order.needs_memory and self._mounted_copy.exists() and live.is_complete
            if was_mounted and not (is_resumed or has_restarted):
                self._save_running_pmxcfs(live)
            try:
                if live.defects or not is_resumed:
                    self._replace(is_resumed=is_resumed)
                self._start_and_verify()
            except Exception as error:
                is_swapped = self._state() == SWAPPING or self._has_own_placeholder()
                if is_swapped:
                    self._roll_back(must_keep_new=False)
                outcome = "the old database is back in place" if is_swapped else "the database was not changed"
                if was_mounted and not self._start_pmxcfs():
                    raise RuntimeError(f"{error}; {outcome}, and pmxcfs is not running") from error
                raise Unchanged(f"{error}; {outcome}") from error
        failed = [unit for unit in _DEPENDENT_UNITS if self._run("systemctl", "is-active", unit)[1] == "failed"]
        self._start_units(failed)
        write_durably(self._work / "state", DONE.encode())

    def undo(self) -> None:
        """Put the old database back, unless that would discard configuration changes made since the repair."""
        if self._state() not in (SWAPPING, DONE) and not self._has_own_placeholder():
            return
        live = check_files(read_files(self._database))
        installed = check_files(read_files(self._work / "new.db"))
        changed = sorted({path for path, _ in _settings(live) ^ _settings(installed)})
        if changed and not live.defects:
            raise Unchanged(f"/etc/pve/{changed[0]} was changed after the repair, and the old database lacks that")
        with self._ha_stopped():
            self._roll_back(must_keep_new=True)

    def _state(self) -> str:
        state = self._work / "state"
        return state.read_text() if state.exists() else ""

    @property
    def _placeholder(self) -> bytes:
        return PLACEHOLDER + os.fsencode(self._original.parent) + b"\n"

    def _has_own_placeholder(self) -> bool:
        return self._database.exists() and self._database.read_bytes() == self._placeholder

    def _is_mounted(self) -> bool:
        exists, output = self._run("test", "-e", str(self._root / "etc/pve/.version"), seconds=30)
        if output == TIMED_OUT:
            raise Unchanged("reading /etc/pve timed out, so it is unknown whether pmxcfs is running")
        return exists

    def _require_preconditions(self, files: DatabaseFiles, live: Tree, *, is_mounted: bool) -> None:
        """Raise Unchanged unless the node is still as the plan has found it, and has space for all copies."""
        # An earlier attempt has stopped pmxcfs, which writes its WAL into the file and can so change the defects.
        has_begun = self._mounted_copy.exists() or files.is_interrupted
        if not has_begun and sorted(defect.kind for defect in live.defects) != sorted(self._order.defects):
            raise Unchanged("the database has changed since the plan was made")
        if self._order.needs_memory and not (is_mounted or self._mounted_copy.exists()):
            raise Unchanged("pmxcfs has stopped since the plan was made, so its copy of the lost files is gone")
        needed = _COPIES * (len(files.database or b"") + len(files.wal)) + 2 * _BLOCK_BYTES * (len(live.entries) + 256)
        for directory in (self._database.parent, self._root / "var/lib/pvefleet"):
            if directory.exists() and shutil.disk_usage(directory).free < needed:
                raise Unchanged(f"the repair needs {(needed >> 20) + 1} MiB of free space in {directory}")

    def _start_units(self, units: list[str]) -> None:
        # pveproxy needs more than a minute to start without quorum.
        if units:
            self._run("systemctl", "reset-failed", *units)
            self._run("systemctl", "start", "--no-block", *units)

    @contextmanager
    def _ha_stopped(self) -> Iterator[None]:
        """Stop the HA services, which releases the watchdog and keeps it from being armed before a rollback."""
        record = self._work / "stopped-units"
        earlier = record.read_text().split() if record.exists() else []
        units = [unit for unit in _HA_UNITS if unit in earlier or self._run("systemctl", "is-active", unit)[0]]
        write_durably(record, " ".join(units).encode())
        try:
            for unit in units:
                _report(f"stopping {unit}")
                if not self._run("systemctl", "stop", unit, seconds=HA_STOP_SECONDS)[0]:
                    raise Unchanged(f"{unit} did not stop within {HA_STOP_SECONDS} s")
            if not self._wait(lambda: not (self._root / _WATCHDOG_MARKER).exists(), 5):
                raise Unchanged("the HA watchdog is still armed, so stopping pmxcfs would reset the node")
            yield
        finally:
            self._start_units(units)
            record.unlink()

    def _wait(self, condition: Callable[[], bool], seconds: int) -> bool:
        for _ in range(2 * seconds):
            if condition():
                return True
            self._pause(0.5)
        return False

    @contextmanager
    def _pmxcfs_stopped(self) -> Iterator[None]:
        """Stop pmxcfs and hold its lock, so that no other service can start it."""
        self._run("systemctl", "stop", "pve-cluster")
        with self._database.with_name(".pmxcfs.lockfile").open("a") as lock:
            if not self._wait(lambda: _try_lock(lock.fileno()), 5):
                raise RuntimeError("pmxcfs is still running; it may have been started by hand")
            yield

    def _start_pmxcfs(self) -> bool:
        self._run("systemctl", "reset-failed", "pve-cluster")
        return self._run("systemctl", "start", "pve-cluster")[0]

    def _save_running_pmxcfs(self, live: Tree) -> None:
        """Save /etc/pve. A running pmxcfs may have the last complete copy in memory, and stopping it discards that."""
        save_files(read_files(self._database), unused_path(self._work / "before-stop"))
        target = unused_path(self._work / "mounted.incomplete")
        if self._run("cp", "-r", f"{self._root}/etc/pve/.", str(target))[0]:
            self._run("sync", "-f", str(target))
            move_aside(self._mounted_copy)
            target.rename(self._mounted_copy)
        elif self._order.method != FROM_PEERS:
            raise Unchanged("cannot copy /etc/pve from the running pmxcfs")
        try:
            self._new_database(live)
        except (OSError, ValueError, sqlite3.Error) as error:
            raise Unchanged(str(error)) from error

    def _replace(self, *, is_resumed: bool) -> None:
        _report("stopping pmxcfs")
        with self._pmxcfs_stopped():
            files = read_files(self._database)
            if is_resumed:
                save_files(files, unused_path(self._work / "interrupted"))
                new = read_files(self._work / "new.db")
            else:
                # A placeholder may still point to an earlier copy, which must then stay where it is.
                if read_files(self._original)[:2] != files[:2]:
                    move_aside(self._original.parent)
                save_files(files, self._original.parent)
                damaged = check_node(self._root, files)
                extract_files(damaged, self._work)
                new = self._new_database(damaged)
            self._install(new, SWAPPING)

    def _new_database(self, damaged: Tree) -> DatabaseFiles:
        """Write and verify new.db. There is none if the other nodes are to fill a new database."""
        order, target = self._order, self._work / "new.db"
        if order.method == FROM_PEERS:
            if not (self._root / HOST_COROSYNC_CONF).is_file():
                raise ValueError("/etc/corosync/corosync.conf is missing, so pmxcfs would start in local mode")
            return DatabaseFiles(None)
        source = self._backup() if order.method == FROM_BACKUP else damaged
        now = int(self._work.stat().st_mtime)  # This attempt has just written to the directory.
        entries = with_held_guests(source, now) if order.holds_guests else dict(source.entries)
        if (
            order.method == FROM_COPY
            and self._mounted_copy.exists()
            and (order.needs_memory or not damaged.is_complete)
        ):
            entries = read_directory(self._mounted_copy, damaged)
        if f"nodes/{order.node}" not in entries:
            raise ValueError(f"the new database would have no directory for {order.node}")
        self._add_corosync_conf(entries, source)
        # Versions that were counted up in local mode must not outrank those of the cluster.
        is_local = any(defect.kind == "local-mode" for defect in source.defects) and source.is_complete
        version = replacement_version(0 if is_local else source.version, len(entries), damaged.version)
        # Between equal versions the later write wins, so an intact copy on another node wins against this one.
        mtime = max(0, min(source.mtime, damaged.mtime or source.mtime) - 1)
        write_durably(target, database_content(numbered_rows(entries, version, mtime)))
        files = read_files(target)
        written = check_node(self._root, files)
        if written.defects or contents_of(written.entries) != contents_of(entries):
            raise ValueError("the new database has failed its verification")
        return files

    def _backup(self) -> Tree:
        if self._order.backup:
            tree, _ = read_backup(Path(self._order.backup))
        else:
            tree = check_files(read_files(self._work / UPLOADED_BACKUP))
        if tree.defects or tree.version != self._order.backup_version:
            raise ValueError("the backup differs from the one in the plan")
        return tree

    def _add_corosync_conf(self, entries: dict[str, Row], source: Tree) -> None:
        """Use the corosync.conf that the node runs. An older one would be out of date, and none means local mode."""
        host_conf = self._root / HOST_COROSYNC_CONF
        if host_conf.exists() and (self._order.method == FROM_BACKUP or "corosync.conf" not in entries):
            new = Row(0, 0, source.version, 0, source.mtime, FILE_TYPE, "corosync.conf", b"")
            entries["corosync.conf"] = entries.get("corosync.conf", new)._replace(data=host_conf.read_bytes())

    def _install(self, files: DatabaseFiles, state: str) -> None:
        """Replace config.db and its WAL. SQLite would apply the WAL of one database to the other."""
        wal = self._database.with_name("config.db-wal")
        write_durably(self._database, self._placeholder)
        write_durably(self._work / "state", state.encode())
        self._database.with_name("config.db-shm").unlink(missing_ok=True)
        write_durably(wal, files.wal or None)
        write_durably(self._database, files.database)

    def _start_and_verify(self) -> None:
        _report("starting pmxcfs")
        if not self._start_pmxcfs():
            journal = self._run("journalctl", "-u", "pve-cluster", "-n", "12", "-o", "cat")[1].splitlines()
            reasons = [line for line in journal if "crit:" in line or line.startswith("fuse")]
            raise RuntimeError(f"pmxcfs does not start on the new database: {(reasons or ['no reason logged'])[0]}")
        # A node creates its own directory, but only the other nodes can supply theirs.
        directory = str(self._root / "etc/pve/nodes" / (self._order.peer or self._order.node))
        if not self._wait(lambda: self._run("test", "-d", directory, seconds=10)[0], START_SECONDS):
            raise RuntimeError(f"pmxcfs has started, but {directory} did not appear within {START_SECONDS} s")

    def _roll_back(self, *, must_keep_new: bool) -> None:
        _report("putting the old database back")
        with self._pmxcfs_stopped():
            # A database that has never worked holds nothing that justifies failing on a full disk.
            with suppress(*(() if must_keep_new else (OSError,))):
                save_files(read_files(self._database), unused_path(self._work / "rejected"))
            self._install(read_files(self._original), ROLLED_BACK)


def _report(progress: str) -> None:
    os.write(1, f"{progress}\n".encode())


def _try_lock(descriptor: int) -> bool:
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


def _settings(tree: Tree) -> set[tuple[str, bytes]]:
    """Return the files that operators change, as opposed to the status files and keys that services rewrite."""
    contents = contents_of(tree.entries)
    return {(path, data) for path, data in contents if GUEST_CONFIG.fullmatch(path) or path.endswith((".cfg", ".fw"))}


def _on_termination(_number: int, _frame: object) -> None:
    raise TimeoutError("the repair was stopped")


def main() -> int:
    """Carry out the order in the first argument, and return the exit status."""
    os.umask(0o077)
    signal.signal(signal.SIGTERM, _on_termination)
    order = SwapOrder(*json.loads(sys.argv[1]))
    swap = Swap(order, Path("/"))
    try:
        (swap.undo if order.method == UNDO else swap.repair)()
    except (Unchanged, RuntimeError, OSError, sqlite3.Error) as error:
        _report(f"error: {error}")
        return EXIT_UNCHANGED if isinstance(error, Unchanged) else 1
    return 0
