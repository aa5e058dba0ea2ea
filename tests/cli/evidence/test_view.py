"""Tests the text output of the evidence and power reports, and that their JSON documents match the schemas."""

from __future__ import annotations

import io
import json
from pathlib import Path
from typing import Any

import jsonschema
import pytest

from pvefleet.cli.evidence.power import PowerOutcome, PowerReport, power_off_findings
from pvefleet.cli.registry import view_of
from pvefleet.cli.views.output import Output
from pvefleet.cli.views.present import present as printed
from pvefleet.core.bmc import BmcMachine, Power, PowerReading
from pvefleet.core.evidence import (
    WORKSTATION,
    Evidence,
    EvidenceReport,
    OperatorStatement,
    ProbeMethod,
    ProbeResult,
    ProbeSign,
    Vantage,
)
from pvefleet.core.evidence_level import Level
from pvefleet.core.inventory import Endpoint, NodeEntry
from pvefleet.model.evidence.checks import evaluate_evidence
from tests.support.report_output import present

SCHEMAS = Path(__file__).resolve().parents[3] / "docs/schemas"
PATH = ((ProbeMethod.PING, "10.77.0.2"),)
OFF = tuple(PowerReading(at, Power.OFF, 'PowerState "Off" by redfish b:443') for at in (1.0, 4.0))
ON = PowerReading(1.0, Power.ON, 'PowerState "On" by redfish b:443', BmcMachine("pve02", "ACME R1", "X1"))


def evidence_report(
    sign: ProbeSign, *, power: tuple[PowerReading, ...] = (), statement: OperatorStatement | None = None
) -> EvidenceReport:
    vantages = tuple(Vantage(name, PATH) for name in (WORKSTATION, "pve01"))
    reason = {ProbeSign.SILENT: "no reply", ProbeSign.ALIVE: "replies", ProbeSign.UNKNOWN: "there is no ping"}[sign]
    probes = (
        ProbeResult(WORKSTATION, ProbeMethod.PING, "10.77.0.2", ProbeSign.SILENT, "no reply"),
        ProbeResult("pve01", ProbeMethod.PING, "10.77.0.2", sign, reason),
    )
    evidence = Evidence("pve02", vantages, probes, (), power, statement)
    proof = evaluate_evidence(evidence, Level.E4)
    return EvidenceReport("lab", "2026-11-21T03:21:04Z", proof, vantages, probes, power, proof.findings)


def power_report(outcome: PowerOutcome, **fields: Any) -> PowerReport:
    return PowerReport("lab", "pve02", "pve02", "redfish b:443", outcome, (ON,), **fields)


def render(report: object, output: Output = Output.TABLES) -> str:
    out = io.StringIO()
    printed(report, view_of, output=output, out=out, width=90)
    return out.getvalue()


def test_the_evidence_report_lists_the_probes_only_if_it_is_wide() -> None:
    text = render(evidence_report(ProbeSign.SILENT, power=OFF))

    assert "E4   yes  the BMC reported power off twice, 3 s apart\n--wide shows the results of 2 probes\n" in text
    assert "10.77.0.2" not in text


def test_the_wide_evidence_report_of_a_node_confirmed_down_lists_all_levels_and_probes() -> None:
    assert (
        render(evidence_report(ProbeSign.SILENT, power=OFF), Output.WIDE)
        == """\
OK  lab: pve02 is confirmed down

Node      pve02
Evidence  E4 (BMC reports power off); required: E4 (BMC reports power off)

E1   yes  no response to any probe from workstation and pve01
E2   no   a watchdog reset of pve02 is not confirmed
          no other node reported the HA state
E3   no   no operator has stated that pve02 is off
E4   yes  the BMC reported power off twice, 3 s apart

FROM         PROBE  TO         RESULT
workstation  ping   10.77.0.2  no response  no reply
pve01        ping   10.77.0.2  no response  no reply
BMC          power             off          PowerState "Off" by redfish b:443
BMC          power             off          PowerState "Off" by redfish b:443

next: fab guest.failover pve02
"""
    )


def test_the_evidence_report_names_the_probe_that_found_a_sign_of_life() -> None:
    text = render(evidence_report(ProbeSign.ALIVE, power=OFF))
    assert "Evidence  not down: the node shows signs of life\n" in text
    assert "E4   no   the node shows a sign of life" in text
    assert "pve01: ping 10.77.0.2: replies\n" in text


def test_the_evidence_report_lists_an_inconclusive_probe_under_level_e1() -> None:
    text = render(evidence_report(ProbeSign.UNKNOWN, statement=OperatorStatement("pve02 is off", "went there")))
    assert "E1   no   all probes must fail from two hosts; only workstation has confirmed this" in text
    assert "          pve01: ping 10.77.0.2: there is no ping\n" in text


def test_the_power_off_plan_shows_hardware_membership_and_confirmation_text() -> None:
    entry = NodeEntry("pve02", "pve02", "lab", Endpoint("192.0.2.2", 22))
    viewers = ("pve01", "pve02")
    findings = tuple(power_off_findings(entry, ON, viewers))
    report = power_report(
        PowerOutcome.WOULD, member=viewers, guests=("100 (qemu)",), confirmation="kill pve02", findings=findings
    )
    assert render(report).startswith(
        """\
Cluster  lab
Node     pve02
BMC      redfish b:443
Hardware pve02, ACME R1, serial X1
Power    on  PowerState "On" by redfish b:443
Member   in the quorate corosync membership of pve01, pve02
Result   the node would be powered off immediately, without a shutdown
1 critical finding"""
    )
    assert "\nConfirm  type 'kill pve02'\n\nImpact: " in render(report)


@pytest.mark.parametrize(
    ("command", "report"),
    [
        ("node.evidence", evidence_report(ProbeSign.SILENT, power=OFF)),
        ("node.evidence", evidence_report(ProbeSign.ALIVE)),
        ("node.evidence", evidence_report(ProbeSign.UNKNOWN)),
        ("node.power", power_report(PowerOutcome.READ)),
        ("node.power", power_report(PowerOutcome.WOULD, confirmation="pve02", note="a note")),
    ],
)
def test_evidence_and_power_reports_match_their_json_schemas(command: str, report: object) -> None:
    out = io.StringIO()
    present(report, as_json=True, out=out)
    schema = json.loads((SCHEMAS / f"{command}.json").read_text())
    jsonschema.Draft202012Validator(schema).validate(json.loads(out.getvalue()))


@pytest.mark.parametrize(
    ("sign", "exit_code", "headline", "summary"),
    [(ProbeSign.SILENT, 4, "WARNING", "1 warning"), (ProbeSign.ALIVE, 5, "CRITICAL", "1 critical finding")],
)
def test_evidence_findings_are_shown_with_the_severity_of_the_exit_code(
    sign: ProbeSign, exit_code: int, headline: str, summary: str
) -> None:
    report = evidence_report(sign)
    text = render(report)

    assert (report.exit_code, text.split()[0]) == (exit_code, headline)
    assert summary in text.splitlines()
