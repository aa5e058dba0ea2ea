"""Tests the findings and the confirmation text for powering off a node, and the exit codes of the power report."""

from __future__ import annotations

import pytest

from pvefleet.cli.evidence.power import (
    PowerOutcome,
    PowerReport,
    guests_of,
    power_off_confirmation,
    power_off_findings,
    quorate_viewers,
    quorum_loss_reason,
)
from pvefleet.core.bmc import BmcMachine, Power, PowerReading
from pvefleet.core.errors import ExitCode
from pvefleet.core.inventory import Endpoint, NodeEntry
from tests.support.in_memory.world import World

ENTRY = NodeEntry("pve02", "pve02", "lab", Endpoint("192.0.2.2", 22))
ON = PowerReading(1.0, Power.ON, "PowerState On", BmcMachine("pve02"))


def test_powering_off_a_dead_node_requires_only_its_name_as_confirmation() -> None:
    world = World(3)
    world.kill("pve02")
    viewers = quorate_viewers(world.facts(), ENTRY)
    assert (viewers, power_off_confirmation(ENTRY, viewers), list(power_off_findings(ENTRY, ON, viewers))) == (
        (),
        "pve02",
        [],
    )


def test_powering_off_a_quorate_member_requires_kill_and_its_name_as_confirmation() -> None:
    viewers = quorate_viewers(World(3).facts(), ENTRY)
    assert viewers == ("pve01", "pve02", "pve03")
    assert power_off_confirmation(ENTRY, viewers) == "kill pve02"
    assert [(finding.code, finding.acceptable) for finding in power_off_findings(ENTRY, ON, viewers)] == [
        ("EVD-E-0006", True)
    ]


def test_a_power_off_that_would_break_quorum_requires_a_confirmation_that_says_so() -> None:
    world = World(3)
    world.kill("pve03")
    facts = world.facts()
    viewers, needed = quorate_viewers(facts, ENTRY), quorum_loss_reason(facts, ENTRY)
    assert power_off_confirmation(ENTRY, viewers, needed) == "kill pve02 and quorum"
    assert [finding.code for finding in power_off_findings(ENTRY, ON, viewers, needed=needed)] == [
        "EVD-E-0006",
        "EVD-E-0007",
    ]
    assert quorum_loss_reason(World(3).facts(), ENTRY) == ""


def test_power_off_warns_about_a_run_that_may_be_active_on_the_node() -> None:
    (finding,) = power_off_findings(ENTRY, ON, (), run="20261121-032104-0001")
    assert (finding.code, finding.acceptable) == ("EVD-W-0008", True)
    assert "20261121-032104-0001" in finding.message


def test_an_isolated_node_is_in_no_quorate_membership_before_a_power_off() -> None:
    world = World(3)
    world["pve02"].partition = 1
    assert quorate_viewers(world.facts(), ENTRY) == ()


@pytest.mark.parametrize("name", ["pve03", "pve03.example.net"])
def test_power_off_through_the_bmc_of_another_node_cannot_be_accepted(name: str) -> None:
    reading = PowerReading(1.0, Power.ON, "PowerState On", BmcMachine(name, serial="X1"))
    (finding,) = power_off_findings(ENTRY, reading, (), other_nodes=("pve01", "pve03"))
    assert (finding.code, finding.acceptable, finding.evidence) == ("EVD-E-0005", False, ("serial number X1",))


def test_power_off_is_not_blocked_by_a_bmc_that_reports_its_own_host_name() -> None:
    reading = PowerReading(1.0, Power.ON, "PowerState On", BmcMachine("XCC-7X06-J30012AB"))
    assert list(power_off_findings(ENTRY, reading, (), other_nodes=("pve01", "pve03"))) == []


def test_power_off_lists_the_guests_of_a_dead_node_as_its_peers_report_them() -> None:
    world = World(3)
    world.vm(100, "pve02", status="running")
    world.vm(101, "pve03", status="running")
    world.kill("pve02")
    assert guests_of(world.facts(), ENTRY) == ("100 (qemu)",)


@pytest.mark.parametrize(
    ("outcome", "power", "exit_code"),
    [
        (PowerOutcome.READ, Power.ON, ExitCode.OK),
        (PowerOutcome.READ, Power.OFF, ExitCode.OK),
        (PowerOutcome.READ, Power.UNKNOWN, ExitCode.NOT_UNDERSTOOD),
        (PowerOutcome.WOULD, Power.ON, ExitCode.OK),
        (PowerOutcome.ALREADY, Power.OFF, ExitCode.OK),
        (PowerOutcome.OFF, Power.OFF, ExitCode.OK),
        (PowerOutcome.STILL_ON, Power.ON, ExitCode.NEEDS_HANDS),
        (PowerOutcome.NOT_PROVEN, Power.UNKNOWN, ExitCode.OUTCOME_UNKNOWN),
    ],
)
def test_the_exit_code_of_a_power_report_follows_its_outcome_and_power_state(
    outcome: PowerOutcome, power: Power, exit_code: ExitCode
) -> None:
    report = PowerReport("lab", "pve02", "pve02", "redfish x", outcome, (PowerReading(1.0, power, ""),))
    assert report.exit_code is exit_code
