"""Test the lab's emulated Redfish BMC without starting a lab: its paths, authentication and injected faults."""

from __future__ import annotations

import base64
import json
import socket
from collections.abc import Iterator
from pathlib import Path

import pytest

from lab.bmc import BmcService
from lab.errors import LabError
from lab.spec import LabSpec
from lab.state import BMC_USER, hosts_toml_text
from tests.support.tls import write_self_signed

pytestmark = pytest.mark.clocked

SYSTEM = "/redfish/v1/Systems/1"
RESET = f"{SYSTEM}/Actions/ComputerSystem.Reset"


class Bmc:
    """The emulated BMC of one node, called directly instead of over the network."""

    def __init__(self, directory: Path) -> None:
        self.power = "on"
        self.service = BmcService(self._switch, write_self_signed(directory / "bmc.pem"))
        self.service.serve("pve01", socket.create_server(("127.0.0.1", 0)))

    def _switch(self, _node: str, action: str) -> str:
        if action != "status":
            self.power = action
        return self.power

    def ask(self, method: str, path: str, body: object = None, *, password: str = "") -> tuple[int, dict[str, object]]:
        pair = f"{BMC_USER}:{password or self.service.password}".encode()
        login = f"Basic {base64.b64encode(pair).decode()}"
        return self.service.answer("pve01", method, path, login, json.dumps(body).encode())


@pytest.fixture
def bmc(tmp_path: Path) -> Iterator[Bmc]:
    bmc = Bmc(tmp_path)
    yield bmc
    bmc.service.stop()


def test_lab_bmc_requires_authentication_for_every_path_except_the_service_root(bmc: Bmc) -> None:
    assert bmc.service.answer("pve01", "GET", "/redfish/v1/", "", b"")[0] == 200
    for path in ("/redfish/v1/Systems", SYSTEM, RESET):
        assert bmc.ask("GET", path, password="guess")[0] == 401


def test_lab_bmc_lists_its_system_and_switches_the_power_on_a_reset_request(bmc: Bmc) -> None:
    _, systems = bmc.ask("GET", "/redfish/v1/Systems")
    assert systems["Members"] == [{"@odata.id": SYSTEM}]
    _, system = bmc.ask("GET", SYSTEM)
    assert (system["PowerState"], system["HostName"]) == ("On", "pve01")
    assert bmc.ask("POST", RESET, {"ResetType": "ForceOff"}) == (204, {})
    assert (bmc.power, bmc.ask("GET", SYSTEM)[1]["PowerState"]) == ("off", "Off")
    assert bmc.ask("POST", RESET, {"ResetType": "On"}) == (204, {})
    assert bmc.power == "on"


@pytest.mark.parametrize(
    ("method", "path", "body", "status"),
    [
        ("GET", "/redfish/v1/Systems/2", None, 404),
        ("POST", SYSTEM, {}, 404),
        ("POST", RESET, {}, 400),
        ("POST", RESET, ["ForceOff"], 400),
        ("POST", RESET, {"ResetType": "GracefulShutdown"}, 400),
    ],
)
def test_lab_bmc_rejects_unknown_paths_and_invalid_resets_without_switching_power(
    bmc: Bmc, method: str, path: str, body: object, status: int
) -> None:
    assert bmc.ask(method, path, body)[0] == status
    assert bmc.power == "on"


def test_lab_bmc_with_the_lie_fault_reports_off_while_the_node_stays_on(bmc: Bmc) -> None:
    bmc.service.set_fault("pve01", "lie")
    assert bmc.ask("POST", RESET, {"ResetType": "ForceOff"})[0] == 204
    assert (bmc.power, bmc.ask("GET", SYSTEM)[1]["PowerState"]) == ("on", "Off")


def test_lab_bmc_with_the_deny_fault_rejects_valid_credentials_until_cleared(bmc: Bmc) -> None:
    bmc.service.set_fault("pve01", "deny")
    assert bmc.ask("GET", SYSTEM)[0] == 401
    bmc.service.set_fault("pve01", "ok")
    assert bmc.ask("GET", SYSTEM)[0] == 200


def test_lab_bmc_rejects_an_unknown_fault_name_and_lists_the_valid_ones(bmc: Bmc) -> None:
    with pytest.raises(LabError, match="unknown BMC fault 'explode'; choose from ok, hang, deny, lie"):
        bmc.service.set_fault("pve01", "explode")


def test_lab_inventory_lists_bmcs_only_when_a_certificate_fingerprint_is_given() -> None:
    assert "bmc" not in hosts_toml_text(LabSpec())
    assert hosts_toml_text(LabSpec(), "ab" * 32).count(f'fingerprint = "SHA256:{"ab" * 32}"') == 3
