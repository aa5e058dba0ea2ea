"""``pvesm status``: the current state of every storage on this node. It can be slow if a storage is unresponsive.

Schema::

    [{"name": string, "type": string, "status": string, "available": integer, "total": integer}]
"""

from __future__ import annotations

import re
from dataclasses import dataclass

from parsers._shape import Info, jc_parser
from parsers._source import Source

NAME = "pvesm_status"
info = Info("`pvesm status` command parser", magic_commands=("pvesm status",))

_HEADING = re.compile(r"Name +Type +Status +Total(?: \(KiB\))? +Used(?: \(KiB\))? +Available(?: \(KiB\))? +% *")
_ROW = re.compile(
    r"(?P<name>\S+) +(?P<type>[a-z]+) +(?P<status>[a-z]+) +(?P<total>[0-9]+) +[0-9]+ +(?P<available>[0-9]+) +\S+ *"
)


@dataclass(frozen=True, slots=True)
class StorageStatus:
    """One storage on this node.

    Attributes:
        name: the storage ID.
        type: ``zfspool``, ``nfs`` and so on.
        status: ``active``, ``inactive``, or ``disabled``, which includes storages restricted to other nodes.
        available: the free space, in KiB; 0 if the storage is not active.
        total: the size, in KiB; 0 if the storage is not active.
    """

    name: str
    type: str
    status: str
    available: int
    total: int


def read(text: str) -> tuple[StorageStatus, ...]:
    """Read ``pvesm status``.

    Raises:
        ParseError: the heading is missing, a storage is listed twice, or a line is not understood.
    """
    source = Source(NAME, text)
    source.refuse_nothing()
    source.match(_HEADING, 1, "expected the table header of pvesm status")
    rows = source.matches(_ROW, "unrecognized line in the pvesm status output", start=2)
    storages = [_storage(source, number, row) for number, row in rows]
    source.refuse_duplicates([storage.name for storage in storages], "a storage is listed twice")
    return tuple(storages)


def _storage(source: Source, number: int, row: re.Match[str]) -> StorageStatus:
    available, total = (source.integer(row[key.lower()], key, number) for key in ("Available", "Total"))
    return StorageStatus(row["name"], row["type"], row["status"], available, total)


parse = jc_parser(read)
