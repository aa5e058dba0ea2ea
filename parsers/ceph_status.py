"""``ceph status --format json``: the overall state of Ceph, as its monitors report it.

Schema::

    {"fsid": string, "health": string, "checks": [string], "quorum_names": [string], "monitors": integer,
     "osds": integer, "osds_up": integer, "osds_in": integer,
     "pgs": integer, "pg_states": [[string, integer]], "extra": [[string, string]],
     "check_details": [{"name": string, "severity": string, "summary": string, "is_muted": boolean}],
     "has_manager": boolean/null}
"""

from __future__ import annotations

from dataclasses import dataclass

from parsers._json import Document, Value
from parsers._shape import Info, jc_parser

NAME = "ceph_status"
info = Info("`ceph status` command parser", magic_commands=("ceph status", "ceph -s"))

_KNOWN = frozenset({"fsid", "health", "quorum_names", "monmap", "osdmap", "pgmap"})


@dataclass(frozen=True, slots=True)
class CheckDetail:
    """A failing health check. *severity* is ``HEALTH_WARN`` or ``HEALTH_ERR``."""

    name: str
    severity: str
    summary: str
    is_muted: bool


@dataclass(frozen=True, slots=True)
class CephStatus:
    """Ceph as the monitors in quorum see it.

    Attributes:
        health: ``HEALTH_OK``, ``HEALTH_WARN`` or ``HEALTH_ERR``.
        checks: the failing health checks, such as ``OSDMAP_FLAGS``.
        quorum_names: the monitors in quorum.
        monitors: the total number of monitors.
        pgs: the total number of placement groups.
        pg_states: each state, such as ``active+clean+scrubbing``, with its number of placement groups.
        extra: keys that this parser does not know.
        check_details: the severity and summary of each of *checks*.
        has_manager: whether a manager is active; None if the output does not say. Without one, *pg_states* is stale.
    """

    fsid: str
    health: str
    checks: tuple[str, ...]
    quorum_names: tuple[str, ...]
    monitors: int
    osds: int
    osds_up: int
    osds_in: int
    pgs: int
    pg_states: tuple[tuple[str, int], ...]
    extra: tuple[tuple[str, str], ...] = ()
    check_details: tuple[CheckDetail, ...] = ()
    has_manager: bool | None = None


def read(text: str) -> CephStatus:
    """Read the output of ``ceph status``.

    Raises:
        ParseError: not JSON, or a required key is missing.
    """
    document = Document(NAME, text)
    top = document.mapping(document.top, "the document")

    def part(key: str) -> dict[str, Value]:
        return document.mapping(document.required(top, key, "the document"), f"{key!r}")

    health, osdmap, pgmap = part("health"), part("osdmap"), part("pgmap")
    names = document.sequence(document.required(top, "quorum_names", "the document"), "'quorum_names'")
    if not all(isinstance(name, str) for name in names):
        raise document.error("'quorum_names' must contain only names")
    states = document.sequence(document.required(pgmap, "pgs_by_state", "'pgmap'"), "'pgs_by_state'")
    checks = document.mapping(health.get("checks", {}), "'checks'")
    return CephStatus(
        fsid=document.text(top, "fsid", "the document"),
        health=document.text(health, "status", "'health'"),
        checks=tuple(sorted(checks)),
        quorum_names=tuple(names),
        monitors=_monitors(document, part("monmap")),
        osds=document.integer(osdmap, "num_osds", "'osdmap'"),
        osds_up=document.integer(osdmap, "num_up_osds", "'osdmap'"),
        osds_in=document.integer(osdmap, "num_in_osds", "'osdmap'"),
        pgs=document.integer(pgmap, "num_pgs", "'pgmap'"),
        pg_states=tuple(_state(document, state) for state in states),
        extra=document.extra(top, _KNOWN),
        check_details=tuple(_check(document, name, checks[name]) for name in sorted(checks)),
        has_manager=document.flag(part("mgrmap"), "available", "'mgrmap'") if "mgrmap" in top else None,
    )


def _monitors(document: Document, monmap: dict[str, Value]) -> int:
    """Return the number of monitors. Versions before Ceph 15 list the monitors instead of counting them."""
    if "mons" in monmap:
        return len(document.sequence(monmap["mons"], "'mons'"))
    return document.integer(monmap, "num_mons", "'monmap'")


def _check(document: Document, name: str, value: Value) -> CheckDetail:
    check = document.mapping(value, "a health check")
    summary = document.mapping(document.required(check, "summary", "a health check"), "'summary'")
    return CheckDetail(
        name=name,
        severity=document.text(check, "severity", "a health check"),
        summary=document.text(summary, "message", "'summary'"),
        is_muted="muted" in check and document.flag(check, "muted", "a health check"),
    )


def _state(document: Document, value: Value) -> tuple[str, int]:
    state = document.mapping(value, "a state of 'pgs_by_state'")
    return document.text(state, "state_name", "a state"), document.integer(state, "count", "a state")


parse = jc_parser(read)
