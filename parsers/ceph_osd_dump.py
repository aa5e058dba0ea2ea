"""``ceph osd dump --format json``: every OSD, and the flags that hold for all of them.

Schema::

    {"epoch": integer, "fsid": string, "flags": [string],
     "osds": [{"id": integer, "is_up": boolean, "is_in": boolean}]}
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from parsers._json import Document, Value
from parsers._shape import Info, shape

NAME = "ceph_osd_dump"
info = Info("`ceph osd dump` command parser", magic_commands=("ceph osd dump",))


@dataclass(frozen=True, slots=True)
class Osd:
    """One OSD: does it answer, and does data belong on it?"""

    id: int
    is_up: bool
    is_in: bool


@dataclass(frozen=True, slots=True)
class OsdDump:
    """The map of OSDs.

    Attributes:
        epoch: its version.
        flags: such as ``noout``, sorted.
        osds: by number.
    """

    epoch: int
    fsid: str
    flags: tuple[str, ...]
    osds: tuple[Osd, ...]


def read(text: str) -> OsdDump:
    """Read what ``ceph osd dump`` has printed.

    Raises:
        ParseError: not JSON, a required key is missing, or an OSD stands twice.
    """
    document = Document(NAME, text)
    top = document.mapping(document.top, "the document")
    listed = document.sequence(document.required(top, "osds", "the document"), "'osds'")
    osds = sorted((_osd(document, one) for one in listed), key=lambda one: one.id)
    if len({one.id for one in osds}) != len(osds):
        raise document.error("duplicate OSD")
    return OsdDump(
        epoch=document.integer(top, "epoch", "the document"),
        fsid=document.text(top, "fsid", "the document"),
        flags=tuple(sorted(flag for flag in document.text(top, "flags", "the document").split(",") if flag)),
        osds=tuple(osds),
    )


def parse(data: str, raw: bool = False, quiet: bool = False) -> dict[str, Any]:  # noqa: ARG001
    """Return :func:`read` as a dictionary, the way jc does."""
    result: dict[str, Any] = shape(read(data), raw)
    return result


def _osd(document: Document, value: Value) -> Osd:
    osd = document.mapping(value, "an OSD")
    number = document.integer(osd, "osd", "an OSD")
    what = f"osd.{number}"
    return Osd(number, document.flag(osd, "up", what), document.flag(osd, "in", what))
