"""``ceph osd dump --format json``: every OSD and pool, and the cluster-wide OSD flags.

Schema::

    {"epoch": integer, "fsid": string, "flags": [string],
     "osds": [{"id": integer, "is_up": boolean, "is_in": boolean}],
     "pools": [{"name": string, "size": integer, "min_size": integer}]}
"""

from __future__ import annotations

from dataclasses import dataclass

from parsers._json import Document, Value
from parsers._shape import Info, jc_parser

NAME = "ceph_osd_dump"
info = Info("`ceph osd dump` command parser", magic_commands=("ceph osd dump",))


@dataclass(frozen=True, slots=True)
class Osd:
    """One OSD: whether it is up (responding) and in (assigned data)."""

    id: int
    is_up: bool
    is_in: bool


@dataclass(frozen=True, slots=True)
class Pool:
    """One pool: its number of replicas, and how many of them it needs to accept I/O."""

    name: str
    size: int
    min_size: int


@dataclass(frozen=True, slots=True)
class OsdDump:
    """The OSD map.

    Attributes:
        epoch: the version of the map.
        flags: the cluster-wide flags, such as ``noout``, sorted.
        osds: the OSDs, sorted by ID.
        pools: the pools, in Ceph's order.
    """

    epoch: int
    fsid: str
    flags: tuple[str, ...]
    osds: tuple[Osd, ...]
    pools: tuple[Pool, ...] = ()


def read(text: str) -> OsdDump:
    """Read the output of ``ceph osd dump``.

    Raises:
        ParseError: not JSON, a required key is missing, or an OSD occurs twice.
    """
    document = Document(NAME, text)
    top = document.mapping(document.top, "the document")
    listed = document.sequence(document.required(top, "osds", "the document"), "'osds'")
    osds = sorted((_osd(document, osd) for osd in listed), key=lambda osd: osd.id)
    if len({osd.id for osd in osds}) != len(osds):
        raise document.error("duplicate OSD")
    return OsdDump(
        epoch=document.integer(top, "epoch", "the document"),
        fsid=document.text(top, "fsid", "the document"),
        flags=tuple(sorted(flag for flag in document.text(top, "flags", "the document").split(",") if flag)),
        osds=tuple(osds),
        pools=tuple(_pool(document, pool) for pool in document.sequence(top.get("pools", []), "'pools'")),
    )


def _pool(document: Document, value: Value) -> Pool:
    pool = document.mapping(value, "a pool")
    return Pool(
        name=document.text(pool, "pool_name", "a pool"),
        size=document.integer(pool, "size", "a pool"),
        min_size=document.integer(pool, "min_size", "a pool"),
    )


def _osd(document: Document, value: Value) -> Osd:
    osd = document.mapping(value, "an OSD")
    number = document.integer(osd, "osd", "an OSD")
    what = f"osd.{number}"
    return Osd(number, document.flag(osd, "up", what), document.flag(osd, "in", what))


parse = jc_parser(read)
