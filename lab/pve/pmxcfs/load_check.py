"""The inconsistencies for which pmxcfs refuses its database, with the messages in tests/fixtures/pmxcfs-9.1."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Any

_DIR, _FILE = 4, 8


class CannotLoad(Exception):
    """pmxcfs cannot start on its database. The arguments are the lines that it logs."""

    @classmethod
    def from_database(cls, message: str) -> CannotLoad:
        """Return the error for a row or a query that fails while the table is loaded."""
        return cls(f"[database] crit: {message}", "[database] crit: DB load failed")


def check_rows(rows: Sequence[Sequence[Any]]) -> None:
    """Raise CannotLoad unless pmxcfs accepts the *rows* of its table, which are in the order of their inodes."""
    types = {0: _DIR}
    directories: dict[int, dict[str, Sequence[Any]]] = {}
    for row in rows:
        if message := _row_error(row, types, directories.get(row[1], {})):
            raise CannotLoad.from_database(message)
        if row[0]:
            types[row[0]] = row[5]
            directories.setdefault(row[1], {})[row[6]] = row
    if missing := [inode for inode in directories if inode not in types]:
        raise CannotLoad.from_database(f"missing directory inode (inode = {missing[0]:016X})")
    _check_guests(directories)


def _row_error(row: Sequence[Any], types: dict[int, int], siblings: dict[str, Sequence[Any]]) -> str:
    inode, parent, _, _, _, kind, name, data = row
    if not name:
        return f"inode has no name (inode = {inode:016X})"
    if kind == _DIR and data:
        return f"directory inode contains data (inode = {inode:016X})"
    if kind not in (_DIR, _FILE):
        return f"inode has unknown type (inode = {inode:016X}, type = {kind})"
    if inode == 0:
        return "" if name == "__version__" else f"root inode has unexpected name '{name}'"
    if types.get(parent) == _FILE:
        return f"parent is not a directory (inode = {inode:016X}, parent = {parent:016X}, name = '{name}')"
    if name in siblings:
        return f"found entry with duplicate name '{name}' - A:{_describe(siblings[name])} vs. B:{_describe(row)}"
    return ""


def _describe(row: Sequence[Any]) -> str:
    return f"(inode = 0x{row[0]:016X}, parent = 0x{row[1]:016X}, v./mtime = 0x{row[2]:X}/0x{row[4]})"


def _check_guests(directories: dict[int, dict[str, Sequence[Any]]]) -> None:
    nodes = directories.get(0, {}).get("nodes")
    vmids: set[str] = set()
    for node in directories.get(nodes[0], {}).values() if nodes else ():
        for name, directory in directories.get(node[0], {}).items():
            if name not in ("qemu-server", "openvz", "lxc"):
                continue
            if directory[5] != _DIR:
                raise CannotLoad("[main] crit: vmlist_add_dir: assertion 'subdir->type == DT_DIR' failed")
            for match in filter(
                None, map(re.compile(r"([1-9]\d*)\.conf").fullmatch, directories.get(directory[0], ()))
            ):
                if match[1] in vmids:
                    raise CannotLoad(f"[status] crit: detected duplicate VMID {match[1]}")
                vmids.add(match[1])
