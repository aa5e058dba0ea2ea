"""What an entry of a BMC's event log means.

The IPMI sensor type and event code decide first, then the Redfish message ID, and only then the vendor's wording.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass
from enum import Enum, auto

from pvefleet.core.bmc import BmcEvent
from pvefleet.features.diagnosis.reboot_cause.report import Event, Origin


class Condition(Enum):
    """What an entry reports."""

    POWER_LOST = auto()
    """The whole server has no input power."""
    INPUT_LOST = auto()
    """One power supply has no input power."""
    COLD_START = auto()
    """The BMC has started after a time without power."""
    SUPPLY_FAILED = auto()
    """Some BMCs also log this for a supply without input power."""
    POWER_UNIT_FAILED = auto()
    """The power has dropped unexpectedly. Intel's BMCs also log this for a loss of input power."""
    HARDWARE_FAULT = auto()
    OS_CRASH = auto()
    BUTTON = auto()
    WATCHDOG = auto()
    OTHER_CRITICAL = auto()
    OTHER = auto()


@dataclass(frozen=True, slots=True)
class BmcRecord:
    """An entry with its meaning. *part* tells the power supplies apart, and *is_cleared* marks a condition's end."""

    event: Event
    condition: Condition
    part: str
    is_cleared: bool


_THRESHOLD, _SEVERITY, _SPECIFIC = 0x01, 0x07, 0x6F
"""Event types of IPMI 2.0, table 42-1."""
_NON_RECOVERABLE = {
    (_SEVERITY, 0x03): ("Transition to Non-recoverable from less severe", Condition.HARDWARE_FAULT),
    (_SEVERITY, 0x06): ("Transition to Non-recoverable", Condition.HARDWARE_FAULT),
}
_TOO_HIGH = {(_THRESHOLD, 0x0B): ("Upper Non-recoverable going high", Condition.HARDWARE_FAULT)}
_STANDARD_EVENTS: dict[tuple[str, str], dict[tuple[int, int], tuple[str, Condition]]] = {
    ("Temperature", "Temperature"): _TOO_HIGH,
    ("Voltage", "Voltage"): _TOO_HIGH,
    ("Current", "Current"): _TOO_HIGH,
    ("Processor", "Processor"): {
        (_SPECIFIC, 0x00): ("IERR", Condition.HARDWARE_FAULT),
        (_SPECIFIC, 0x01): ("Thermal Trip", Condition.HARDWARE_FAULT),
        (_SPECIFIC, 0x06): ("SM BIOS Uncorrectable CPU-complex Error", Condition.HARDWARE_FAULT),
        (_SPECIFIC, 0x0B): ("Uncorrectable machine check exception", Condition.HARDWARE_FAULT),
        (_SPECIFIC, 0x0C): ("Correctable machine check error", Condition.OTHER),
        **_NON_RECOVERABLE,
    },
    ("Power Supply", "Power Supply / Converter"): {
        (_SPECIFIC, 0x01): ("Failure detected", Condition.SUPPLY_FAILED),
        (_SPECIFIC, 0x03): ("Power Supply AC lost", Condition.INPUT_LOST),
        (_SPECIFIC, 0x04): ("AC lost or out-of-range", Condition.INPUT_LOST),
    },
    ("Power Unit", "PowerUnit"): {
        (_SPECIFIC, 0x02): ("240VA power down", Condition.OTHER_CRITICAL),
        (_SPECIFIC, 0x03): ("Interlock power down", Condition.OTHER_CRITICAL),
        (_SPECIFIC, 0x04): ("AC lost", Condition.POWER_LOST),
        (_SPECIFIC, 0x06): ("Failure detected", Condition.POWER_UNIT_FAILED),
    },
    ("Memory", "Memory"): {
        (_SPECIFIC, 0x01): ("Uncorrectable ECC", Condition.HARDWARE_FAULT),
        (_SPECIFIC, 0x0A): ("Critical Overtemperature", Condition.HARDWARE_FAULT),
        **_NON_RECOVERABLE,
    },
    ("Critical Interrupt", "Critical Interrupt"): {
        (_SPECIFIC, 0x04): ("PCI PERR", Condition.HARDWARE_FAULT),
        (_SPECIFIC, 0x05): ("PCI SERR", Condition.HARDWARE_FAULT),
        (_SPECIFIC, 0x08): ("Bus Uncorrectable error", Condition.HARDWARE_FAULT),
        (_SPECIFIC, 0x09): ("Fatal NMI", Condition.HARDWARE_FAULT),
        (_SPECIFIC, 0x0A): ("Bus Fatal Error", Condition.HARDWARE_FAULT),
    },
    ("Button", "Button/Switch"): {
        (_SPECIFIC, 0x00): ("Power Button pressed", Condition.BUTTON),
        (_SPECIFIC, 0x02): ("Reset Button pressed", Condition.BUTTON),
    },
    ("Chip Set", "ChipSet"): _NON_RECOVERABLE,
    ("OS Critical Stop", "OS Stop/Shutdown"): {(_SPECIFIC, 0x01): ("Run-time critical stop", Condition.OS_CRASH)},
    ("System ACPI Power State", "System ACPI PowerState"): {
        (_SPECIFIC, 0x07): ("G3: mechanical off", Condition.POWER_LOST)
    },
    ("Watchdog2", "Watchdog"): {
        (_SPECIFIC, 0x00): ("Timer expired", Condition.WATCHDOG),
        (_SPECIFIC, 0x01): ("Hard reset", Condition.WATCHDOG),
        (_SPECIFIC, 0x02): ("Power down", Condition.WATCHDOG),
        (_SPECIFIC, 0x03): ("Power cycle", Condition.WATCHDOG),
    },
}
"""IPMI 2.0, tables 42-2 and 42-3: (ipmitool's and Redfish's sensor type) -> (event type, offset) -> text."""
_EVENT_DATA = re.compile(r"(?i)(?:0x)?(?P<type>[0-9a-f]{2})?[0-9a-f](?P<offset>[0-9a-f])[0-9a-f]{4}")
"""The MessageId of a SEL entry: the event type, which older BMCs omit, and three bytes of event data."""

