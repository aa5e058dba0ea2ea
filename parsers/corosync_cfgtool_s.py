"""``corosync-cfgtool -s``: this node's links, and the peers that each link is connected to.

Reads every format since corosync 2: ring status (2.x), list positions (3.0.0, 3.0.1), enabled/connected pairs (3.0.2,
3.0.3), state names (since 3.0.4), and the brief format (``-s -b``). Do not rely on the exit status: since 3.1.1 it is 0
even if links are down. A link that no peer has is not printed; a single-node cluster shows only link 0.

Schema::

    {"nodeid": integer or null, "transport": string or null,
     "links": [{"number": integer, "transport": string or null, "address": string, "status": string or null,
                "peers": [{"nodeid": integer or null, "position": integer or null, "state": string}]}]}
"""

from __future__ import annotations

import re
from dataclasses import dataclass

from parsers._shape import Info, jc_parser
from parsers._source import Source

NAME = "corosync_cfgtool_s"
info = Info("`corosync-cfgtool -s` command parser", magic_commands=("corosync-cfgtool -s",))

LOCALHOST = "localhost"
CONNECTED = "connected"
DISCONNECTED = "disconnected"
NOT_ENABLED = "disconnected (not enabled)"

_PREAMBLE = re.compile(r"Printing (?:link|ring) status\.")
_LOCAL = re.compile(r"Local node ID ([0-9]+)(?:, transport (\S+))?")
_LINK = re.compile(r"(?:LINK|RING) ID ([0-9]+)(?: (\S+))?")
_VALUE = re.compile(r"\t(addr|id|status)\t= ?(.*)")
_PEER = re.compile(r"\t\tnode(?P<id>id)?:? *(?P<number>[0-9]+):\t(?P<state>\S.*)")
_FLAGS = re.compile(r"link enabled:([01])\tlink connected:([01])")
_BRIEF = re.compile(r"[n0-9d?]+")
_BRIEF_STATES = {"n": LOCALHOST, "3": CONNECTED, "1": DISCONNECTED, "2": NOT_ENABLED, "0": NOT_ENABLED}


@dataclass(frozen=True, slots=True)
class LinkPeer:
    """The state of one link to one node.

    Attributes:
        nodeid: the node's ID; None in the formats that number nodes by their position in the node list.
        position: that position, counted from 0; None if the node ID is printed.
        state: ``localhost``, ``connected``, ``disconnected``, ``disconnected (not enabled)``, or any other text.
    """

    nodeid: int | None
    position: int | None
    state: str


@dataclass(frozen=True, slots=True)
class Link:
    """One link of this node.

    Attributes:
        number: link number (ring number in corosync 2).
        transport: protocol of this link, such as ``udp``; printed since 3.1.5.
        address: this node's address on the link.
        peers: the state for each node; empty if only a summary is printed.
        status: the summary (``ring 0 active with no faults``, ``OK``), if one is printed.
    """

    number: int
    transport: str | None
    address: str
    peers: tuple[LinkPeer, ...]
    status: str | None = None


@dataclass(frozen=True, slots=True)
class LinkStatus:
    """The links of one node.

    Attributes:
        nodeid: the ID of the local node; not printed by 3.0.0 and 3.0.1.
        transport: ``knet``, ``udpu`` or ``udp``; printed since 3.1.1.
        links: the node's links, in the order printed.
    """

    nodeid: int | None
    transport: str | None
    links: tuple[Link, ...]


def read(text: str) -> LinkStatus:
    """Read ``corosync-cfgtool -s``.

    Raises:
        ParseError: the heading or every link is missing, a link has no address or no status, or a line is not
            understood.
    """
    source = Source(NAME, text)
    source.refuse_nothing()
    heading, lines = _heading(source)
    links: list[Link] = []
    block: list[tuple[int, str]] = []
    for number, line in [*lines, (0, "LINK ID 0")]:
        if _LINK.fullmatch(line):
            if block:
                links.append(_link(source, block, heading[0]))
            block = [(number, line)]
        elif not block:
            raise source.error("unexpected text before the first link", number)
        elif line.strip():
            block.append((number, line))
    if not links:
        raise source.error("no link is listed")
    source.refuse_duplicates([link.number for link in links], "a link is listed twice")
    return LinkStatus(heading[0], heading[1], tuple(links))


def _heading(source: Source) -> tuple[tuple[int | None, str | None], list[tuple[int, str]]]:
    """Return the local node ID and transport, and the numbered lines below them."""
    lines = list(enumerate(source.lines, 1))
    nodeid: int | None = None
    transport: str | None = None
    preamble = bool(_PREAMBLE.fullmatch(lines[0][1]))
    if preamble:
        lines = lines[1:]
    local = _LOCAL.fullmatch(lines[0][1]) if lines else None
    if local:
        nodeid, transport = source.integer(local[1], "Local node ID", lines[0][0]), local[2]
        lines = lines[1:]
    elif not preamble:
        raise source.error("the line 'Local node ID' is missing", 1)
    return (nodeid, transport), lines


def _link(source: Source, lines: list[tuple[int, str]], local: int | None) -> Link:
    number, line = lines[0]
    heading = _LINK.fullmatch(line)
    assert heading is not None
    values: dict[str, str] = {}
    peers: list[LinkPeer] = []
    for line_number, line in lines[1:]:
        value = _VALUE.fullmatch(line)
        if value and value[1] not in values:
            values[value[1]] = value[2]
        elif line == "\tstatus:" and "status" not in values:
            values["status"] = ""
        elif values.get("status") == "" and (peer := _PEER.fullmatch(line)):
            peers.append(_peer(source, peer, line_number))
        else:
            raise source.error("unrecognized line in the section of a link", line_number)
    address = values.get("addr") or values.get("id")
    if not address:
        raise source.error("this link has no address", number)
    status = values.get("status")
    if status is None or (status == "" and not peers):
        raise source.error("this link has no status", number)
    if status and _BRIEF.fullmatch(status):
        peers = [LinkPeer(None, place, _BRIEF_STATES.get(mark, mark)) for place, mark in enumerate(status)]
        status = ""
    known = [peer.nodeid for peer in peers if peer.nodeid is not None]
    source.refuse_duplicates(known, "a node is listed twice on this link", number)
    if known and local is not None and local not in known:
        raise source.error(f"the local node {local} is not listed on this link", number)
    link_number = source.integer(heading[1], "LINK ID", number)
    return Link(link_number, heading[2], address, tuple(peers), status or None)


def _peer(source: Source, match: re.Match[str], line: int) -> LinkPeer:
    number = source.integer(match["number"], "node", line)
    state = match["state"].strip()
    flags = _FLAGS.fullmatch(state)
    if flags:
        state = NOT_ENABLED if flags[1] == "0" else CONNECTED if flags[2] == "1" else DISCONNECTED
    elif state.startswith("link "):
        raise source.error("unrecognized link state", line)
    return LinkPeer(number, None, state) if match["id"] else LinkPeer(None, number, state)


parse = jc_parser(read)
