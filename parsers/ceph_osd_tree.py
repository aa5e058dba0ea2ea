"""``ceph osd tree --format json``: the hosts of the CRUSH map, and their OSDs.

Schema::

    [{"name": string, "osds": [integer]}]
"""

from __future__ import annotations

from dataclasses import dataclass

from parsers._json import Document, Value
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
    document = Document(NAME, text)
    top = document.mapping(document.top, "the document")
    listed = document.sequence(document.required(top, "nodes", "the document"), "'nodes'")
    buckets = (document.mapping(bucket, "a bucket") for bucket in listed)
    return tuple(_host(document, bucket) for bucket in buckets if document.text(bucket, "type", "a bucket") == "host")


def _host(document: Document, bucket: dict[str, Value]) -> CrushHost:
    children = document.sequence(document.required(bucket, "children", "a host"), "'children'")
    if not all(type(child) is int and abs(child) < 1 << 63 for child in children):
        raise document.error("'children' must contain only numbers")
    # Buckets have negative IDs.
    return CrushHost(document.text(bucket, "name", "a host"), tuple(sorted(child for child in children if child >= 0)))


parse = jc_parser(read)
