"""``ceph osd ok-to-stop ID…``: whether all data stays available without these OSDs. Exit status 16 if it does not.

Schema::

    {"ok_to_stop": boolean, "osds": [integer], "num_ok_pgs": integer, "num_not_ok_pgs": integer,
     "unknown_pgs": integer}
"""

from __future__ import annotations

from dataclasses import dataclass

from parsers._json import read_object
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
    top = read_object(NAME, text)
    osds = top.sequence("osds")
    if not all(type(osd) is int for osd in osds):
        raise top.document.error("'osds' must contain only numbers")
    return OkToStop(
        ok_to_stop=top.flag("ok_to_stop"),
        osds=tuple(osds),
        num_ok_pgs=top.integer("num_ok_pgs"),
        num_not_ok_pgs=top.integer("num_not_ok_pgs"),
        unknown_pgs=len(top.sequence("unknown_pgs", optional=True)),
    )


parse = jc_parser(read)
