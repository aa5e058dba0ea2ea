"""``ceph osd tree --format json``: the hosts of the CRUSH map, and their OSDs.

Schema::

    [{"name": string, "osds": [integer]}]
"""

from __future__ import annotations

from dataclasses import dataclass

from parsers._json import JsonObject, read_object
from parsers._shape import Info, jc_parser

NAME = "ceph_osd_tree"
info = Info("`ceph osd tree` command parser", magic_commands=("ceph osd tree",))


@dataclass(frozen=True, slots=True)
class CrushHost:
    """A host bucket and the IDs of its OSDs, sorted."""

    name: str
    osds: tuple[int, ...]


def read(text: str) -> tuple[CrushHost, ...]:
    """Read the output of ``ceph osd tree``. An OSD that is not directly below a host is omitted.

    Raises:
        ParseError: not JSON, or a required key is missing.
    """
    buckets = read_object(NAME, text).objects("nodes", "a bucket")
    return tuple(_host(bucket.called("a host")) for bucket in buckets if bucket.text("type") == "host")


def _host(bucket: JsonObject) -> CrushHost:
    children = bucket.sequence("children")
    if not all(type(child) is int and abs(child) < 1 << 63 for child in children):
        raise bucket.document.error("'children' must contain only numbers")
    # Buckets have negative IDs.
    return CrushHost(bucket.text("name"), tuple(sorted(child for child in children if child >= 0)))


parse = jc_parser(read)
