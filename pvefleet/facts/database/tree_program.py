"""Find what stops pmxcfs in the rows of its database, and build a consistent tree of them.

This module is pure, and also runs on a node. The rules are those of ``bdb_backend_load_index`` and
``memdb_recreate_vmlist`` in pve-cluster.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from itertools import count
from typing import NamedTuple

from pvefleet.facts.database.rows_program import DIRECTORY_TYPE, FILE_TYPE, Row, Table

VERSION_NAME = "__version__"
GUEST_CONFIG = re.compile(r"nodes/([A-Za-z0-9-]+)/(?:qemu-server|lxc|openvz)/([1-9][0-9]*)\.conf")
_GUEST_DIRECTORY = re.compile(r"nodes/[A-Za-z0-9-]+/(?:qemu-server|lxc|openvz)")
_MAX_PLAUSIBLE_VERSION = 1 << 40
"""A thousand writes per second would need 35 years to reach this version."""


class Defect(NamedTuple):
    """One inconsistency.

    Attributes:
        kind: a stable name, such as ``duplicate-name``.
        where: the path below /etc/pve, an inode, or empty for the whole database.
        stops_pmxcfs: whether pmxcfs refuses to start. Otherwise it starts, but hides or overwrites data.
        repair: what a repair of the copy does about it.
    """

    kind: str
    where: str
    detail: str
    stops_pmxcfs: bool
    repair: str = ""


class Tree(NamedTuple):
    """A consistent /etc/pve, with what had to be changed to get it.

    Attributes:
        entries: the rows by path, each directory before its content.
        set_aside: the rows that have no place in the tree, each with a descriptive file name.
        version, mtime: those of the last write to the database.
        is_complete: false if rows or transactions are lost, or if there are none.
    """

    entries: dict[str, Row]
    set_aside: list[tuple[str, Row]]
    defects: list[Defect]
    version: int
    mtime: int
    is_complete: bool


def build_tree(table: Table) -> Tree:
    """Return the consistent tree of *table* and its defects. Of two duplicates, the later write wins."""
    builder = _TreeBuilder(table.rows)
    defects = [*_file_defects(table), *builder.build()]
    version, mtime, version_defects = _last_write(table.rows)
    is_complete = table.is_complete and not table.lost_transactions and bool(builder.entries)
    return Tree(builder.entries, builder.set_aside, [*defects, *version_defects], version, mtime, is_complete)


def replacement_version(source: int, entries: int, damaged: int) -> int:
    """Return the new version, given the number of *entries* and the version of the *damaged* database.

    The highest version wins when nodes reconnect, so the result is never higher than *damaged*. The exception is a
    version that is too low to be a state of this cluster, as that of an empty file is: the *source* then keeps its own.
    """
    return max(entries, min(source, damaged) if damaged >= entries else source)


def numbered_rows(entries: dict[str, Row], version: int, mtime: int) -> list[Row]:
    """Return the rows of a database with this *version*, which must not be lower than the number of *entries*.

    pmxcfs uses the next version as the inode of a new file, so no inode may be higher than the version.
    """
    if version < len(entries):
        raise ValueError(f"version {version} is too low for {len(entries)} files and directories")
    used = {row.inode for row in entries.values()}
    unused = (inode for inode in count(1) if inode not in used or inode > version)
    inodes = {"": 0}
    for path, row in entries.items():
        if 0 < row.inode <= version:
            inodes[path] = row.inode
    inodes.update({path: next(unused) for path in entries if path not in inodes})
    rows = [Row(0, 0, version, 0, mtime, FILE_TYPE, VERSION_NAME, b"")]
    for path, row in entries.items():
        directory, _, name = path.rpartition("/")
        rows.append(
            row._replace(inode=inodes[path], parent=inodes[directory], name=name, version=min(row.version, version))
        )
    return rows


def guest_owners(paths: Iterable[str]) -> dict[int, str]:
    """Return the node that owns each guest, by VMID."""
    return {int(match[2]): match[1] for match in map(GUEST_CONFIG.fullmatch, paths) if match}


def _file_defects(table: Table) -> Iterator[Defect]:
    repair = "all rows are copied to a new file" if table.is_complete else "the rows in the damaged pages are lost"
    if table.load_error:
        yield Defect("unreadable", "", f"SQLite cannot read the database: {table.load_error}", True, repair)
    elif table.integrity_error:
        yield Defect("integrity", "", f"SQLite's integrity check failed: {table.integrity_error}", False, repair)
    if table.lost_transactions:
        detail = f"config.db-wal is damaged, so SQLite ignores its last {table.lost_transactions} transactions"
        yield Defect("damaged-wal", "", detail, False, "these writes are lost")
    if not table.load_error and not any(row.inode for row in table.rows):
        yield Defect("empty", "", "the database is empty", False)


def _last_write(rows: tuple[Row, ...]) -> tuple[int, int, list[Defect]]:
    """Return the database's version and time. They come from the newest row only if the version row is lost."""
    root = next((row for row in rows if row.inode == 0), None)
    others = [row for row in rows if row.inode]
    defects = []
    if root and root.name != VERSION_NAME:
        detail = f"the version row is named {root.name!r}, not {VERSION_NAME}"
        defects.append(Defect("root-name", "inode 0", detail, True, "the name is corrected"))
    if root and len(others) <= root.version < _MAX_PLAUSIBLE_VERSION:
        if any(row.inode > root.version for row in others):
            detail = f"inodes are higher than version {root.version}, so new files would overwrite them"
            defects.append(Defect("low-version", "inode 0", detail, False, "these inodes are renumbered"))
        return root.version, root.mtime, defects
    writes = [(row.version, row.mtime) for row in others if 0 < row.version < _MAX_PLAUSIBLE_VERSION]
    version, mtime = max(writes, default=(0, 0))
    if others:
        detail = f"the version {root.version} is impossible" if root else "the version row is missing"
        defects.append(Defect("lost-version", "inode 0", detail, False, f"the newest file's version {version} is used"))
    return version, mtime, defects


