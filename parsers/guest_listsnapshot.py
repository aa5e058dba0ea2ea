"""``qm listsnapshot VMID`` and ``pct listsnapshot VMID``: a guest's snapshots as a tree. Exit status 0.

Times are in the node's local time. Only the first line of a description is shown, and locks and unfinished snapshots
are not marked; the guest's configuration file has all of these. For a guest without snapshots, only the line of
``current`` is printed.

Schema::

    {"snapshots": [{"name": string, "depth": integer, "parent": string or null, "time": string or null,
                    "description": string}],
     "current_parent": string or null}
"""

from __future__ import annotations

import re
from dataclasses import dataclass

from parsers._shape import Info, jc_parser
from parsers._source import Source

NAME = "guest_listsnapshot"
info = Info(
    "`qm listsnapshot` and `pct listsnapshot` command parser", magic_commands=("qm listsnapshot", "pct listsnapshot")
)

CURRENT = "current"

_LINE = re.compile(
    r"(?P<indent> *)`-> (?P<name>[A-Za-z_][A-Za-z0-9_.-]*)"
    r"(?: +(?P<time>[0-9]{4}-[0-9]{2}-[0-9]{2} [0-9]{2}:[0-9]{2}:[0-9]{2})(?: {1,5}(?P<text>.*))?| +(?P<here>\S.*?))? *"
)


@dataclass(frozen=True, slots=True)
class ListedSnapshot:
    """One snapshot.

    Attributes:
        name: the snapshot's name.
        depth: the number of its ancestors.
        parent: the parent snapshot, if any.
        time: the creation time, as printed.
        description: first line of the description; ``no-description`` if there is none.
    """

    name: str
    depth: int
    parent: str | None
    time: str | None
    description: str


@dataclass(frozen=True, slots=True)
class SnapshotTree:
    """A guest's snapshots.

    Attributes:
        snapshots: the snapshots, parents before children.
        current_parent: the parent snapshot of the guest's current state, if any.
    """

    snapshots: tuple[ListedSnapshot, ...]
    current_parent: str | None


def read(text: str) -> SnapshotTree:
    """Read ``qm listsnapshot`` or ``pct listsnapshot``.

    Raises:
        ParseError: the line of ``current`` is missing, a snapshot is listed twice, or a line is not understood.
    """
    source = Source(NAME, text)
    source.refuse_nothing()
    branch: list[tuple[int, str]] = []
    snapshots: list[ListedSnapshot] = []
    for number, match in source.matches(_LINE, "unrecognized line in the listsnapshot output"):
        indent, name = len(match["indent"]), match["name"]
        while branch and branch[-1][0] >= indent:
            branch.pop()
        if indent and not branch:
            raise source.error("the parent of this snapshot is missing", number)
        if branch and branch[-1][1] == CURRENT:
            raise source.error("a snapshot is listed as a child of the current state", number)
        parent = branch[-1][1] if branch else None
        if any(name == snapshot.name for snapshot in snapshots):
            raise source.error("this snapshot is listed twice", number)
        if (name == CURRENT) != (match["time"] is None):
            raise source.error("a snapshot must have a timestamp, and the current state must not", number)
        snapshots.append(ListedSnapshot(name, len(branch), parent, match["time"], match["text"] or ""))
        branch.append((indent, name))
    current = [snapshot for snapshot in snapshots if snapshot.name == CURRENT]
    if not current:
        raise source.error("the current state is not listed")
    return SnapshotTree(
        tuple(snapshot for snapshot in snapshots if snapshot.name != CURRENT), current_parent=current[0].parent
    )


parse = jc_parser(read)