_MESSAGE_IDS = {
    "Power.LossOfInputPower": Condition.INPUT_LOST,
    "Power.LineInputPowerRestored": Condition.INPUT_LOST,
    "Power.PowerSupplyFailed": Condition.SUPPLY_FAILED,
    "Power.PowerSupplyRestored": Condition.SUPPLY_FAILED,
    "Power.VoltageAboveUpperFatalThreshold": Condition.HARDWARE_FAULT,
    "Power.CurrentAboveUpperFatalThreshold": Condition.HARDWARE_FAULT,
    "Environmental.TemperatureAboveUpperFatalThreshold": Condition.HARDWARE_FAULT,
    "Platform.MemoryUncorrectableError": Condition.HARDWARE_FAULT,
    "Platform.MemoryContainedError": Condition.OTHER_CRITICAL,
    "Platform.PCIeUncorrectableError": Condition.HARDWARE_FAULT,
    "Platform.VoltageRegulatorFault": Condition.HARDWARE_FAULT,
    "Platform.OperatingSystemCrash": Condition.OS_CRASH,
    "Platform.PlatformResetWatchdogTimer": Condition.WATCHDOG,
    "Platform.DeviceWatchdogTimeout": Condition.OTHER_CRITICAL,
}
"""Messages of DMTF's registries, without the version. An ID that ends in "Restored" clears its condition."""

