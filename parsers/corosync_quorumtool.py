"""``corosync-quorumtool``: the members of this node's partition, their votes, and whether the partition is quorate.

Reads ``-s`` with any of ``-p`` (always a Qdevice column), ``-i`` (addresses for names), ``-H`` (hexadecimal node IDs)
and ``-o``. Also reads ``pvecm status``, which prints the same after a block of its own. ``-l`` prints only the members;
see :func:`read_list`. The exit status of ``-s`` is 0 if quorate and 2 if not, both with full output, or 1 with a
message on standard error if corosync cannot be queried.

Only current members are listed: an offline node is absent.

Schema::

    {
      "date": string, "provider": string, "node_count": integer, "nodeid": integer, "ring_id": string,
      "quorate": boolean, "expected_votes": integer, "highest_expected": integer, "total_votes": integer,
      "quorum": integer, "blocked": boolean, "flags": [string],
      "members": [{"nodeid": integer, "votes": integer, "name": string, "local": boolean, "qdevice": string or null,
                   "extra": [[string, string]]}],
      "qdevice": {"votes": integer, "configured_votes": integer or null, "name": string} or null,
      "extra": [[string, string]]
    }
"""

from __future__ import annotations

import re
from dataclasses import dataclass

from parsers._shape import Info, jc_parser
from parsers._source import Source

NAME = "corosync_quorumtool"
info = Info("`corosync-quorumtool -s` and `pvecm status`", magic_commands=("corosync-quorumtool", "pvecm status"))

NOTE = "note"
"""The key in a member's extras for the text in brackets after its name."""

_YES_NO = {"Yes": True, "No": False}
_PAIR = re.compile(r"([A-Za-z][^:]*):(?:\s+(.*))?")
_QDEVICE_STATE = r"(?:N?A,N?V,N?MW|NR)"
_TAIL = r"(?P<name>\S.*?)?(?:\s+\[(?P<note>[^][]*)\])?(?P<local>\s+\(local\))?\s*"
_ID_VOTES = r"\s*(?P<nodeid>0x[0-9a-fA-F]{1,8}|[0-9]{1,10})\s+(?P<votes>[0-9]{1,10})"
_ROW = re.compile(rf"{_ID_VOTES}(?:\s{_TAIL})?")
_ROW_QDEVICE = re.compile(rf"{_ID_VOTES}\s+(?P<qdevice>{_QDEVICE_STATE})(?:\s{_TAIL})?")
_QDEVICE_ROW = re.compile(
    r"\s*(?:0x0{1,8}|0)\s+(?P<votes>[0-9]+)\s+(?P<name>[^\s(]\S*)(?:\s+\(votes (?P<configured>[0-9]+)\))?\s*"
)

_QUORUM = "Quorum information"
_VOTES = "Votequorum information"
_MEMBERS = "Membership information"


@dataclass(frozen=True, slots=True)
class Member:
    """One node of this partition.

    Attributes:
        nodeid: corosync's node ID.
        votes: the node's votes.
        name: the node's name (with ``-i``, the address of its first link); empty if corosync could not resolve it.
        local: whether this is the node on which the command ran.
        qdevice: the node's QDevice flags, such as ``A,V,NMW`` or ``NR``; None without a Qdevice column.
        extra: columns and notes of other versions.
    """

    nodeid: int
    votes: int
    name: str
    local: bool
    qdevice: str | None = None
    extra: tuple[tuple[str, str], ...] = ()


@dataclass(frozen=True, slots=True)
class QdeviceRow:
    """The QDevice's own line.

    Attributes:
        votes: the votes that the QDevice currently casts; 0 if it casts none.
        configured_votes: the votes that it could cast, printed only while it casts none.
        name: corosync's name for the QDevice.
    """

    votes: int
    configured_votes: int | None
    name: str


@dataclass(frozen=True, slots=True)
class MemberList:
    """The members of this partition and the QDevice, as ``corosync-quorumtool -l`` prints them."""

    members: tuple[Member, ...]
    qdevice: QdeviceRow | None


