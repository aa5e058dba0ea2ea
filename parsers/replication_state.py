"""``/var/lib/pve-manager/pve-replication-state.json``: the results of the replication jobs of this node's guests.

The file is local to the node that owns the guests, and is written by its scheduler. Reading it needs neither quorum nor
pmxcfs. Times are seconds since the epoch by that node's clock; 0 means never. Entries are keyed by guest and target,
not by job.

Schema::

    [{"guest": integer, "target": string, "last_sync": integer, "last_try": integer, "last_iteration": integer,
      "fail_count": integer, "duration": number or null, "last_node": string or null, "storages": [string],
      "error": string or null, "pid": integer or null, "ptime": integer or null, "extra": [[string, string]]}]
"""

from __future__ import annotations

import re
from dataclasses import dataclass

from parsers._json import Document, Value, read_object
from parsers._shape import Info, jc_parser

NAME = "replication_state"
info = Info("replication state file parser", ("file",), ("cat /var/lib/pve-manager/pve-replication-state.json",))

_GUEST = re.compile(r"[1-9][0-9]{2,8}")
_TARGET = re.compile(r"local/(\S+)")
_KNOWN = frozenset(
    {
        "last_sync",
        "last_try",
        "last_iteration",
        "fail_count",
        "duration",
        "last_node",
        "storeid_list",
        "error",
        "pid",
        "ptime",
    }
)


@dataclass(frozen=True, slots=True)
class ReplicationState:
    """The state of one replication job.

    Attributes:
        guest: the VMID of the replicated guest.
        target: the target node.
        last_sync: the start of the last successful run, which determines the age of the replica.
        last_try: the start of the last run.
        last_iteration: when the scheduler last considered the job.
        fail_count: the number of failed runs since the last successful run.
        duration: the duration of the last run, in seconds.
        last_node: the node that last ran the job.
        storages: the replicated storages.
        error: the error of the last run; may have several lines.
        pid: the process ID of a run in progress. Use *ptime* to check that it is still the same process.
        ptime: start time of that process, in clock ticks since boot.
        extra: keys that this parser does not know.
    """

    guest: int
    target: str
    last_sync: int
    last_try: int
    last_iteration: int
    fail_count: int
    duration: float | None
    last_node: str | None
    storages: tuple[str, ...]
    error: str | None
    pid: int | None
    ptime: int | None
    extra: tuple[tuple[str, str], ...] = ()


def read(text: str) -> tuple[ReplicationState, ...]:
    """Read the state file, which is ``{}`` on a node without jobs.

    Raises:
        ParseError: not JSON, a guest or target is invalid, or a required key is missing.
    """
    guests = read_object(NAME, text)
    return tuple(
        _state(guests.document, guest, target, value)
        for guest in sorted(guests.values)
        for target, value in sorted(guests.mapping(guest, f"guest {guest!r}").values.items())
    )


def _state(document: Document, guest: str, target: str, value: Value) -> ReplicationState:
    what = f"the job of guest {guest!r} to {target!r}"
    node = _TARGET.fullmatch(target)
    if not _GUEST.fullmatch(guest) or node is None:
        raise document.error(f"{what} is not keyed by guest and node")
    state = document.mapping(value, what)
    storages = state.sequence("storeid_list", f"'storeid_list' of {what}", optional=True)
    if not all(isinstance(storage, str) for storage in storages):
        raise document.error(f"'storeid_list' of {what} must contain only names")
    return ReplicationState(
        guest=int(guest),
        target=node[1],
        last_sync=state.integer("last_sync"),
        last_try=state.integer("last_try"),
        last_iteration=state.integer("last_iteration"),
        fail_count=state.integer("fail_count"),
        duration=state.fraction("duration") if state.is_set("duration") else None,
        last_node=state.optional_text("last_node"),
        storages=tuple(storages),
        error=state.optional_text("error"),
        pid=state.integer("pid") if state.is_set("pid") else None,
        ptime=state.integer("ptime") if state.is_set("ptime") else None,
        extra=state.extra(_KNOWN),
    )


parse = jc_parser(read)
