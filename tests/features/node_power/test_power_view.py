"""The output of ``node.power`` ends with the next command to run, unwrapped even on an 80-column terminal."""

from __future__ import annotations

import io
from typing import Any

import pytest

from pvefleet.cli.evidence.power import PowerOutcome, PowerReport
from pvefleet.core.advice import pvefleet_step
from pvefleet.core.bmc import Power, PowerReading
from pvefleet.core.evidence_level import Level
from pvefleet.core.finding import Finding
from pvefleet.core.findings.evidence import BMC_OF_ANOTHER_SERVER
from pvefleet.core.findings.quorum import EXPECTED_VOTES_SET_MANUALLY
from pvefleet.core.findings.removal import MUST_NOT_BOOT_AGAIN
from pvefleet.core.task_call import TaskCall
from pvefleet.engine.reports.runs import TakenRisk
from pvefleet.model.evidence.checks import evaluate_evidence
from tests.support.report_output import present
from tests.support.scenarios.evidence_checks import OPERATOR_STATEMENT, evidence_of_no_response

UNPLUGGED = TaskCall("node.power pve02 on").accepting("QUO-W-0003:pve02", "its cluster network is unplugged")
FORCED = EXPECTED_VOTES_SET_MANUALLY.finding(
    "pve02", "quorum was set by hand", fix=(pvefleet_step("Unplug it, then", UNPLUGGED),)
)
REMOVED = MUST_NOT_BOOT_AGAIN.finding("pve02", "it was removed")
FOREIGN = BMC_OF_ANOTHER_SERVER.finding("pve02", "it is another machine's")


def render(outcome: PowerOutcome, **fields: Any) -> str:
    out = io.StringIO()
    reading = PowerReading(1.0, Power.OFF, "PowerState Off")
    report = PowerReport("lab", "pve02", "pve02", "redfish b:443", outcome, (reading,), **fields)
    present(report, as_json=False, out=out, width=80)
    return out.getvalue()


@pytest.mark.parametrize(
    ("outcome", "refusal", "next_command"),
    [
        (PowerOutcome.WOULD_ON, FORCED, "fab explain QUO-W-0003"),
        (PowerOutcome.WOULD_CYCLE, FORCED, "fab explain QUO-W-0003"),
        (PowerOutcome.WOULD_ON, REMOVED, "fab -H pve02 cluster.reset"),
        (PowerOutcome.WOULD, FOREIGN, "fab node.power pve02 status"),
    ],
)
def test_refused_power_plan_shows_the_next_command_and_no_confirmation_prompt(
    outcome: PowerOutcome, refusal: Finding, next_command: str
) -> None:
    keys = () if outcome is PowerOutcome.WOULD else (f"{refusal.code}:pve02",)
    text = render(outcome, findings=(refusal,), refusals=keys, confirmation="pve02")
    assert "Result   refused; no changes were made\n" in text
    assert "Confirm  type" not in text
    assert text.rpartition("\nnext: ")[2].endswith(f"{next_command}\n")


@pytest.mark.parametrize(
    ("outcome", "next_command"),
    [
        (PowerOutcome.OFF, "fab node.evidence pve02"),
        (PowerOutcome.ON, "fab cluster.status"),
        (PowerOutcome.STILL_OFF, "fab node.power pve02 on"),
        (PowerOutcome.STILL_ON, "fab node.power pve02 off"),
        (PowerOutcome.NOT_PROVEN, "fab node.power pve02 status"),
    ],
)
def test_power_report_ends_with_the_next_command_for_its_outcome(outcome: PowerOutcome, next_command: str) -> None:
    assert render(outcome).endswith(f"\nnext: {next_command}\n")


def test_power_on_with_an_unplugged_cluster_network_suggests_cluster_compare() -> None:
    risk = TakenRisk("QUO-W-0003", "pve02", "its cluster network is unplugged")
    text = render(PowerOutcome.ON, findings=(FORCED,), accepted=(risk,))
    assert "Accepted QUO-W-0003:pve02: its cluster network is unplugged\n" in text
    assert text.endswith("\nnext: fab cluster.compare\n")


@pytest.mark.parametrize(
    ("power", "minimum", "advice"),
    [
        ((), Level.E3, "add --off pve02='how you verified it'"),
        ((), Level.E4, "evidence = 'E3' in the cluster's policy"),
        ((PowerReading(1.0, Power.UNKNOWN, "no answer"),), Level.E4, "evidence = 'E3' in the cluster's policy"),
        ((PowerReading(1.0, Power.OFF, "off"),), Level.E4, "has reported power off only once"),
    ],
)
def test_finding_for_weak_node_down_evidence_explains_how_to_meet_the_required_level(
    power: tuple[PowerReading, ...], minimum: Level, advice: str
) -> None:
    (finding,) = evaluate_evidence(
        evidence_of_no_response(power=power, statement=OPERATOR_STATEMENT if minimum is Level.E4 else None), minimum
    ).findings
    assert advice in finding.fix


def test_finding_for_a_node_probed_from_too_few_hosts_suggests_more_nodes() -> None:
    (finding,) = evaluate_evidence(evidence_of_no_response("pve01"), Level.E3).findings
    assert finding.code == "EVD-E-0002"
    assert "fab cluster.nodes. Then check again: fab node.evidence pve02" in finding.fix


def test_planned_power_off_ends_with_its_impact_on_the_guests() -> None:
    text = render(PowerOutcome.WOULD, guests=("100 (qemu)", "105 (lxc)"), confirmation="pve02")

    assert text.splitlines()[-2:] == [
        "Impact: running guests on pve02 are stopped hard and lose unsaved data",
        "        guests on pve02: 100 (qemu), 105 (lxc)",
    ]
    assert "Impact" not in render(PowerOutcome.OFF, guests=("100 (qemu)",))
