"""The tables of CPU, memory and storage usage in ``cluster.status``."""

from __future__ import annotations

from collections.abc import Sequence

from pvefleet.cli.views.rows import Cell, Column
from pvefleet.core.formatting import compact_size
from pvefleet.features.diagnosis.host_health.disk_space import FULL_SHARE
from pvefleet.features.status.report import UsageRow

USAGE_COLUMNS = (
    Column("NODE"),
    Column("CPU"),
    Column("MEMORY"),
    Column("ROOT DISK", shrink_order=1, hide_if_cut=True),
    Column("FULLEST STORAGE"),
)
STORAGE_COLUMNS = (Column("NODE"), Column("STORAGE"), Column("USED"))
_UNKNOWN = ("?", "unseen")


def usage_cells(row: UsageRow) -> list[Cell]:
    """Return a node's cells for :data:`USAGE_COLUMNS`."""
    fullest = max(row.storages, key=lambda storage: storage.used_bytes / storage.total_bytes, default=None)
    return [
        row.node,
        _UNKNOWN if row.cpu_percent is None else f"{row.cpu_percent:.0f}% of {row.cpus}",
        _share(row.memory_used_bytes, row.memory_total_bytes, warn=False),
        _share(row.root_used_bytes, row.root_total_bytes),
        _share(fullest.used_bytes, fullest.total_bytes, suffix=f" ({fullest.name})") if fullest else _UNKNOWN,
    ]


def storage_cells(rows: Sequence[UsageRow]) -> list[list[Cell]]:
    """Return the node, the name and the usage of every storage."""
    return [
        [row.node, storage.name, _share(storage.used_bytes, storage.total_bytes)]
        for row in rows
        for storage in row.storages
    ]


def _share(used: int | None, total: int | None, *, suffix: str = "", warn: bool = True) -> Cell:
    if used is None or not total:
        return _UNKNOWN
    text = f"{used / total:.0%} of {compact_size(total)}{suffix}"
    return (text, "warn") if warn and used / total >= FULL_SHARE else text
