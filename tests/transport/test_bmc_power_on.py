"""Tests for powering a server on through Redfish, with a reset type that the BMC supports."""

from __future__ import annotations

import time
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

import pytest

from pvefleet.core.bmc import Bmc, BmcError, Power
from pvefleet.transport.bmc import open_bmc
from pvefleet.transport.bmc_redfish import RedfishBmc
from tests.support.scenarios.fleet_bmc import NodeWithBmc
from tests.support.tls import write_self_signed

pytestmark = pytest.mark.clocked


@pytest.fixture
def machine(tmp_path: Path) -> Iterator[NodeWithBmc]:
    server = NodeWithBmc(write_self_signed(tmp_path / "bmc.pem"))
    server.power = "off"
    yield server
    server.service.stop()


def open_machine_bmc(machine: NodeWithBmc) -> Bmc:
    return open_bmc("pve02", machine.entry, password=lambda: machine.service.password, clock=time.time, path="")


def test_redfish_power_on_switches_the_server_on(machine: NodeWithBmc) -> None:
    bmc = open_machine_bmc(machine)
    assert bmc.status().power is Power.OFF

    bmc.on()

    assert (machine.power, bmc.status().power) == ("on", Power.ON)


class RecordingBmc(RedfishBmc):
    """A BMC that advertises the reset action in ``reset`` and records the reset request that it receives."""

    reset: Any = None
    asked = ""

    def _request_json(self, path: str, body: Mapping[str, str] | None = None) -> Mapping[str, Any]:
        if body:
            self.asked = f"{path} {body['ResetType']}"
        members = [{"@odata.id": "/redfish/v1/Systems/1"}]
        systems = {"@odata.id": "/redfish/v1/Systems"}
        return {"Systems": systems, "Members": members, "Actions": {"#ComputerSystem.Reset": self.reset}}


@pytest.mark.parametrize(
    ("supported", "reset_type"),
    [(None, "On"), (["ForceOff", "On", "ForceOn"], "On"), (["ForceOn", "ForceOff"], "ForceOn")],
)
def test_redfish_power_on_uses_a_reset_type_that_the_bmc_supports(
    machine: NodeWithBmc, supported: list[str] | None, reset_type: str
) -> None:
    bmc = RecordingBmc("pve02", machine.entry, str, time.time)
    bmc.reset = {"target": "/reset", "ResetType@Redfish.AllowableValues": supported}
    bmc.on()
    assert bmc.asked == f"/reset {reset_type}"


@pytest.mark.parametrize(
    ("reset", "message"),
    [
        (
            {"target": "/reset", "ResetType@Redfish.AllowableValues": ["ForceOff"]},
            "does not support powering on; supported reset types: Forc",
        ),
        ({}, "does not provide the Redfish action"),
        (None, "does not provide the Redfish action"),
    ],
)
def test_redfish_power_on_fails_without_a_post_if_the_bmc_does_not_support_it(
    machine: NodeWithBmc, reset: Any, message: str
) -> None:
    bmc = RecordingBmc("pve02", machine.entry, str, time.time)
    bmc.reset = reset
    with pytest.raises(BmcError, match=message):
        bmc.on()
    assert bmc.asked == ""
