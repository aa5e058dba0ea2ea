"""``pvesh get /cluster/ha/status/current --output-format json``: the data of ``ha-manager status``, with epoch times.

Schema::

    {"quorate": boolean, "node": string,
     "master": {"node": string, "timestamp": integer, "status": string} or null,
     "fencing": {"node": string or null, "state": string, "mode": string or null, "status": string} or null,
     "lrms": [{"node": string, "timestamp": integer or null, "status": string}],
     "services": [{"sid": string, "node": string, "state": string, "crm_state": string or null,
                   "request_state": string or null, "extra": [[string, string]]}],
     "other": [string]}
"""

from __future__ import annotations

import json
from dataclasses import dataclass

from parsers._json import Document, JsonObject
from parsers._shape import Info, jc_parser

NAME = "ha_status_json"
info = Info("`pvesh get /cluster/ha/status/current` command parser", magic_commands=("pvesh get",))

_SERVICE = frozenset({"id", "type", "sid", "node", "state", "crm_state", "request_state", "status"})


@dataclass(frozen=True, slots=True)
class CurrentMaster:
    """The CRM master's node, its last round in seconds since the epoch, and its line of ``ha-manager status``."""

    node: str
    timestamp: int
    status: str


@dataclass(frozen=True, slots=True)
class CurrentFencing:
    """The fencing state: ``armed``, ``standby``, ``disarming`` or ``disarmed``. ``mode`` is the disarm mode."""

    node: str | None
    state: str
    mode: str | None
    status: str


@dataclass(frozen=True, slots=True)
class CurrentLrm:
    """The LRM of one node, its last round in seconds since the epoch, and its line of ``ha-manager status``."""

    node: str
    timestamp: int | None
    status: str


@dataclass(frozen=True, slots=True)
class CurrentService:
    """One HA resource.

    Attributes:
        sid: ``vm:100`` or ``ct:101``.
        node: the node that has the resource.
        state: the state that ``ha-manager status`` prints.
        crm_state: the CRM's internal state; None if the CRM has not processed the resource yet.
        request_state: the requested state.
        extra: keys that this parser does not know.
    """

    sid: str
    node: str
    state: str
    crm_state: str | None
    request_state: str | None
    extra: tuple[tuple[str, str], ...] = ()


@dataclass(frozen=True, slots=True)
class CurrentStatus:
    """The HA status as the local node sees it.

    Attributes:
        quorate: whether the local node has quorum.
        node: the name of the local node.
        master: None if HA was never used.
        fencing: None before pve-ha-manager 5.1.3.
        lrms: the LRMs, sorted by node.
        services: the HA resources, sorted by sid.
        other: entries of other types, as JSON.
    """

    quorate: bool
    node: str
    master: CurrentMaster | None
    fencing: CurrentFencing | None
    lrms: tuple[CurrentLrm, ...]
    services: tuple[CurrentService, ...]
    other: tuple[str, ...]


def read(text: str) -> CurrentStatus:
    """Read the current HA status.

    Raises:
        ParseError: not JSON, the quorum entry is missing, an entry occurs twice, or a required key is missing.
    """
    document = Document(NAME, text)
    entries: dict[str, list[JsonObject]] = {}
    seen: set[str] = set()
    for value in document.sequence(document.top, "the document"):
        entry = document.mapping(value, "an entry")
        identity = entry.text("id")
        if identity in seen:
            raise document.error(f"duplicate entry {identity!r}")
        seen.add(identity)
        kind = entry.called(f"entry {identity!r}").text("type")
        entries.setdefault(kind, []).append(entry.called(repr(kind)))
    quorum = _only(entries, "quorum")
    if quorum is None:
        raise document.error("the quorum entry is missing")
    master = _only(entries, "master")
    fencing = _only(entries, "fencing")
    return CurrentStatus(
        quorate=quorum.flag("quorate"),
        node=quorum.text("node"),
        master=_master(master) if master else None,
        fencing=_fencing(fencing) if fencing else None,
        lrms=tuple(sorted(map(_lrm, entries.pop("lrm", [])), key=lambda lrm: lrm.node)),
        services=tuple(sorted(map(_service, entries.pop("service", [])), key=lambda item: item.sid)),
        other=tuple(json.dumps(entry.values, ensure_ascii=False) for group in entries.values() for entry in group),
    )


def _only(entries: dict[str, list[JsonObject]], kind: str) -> JsonObject | None:
    found = entries.pop(kind, [])
    if len(found) > 1:
        raise found[0].document.error(f"more than one entry of type {kind!r}")
    return found[0] if found else None


def _master(entry: JsonObject) -> CurrentMaster:
    return CurrentMaster(node=entry.text("node"), timestamp=entry.integer("timestamp"), status=entry.text("status"))


def _fencing(entry: JsonObject) -> CurrentFencing:
    return CurrentFencing(
        node=entry.optional_text("node"),
        state=entry.text("armed-state"),
        mode=entry.optional_text("resource_mode"),
        status=entry.text("status"),
    )


def _lrm(entry: JsonObject) -> CurrentLrm:
    return CurrentLrm(
        node=entry.text("node"),
        timestamp=entry.integer("timestamp") if entry.is_set("timestamp") else None,
        status=entry.text("status"),
    )


def _service(entry: JsonObject) -> CurrentService:
    sid = entry.text("sid")
    service = entry.called(f"service {sid!r}")
    return CurrentService(
        sid=sid,
        node=service.text("node"),
        state=service.text("state"),
        crm_state=service.optional_text("crm_state"),
        request_state=service.optional_text("request_state"),
        extra=service.extra(_SERVICE),
    )


parse = jc_parser(read)
