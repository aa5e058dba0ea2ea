"""What a repair changes in /etc/pve, as the lines of a plan."""

from __future__ import annotations

import re
from collections.abc import Iterator

from pvefleet.facts.database_check import DatabaseCopy

_MAX_LINES = 200
_STATUS_FILE = re.compile(r"(?:lrm_status|manager_status|crm_commands|\.tmp\.\d+)$")


def defect_lines(damaged: DatabaseCopy, *, with_repairs: bool) -> tuple[str, ...]:
    """Return a line for each defect, which says what is done about it if the copy itself is repaired."""
    return _limited(
        [f"! {defect}" + (f"; {defect.repair}" if with_repairs and defect.repair else "") for defect in damaged.defects]
    )


def backup_lines(damaged: DatabaseCopy, backup: DatabaseCopy) -> tuple[str, ...]:
    """Return a line for each file that differs between the readable part of *damaged* and *backup*."""
    return _limited(list(_file_changes(damaged, backup)))


def _file_changes(damaged: DatabaseCopy, backup: DatabaseCopy) -> Iterator[str]:
    for path in sorted(damaged.files.keys() | backup.files.keys()):
        if _STATUS_FILE.search(path) or path == "corosync.conf":
            continue
        if path not in backup.files:
            yield f"- {path}: not in the backup"
        elif path not in damaged.files:
            yield f"+ {path}: only in the backup"
        elif damaged.files[path] != backup.files[path]:
            yield f"~ {path}: {'older' if backup.files[path] < damaged.files[path] else 'newer'} in the backup"


def _limited(lines: list[str]) -> tuple[str, ...]:
    rest = [f"  and {len(lines) - _MAX_LINES} more"] if len(lines) > _MAX_LINES else []
    return (*lines[:_MAX_LINES], *rest)
