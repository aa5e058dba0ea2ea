"""``zfs list -Hp -o …`` and ``zfs get -Hp …``: datasets, volumes and snapshots, with exact numbers.

Each line is one entry, with tab-separated columns. There is no heading, so the caller must know which columns it
requested. If there is nothing to list, the output is empty and the exit status is 0.

Schema::

    [{"name": string, "properties": [[string, string]]}]
"""

from __future__ import annotations

import re
from dataclasses import dataclass

from parsers._shape import Info, jc_parser
from parsers._source import Source
from parsers.errors import ParseError

NAME = "zfs_list"
info = Info("`zfs list -Hp` command parser", magic_commands=("zfs list -Hp",))

DEFAULT = ("name", "used", "available", "referenced", "mountpoint")
"""Columns of ``zfs list -Hp`` without ``-o``."""
SNAPSHOTS = ("name", "guid", "creation", "createtxg", "used")
"""Columns to list snapshots with: ``zfs list -Hp -t snapshot -o name,guid,creation,createtxg,used``."""
GET = ("name", "property", "value", "source")
"""Columns of ``zfs get -Hp`` without ``-o``."""

_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.: -]*(?:/[A-Za-z0-9_.: %-]+)*(?:[@#][A-Za-z0-9_.: -]+)?")
_INTEGER = re.compile(r"[0-9]{1,20}")
_NUMBERS = frozenset(
    {"used", "available", "referenced", "guid", "creation", "createtxg", "written", "volsize", "usedbysnapshots"}
)


@dataclass(frozen=True, slots=True)
class ZfsEntry:
    """One dataset, volume or snapshot.

    Attributes:
        name: ``pool/path`` or ``pool/path@snapshot``.
        properties: the other columns with their values as printed: sizes in bytes, times in seconds since the epoch.
    """

    name: str
    properties: tuple[tuple[str, str], ...]

    @property
    def dataset(self) -> str:
        """Return the name without the snapshot."""
        return self.name.partition("@")[0]

    @property
    def snapshot(self) -> str | None:
        """Return the part of the name after ``@``, or None if the entry is not a snapshot."""
        return self.name.partition("@")[2] or None

    def get(self, column: str) -> str | None:
        """Return the value of *column*; None if it was not requested or does not apply (``-``)."""
        value = dict(self.properties).get(column)
        return None if value == "-" else value

    def int(self, column: str) -> int | None:
        """Return the integer in *column*; None if it was not requested or does not apply.

        Raises:
            ParseError: the value is not an integer.
        """
        value = self.get(column)
        if value is None:
            return None
        if not _INTEGER.fullmatch(value):
            raise ParseError(NAME, f"{column} is not an integer", value)
        return int(value)


def read(text: str, columns: tuple[str, ...] = DEFAULT) -> tuple[ZfsEntry, ...]:
    """Read ``zfs list -Hp``. Empty output means that there is nothing to list, so check the exit status first.

    Args:
        text: the command's output.
        columns: the columns that were requested with ``-o``, ``name`` first.

    Raises:
        ParseError: a line has the wrong number of columns, a name or number is invalid, or (except for ``zfs get``) a
            name is listed twice.
    """
    source = Source(NAME, text)
    entries: list[ZfsEntry] = []
    for number, line in enumerate(source.lines, 1):
        values = line.split("\t")
        if len(values) != len(columns) or not _NAME.fullmatch(values[0]):
            raise source.error(f"expected {len(columns)} columns: {','.join(columns)}", number)
        for column, value in zip(columns, values, strict=True):
            if column in _NUMBERS and value != "-" and not _INTEGER.fullmatch(value):
                raise source.error(f"{column} is not an integer", number)
        entries.append(ZfsEntry(values[0], tuple(zip(columns[1:], values[1:], strict=True))))
    if "property" not in columns and len({entry.name for entry in entries}) != len(entries):
        raise source.error("a name is listed twice")
    return tuple(entries)


parse = jc_parser(read)
