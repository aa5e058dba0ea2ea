"""``ceph osd dump --format json``: every OSD and pool, and the cluster-wide OSD flags.

Schema::

    {"epoch": integer, "fsid": string, "flags": [string],
     "osds": [{"id": integer, "is_up": boolean, "is_in": boolean}],
     "pools": [{"name": string, "size": integer, "min_size": integer}]}
"""

from __future__ import annotations

from dataclasses import dataclass

from parsers._json import JsonObject, read_object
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
    top = read_object(NAME, text)
    osds = sorted(map(_osd, top.objects("osds", "an OSD")), key=lambda osd: osd.id)
    if len({osd.id for osd in osds}) != len(osds):
        raise top.document.error("duplicate OSD")
    return OsdDump(
        epoch=top.integer("epoch"),
        fsid=top.text("fsid"),
        flags=tuple(sorted(flag for flag in top.text("flags").split(",") if flag)),
        osds=tuple(osds),
        pools=tuple(map(_pool, top.objects("pools", "a pool", optional=True))),
    )


def _pool(pool: JsonObject) -> Pool:
    return Pool(name=pool.text("pool_name"), size=pool.integer("size"), min_size=pool.integer("min_size"))


def _osd(entry: JsonObject) -> Osd:
    number = entry.integer("osd")
    osd = entry.called(f"osd.{number}")
    return Osd(number, osd.flag("up"), osd.flag("in"))


parse = jc_parser(read)
