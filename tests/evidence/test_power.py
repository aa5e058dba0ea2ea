"""What speaks against cutting a node's power, and what has to be typed for it."""

from __future__ import annotations

import pytest

from pvefleet.core.bmc import BmcMachine, Power, PowerReading
from pvefleet.core.errors import ExitCode
from pvefleet.core.inventory import Endpoint, NodeEntry
from pvefleet.evidence.power import (
    PowerOutcome,
    PowerReport,
    guests_of,
    power_off_confirmation,
    power_off_findings,
    quorate_viewers,
    quorum_loss_reason,
)
from tests.support.world import World

ENTRY = NodeEntry("pve02", "pve02", "lab", Endpoint("192.0.2.2", 22))
ON = PowerReading(1.0, Power.ON, "PowerState On", BmcMachine("pve02"))


def test_a_dead_node_asks_for_its_name() -> None:
    world = World(3)
    world.kill("pve02")
    viewers = quorate_viewers(world.facts(), ENTRY)
    assert (viewers, power_off_confirmation(ENTRY, viewers), list(power_off_findings(ENTRY, ON, viewers))) == (
        (),
        "pve02",
        [],
    )


def test_a_living_member_asks_for_more() -> None:
    viewers = quorate_viewers(World(3).facts(), ENTRY)
    assert viewers == ("pve01", "pve02", "pve03")
    assert power_off_confirmation(ENTRY, viewers) == "kill pve02"
    assert [(one.code, one.acceptable) for one in power_off_findings(ENTRY, ON, viewers)] == [("EVD-E-0006", True)]


def test_the_vote_that_the_others_need_asks_for_still_more() -> None:
    world = World(3)
    world.kill("pve03")
    facts = world.facts()
    viewers, needed = quorate_viewers(facts, ENTRY), quorum_loss_reason(facts, ENTRY)
    assert power_off_confirmation(ENTRY, viewers, needed) == "kill pve02 and quorum"
    assert [one.code for one in power_off_findings(ENTRY, ON, viewers, needed=needed)] == ["EVD-E-0006", "EVD-E-0007"]
    assert quorum_loss_reason(World(3).facts(), ENTRY) == ""


def test_a_run_that_may_be_at_work_there_is_named() -> None:
    (found,) = power_off_findings(ENTRY, ON, (), run="20261121-032104-0001")
    assert (found.code, found.acceptable) == ("EVD-W-0008", True)
    assert "20261121-032104-0001" in found.message


def test_a_node_that_is_alone_has_no_quorum_to_lose() -> None:
    world = World(3)
    world["pve02"].part = 1
    assert quorate_viewers(world.facts(), ENTRY) == ()


@pytest.mark.parametrize("name", ["pve03", "pve03.example.net"])
def test_the_bmc_of_another_machine_is_never_acceptable(name: str) -> None:
    reading = PowerReading(1.0, Power.ON, "PowerState On", BmcMachine(name, serial="X1"))
    (found,) = power_off_findings(ENTRY, reading, ())
    assert (found.code, found.acceptable, found.evidence) == ("EVD-E-0005", False, ("serial number X1",))


def test_its_guests_are_named_by_any_nodes_list() -> None:
    world = World(3)
    world["pve02"].vms = {100: "running"}
    world["pve03"].vms = {101: "running"}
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
def test_exit_codes(outcome: PowerOutcome, power: Power, exit_code: ExitCode) -> None:
    report = PowerReport("lab", "pve02", "pve02", "redfish x", outcome, (PowerReading(1.0, power, ""),))
    assert report.exit_code is exit_code
