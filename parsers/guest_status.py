"""``qm status VMID [--verbose 1]`` and ``pct status VMID [--verbose 1]``: the state of a local guest. Exit status 0.

For a missing guest or one on another node, an error goes to standard error. ``--verbose 1`` adds values, some nested.

Schema::

    {"status": string, "values": [[string, string]]}
"""

from __future__ import annotations

import re
from dataclasses import dataclass

from parsers._shape import Info, jc_parser
from parsers._source import Source

NAME = "guest_status"
info = Info("`qm status` and `pct status` command parser", magic_commands=("qm status", "pct status"))

_LINE = re.compile(r"(\t*)([A-Za-z0-9_][^\s:]*):(?: (.*))?")
_STATUS = re.compile(r"[a-z][a-z -]*")


@dataclass(frozen=True, slots=True)
class GuestStatus:
    """The state of one guest.

    Attributes:
        status: ``running``, ``stopped``, ``paused``, ``prelaunch`` …
        values: the values that ``--verbose 1`` adds; nested keys are joined as in ``blockstat/scsi0/rd_bytes``.
    """

    status: str
    values: tuple[tuple[str, str], ...]


def read(text: str) -> GuestStatus:
    """Read ``qm status`` or ``pct status``.

    Raises:
        ParseError: there is no status, a value occurs twice, or a line is not understood.
    """
    source = Source(NAME, text)
    source.refuse_nothing()
    source.refuse_complaint()
    path: list[str] = []
    values: dict[str, str] = {}
    for number, line in enumerate(source.lines, 1):
        match = _LINE.fullmatch(line)
        if match is None or len(match[1]) > len(path):
            raise source.error("expected a line of the form 'key: value'", number)
        path = [*path[: len(match[1])], match[2]]
        name = "/".join(path)
        if name in values:
            raise source.error("duplicate key", number)
        values[name] = match[3] or ""
    status = values.pop("status", "")
    if not _STATUS.fullmatch(status):
        raise source.error("the status line is missing")
    return GuestStatus(status, tuple(values.items()))


parse = jc_parser(read)
