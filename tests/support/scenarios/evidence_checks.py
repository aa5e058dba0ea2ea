"""Build probe results and evidence about the unresponsive node pve02."""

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

PROBE_PATHS = {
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
OPERATOR_STATEMENT = OperatorStatement("pve02 is off", "I pulled both plugs")


def make_probe_result(
    vantage: str, method: ProbeMethod, address: str, sign: ProbeSign = ProbeSign.SILENT
) -> ProbeResult:
    return ProbeResult(
        vantage,
        method,
        address,
        sign,
        {ProbeSign.SILENT: "no answer", ProbeSign.ALIVE: "answers"}.get(sign, "not tried"),
    )


def evidence_of_no_response(*names: str, **changes: object) -> Evidence:
    """Return evidence that pve02 answered no probe from the vantage points *names*, by default from all of them."""
    names = names or tuple(PROBE_PATHS)
    results = tuple(make_probe_result(name, method, address) for name in names for method, address in PROBE_PATHS[name])
    return replace(Evidence("pve02", tuple(Vantage(name, PROBE_PATHS[name]) for name in names), results), **changes)  # type: ignore[arg-type]
