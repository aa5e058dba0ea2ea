"""A BMC switches a machine on for real, by the word that it offers, or says that it cannot."""

from __future__ import annotations

import time
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

import pytest

from pvefleet.core.bmc import Bmc, BmcError, Power
from pvefleet.fleet.bmc import open_bmc
from pvefleet.fleet.bmc_redfish import RedfishBmc
from tests.support.scenarios.fleet_bmc import Machine
from tests.support.tls import write_self_signed

pytestmark = pytest.mark.clocked


@pytest.fixture
def machine(tmp_path: Path) -> Iterator[Machine]:
    one = Machine(write_self_signed(tmp_path / "bmc.pem"))
    one.power = "off"
    yield one
    one.service.stop()


def switch(machine: Machine) -> Bmc:
    return open_bmc("pve02", machine.entry, password=lambda: machine.service.password, clock=time.time, path="")


def test_it_switches_a_machine_on(machine: Machine) -> None:
    bmc = switch(machine)
    assert bmc.status().power is Power.OFF

    bmc.on()

    assert (machine.power, bmc.status().power) == ("on", Power.ON)


class Offering(RedfishBmc):
    """A controller that offers what it is told to, and notes what it is asked for."""

    reset: Any = None
    asked = ""

    def _request_json(self, method: str, path: str, body: Mapping[str, str] | None = None) -> Mapping[str, Any]:
        if method == "POST":
            self.asked = f"{path} {(body or {})['ResetType']}"
        members = [{"@odata.id": "/redfish/v1/Systems/1"}]
        systems = {"@odata.id": "/redfish/v1/Systems"}
        return {"Systems": systems, "Members": members, "Actions": {"#ComputerSystem.Reset": self.reset}}


@pytest.mark.parametrize(
    ("offers", "asked"), [(None, "On"), (["ForceOff", "On", "ForceOn"], "On"), (["ForceOn", "ForceOff"], "ForceOn")]
)
def test_it_is_ordered_by_the_word_that_is_offered(machine: Machine, offers: list[str] | None, asked: str) -> None:
    bmc = Offering("pve02", machine.entry, str, time.time)
    bmc.reset = {"target": "/reset", "ResetType@Redfish.AllowableValues": offers}
    bmc.on()
    assert bmc.asked == f"/reset {asked}"


@pytest.mark.parametrize(
    ("reset", "why"),
    [
        (
            {"target": "/reset", "ResetType@Redfish.AllowableValues": ["ForceOff"]},
            "does not support powering on; supported reset types: Forc",
        ),
        ({}, "does not provide the Redfish action"),
        (None, "does not provide the Redfish action"),
    ],
)
def test_one_that_cannot_says_so_and_is_asked_for_nothing(machine: Machine, reset: Any, why: str) -> None:
    bmc = Offering("pve02", machine.entry, str, time.time)
    bmc.reset = reset
    with pytest.raises(BmcError, match=why):
        bmc.on()
    assert bmc.asked == ""