def _age(row: Row) -> tuple[int, int, int]:
    return row.version, row.mtime, row.inode


class _TreeBuilder:
    """Places rows in the tree, from the root downwards, and records each row that does not fit."""

    def __init__(self, rows: Iterable[Row]) -> None:
        self.entries: dict[str, Row] = {}
        self.set_aside: list[tuple[str, Row]] = []
        self._defects: list[Defect] = []
        self._rows = {row.inode: row for row in rows if row.inode}
        self._children: dict[int, list[Row]] = {}
        for row in self._rows.values():
            self._children.setdefault(row.parent, []).append(row)

    def build(self) -> list[Defect]:
        self._place([0], "")
        self._restore_guest_directory()
        self._set_orphans_aside()
        self._remove_duplicate_guests()
        return self._defects

    def _report(self, kind: str, where: str, detail: str, repair: str, *, stops_pmxcfs: bool = True) -> None:
        self._defects.append(Defect(kind, where, detail, stops_pmxcfs, repair))

    def _put_aside(self, row: Row, path: str) -> None:
        if row.data:
            self.set_aside.append((f"{row.inode}-{path.replace('/', '_')}", row))

    def _place(self, directories: list[int], prefix: str) -> None:
        """Place the content of *directories*, which all have the path *prefix*."""
        by_name: dict[str, list[Row]] = {}
        for row in (row for inode in directories for row in self._children.pop(inode, ())):
            if row.name in ("", ".", "..") or "/" in row.name:
                detail = f"an entry in /etc/pve/{prefix} has " + ("an invalid name" if row.name else "no name")
                self._report("no-name", f"inode {row.inode}", detail, "it is set aside", stops_pmxcfs=not row.name)
                self._put_aside(row, f"{prefix}unnamed")
            elif typed := self._with_valid_type(row, prefix + row.name):
                by_name.setdefault(row.name, []).append(typed)
        for name, rows in by_name.items():
            path = prefix + name
            winner = max(rows, key=lambda row: (row.type == DIRECTORY_TYPE and row.inode in self._children, _age(row)))
            merged = [row.inode for row in rows if row.type == winner.type == DIRECTORY_TYPE]
            if len(rows) > 1:
                repair = f"the latest write (inode {winner.inode}) is kept, and the others are set aside"
                repair = "the directories are merged" if len(merged) > 1 else repair
                self._report("duplicate-name", path, f"{len(rows)} entries have this name", repair)
            for row in rows:
                if row is not winner:
                    self._put_aside(row, path)
            self.entries[path] = winner
            if merged:
                self._place(merged, f"{path}/")

    def _with_valid_type(self, row: Row, path: str) -> Row | None:
        """Return *row* as either a file or a directory, or None if it cannot be used."""
        children = self._children.get(row.inode, ())
        is_directory = bool(children or _GUEST_DIRECTORY.fullmatch(path))
        if row.type not in (DIRECTORY_TYPE, FILE_TYPE):
            kind, detail, stops = "unknown-type", f"the type {row.type} is unknown", True
            if not (is_directory or row.data):
                self._report(kind, path, detail, "the empty entry is removed")
                return None
        elif row.type == DIRECTORY_TYPE and row.data:
            kind, detail, stops = "directory-with-data", "the directory contains data", True
            is_directory = is_directory or "." not in row.name
        elif row.type == FILE_TYPE and _GUEST_DIRECTORY.fullmatch(path):
            kind, detail, stops = "not-a-directory", "a file has the name of a guest directory", True
        elif row.type == FILE_TYPE and children:
            # pmxcfs loads rows by ascending inode, and overlooks children that come before the file.
            kind, detail = "not-a-directory", f"the file is the parent of inode {children[0].inode}"
            stops = any(child.inode > row.inode for child in children)
            if row.data:
                self._report(kind, path, detail, "the entries below it are set aside", stops_pmxcfs=stops)
                return row
        else:
            return row
        if not is_directory:
            self._report(kind, path, detail, "it becomes a file", stops_pmxcfs=stops)
            return row._replace(type=FILE_TYPE)
        repair = "its data is set aside" if row.data else "it becomes a directory"
        self._report(kind, path, detail, repair, stops_pmxcfs=stops)
        self._put_aside(row, path)
        return row._replace(type=DIRECTORY_TYPE, data=b"")

    def _restore_guest_directory(self) -> None:
        """Recreate a lost qemu-server or lxc directory, but only if there is no doubt about the node that owned it."""
        missing = [inode for inode in self._children if inode not in self._rows]
        rows = self._children[missing[0]] if len(missing) == 1 else []
        configs = [row for row in rows if re.fullmatch(r"[1-9][0-9]*\.conf", row.name)]
        names = {"lxc" if re.search(rb"(?m)^rootfs:", row.data) else "qemu-server" for row in configs}
        nodes = [
            path
            for path, row in self.entries.items()
            if re.fullmatch(r"nodes/[^/]+", path) and row.type == DIRECTORY_TYPE
        ]
        paths = [f"{node}/{name}" for node in nodes for name in names if f"{node}/{name}" not in self.entries]
        if len(names) == len(paths) == 1:
            self._report("missing-directory", paths[0], "the directory is missing", "it is created again")
            self.entries[paths[0]] = min(configs)._replace(inode=missing[0], type=DIRECTORY_TYPE, data=b"")
            self._place(missing, f"{paths[0]}/")

    def _set_orphans_aside(self) -> None:
        placed = {row.inode for row in self.entries.values()}
        for parent, rows in self._children.items():
            names = ", ".join(row.name for row in rows[:3]) + (f" and {len(rows) - 3} more" if len(rows) > 3 else "")
            where, repair = f"inode {parent}", "its content is set aside"
            if parent not in self._rows:
                self._report("missing-directory", where, f"the directory of {names} is missing", repair)
            elif parent not in placed:
                is_file = self._rows[parent].type == FILE_TYPE and any(row.inode > parent for row in rows)
                detail = f"the directory of {names} is not reachable from /etc/pve"
                self._report("unreachable", where, detail, repair, stops_pmxcfs=is_file)
            for row in rows:
                self._put_aside(row, row.name)

    def _remove_duplicate_guests(self) -> None:
        by_vmid: dict[str, list[str]] = {}
        for path, row in self.entries.items():
            if (match := GUEST_CONFIG.fullmatch(path)) and row.type == FILE_TYPE:
                by_vmid.setdefault(match[2], []).append(path)
        for vmid, paths in by_vmid.items():
            *losers, winner = sorted(paths, key=lambda path: _age(self.entries[path]))
            for path in losers:
                detail = f"VMID {vmid} is also used by {winner}"
                self._report("duplicate-vmid", path, detail, "this older configuration is set aside")
                self._put_aside(self.entries.pop(path), path)
