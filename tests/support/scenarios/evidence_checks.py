"""Setup and helpers that tests/evidence/test_checks.py shares with other tests."""

from __future__ import annotations

from dataclasses import replace

from pvefleet.core.evidence import (
    WORKSTATION,
    Evidence,
    OperatorStatement,
    ProbeMethod,
    ProbeResult,
    ProbeSign,
    Vantage,
)

PATHS = {
    WORKSTATION: ((ProbeMethod.TCP, "192.0.2.2:22"),),
    "pve01": (
        (ProbeMethod.TCP, "10.77.0.2:22"),
        (ProbeMethod.PING, "10.77.0.2"),
        (ProbeMethod.LINK, "link 0"),
        (ProbeMethod.MEMBER, ""),
    ),
    "pve03": (
        (ProbeMethod.TCP, "10.77.0.2:22"),
        (ProbeMethod.PING, "10.77.0.2"),
        (ProbeMethod.LINK, "link 0"),
        (ProbeMethod.MEMBER, ""),
    ),
}
WORD = OperatorStatement("pve02 is off", "I pulled both plugs")


def look(vantage: str, way: ProbeMethod, place: str, sign: ProbeSign = ProbeSign.SILENT) -> ProbeResult:
    return ProbeResult(
        vantage, way, place, sign, {ProbeSign.SILENT: "no answer", ProbeSign.ALIVE: "answers"}.get(sign, "not tried")
    )


def silent(*names: str, **more: object) -> Evidence:
    """Evidence of a node that was silent everywhere, looked for from *names*; everybody where none is named."""
    names = names or tuple(PATHS)
    looks = tuple(look(name, way, place) for name in names for way, place in PATHS[name])
    return replace(Evidence("pve02", tuple(Vantage(name, PATHS[name]) for name in names), looks), **more)  # type: ignore[arg-type]