_WORDINGS = {
    # HPE reports both a power cut and a broken board as a "Server Critical Fault".
    r"server power removed|Server Critical Fault.*Input Power Loss": Condition.POWER_LOST,
    r"\bAC lost|input .*(lost|loss|restored)|lost .*input|power removed|normal input state": Condition.INPUT_LOST,
    r"First AC Power on": Condition.COLD_START,
    r"Power Supply(?! redundancy).*(?<!predictive) (Failure detected|General Failure)": Condition.SUPPLY_FAILED,
    r"\bIERR\b|CATERR|thermal trip|uncorrectable (ECC|machine check|memory|error|PCI)|multi-bit memory"
    r"|CPU \d+ machine check error|Server Critical Fault|(?<!non-)fatal (NMI|error)|PCI [SP]ERR"
    r"|critical overtemperature": Condition.HARDWARE_FAULT,
    r"run-?time critical stop": Condition.OS_CRASH,
    r"(power|reset) button pressed": Condition.BUTTON,
    r"watchdog.*(reset|expired|power)": Condition.WATCHDOG,
}
"""The texts of Dell, HPE, Lenovo and Supermicro. The first match decides."""
_CLEARED = re.compile(r"(?i)deassert|restored|returned to a normal")
_SUPPLY = re.compile(r"(?i)\b(?:power supply |PSU? ?)(\d+)\b|'(.+?)'")
_SEVERE = re.compile(r"(?i)(?<!non-)critical|non-recoverable|fail|fault|fatal|uncorrectable|\blost|NMI|halted")
"""The SEL has no severity, so the text of the event code must indicate it."""


def interpret(entry: BmcEvent, *, node: str, shift: float) -> BmcRecord:
    """Return the meaning of *entry*. *shift* is the BMC's clock minus the local clock."""
    sensor, _, rest = " ".join(entry.message.split()).partition(" | ")
    code_text = rest.partition(" | ")[0]
    message_id = re.sub(r"(\.\d+)+\.", ".", entry.message_id)
    is_severe = entry.severity == "Critical" or bool(_SEVERE.search(code_text))
    condition = (
        _standard_condition(entry, sensor, code_text)
        or _MESSAGE_IDS.get(message_id)
        or next((found for pattern, found in _WORDINGS.items() if re.search(pattern, entry.message, re.I)), None)
        or (Condition.OTHER_CRITICAL if is_severe else Condition.OTHER)
    )
    supply = _SUPPLY.search(entry.message)
    return BmcRecord(
        Event(entry.at - shift, Origin.BMC, (node,), "", entry.message),
        condition,
        part=(supply[1] or supply[2]) if supply else entry.sensor_number or sensor,
        is_cleared=message_id.endswith("Restored") or bool(_CLEARED.search(entry.message)),
    )


def asserted(entries: Iterable[BmcRecord], *conditions: Condition) -> list[BmcRecord]:
    """Return the entries that report the start of one of *conditions*."""
    return [entry for entry in entries if entry.condition in conditions and not entry.is_cleared]


def without_recovered(entries: Iterable[BmcRecord], *, before: float) -> list[BmcRecord]:
    """Omit the conditions that were cleared *before* a time. *entries* are sorted, oldest first."""
    remaining: list[BmcRecord] = []
    for entry in entries:
        if not entry.is_cleared or entry.event.when >= before:
            remaining.append(entry)
        # Dell gives both supplies the same sensor name, so an entry clears only one earlier entry.
        elif earlier := [other for other in asserted(remaining, entry.condition) if other.part == entry.part]:
            remaining.remove(earlier[-1])
    return remaining


def _standard_condition(entry: BmcEvent, sensor: str, code_text: str) -> Condition | None:
    for (ipmitool_type, redfish_type), events in _STANDARD_EVENTS.items():
        if entry.sensor_type == redfish_type:
            code, text = _event_code(entry), entry.entry_code.replace(" - ", " ")
        elif not entry.sensor_type and sensor.startswith(ipmitool_type):
            # ipmitool appends some vendors' details in parentheses.
            code, text = None, code_text.partition(" (")[0]
        else:
            continue
        return next((found for key, (name, found) in events.items() if key == code or name == text), None)
    return None


def _event_code(entry: BmcEvent) -> tuple[int, int] | None:
    """Return the event type and the offset of a Redfish entry that comes from the SEL."""
    data = _EVENT_DATA.fullmatch(entry.message_id)
    if data and data["type"]:
        return int(data["type"], 16) & 0x7F, int(data["offset"], 16)
    # For the other event types, EntryCode names the event.
    return (_SPECIFIC, int(data["offset"], 16)) if data and entry.entry_code in ("Assert", "Deassert") else None
