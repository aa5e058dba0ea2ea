"""Tests that the settings for older BMCs in hosts.toml reach ipmitool's command line and the TLS handshake."""

from __future__ import annotations

import json
import ssl
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest

from pvefleet.core.bmc import Bmc, BmcError, BmcUnreachable, Power
from pvefleet.core.errors import InventoryError
from pvefleet.transport.bmc import open_bmc
from tests.support.scenarios.fleet_bmc import fingerprint
from tests.support.scenarios.fleet_inventory import ONE_NODE_TOML, load_hosts_toml
from tests.support.tls import write_self_signed

IPMI, REDFISH = 'type = "ipmitool"\n', 'type = "redfish"\n'
NO_SESSION = "Error: Unable to establish IPMI v2 / RMCP+ session"
NOT_A_DEFAULT = "AES128-CCM"
"""A cipher with RSA key exchange that no build of Python offers by default. Debian's build offers AES128-SHA."""


def open_configured_bmc(directory: Path, settings: str, port: int = 1) -> Bmc:
    table = f'[clusters.prod.nodes.pve01.bmc]\naddress = "127.0.0.1:{port}"\nuser = "fleet"\n{settings}\n'
    (node,) = load_hosts_toml(directory, ONE_NODE_TOML + table).nodes
    assert node.bmc is not None
    return open_bmc("pve01", node.bmc, password=lambda: "hunter2", clock=lambda: 0.0, path=f"{directory}:/bin")


def install_ipmitool(directory: Path, script: str) -> None:
    (directory / "ipmitool").write_text(f"#!/bin/sh\n{script}\n")
    (directory / "ipmitool").chmod(0o755)


@pytest.mark.parametrize(
    ("settings", "reason"),
    [
        (IPMI + 'privilege = "root"', "unknown IPMI privilege level"),
        (IPMI + "cipher_suite = 0", "between 1 and 17"),
        (IPMI + "legacy_ciphers = true", "only valid for a Redfish BMC"),
        (REDFISH + "cipher_suite = 3", "only valid for an IPMI BMC"),
        (REDFISH + "timeout_seconds = 0", "between 1 and 60"),
        (REDFISH + "timeout_seconds = nan", "between 1 and 60"),
    ],
)
def test_invalid_bmc_setting_in_hosts_toml_is_an_inventory_error(tmp_path: Path, settings: str, reason: str) -> None:
    with pytest.raises(InventoryError, match=reason):
        open_configured_bmc(tmp_path, settings)


@pytest.mark.parametrize(
    ("settings", "options"),
    [
        ("", "-E -N 2 -R 2"),
        ('privilege = "Operator"\ncipher_suite = 3\ntimeout_seconds = 30', "-E -L OPERATOR -C 3 -N 5 -R 2"),
    ],
)
def test_every_ipmitool_command_uses_the_configured_privilege_cipher_and_timeout(
    tmp_path: Path, settings: str, options: str
) -> None:
    install_ipmitool(tmp_path, f'echo "$*" >>{tmp_path}/calls')
    bmc = open_configured_bmc(tmp_path, IPMI + settings)

    for request in (bmc.status, bmc.off, bmc.on, bmc.event_log):
        request()

    assert [call.partition(f" {options} ")[2] for call in (tmp_path / "calls").read_text().splitlines()] == [
        *(f"-v chassis power {action}" for action in ("status", "off", "on")),
        "-v sel time get",
        "sel elist last 200",
    ]


@pytest.mark.parametrize(
    ("lines", "setting"),
    [
        (["RAKP 2 HMAC is invalid", NO_SESSION], "user and password"),
        (["RAKP 2 message indicates an error : unauthorized role requested", NO_SESSION], "privilege ="),
        (["Error in open session response message : invalid authentication algorithm", NO_SESSION], "cipher_suite ="),
        (["Error issuing Get Channel Authentication Capabilities request", NO_SESSION], "timeout_seconds"),
        (["Set Chassis Power Control to Down/Off failed: Insufficient privilege level"], "privilege ="),
        ([NO_SESSION], "password, privilege and cipher_suite"),
    ],
)
def test_an_ipmitool_error_quotes_the_reason_and_names_a_setting(
    tmp_path: Path, lines: list[str], setting: str
) -> None:
    notices = ["IANA PEN registry open failed: No such file or directory", "Unable to Get Channel Cipher Suites"]
    output = "\n".join([*notices, *lines, "Close Session command failed"])
    install_ipmitool(tmp_path, f"echo '{output}' >&2; exit 1")

    with pytest.raises(BmcError) as caught:
        open_configured_bmc(tmp_path, IPMI).off()

    assert caught.value.message.endswith(f"): {'; '.join(lines)}")
    assert setting in caught.value.hint
    assert isinstance(caught.value, BmcUnreachable) == (setting == "timeout_seconds")


class _System(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(200)
        self.end_headers()
        link = {"@odata.id": "/1"}
        self.wfile.write(json.dumps({"Systems": link, "Members": [link], "PowerState": "On"}).encode())

    def log_message(self, *_: object) -> None:
        pass


@contextmanager
def legacy_server(certificate: Path, cipher: str) -> Iterator[int]:
    """Serve a Redfish system on loopback with only one cipher, and yield the port."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.maximum_version = ssl.TLSVersion.TLSv1_2
    context.set_ciphers(f"{cipher}:@SECLEVEL=0")
    context.load_cert_chain(certificate)
    with HTTPServer(("127.0.0.1", 0), _System) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield server.server_port
        finally:
            server.shutdown()


@pytest.fixture(scope="module")
def certificate(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return write_self_signed(tmp_path_factory.mktemp("bmc") / "bmc.pem", rsa_bits=2048)


@pytest.mark.clocked
class TestLegacyCiphers:
    def test_failed_tls_handshake_with_a_bmc_suggests_the_legacy_ciphers_setting(
        self, tmp_path: Path, certificate: Path
    ) -> None:
        with (
            legacy_server(certificate, NOT_A_DEFAULT) as port,
            pytest.raises(BmcError, match="TLS handshake") as caught,
        ):
            open_configured_bmc(tmp_path, f'{REDFISH}cafile = "{certificate}"', port).status()

        assert "legacy_ciphers = true" in caught.value.hint

    @pytest.mark.parametrize("cipher", [NOT_A_DEFAULT, "AES128-SHA", "ECDHE-RSA-AES256-SHA"])
    def test_legacy_ciphers_setting_connects_to_a_bmc_that_offers_only_an_old_cipher(
        self, tmp_path: Path, certificate: Path, cipher: str
    ) -> None:
        with legacy_server(certificate, cipher) as port:
            for trust in (f'cafile = "{certificate}"', f'fingerprint = "{fingerprint(certificate)}"'):
                assert (
                    open_configured_bmc(tmp_path, f"{REDFISH}legacy_ciphers = true\n{trust}", port).status().power
                    is Power.ON
                )

    @pytest.mark.parametrize("trust", ["", f'fingerprint = "{"00" * 32}"', 'cafile = "weak.pem"'])
    def test_bmc_certificate_is_still_verified_with_legacy_ciphers_enabled(self, tmp_path: Path, trust: str) -> None:
        weak = write_self_signed(tmp_path / "weak.pem", rsa_bits=1024)

        with legacy_server(weak, "AES128-SHA") as port, pytest.raises(BmcError, match="certificate verification"):
            open_configured_bmc(tmp_path, f"{REDFISH}legacy_ciphers = true\n{trust}", port).status()
