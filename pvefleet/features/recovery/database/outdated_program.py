"""Keep the daemons from acting on a database that comes from a backup. This runs on the node, before pmxcfs starts."""

from __future__ import annotations

from collections.abc import Callable
from fnmatch import fnmatchcase

from pvefleet.facts.database.rows_program import FILE_TYPE, Row
from pvefleet.facts.database.tree_program import GUEST_CONFIG, Tree
from pvefleet.features.guests.backup import hold_program

_HOLDER = "node.restore"
"""The command that compares the held guests with the existing data, and releases them."""
_ORIGIN = "pvefleet-restored-from"
"""The record of a rebuild. Its second line tells the comparison which period the configuration has missed."""
ADDED_ENTRIES = 2
"""That record, and the record of the held guests."""
_HA_STATE = ("ha/manager_status", "ha/crm_commands", "nodes/*/lrm_status")
"""An LRM starts whatever manager_status lists as started, before the CRM has read the requested states."""


class _Entries:
    """The rows of a database as :class:`hold_program.Files`."""

    def __init__(self, entries: dict[str, Row], source: Tree) -> None:
        self._entries, self._source = entries, source

    def read(self, path: str) -> str:
        return self._entries[path].data.decode("latin-1") if path in self._entries else ""

    def edit(self, path: str, change: Callable[[str], str]) -> None:
        if text := change(self.read(path)):
            new = Row(0, 0, self._source.version, 0, self._source.mtime, FILE_TYPE, path, b"")
            self._entries[path] = self._entries.get(path, new)._replace(data=text.encode("latin-1"))

    def guest_configs(self) -> dict[int, str]:
        return {int(match[2]): match[0] for match in map(GUEST_CONFIG.fullmatch, self._entries) if match}


def with_held_guests(source: Tree, now: int) -> dict[str, Row]:
    """Return the entries of a backup with every guest held, and without the state of HA."""
    entries = {
        path: row for path, row in source.entries.items() if not any(fnmatchcase(path, name) for name in _HA_STATE)
    }
    files = _Entries(entries, source)
    hold_program.hold(files, files.guest_configs(), _HOLDER, now)
    fingerprint = files.read(_ORIGIN).partition("\n")[0] or "unknown"
    files.edit(_ORIGIN, lambda _: f"{fingerprint}\n{source.mtime} {now}\n")
    return entries