@dataclass(frozen=True, slots=True)
class QuorumStatus:
    """Quorum as one node sees it.

    Attributes:
        date: the node's clock as printed, in its time zone and locale; different at every call.
        provider: ``corosync_votequorum``.
        node_count: how many nodes are in this partition (not how many are configured).
        nodeid: the ID of the local node.
        ring_id: the lowest member's ID and a sequence number; equal on all nodes of one partition.
        quorate: whether this partition has quorum.
        expected_votes: the total of votes from which the quorum is calculated.
        highest_expected: the highest expected votes seen.
        total_votes: votes present in this partition.
        quorum: votes needed.
        blocked: whether "Activity blocked" is printed.
        flags: such as ``Quorate``, ``2Node``, ``Qdevice``; in the order printed.
        members: the nodes of this partition.
        qdevice: the QDevice's line, if there is one.
        extra: lines of unknown sections and keys, as ``Section/Key``.
    """

    date: str
    provider: str
    node_count: int
    nodeid: int
    ring_id: str
    quorate: bool
    expected_votes: int
    highest_expected: int
    total_votes: int
    quorum: int
    blocked: bool
    flags: tuple[str, ...]
    members: tuple[Member, ...]
    qdevice: QdeviceRow | None
    extra: tuple[tuple[str, str], ...] = ()


def read(text: str) -> QuorumStatus:
    """Read ``corosync-quorumtool -s`` or ``pvecm status``.

    Raises:
        ParseError: a section or line is missing, repeated or not understood, or fewer members are listed than counted.
    """
    source = Source(NAME, text)
    sections = _sections(source)
    pairs = _Pairs(source, sections)
    votes_line, votes_text = pairs.take(_VOTES, "Quorum")
    votes, _, activity = votes_text.partition(" ")
    if activity not in ("", "Activity blocked"):
        raise source.error("unexpected text after the Quorum value", votes_line)
    line, quorate = pairs.take(_QUORUM, "Quorate")
    listed = _members(source, sections)
    status = QuorumStatus(
        date=pairs.take(_QUORUM, "Date")[1],
        provider=pairs.take(_QUORUM, "Quorum provider")[1],
        node_count=pairs.integer(_QUORUM, "Nodes"),
        nodeid=pairs.integer(_QUORUM, "Node ID"),
        ring_id=pairs.take(_QUORUM, "Ring ID")[1],
        quorate=source.choice(quorate, _YES_NO, "Quorate", line),
        expected_votes=pairs.integer(_VOTES, "Expected votes"),
        highest_expected=pairs.integer(_VOTES, "Highest expected"),
        total_votes=pairs.integer(_VOTES, "Total votes"),
        quorum=source.integer(votes, "Quorum", votes_line),
        blocked=bool(activity),
        flags=tuple(pairs.take(_VOTES, "Flags", may_be_empty=True)[1].split()),
        members=listed.members,
        qdevice=listed.qdevice,
        extra=pairs.rest(),
    )
    if len(status.members) != status.node_count:
        raise source.error(f"the node count is {status.node_count}, but the table lists {len(status.members)}")
    if sum(member.local for member in status.members) != 1:
        raise source.error("exactly one member must be marked (local)")
    if "Qdevice" in status.flags and status.qdevice is None:
        raise source.error("the Qdevice flag is set, but the Qdevice line is missing")
    return status


def read_list(text: str) -> MemberList:
    """Read ``corosync-quorumtool -l``.

    Raises:
        ParseError: there is no membership table, it is empty, or a line of it is not understood.
    """
    source = Source(NAME, text)
    listed = _members(source, _sections(source))
    if not listed.members:
        raise source.error("no member is listed")
    return listed


_Sections = dict[str, list[tuple[int, str]]]


def _sections(source: Source) -> _Sections:
    """Return the numbered lines under each heading; a heading is a line with a line of dashes below it."""
    source.refuse_nothing()
    found: _Sections = {}
    current: list[tuple[int, str]] | None = None
    lines = source.lines
    for number, line in enumerate(lines, 1):
        following = lines[number] if number < len(lines) else ""
        if _is_rule(following):
            if line.strip() in found:
                raise source.error("duplicate section", number)
            current = found.setdefault(line.strip(), [])
        elif line.strip() and not _is_rule(line):
            if current is None:
                raise source.error("unexpected text before the first section", number)
            current.append((number, line))
    return found


