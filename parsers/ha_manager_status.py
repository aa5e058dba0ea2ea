"""``ha-manager status [--verbose 1]``: the HA status, one line per item. Exit status 0, with and without quorum.

A cluster that never had an HA resource prints only ``quorum OK`` (and ``fencing standby``, since pve-ha-manager 5.1.3).
Times are in the node's local time. With ``--verbose 1``, the status files follow as JSON, with times in seconds since
the epoch. Base decisions on the JSON, and use the lines for display.

Schema::

    {"quorum": {"ok": boolean, "node": string or null},
     "master": {"node": string, "state": string, "date": string, "remark": string} or null,
     "fencing": {"state": string, "mode": string or null, "watchdog": string} or null,
     "lrms": [{"node": string, "state": string, "watchdog": string or null, "date": string or null}],
     "services": [{"sid": string, "node": string, "state": string}],
     "other": [string],
     "full": {"manager": see manager_status, "lrms": [[string, see lrm_status]], "quorate": boolean} or null}
"""

from __future__ import annotations

import re
from dataclasses import dataclass

from parsers import lrm_status, manager_status
from parsers._json import read_object
from parsers._shape import Info, jc_parser
from parsers._source import Source
from parsers.lrm_status import LrmStatus
from parsers.manager_status import ManagerStatus

NAME = "ha_manager_status"
info = Info("`ha-manager status` command parser", magic_commands=("ha-manager status",))

FULL = "full cluster state:"

_DATE = r"\w{3} \w{3} [ \d]\d \d\d:\d\d:\d\d \d{4}"
_QUORUM = re.compile(r"quorum (?:(?P<ok>OK)|No quorum on node '(?P<node>[^']+)'!)")
_MASTER = re.compile(rf"master (?P<node>\S+) \((?P<state>[^,]+), (?P<date>{_DATE})\)(?: - (?P<remark>.*))?")
_FENCING = re.compile(r"fencing (?P<state>[^\s,]+)(?:, resource mode: (?P<mode>\S+))? \((?P<watchdog>[^)]*)\)")
_LRM = re.compile(
    rf"lrm (?P<node>\S+) \((?P<state>[^,)]+)(?:, (?P<watchdog>watchdog \w+))?(?:, (?P<date>{_DATE}))?\)", re.ASCII
)
_SERVICE = re.compile(r"service (?P<sid>[a-z]+:\S+) \((?P<node>\S+), (?P<state>[^)]+)\)")
_KNOWN = ("quorum", "master", "fencing", "lrm", "service")
_OTHER = re.compile(r"[a-z][a-z-]* \S.*")


@dataclass(frozen=True, slots=True)
class HaQuorum:
    """Whether the local node has quorum. ``node`` is its name, which is printed only without quorum."""

    ok: bool
    node: str | None


@dataclass(frozen=True, slots=True)
class HaMaster:
    """The CRM master: its node, its state (``active``, ``idle`` or a warning text), its last round, and any remark."""

    node: str
    state: str
    date: str
    remark: str


@dataclass(frozen=True, slots=True)
class HaFencing:
    """The state (``armed``, ``standby``, ``disarming``, ``disarmed``), the mode if disarmed, and the CRM's watchdog."""

    state: str
    mode: str | None
    watchdog: str


@dataclass(frozen=True, slots=True)
class HaLrm:
    """The LRM of one node: its state, the presumed state of its watchdog, and the time of its last round."""

    node: str
    state: str
    watchdog: str | None
    date: str | None


@dataclass(frozen=True, slots=True)
class HaService:
    """One HA resource. The node is ``---`` if the guest does not exist."""

    sid: str
    node: str
    state: str


@dataclass(frozen=True, slots=True)
class FullState:
    """The data from which the lines are derived: the CRM's status file, each node's LRM status file, and quorum."""

    manager: ManagerStatus
    lrms: tuple[tuple[str, LrmStatus], ...]
    quorate: bool


@dataclass(frozen=True, slots=True)
class HaStatus:
    """The output of ``ha-manager status``.

    Attributes:
        quorum: the quorum state of the local node.
        master: None if HA was never used.
        fencing: None before pve-ha-manager 5.1.3.
        lrms: the LRMs, by node.
        services: the HA resources.
        other: lines of other kinds.
        full: the status files; None without ``--verbose 1``.
    """

    quorum: HaQuorum
    master: HaMaster | None
    fencing: HaFencing | None
    lrms: tuple[HaLrm, ...]
    services: tuple[HaService, ...]
    other: tuple[str, ...]
    full: FullState | None = None


def read(text: str) -> HaStatus:
    """Read ``ha-manager status``, with or without ``--verbose 1``.

    Raises:
        ParseError: the quorum line is missing, a line of a known kind is not understood, or a node or guest is listed
            twice.
    """
    source = Source(NAME, text)
    source.refuse_nothing()
    lines = source.lines
    full: FullState | None = None
    if FULL in lines:
        index = lines.index(FULL)
        full = _full("\n".join(lines[index + 1 :]))
        lines = lines[:index]
    found: dict[str, list[re.Match[str]]] = {kind: [] for kind in _KNOWN}
    other: list[str] = []
    patterns = {"quorum": _QUORUM, "master": _MASTER, "fencing": _FENCING, "lrm": _LRM, "service": _SERVICE}
    for number, line in enumerate(lines, 1):
        kind = line.split(" ", 1)[0]
        if kind in patterns:
            match = patterns[kind].fullmatch(line)
            if match is None:
                raise source.error(f"unrecognized {kind} line", number)
            if found[kind] and (kind in ("quorum", "master", "fencing") or match[1] in {old[1] for old in found[kind]}):
                raise source.error("duplicate line", number)
            found[kind].append(match)
        elif number > 1 and _OTHER.fullmatch(line):
            other.append(line)
        else:
            raise source.error("unrecognized line in the ha-manager status output", number)
    if not found["quorum"]:
        raise source.error("the quorum line is missing")
    return HaStatus(
        quorum=HaQuorum(found["quorum"][0]["ok"] is not None, found["quorum"][0]["node"]),
        master=next((HaMaster(m["node"], m["state"], m["date"], m["remark"] or "") for m in found["master"]), None),
        fencing=next((HaFencing(m["state"], m["mode"], m["watchdog"]) for m in found["fencing"]), None),
        lrms=tuple(HaLrm(m["node"], m["state"], m["watchdog"], m["date"]) for m in found["lrm"]),
        services=tuple(HaService(m["sid"], m["node"], m["state"]) for m in found["service"]),
        other=tuple(other),
        full=full,
    )


def _full(text: str) -> FullState:
    top = read_object(NAME, text, "the cluster state")
    lrms, quorum = top.mapping("lrm_status"), top.mapping("quorum")
    return FullState(
        manager=manager_status.build(top.mapping("manager_status", manager_status.NAME)),
        lrms=tuple((node, lrm_status.build(lrms.mapping(node, lrm_status.NAME))) for node in sorted(lrms.values)),
        quorate=quorum.flag("quorate"),
    )


parse = jc_parser(read)
