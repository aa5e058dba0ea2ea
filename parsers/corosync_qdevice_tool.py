"""``corosync-qdevice-tool -s [-v]``: whether this node's QDevice is connected to its QNetd server.

The exit status is 0 in any state, or 3 with a message on standard error if the QDevice daemon is not running.

Schema::

    {"model": string, "nodeid": integer, "config_version": integer or null, "cluster_name": string, "host": string,
     "algorithm": string, "tie_breaker": string or null, "state": string, "last_poll": string or null,
     "configured_nodes": [integer], "members": [integer], "extra": [[string, string]]}
"""

from __future__ import annotations

from dataclasses import dataclass

from parsers._information import Values
from parsers._shape import Info, jc_parser
from parsers._source import Source

NAME = "corosync_qdevice_tool"
info = Info("`corosync-qdevice-tool -s` command parser", magic_commands=("corosync-qdevice-tool",))

CONNECTED = "Connected"

_GENERAL = "Qdevice information"
_NET = "Qdevice-net information"


@dataclass(frozen=True, slots=True)
class QdeviceStatus:
    """The QDevice of one node.

    Attributes:
        model: ``Net``.
        nodeid: the ID of the local node.
        config_version: the version of the corosync.conf in use; None if it has none.
        cluster_name: the name by which the QNetd server knows the cluster.
        host: the QNetd server and its port.
        algorithm: ``Fifty-Fifty split`` or ``LMS``.
        tie_breaker: the rule that decides a tie.
        state: ``Connected``, ``Connecting``, ``Connect failed`` … Only ``Connected`` is healthy.
        last_poll: when corosync last asked for the vote, and whether it was cast (``-v``).
        configured_nodes: the node IDs in the node list.
        members: the node IDs in this partition.
        extra: lines that this parser does not know.
    """

    model: str
    nodeid: int
    config_version: int | None
    cluster_name: str
    host: str
    algorithm: str
    tie_breaker: str | None
    state: str
    last_poll: str | None
    configured_nodes: tuple[int, ...]
    members: tuple[int, ...]
    extra: tuple[tuple[str, str], ...] = ()


def read(text: str) -> QdeviceStatus:
    """Read ``corosync-qdevice-tool -s``, with or without ``-v``.

    Raises:
        ParseError: a section or a required line is missing, or a line is not understood.
    """
    source = Source(NAME, text)
    source.refuse_nothing()
    blocks: dict[str, Values] = {}
    current: Values | None = None
    lines = source.lines
    for number, line in enumerate(lines, 1):
        following = lines[number] if number < len(lines) else ""
        if len(following) > 2 and not following.strip("-"):
            if line in blocks:
                raise source.error("duplicate section", number)
            current = blocks.setdefault(line, Values(source, repr(line), number))
        elif not line.strip() or not line.strip("-"):
            continue
        elif current is None:
            raise source.error("unexpected text before the first section", number)
        elif line.startswith((" ", "\t")):
            current.add_below(line, number)
        else:
            current.add(line, number)
    for name in (_GENERAL, _NET):
        if name not in blocks:
            raise source.error(f"section {name!r} is missing")
    general, net = blocks[_GENERAL], blocks[_NET]
    nodeid = source.integer(general.required("Node ID"), "Node ID")
    return QdeviceStatus(
        model=general.required("Model"),
        nodeid=nodeid,
        config_version=general.integer("Configuration version"),
        cluster_name=net.required("Cluster name"),
        host=net.required("QNetd host"),
        algorithm=net.required("Algorithm"),
        tie_breaker=net.take("Tie-breaker"),
        state=net.required("State"),
        last_poll=general.take("Last poll call"),
        configured_nodes=general.nodes("Configured node list"),
        members=general.nodes("Membership node list"),
        extra=tuple(pair for block in blocks.values() for pair in block.rest()),
    )


parse = jc_parser(read)
