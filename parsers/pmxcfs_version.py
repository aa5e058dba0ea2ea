"""``/etc/pve/.version``: the change counters of this node's pmxcfs.

Counters of two nodes cannot be compared. ``starttime`` changes when this pmxcfs restarts.

Schema::

    {"starttime": integer, "clinfo": integer, "vmlist": integer, "files": [[string, integer]],
     "kvstore": [[string, [[string, integer]]]], "extra": [[string, string]]}
"""

from __future__ import annotations

from dataclasses import dataclass

from parsers._json import read_object
from parsers._shape import Info, jc_parser

NAME = "pmxcfs_version"
info = Info("`/etc/pve/.version` file parser", ("file",), ("cat /etc/pve/.version",))

_REQUIRED = ("starttime", "clinfo", "vmlist")


@dataclass(frozen=True, slots=True)
class PmxcfsVersion:
    """The content of ``.version``.

    Attributes:
        starttime: the start time of this pmxcfs, in seconds since the epoch.
        clinfo: the change counter of ``.members``.
        vmlist: the change counter of ``.vmlist``.
        files: the change counter of each file that pmxcfs watches, such as ``corosync.conf``.
        kvstore: for each node, the change counters of the status data that its daemons broadcast.
        extra: keys that are not counters.
    """

    starttime: int
    clinfo: int
    vmlist: int
    files: tuple[tuple[str, int], ...]
    kvstore: tuple[tuple[str, tuple[tuple[str, int], ...]], ...]
    extra: tuple[tuple[str, str], ...] = ()


def read(text: str) -> PmxcfsVersion:
    """Read ``/etc/pve/.version``.

    Raises:
        ParseError: not JSON, or a required counter is missing.
    """
    top = read_object(NAME, text)
    starttime, clinfo, vmlist = map(top.integer, _REQUIRED)
    stores = top.mapping("kvstore")
    kvstore: list[tuple[str, tuple[tuple[str, int], ...]]] = []
    for node in stores.values:
        counters = stores.mapping(node, f"'kvstore' of {node!r}").called(repr(node))
        kvstore.append((node, tuple((key, counters.integer(key)) for key in counters.values)))
    files = [key for key, value in top.values.items() if isinstance(value, int) and key not in _REQUIRED]
    return PmxcfsVersion(
        starttime=starttime,
        clinfo=clinfo,
        vmlist=vmlist,
        files=tuple((key, top.integer(key)) for key in files),
        kvstore=tuple(kvstore),
        extra=top.extra(frozenset({*_REQUIRED, *files, "kvstore"})),
    )


parse = jc_parser(read)
