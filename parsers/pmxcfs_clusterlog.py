"""``/etc/pve/.clusterlog``: the latest messages of the cluster log, newest first. Readable without quorum.

pmxcfs escapes quotes in messages but not backslashes, so the file is not always valid JSON. This parser treats a
backslash that starts no escape sequence as a literal backslash.

Schema::

    {"entries": [{"uid": integer, "time": integer, "priority": integer, "tag": string, "pid": integer, "node": string,
                  "user": string, "message": string, "extra": [[string, string]]}],
     "extra": [[string, string]]}
"""

from __future__ import annotations

import re
from dataclasses import dataclass

from parsers._json import JsonObject, read_object
from parsers._shape import Info, jc_parser

NAME = "pmxcfs_clusterlog"
info = Info("`/etc/pve/.clusterlog` file parser", ("file",), ("cat /etc/pve/.clusterlog",))

_ENTRY = frozenset({"uid", "time", "pri", "tag", "pid", "node", "user", "msg"})
_LAST_QUOTE = re.compile(r'\\"(?=\s*\},?[ \t]*(?:\r?\n|\]|$))')
_LONE_BACKSLASH = re.compile(r'\\\\|\\(?!"|u[0-9a-fA-F]{4})')


@dataclass(frozen=True, slots=True)
class ClusterLogEntry:
    """One message.

    Attributes:
        uid: the message's sequence number on its node.
        time: when the message was sent, in seconds since the epoch by its node's clock.
        priority: syslog priority: 3 error, 4 warning, 6 information.
        tag: the program that sent the message.
        pid: the program's process ID.
        node: the node that sent the message.
        user: the user on whose behalf the program acted.
        message: the message.
        extra: keys that this parser does not know.
    """

    uid: int
    time: int
    priority: int
    tag: str
    pid: int
    node: str
    user: str
    message: str
    extra: tuple[tuple[str, str], ...] = ()


@dataclass(frozen=True, slots=True)
class ClusterLog:
    """The last messages (at most 50), newest first."""

    entries: tuple[ClusterLogEntry, ...]
    extra: tuple[tuple[str, str], ...] = ()


def read(text: str) -> ClusterLog:
    """Read ``/etc/pve/.clusterlog``.

    Raises:
        ParseError: not the JSON that pmxcfs writes, or a required key is missing.
    """
    text = _LAST_QUOTE.sub(r"\\\\" + '"', text)
    text = _LONE_BACKSLASH.sub(lambda match: match[0] if match[0] == r"\\" else r"\\", text)
    top = read_object(NAME, text)
    return ClusterLog(tuple(map(_entry, top.objects("data", "an entry"))), top.extra(frozenset({"data"})))


def _entry(entry: JsonObject) -> ClusterLogEntry:
    return ClusterLogEntry(
        uid=entry.integer("uid"),
        time=entry.integer("time"),
        priority=entry.integer("pri"),
        tag=entry.text("tag"),
        pid=entry.integer("pid"),
        node=entry.text("node"),
        user=entry.text("user"),
        message=entry.text("msg"),
        extra=entry.extra(_ENTRY),
    )


parse = jc_parser(read)