def _is_rule(line: str) -> bool:
    return len(line) > 2 and not line.strip("-")


class _Pairs:
    """The ``Key: value`` lines of all sections but the membership table."""

    def __init__(self, source: Source, sections: _Sections) -> None:
        self._source = source
        self._values: dict[tuple[str, str], tuple[int, str]] = {}
        for section, lines in sections.items():
            if section == _MEMBERS:
                continue
            for number, line in lines:
                match = _PAIR.fullmatch(line.rstrip())
                if match is None:
                    raise source.error("expected a line of the form 'Key: value'", number)
                if (section, match[1]) in self._values:
                    raise source.error("duplicate key", number)
                self._values[section, match[1]] = (number, match[2] or "")

    def take(self, section: str, key: str, *, may_be_empty: bool = False) -> tuple[int, str]:
        """Remove and return the line number and value of *key*."""
        number, value = self._values.pop((section, key), (0, ""))
        if not number:
            raise self._source.error(f"the line {key!r} is missing under {section!r}")
        if not value and not may_be_empty:
            raise self._source.error(f"{key!r} is empty", number)
        return number, value

    def integer(self, section: str, key: str) -> int:
        number, value = self.take(section, key)
        return self._source.integer(value, key, number)

    def rest(self) -> tuple[tuple[str, str], ...]:
        """Return the pairs that have not been consumed."""
        return tuple((f"{section}/{key}", value) for (section, key), (_, value) in self._values.items())


def _members(source: Source, sections: _Sections) -> MemberList:
    lines = sections.get(_MEMBERS)
    if not lines:
        raise source.error(f"the table under {_MEMBERS!r} is missing")
    columns = lines[0][1].split()
    if columns[:2] != ["Nodeid", "Votes"] or columns[-1] != "Name":
        raise source.error("expected the header of the membership table", lines[0][0])
    members: list[Member] = []
    qdevice: QdeviceRow | None = None
    for number, line in lines[1:]:
        row = _QDEVICE_ROW.fullmatch(line)
        if row is None:
            members.append(_member(source, tuple(columns[2:-1]), number, line))
            continue
        if qdevice is not None:
            raise source.error("duplicate Qdevice line", number)
        configured = row["configured"]
        qdevice = QdeviceRow(
            votes=source.integer(row["votes"], "Votes", number),
            configured_votes=None if configured is None else source.integer(configured, "votes", number),
            name=row["name"],
        )
    source.refuse_duplicates([member.nodeid for member in members], "a node ID is listed twice")
    return MemberList(tuple(members), qdevice)


def _member(source: Source, columns: tuple[str, ...], number: int, line: str) -> Member:
    extra: list[tuple[str, str]] = []
    unknown = [column for column in columns if column != "Qdevice"]
    if unknown:
        words = line.split(maxsplit=2 + len(columns))
        if len(words) < 2 + len(columns):
            raise source.error("the row has fewer fields than the table has columns", number)
        extra = [(column, word) for column, word in zip(columns, words[2:], strict=False) if column != "Qdevice"]
        known = [word for column, word in zip(columns, words[2:], strict=False) if column == "Qdevice"]
        line = " ".join([*words[:2], *known, *words[2 + len(columns) :]])
    match = (_ROW_QDEVICE if "Qdevice" in columns else _ROW).fullmatch(line)
    if match is None:
        raise source.error("unrecognized line in the membership table", number)
    nodeid = source.integer(match["nodeid"], "Nodeid", number)
    if nodeid == 0:
        raise source.error("node ID 0 is reserved for the QDevice", number)
    if match["note"] is not None:
        extra.append((NOTE, match["note"]))
    return Member(
        nodeid=nodeid,
        votes=source.integer(match["votes"], "Votes", number),
        name=match["name"] or "",
        local=match["local"] is not None,
        qdevice=match["qdevice"] if "Qdevice" in columns else None,
        extra=tuple(extra),
    )


parse = jc_parser(lambda text: read(text) if _QUORUM in text or _VOTES in text else read_list(text))
