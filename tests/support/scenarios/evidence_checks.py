"""Setup and helpers that tests/evidence/test_checks.py shares with other tests."""

from __future__ import annotations

from dataclasses import replace

from pvefleet.core.evidence import HERE, Evidence, Look, OperatorStatement, Sign, Vantage, Way

PATHS = {
    HERE: ((Way.TCP, "192.0.2.2:22"),),
    "pve01": ((Way.TCP, "10.77.0.2:22"), (Way.PING, "10.77.0.2"), (Way.LINK, "link 0"), (Way.MEMBER, "")),
    "pve03": ((Way.TCP, "10.77.0.2:22"), (Way.PING, "10.77.0.2"), (Way.LINK, "link 0"), (Way.MEMBER, "")),
}
WORD = OperatorStatement("pve02 is off", "I pulled both plugs")


def look(vantage: str, way: Way, place: str, sign: Sign = Sign.SILENT) -> Look:
    return Look(vantage, way, place, sign, {Sign.SILENT: "no answer", Sign.ALIVE: "answers"}.get(sign, "not tried"))


def silent(*names: str, **more: object) -> Evidence:
    """Evidence of a node that was silent everywhere, looked for from *names*; everybody where none is named."""
    names = names or tuple(PATHS)
    looks = tuple(look(name, way, place) for name in names for way, place in PATHS[name])
    return replace(Evidence("pve02", tuple(Vantage(name, PATHS[name]) for name in names), looks), **more)  # type: ignore[arg-type]
