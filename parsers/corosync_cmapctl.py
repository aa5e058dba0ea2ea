"""``corosync-cmapctl``: corosync's runtime map of settings and state, with one ``key (type) = value`` per line.

Reads the whole map, a part of it (``-b PREFIX``), one key (``-g KEY``) and the statistics (``-m stats``). Exit status
0; a missing key with ``-g`` is 1 and ``Can't get key …``. Latencies in the statistics are microseconds.

Schema::

    {"entries": [{"key": string, "type": string, "value": string}]}
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from types import MappingProxyType

from parsers._shape import Info, jc_parser
from parsers._source import Source
from parsers.errors import ParseError

NAME = "corosync_cmapctl"
info = Info("`corosync-cmapctl` command parser", magic_commands=("corosync-cmapctl",))

_ENTRY = re.compile(r"(\S+) \(([a-z][a-z0-9]*)\) = (.*)")
_INTEGER = re.compile(r"-?[0-9]{1,20}")
_KNET_LINK = re.compile(r"stats\.knet\.node([0-9]{1,10})\.link([0-9]{1,2})\.")
_INTEGER_TYPES = frozenset({"i8", "u8", "i16", "u16", "i32", "u32", "i64", "u64"})


@dataclass(frozen=True, slots=True)
class CmapEntry:
    """One key of the map.

    Attributes:
        key: dotted name, such as ``totem.config_version``.
        type: ``str``, ``u8`` … ``u64``, ``i8`` … ``i64``, ``flt``, ``dbl``, ``bin``.
        value: the value as printed, including trailing spaces.
    """

    key: str
    type: str
    value: str


@dataclass(frozen=True, slots=True)
class CmapDump:
    """The map, or the requested part of it."""

    entries: tuple[CmapEntry, ...]
    _index: Mapping[str, CmapEntry] = field(init=False, repr=False, compare=False)

    def __post_init__(self) -> None:
        object.__setattr__(self, "_index", MappingProxyType({entry.key: entry for entry in self.entries}))

    def get(self, key: str) -> str | None:
        """Return the value of *key* as printed, or None if the key is absent."""
        entry = self._index.get(key)
        return None if entry is None else entry.value

    def int(self, key: str) -> int | None:
        """Return the integer at *key*, or None if the key is absent.

        Raises:
            ParseError: the value is not an integer.
        """
        entry = self._index.get(key)
        if entry is None:
            return None
        if not _INTEGER.fullmatch(entry.value):
            raise ParseError(NAME, f"{key} is not an integer", entry.value)
        return int(entry.value)

    def under(self, prefix: str) -> tuple[CmapEntry, ...]:
        """Return the entries whose key begins with *prefix*, in the order printed."""
        return tuple(entry for entry in self.entries if entry.key.startswith(prefix))


@dataclass(frozen=True, slots=True)
class KnetLink:
    """Statistics of one link to one node, from ``corosync-cmapctl -m stats``.

    Attributes:
        nodeid: the peer, or the local node, whose loopback appears as link 0 with no latency.
        link: link number.
        enabled: whether the link is in use.
        connected: whether knet receives packets from the peer.
        down_count: how often the link went down since corosync started. It starts at 1, so only changes matter.
        latency_ave: average round-trip time, in microseconds.
        latency_max: maximum round-trip time, in microseconds.
        mtu: bytes of payload per packet.
    """

    nodeid: int
    link: int
    enabled: bool
    connected: bool
    down_count: int
    latency_ave: int
    latency_max: int
    mtu: int


def read(text: str) -> CmapDump:
    """Read the output of ``corosync-cmapctl``.

    Raises:
        ParseError: there is no entry, a key occurs twice, a number is invalid, or a line is not an entry.
    """
    source = Source(NAME, text)
    source.refuse_nothing()
    entries: list[CmapEntry] = []
    for number, match in source.matches(_ENTRY, "expected a line of the form 'key (type) = value'"):
        if match[2] in _INTEGER_TYPES and not _INTEGER.fullmatch(match[3]):
            raise source.error(f"expected a number of type {match[2]}", number)
        entries.append(CmapEntry(match[1], match[2], match[3]))
    dump = CmapDump(tuple(entries))
    if len(dump._index) != len(entries):
        raise source.error("duplicate key")
    return dump


def knet_links(dump: CmapDump) -> tuple[KnetLink, ...]:
    """Return the link statistics in *dump*, sorted by node and link; empty unless *dump* is from ``-m stats``.

    Raises:
        ParseError: a statistic of a link is missing or not a number.
    """
    found = {(int(match[1]), int(match[2])) for entry in dump.entries if (match := _KNET_LINK.match(entry.key))}
    return tuple(_knet_link(dump, nodeid, link) for nodeid, link in sorted(found))


def _knet_link(dump: CmapDump, nodeid: int, link: int) -> KnetLink:
    def number(name: str) -> int:
        key = f"stats.knet.node{nodeid}.link{link}.{name}"
        value = dump.int(key)
        if value is None:
            raise ParseError(NAME, f"key {key} is missing")
        return value

    return KnetLink(
        nodeid=nodeid,
        link=link,
        enabled=number("enabled") != 0,
        connected=number("connected") != 0,
        down_count=number("down_count"),
        latency_ave=number("latency_ave"),
        latency_max=number("latency_max"),
        mtu=number("mtu"),
    )


parse = jc_parser(lambda text: {"entries": read(text).entries})
