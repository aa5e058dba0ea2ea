"""``ceph osd ok-to-stop ID…``: whether all data stays available without these OSDs. Exit status 16 if it does not.

Schema::

    {"ok_to_stop": boolean, "osds": [integer], "num_ok_pgs": integer, "num_not_ok_pgs": integer,
     "unknown_pgs": integer}
"""

from __future__ import annotations

from dataclasses import dataclass

from parsers._json import Document
from parsers._shape import Info, jc_parser

NAME = "ceph_osd_ok_to_stop"
info = Info("`ceph osd ok-to-stop` command parser", magic_commands=("ceph osd ok-to-stop",))


@dataclass(frozen=True, slots=True)
class OkToStop:
    """Ceph's answer, with the numbers of placement groups that it is based on.

    Attributes:
        num_not_ok_pgs: placement groups that are or would be offline.
        unknown_pgs: placement groups in an unknown state. If there are any, Ceph draws no conclusion.
    """

    ok_to_stop: bool
    osds: tuple[int, ...]
    num_ok_pgs: int
    num_not_ok_pgs: int
    unknown_pgs: int


def read(text: str) -> OkToStop:
    """Read the output of ``ceph osd ok-to-stop``. Versions before Ceph 16 do not print JSON.

    Raises:
        ParseError: not JSON, or a required key is missing.
    """
    document = Document(NAME, text)
    top = document.mapping(document.top, "the document")
    osds = document.sequence(document.required(top, "osds", "the document"), "'osds'")
    if not all(type(osd) is int for osd in osds):
        raise document.error("'osds' must contain only numbers")
    return OkToStop(
        ok_to_stop=document.flag(top, "ok_to_stop", "the document"),
        osds=tuple(osds),
        num_ok_pgs=document.integer(top, "num_ok_pgs", "the document"),
        num_not_ok_pgs=document.integer(top, "num_not_ok_pgs", "the document"),
        unknown_pgs=len(document.sequence(top.get("unknown_pgs", []), "'unknown_pgs'")),
    )


parse = jc_parser(read)
