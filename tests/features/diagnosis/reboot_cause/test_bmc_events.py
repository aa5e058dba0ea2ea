"""The meaning of BMC events, and the verdicts that follow from them."""

from __future__ import annotations

import pytest

from pvefleet.core.bmc import BmcEvent
from pvefleet.features.diagnosis.reboot_cause.bmc_events import Condition, interpret
from pvefleet.features.diagnosis.reboot_cause.report import Cause, Origin, Verdict
from tests.support.outages import OutageWorld

LOST, BACK = (f"Power Supply Status | Power Supply AC lost | {state}" for state in ("Asserted", "Deasserted"))
UNIT_FAILED = "Power Unit Main | Failure detected | Asserted"
FAILED = "Power Supply PS{} Status | Failure detected | Asserted"
SUPPLY = "Power Supply / Converter"


def verdict_of(*events: tuple[float, str]) -> Verdict:
    return OutageWorld().reboot(back=900).with_peer_log().with_bmc_events(*events).verdict()


@pytest.mark.parametrize(
    ("events", "cause", "confirmed"),
    [
        ([(0, UNIT_FAILED), (1, LOST), (740, "Power Unit #0x01 | AC lost | Asserted")], Cause.POWER_LOSS, True),
        ([(0, UNIT_FAILED), (740, "Power Unit #0x01 | AC lost | Asserted")], Cause.POWER_LOSS, False),
        ([(0, UNIT_FAILED)], Cause.HARDWARE_FAULT, True),
        ([(0, "System Power Supply: Input Power Loss or Unplugged Power Cord")], Cause.POWER_LOSS, True),
        ([(0, "Server Critical Fault (Input Power Loss, PS1, PS2)")], Cause.POWER_LOSS, True),
        ([(0, "Server Critical Fault (Service Information: Runtime Fault, Processor)")], Cause.HARDWARE_FAULT, True),
        ([(780, "[PWR-0020] First AC Power on")], Cause.POWER_LOSS, False),
        ([(0, FAILED.format(1)), (0, FAILED.format(2))], Cause.POWER_LOSS, False),
        ([(1, "CPU 1 machine check error detected.")], Cause.HARDWARE_FAULT, True),
        ([(0, "Memory #0x10 | Transition to Non-recoverable | Asserted")], Cause.HARDWARE_FAULT, True),
        ([(0, "Memory | Uncorrectable ECC (@DIMMF2(CPU2)) | Asserted")], Cause.HARDWARE_FAULT, True),
        ([(0, LOST), (2, BACK)], Cause.POWER_LOSS, True),
        ([(-50, LOST), (-42, BACK), (0, LOST)], Cause.POWER_LOSS, True),
        ([(100, FAILED.format(1)), (100, "Power Supply PS1 Status | Power Supply AC lost")], Cause.UNKNOWN, False),
    ],
)
def test_bmc_events_during_an_outage_determine_the_reboot_cause(
    events: list[tuple[float, str]], cause: Cause, confirmed: bool
) -> None:
    verdict = verdict_of(*events)

    assert (verdict.cause, verdict.confirmed) == (cause, confirmed)


@pytest.mark.parametrize(
    "events",
    [
        [(-50, LOST), (-42, BACK)],
        [(0, FAILED.format(1))],
        [(0, "Fan #0x30 | Transition to Non-recoverable | Asserted")],
        [(0, "Voltage 12V | Lower Critical going low | Asserted | Reading 9 < Threshold 10 Volts")],
    ],
)
def test_critical_bmc_event_that_proves_no_reboot_cause_is_listed_as_evidence(events: list[tuple[float, str]]) -> None:
    verdict = verdict_of(*events)

    assert verdict.cause is Cause.UNKNOWN
    assert [event.message for event in verdict.evidence if event.origin is Origin.BMC] == [events[0][1]]
    assert verdict.details[0].startswith("near the outage, the BMC logged: ")


def test_routine_bmc_events_are_not_evidence_of_a_reboot_cause() -> None:
    verdict = verdict_of(
        (0, "Processor #0x60 | Correctable machine check error | Asserted"),
        (0, "Temperature Inlet | Upper Non-critical going high | Asserted"),
        (0, "OS Critical Stop #0x46 | OS graceful shutdown | Asserted"),
        (0, "Fan #0x30 | Lower Critical going low | Deasserted"),
    )

    assert (verdict.cause, verdict.details) == (Cause.UNKNOWN, ())


def test_a_slower_source_does_not_shift_the_clock_of_the_bmc() -> None:
    report = OutageWorld().reboot().with_peer_log().with_bmc_events((0, LOST), read=20).why()

    assert (report.boots[0].verdict.cause, report.notes) == (Cause.POWER_LOSS, ())


@pytest.mark.parametrize(
    ("fields", "condition"),
    [
        ({"sensor_type": SUPPLY, "entry_code": "Assert", "message_id": "0xF3FFFF"}, Condition.INPUT_LOST),
        ({"sensor_type": SUPPLY, "entry_code": "Redundancy Lost", "message_id": "0x01FFFF"}, Condition.OTHER),
        ({"sensor_type": SUPPLY, "entry_code": "Assert", "message_id": "0x0B01FFFF"}, Condition.OTHER),
        ({"sensor_type": "Processor", "entry_code": "Assert", "message_id": "07a60000"}, Condition.HARDWARE_FAULT),
        ({"sensor_type": "Processor", "entry_code": "Assert", "message_id": "0x07FFFF"}, Condition.OTHER),
        ({"sensor_type": "Temperature", "entry_code": "Upper Non-recoverable - going high"}, Condition.HARDWARE_FAULT),
        ({"sensor_type": "Watchdog", "message_id": "0x6FC104FF"}, Condition.WATCHDOG),
        ({"message_id": "Power.1.0.LossOfInputPower"}, Condition.INPUT_LOST),
        ({"message_id": "Platform.1.3.2.OperatingSystemCrash"}, Condition.OS_CRASH),
        ({"message_id": "Vendor.1.0.Unheard", "severity": "Critical"}, Condition.OTHER_CRITICAL),
    ],
)
def test_a_redfish_entry_is_interpreted_by_its_codes(fields: dict[str, str], condition: Condition) -> None:
    assert interpret(BmcEvent(0, "any text", **fields), node="pve02", shift=0).condition is condition
