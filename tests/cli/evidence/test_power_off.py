"""Tests that a power-off is confirmed by two readings some seconds apart, even if the BMC's response is lost."""

from __future__ import annotations

from dataclasses import dataclass, field
from unittest.mock import Mock

import pytest

from pvefleet.cli.evidence.power import PowerOutcome
from pvefleet.cli.evidence.power_off import (
    POWER_TIMEOUT,
    is_power_confirmed,
    read_power,
    switch_and_verify,
    wait_between_readings,
)
from pvefleet.core.bmc import BmcError, Power, PowerReading
from pvefleet.core.errors import OutcomeUnknown


@dataclass
class Clock:
    """A clock that advances only when ``pause`` is called."""

    now: float = 100.0
    paused: list[float] = field(default_factory=list)

    def __call__(self) -> float:
        return self.now

    def pause(self, seconds: float) -> None:
        self.paused.append(seconds)
        self.now += seconds


@dataclass
class ScriptedBmc:
    """A BMC that returns scripted power states and then repeats the last one. None means that it does not respond."""

    clock: Clock
    states: list[Power | None]
    off_error: Exception | None = None
    off_calls: int = 0
    node: str = "pve02"
    where: str = "scripted"

    def status(self) -> PowerReading:
        power = self.states.pop(0) if len(self.states) > 1 else self.states[0]
        if power is None:
            raise BmcError("pve02", "no answer")
        return PowerReading(self.clock(), power, power.value)

    def event_log(self) -> None:
        return None

    def off(self) -> None:
        self.off_calls += 1
        if self.off_error is not None:
            raise self.off_error


@pytest.mark.parametrize(
    ("states", "outcome"),
    [
        ([Power.OFF], PowerOutcome.OFF),
        ([Power.ON, Power.ON, Power.OFF], PowerOutcome.OFF),
        ([None, Power.ON, None, Power.OFF], PowerOutcome.OFF),
        ([Power.OFF, Power.ON, Power.OFF], PowerOutcome.OFF),
        ([Power.ON], PowerOutcome.STILL_ON),
        ([Power.OFF, Power.ON], PowerOutcome.STILL_ON),
        ([None], PowerOutcome.NOT_PROVEN),
        ([Power.UNKNOWN], PowerOutcome.NOT_PROVEN),
    ],
)
def test_the_outcome_of_a_power_off_follows_the_power_states_that_the_bmc_reports(
    states: list[Power | None], outcome: PowerOutcome
) -> None:
    clock = Clock()
    bmc = ScriptedBmc(clock, states)
    result = switch_and_verify(bmc, Power.OFF, clock=clock, pause=clock.pause)
    assert (result.outcome, bmc.off_calls, result.note) == (outcome, 1, "")
    if outcome is PowerOutcome.OFF:
        assert [reading.power for reading in result.readings[-3:]] == [Power.OFF] * 3
    else:
        assert clock.now == pytest.approx(100.0 + POWER_TIMEOUT, abs=1.0)


def test_a_power_off_is_still_verified_when_the_bmc_response_is_lost() -> None:
    clock = Clock()
    bmc = ScriptedBmc(clock, [Power.ON, Power.OFF], OutcomeUnknown("pve02", "the answer was lost"))
    result = switch_and_verify(bmc, Power.OFF, clock=clock, pause=clock.pause)
    assert (result.outcome, result.note) == (PowerOutcome.OFF, "the answer was lost")


def test_a_power_off_that_the_bmc_refuses_raises_without_waiting() -> None:
    clock = Clock()
    with pytest.raises(BmcError):
        switch_and_verify(
            ScriptedBmc(clock, [Power.ON], BmcError("pve02", "refused")), Power.OFF, clock=clock, pause=clock.pause
        )
    assert clock.paused == []


@pytest.mark.parametrize(
    ("readings", "confirmed"),
    [
        ([], False),
        ([(0, Power.OFF)], False),
        ([(0, Power.OFF), (1.9, Power.OFF)], False),
        ([(0, Power.OFF), (2, Power.OFF)], True),
        ([(0, Power.OFF), (2, Power.UNKNOWN), (3, Power.OFF)], False),
        ([(0, Power.OFF), (3, Power.OFF), (4, Power.ON)], False),
    ],
)
def test_power_off_is_confirmed_only_by_consecutive_off_readings_two_seconds_apart(
    readings: list[tuple[float, Power]], confirmed: bool
) -> None:
    assert is_power_confirmed([PowerReading(at, power, "") for at, power in readings], Power.OFF) is confirmed


@pytest.mark.parametrize(("now", "paused"), [(100.0, [2.5]), (101.5, [1.0]), (110.0, []), (90.0, [2.5])])
def test_the_second_power_reading_waits_only_for_the_rest_of_the_minimum_interval(
    now: float, paused: list[float]
) -> None:
    clock = Clock(now)
    wait_between_readings(PowerReading(100.0, Power.OFF, ""), clock=clock, pause=clock.pause)
    assert clock.paused == paused


def test_a_slow_bmc_gets_time_to_confirm_the_power_off() -> None:
    class SlowBmc(ScriptedBmc):
        def status(self) -> PowerReading:
            self.clock.pause(20)
            return super().status()

    clock = Clock()
    bmc = SlowBmc(clock, [Power.ON, Power.OFF])

    assert switch_and_verify(bmc, Power.OFF, clock=clock, pause=clock.pause).outcome is PowerOutcome.OFF  # type: ignore[arg-type]


def test_an_unknown_power_reading_includes_the_hint_of_the_bmc_error() -> None:
    bmc = Mock(status=Mock(side_effect=BmcError("pve02", "timed out", hint="raise timeout_seconds")))

    assert read_power(bmc, Clock()).why == "timed out; raise timeout_seconds"
