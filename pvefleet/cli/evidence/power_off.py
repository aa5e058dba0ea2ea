"""Power off a node through its BMC, and verify it: the BMC must report "off" twice, a few seconds apart.

A power-on is verified in the same way. This serves ``node.power`` and every procedure that must be sure that a node is
down. The caller is responsible for the operator's consent.
"""

from __future__ import annotations

from collections.abc import Callable

from pvefleet.cli.evidence.power import PowerCut, PowerOutcome
from pvefleet.core.bmc import Bmc, BmcError, BmcUnreachable, Power, PowerReading, message_with_hint
from pvefleet.core.errors import OutcomeUnknown
from pvefleet.model.evidence.checks import MIN_BMC_INTERVAL

POWER_TIMEOUT = 30.0
"""Seconds for a server to reach the requested state. Most report "off" in under five."""

_MIN_READINGS = 3
"""A slow BMC is still given one reading of the old state and two of the new one."""
_POLL_INTERVAL = 1.0
_MARGIN = 0.5
_SUCCESS_OUTCOMES = {Power.OFF: PowerOutcome.OFF, Power.ON: PowerOutcome.ON}
_FAILURE_OUTCOMES = {Power.OFF: PowerOutcome.STILL_ON, Power.ON: PowerOutcome.STILL_OFF}


def switch_and_verify(
    bmc: Bmc, wanted: Power, *, clock: Callable[[], float], pause: Callable[[float], None]
) -> PowerCut:
    """Switch the power on or off, and poll until that is verified. Raise BmcError if the command could not be sent.

    If the response to the command is lost, poll anyway, because the power state decides.
    """
    switch = bmc.on if wanted is Power.ON else bmc.off
    note = ""
    try:
        switch()
    except OutcomeUnknown as error:
        note = error.message
    readings: list[PowerReading] = []
    end = clock() + POWER_TIMEOUT
    while True:
        readings.append(read_power(bmc, clock))
        if is_power_confirmed(readings, wanted):
            return PowerCut(_SUCCESS_OUTCOMES[wanted], tuple(readings), note)
        if clock() >= end and len(readings) >= _MIN_READINGS:
            outcome = _FAILURE_OUTCOMES[wanted] if readings[-1].power not in (wanted, Power.UNKNOWN) else None
            return PowerCut(outcome or PowerOutcome.NOT_PROVEN, tuple(readings), note)
        pause(_POLL_INTERVAL)


def read_power(bmc: Bmc, clock: Callable[[], float]) -> PowerReading:
    """Query a BMC. If it does not respond, return a reading of unknown power."""
    try:
        return bmc.status()
    except BmcError as error:
        return PowerReading(
            clock(), Power.UNKNOWN, message_with_hint(error), is_unreachable=isinstance(error, BmcUnreachable)
        )


def wait_between_readings(first: PowerReading, *, clock: Callable[[], float], pause: Callable[[float], None]) -> None:
    """Wait until a new reading would count as separate from *first*."""
    remaining = first.at + MIN_BMC_INTERVAL + _MARGIN - clock()
    if remaining > 0:
        pause(min(remaining, MIN_BMC_INTERVAL + _MARGIN))


def is_power_confirmed(readings: list[PowerReading], wanted: Power) -> bool:
    """Check that the latest consecutive readings are all *wanted*, and span enough time."""
    times: list[float] = []
    for reading in readings:
        times = [*times, reading.at] if reading.power is wanted else []
    return len(times) > 1 and times[-1] - times[0] >= MIN_BMC_INTERVAL
