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

from parsers._json import JsonObject, read_object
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
    top = read_object(NAME, text)
    health, osdmap, pgmap = map(top.mapping, ("health", "osdmap", "pgmap"))
    names = top.sequence("quorum_names")
    if not all(isinstance(name, str) for name in names):
        raise top.document.error("'quorum_names' must contain only names")
    states = pgmap.objects("pgs_by_state", "a state of 'pgs_by_state'")
    checks = health.mapping("checks", optional=True)
    return CephStatus(
        fsid=top.text("fsid"),
        health=health.text("status"),
        checks=tuple(sorted(checks.values)),
        quorum_names=tuple(names),
        monitors=_monitors(top.mapping("monmap")),
        osds=osdmap.integer("num_osds"),
        osds_up=osdmap.integer("num_up_osds"),
        osds_in=osdmap.integer("num_in_osds"),
        pgs=pgmap.integer("num_pgs"),
        pg_states=tuple(_state(state.called("a state")) for state in states),
        extra=top.extra(_KNOWN),
        check_details=tuple(_check(name, checks.mapping(name, "a health check")) for name in sorted(checks.values)),
        has_manager=top.mapping("mgrmap").flag("available") if "mgrmap" in top else None,
    )


def _monitors(monmap: JsonObject) -> int:
    """Return the number of monitors. Versions before Ceph 15 list the monitors instead of counting them."""
    return len(monmap.sequence("mons")) if "mons" in monmap else monmap.integer("num_mons")


def _check(name: str, check: JsonObject) -> CheckDetail:
    summary = check.mapping("summary")
    return CheckDetail(
        name=name,
        severity=check.text("severity"),
        summary=summary.text("message"),
        is_muted="muted" in check and check.flag("muted"),
    )


def _state(state: JsonObject) -> tuple[str, int]:
    return state.text("state_name"), state.integer("count")


parse = jc_parser(read)
