"""Tests for reading and switching off the power through a BMC, with Redfish and with ipmitool.

No request may reach a BMC whose certificate is not trusted, and no password may appear in an error.
"""

from __future__ import annotations

import json
import socket
import ssl
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.core.bmc import BmcError, BmcMachine, BmcUnreachable, Power
from pvefleet.core.errors import OutcomeUnknown
from pvefleet.core.inventory import BmcEntry, Endpoint
from pvefleet.transport.bmc_redfish import RedfishBmc
from tests.support.scenarios.fleet_bmc import NodeWithBmc, fingerprint
from tests.support.tls import write_self_signed

pytestmark = pytest.mark.clocked

FAKE_IPMITOOL = Path(__file__).resolve().parents[1] / "support/fake_ipmitool.py"


@pytest.fixture(scope="session")
def certificate(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A self-signed certificate for 127.0.0.1, with its key."""
    return write_self_signed(tmp_path_factory.mktemp("bmc") / "bmc.pem")


@pytest.fixture(scope="module")
def shared_machine(certificate: Path) -> Iterator[NodeWithBmc]:
    machine = NodeWithBmc(certificate)
    yield machine
    machine.service.stop()


@pytest.fixture
def machine(shared_machine: NodeWithBmc) -> NodeWithBmc:
    """Return a simulated server that is powered on and has a healthy BMC."""
    shared_machine.power = "on"
    shared_machine.service.set_fault("pve02", "ok")
    return shared_machine


class TestRedfish:
    def test_redfish_status_reports_the_power_state_and_the_identity_of_the_server(self, machine: NodeWithBmc) -> None:
        reading = machine.bmc().status()
        assert reading.power is Power.ON
        assert reading.machine == BmcMachine("pve02", "pvelab Bubble", "LAB-pve02", "")

    def test_redfish_power_off_switches_the_server_off(self, machine: NodeWithBmc) -> None:
        bmc = machine.bmc()
        bmc.off()
        assert (machine.power, bmc.status().power) == ("off", Power.OFF)

    def test_redfish_system_id_is_optional_if_the_bmc_manages_one_system(self, machine: NodeWithBmc) -> None:
        assert machine.bmc(system="").status().power is Power.ON
        assert machine.bmc(system="1").status().power is Power.ON

    def test_unknown_redfish_system_id_is_an_error_that_lists_the_available_ids(self, machine: NodeWithBmc) -> None:
        with pytest.raises(BmcError, match=r"has no system 9 \(available: 1\)"):
            machine.bmc(system="9").status()

    def test_redfish_trusts_a_self_signed_certificate_given_as_cafile(
        self, machine: NodeWithBmc, certificate: Path
    ) -> None:
        assert machine.bmc(fingerprint="", cafile=certificate).status().power is Power.ON

    def test_redfish_trusts_a_cafile_without_the_extensions_that_python_3_13_requires(
        self, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        plain, create = tmp_path / "plain.pem", ssl.create_default_context
        request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout - -subj"
        (ca := tmp_path / "ca.pem").write_bytes(subprocess.check_output([*request.split(), "/CN=CA"]))
        extensions = ["-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=CA:FALSE"]
        plain.write_bytes(subprocess.check_output([*request.split(), "/CN=BMC", "-CA", str(ca), *extensions]))

        def create_strict(*, cafile: Path | None = None, cadata: str | None = None) -> ssl.SSLContext:
            context = create(cafile=cafile, cadata=cadata)
            context.verify_flags |= ssl.VERIFY_X509_STRICT
            return context

        monkeypatch.setattr(ssl, "create_default_context", create_strict)
        machine = NodeWithBmc(plain)
        try:
            assert machine.bmc(fingerprint="", cafile=ca).status().power is machine.bmc().status().power
        finally:
            machine.service.stop()

    @pytest.mark.parametrize("changes", [{"fingerprint": "00" * 32}, {"fingerprint": ""}])
    def test_no_redfish_request_is_sent_to_a_bmc_with_an_untrusted_certificate(
        self, machine: NodeWithBmc, changes: dict[str, object]
    ) -> None:
        # The BMC hangs on every request, so a request that was sent would cause a different error.
        machine.service.set_fault("pve02", "hang")
        with pytest.raises(BmcError, match="failed TLS certificate verification") as caught:
            machine.bmc(**changes).status()  # type: ignore[arg-type]
        assert "fingerprint or cafile" in caught.value.hint

    def test_rejected_redfish_login_is_reported_without_the_password(self, machine: NodeWithBmc) -> None:
        with pytest.raises(BmcError, match="rejected the login") as caught:
            machine.bmc(lambda: "hunter2").status()
        assert "hunter2" not in caught.value.message + caught.value.hint
        assert not isinstance(caught.value, BmcUnreachable)

    def test_bmc_password_is_fetched_on_first_use_and_only_once(self, machine: NodeWithBmc) -> None:
        calls: list[int] = []

        def password() -> str:
            calls.append(1)
            return machine.service.password

        bmc = machine.bmc(password)
        assert calls == []
        bmc.status()
        bmc.off()
        assert calls == [1]

    def test_faulty_simulated_bmc_reports_off_while_the_server_keeps_running(self, machine: NodeWithBmc) -> None:
        machine.service.set_fault("pve02", "lie")
        bmc = machine.bmc()
        bmc.off()
        assert (machine.power, bmc.status().power) == ("on", Power.OFF)

    def test_refused_connection_to_a_redfish_bmc_is_a_bmc_error(self, machine: NodeWithBmc) -> None:
        with socket.create_server(("127.0.0.1", 0)) as closed:
            endpoint = Endpoint(*closed.getsockname())
        with pytest.raises(BmcUnreachable, match="did not respond: Connection refused"):
            machine.bmc(endpoint=endpoint).status()

    def test_missing_redfish_ca_file_is_an_error_that_names_the_path(
        self, machine: NodeWithBmc, tmp_path: Path
    ) -> None:
        with pytest.raises(BmcError, match=r"cannot load CA file .*nowhere"):
            machine.bmc(fingerprint="", cafile=tmp_path / "nowhere").status()


class ScriptedBmc:
    """A TLS server that answers each request with the next of the given responses, and a Redfish client for it.

    If *drip* is set, the server sends one byte at a time and pauses for that many seconds after each byte.
    """

    def __init__(self, certificate: Path, answers: list[bytes], *, drip: float = 0.0) -> None:
        self.asked: list[str] = []
        self._listener = socket.create_server(("127.0.0.1", 0))
        self._context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self._context.load_cert_chain(certificate)
        self._ended = threading.Event()
        self._drip = drip
        self._thread = threading.Thread(target=self._serve, args=(answers,), daemon=True)
        self._thread.start()
        endpoint = Endpoint("127.0.0.1", self._listener.getsockname()[1])
        entry = BmcEntry("redfish", endpoint, "u", fingerprint=fingerprint(certificate), system="1")
        self.bmc = RedfishBmc("pve02", replace(entry, timeout_seconds=1 if drip else 60), lambda: "p", time.time)

    def _serve(self, answers: list[bytes]) -> None:
        for answer in answers:
            try:
                raw, _ = self._listener.accept()
                with self._context.wrap_socket(raw, server_side=True) as client:
                    self.asked.append(_read_request(client))
                    for index in range(len(answer)) if self._drip else ():
                        client.sendall(answer[index : index + 1])
                        self._ended.wait(self._drip)
                    client.sendall(b"" if self._drip else answer)
            except OSError:
                continue

    def close(self) -> None:
        self._ended.set()
        with suppress(OSError):
            self._listener.shutdown(socket.SHUT_RDWR)
        self._thread.join(5)
        self._listener.close()


def _read_request(client: ssl.SSLSocket) -> str:
    """Read a complete request and return its method, path and body. Closing with unread data would send a reset."""
    with client.makefile("rb") as lines:
        length, request_line = 0, lines.readline().decode().rpartition(" ")[0]
        while (line := lines.readline()) not in (b"\r\n", b""):
            if line.lower().startswith(b"content-length:"):
                length = int(line.partition(b":")[2])
        return f"{request_line} {lines.read(length).decode()}".strip()


def http_response(document: object, status: str = "200 OK", *, location: str = "") -> bytes:
    body = document if isinstance(document, bytes) else json.dumps(document).encode()
    location_header = f"Location: {location}\r\n" if location else ""
    return f"HTTP/1.1 {status}\r\n{location_header}Content-Length: {len(body)}\r\n\r\n".encode() + body


ROOT = {"Systems": {"@odata.id": "/redfish/v1/Systems"}}
MEMBERS = {"Members": [{"@odata.id": "/redfish/v1/Systems/1"}]}
SYSTEM = {"PowerState": "On", "Actions": {"#ComputerSystem.Reset": {"target": "/reset"}}}


class TestUnusualRedfishResponses:
    @pytest.fixture
    def scripted(self, certificate: Path) -> Iterator[Callable[..., ScriptedBmc]]:
        servers: list[ScriptedBmc] = []

        def make(*answers: bytes, drip: float = 0.0, first: Sequence[object] = (ROOT, MEMBERS)) -> ScriptedBmc:
            servers.append(ScriptedBmc(certificate, [*map(http_response, first), *answers], drip=drip))
            return servers[-1]

        yield make
        for server in servers:
            server.close()

    @pytest.mark.parametrize(
        ("state", "power"),
        [
            ("On", Power.ON),
            ("Off", Power.OFF),
            ("PoweringOff", Power.ON),
            ("PoweringOn", Power.ON),
            (None, Power.UNKNOWN),
            ("off", Power.UNKNOWN),
            (["Off"], Power.UNKNOWN),
        ],
    )
    def test_redfish_power_state_counts_as_off_only_if_it_is_exactly_off(
        self, scripted: Callable[..., ScriptedBmc], state: object, power: Power
    ) -> None:
        assert scripted(http_response({"PowerState": state})).bmc.status().power is power

    @pytest.mark.parametrize(
        ("answer", "message"),
        [
            (http_response(b"<html>"), "returned invalid JSON"),
            (http_response([]), "did not return a JSON object"),
            (
                http_response({"error": {"message": "busy"}}, "503 Service Unavailable"),
                "HTTP 503 for /redfish/v1/Systems/1: busy",
            ),
            (
                http_response(
                    {"error": {"message": "See ExtendedInfo", "@Message.ExtendedInfo": [{"Message": "In POST."}]}},
                    "409 Conflict",
                ),
                "HTTP 409 for /redfish/v1/Systems/1: In POST.$",
            ),
            (http_response({"error": {"message": "Account locked"}}, "401 No"), "rejected the login: Account locked"),
            (http_response(b"<html>", "502 Bad Gateway"), "returned HTTP 502"),
            (http_response({}, "302 Found"), "HTTP 302"),
            (http_response({}, "403 Forbidden"), "rejected the login"),
            (b"", "did not respond"),
            (b"SSH-2.0-x\r\n", "did not respond"),
        ],
    )
    def test_invalid_or_failed_redfish_response_raises_a_descriptive_bmc_error(
        self, scripted: Callable[..., ScriptedBmc], answer: bytes, message: str
    ) -> None:
        with pytest.raises(BmcError, match=message):
            scripted(answer).bmc.status()

    def test_redfish_request_times_out_if_the_response_arrives_one_byte_at_a_time(
        self, scripted: Callable[..., ScriptedBmc]
    ) -> None:
        start = time.monotonic()
        with pytest.raises(BmcUnreachable, match="timed out") as caught:
            scripted(http_response(SYSTEM), drip=0.3).bmc.status()
        assert time.monotonic() - start < 3
        assert "timeout_seconds" in caught.value.hint

    def test_redfish_response_is_accepted_up_to_16_megabytes(self, scripted: Callable[..., ScriptedBmc]) -> None:
        assert scripted(http_response(SYSTEM | {"Oem": "x" * 2_000_000})).bmc.status().power is Power.ON
        with pytest.raises(BmcError, match="returned more than 16 MB"):
            scripted(http_response(SYSTEM | {"Oem": "x" * 16_000_000})).bmc.status()

    def test_redfish_power_off_without_a_response_has_an_unknown_outcome(
        self, scripted: Callable[..., ScriptedBmc]
    ) -> None:
        with pytest.raises(OutcomeUnknown, match=r"did not confirm the power command"):
            (server := scripted(http_response(SYSTEM), b"", http_response({}))).bmc.off()
        assert sum(request.startswith("POST") for request in server.asked) == 1

    def test_redfish_power_off_that_the_bmc_rejects_is_a_bmc_error(self, scripted: Callable[..., ScriptedBmc]) -> None:
        with pytest.raises(BmcError, match="HTTP 409"):
            scripted(http_response(SYSTEM), http_response({}, "409 Conflict")).bmc.off()

    @pytest.mark.parametrize(
        "reset", [{}, {"target": "https://elsewhere/"}, {"target": "/r", "ResetType@Redfish.AllowableValues": ["On"]}]
    )
    def test_redfish_power_off_fails_if_the_bmc_has_no_usable_force_off_action(
        self, scripted: Callable[..., ScriptedBmc], reset: dict[str, object]
    ) -> None:
        with pytest.raises(
            BmcError, match=r"does not provide the Redfish action|forced power-off; supported reset types: On"
        ):
            scripted(http_response({"Actions": {"#ComputerSystem.Reset": reset}})).bmc.off()

    def test_redfish_system_id_is_required_if_the_bmc_manages_several_systems(
        self, certificate: Path, scripted: Callable[..., ScriptedBmc]
    ) -> None:
        members = [{"@odata.id": f"/redfish/v1/Systems/{name}"} for name in ("A", "B")]
        server = scripted(first=(ROOT, {"Members": members}))
        server.bmc = RedfishBmc("pve02", replace(server.bmc._entry, system=""), lambda: "p", time.time)
        with pytest.raises(BmcError, match=r"manages 2 systems \(A, B\), but exactly one was expected"):
            server.bmc.status()

    @pytest.mark.parametrize("status", [301, 302, 307, 308])
    def test_redfish_get_request_follows_a_redirect_on_the_same_bmc(
        self, scripted: Callable[..., ScriptedBmc], status: int
    ) -> None:
        """DSP0266 requires clients to follow redirects. Some BMCs redirect every path without a trailing slash."""
        answers = []
        for path, document in (("", ROOT), ("Systems", MEMBERS), ("Systems/1", SYSTEM)):
            answers += [http_response({}, f"{status} Moved", location=f"/redfish/v1/{path}/"), http_response(document)]
        server = scripted(*answers, first=())

        assert server.bmc.status().power is Power.ON
        assert server.asked[2:] == [
            f"GET /redfish/v1/{path}" for path in ("Systems", "Systems/", "Systems/1", "Systems/1/")
        ]

    @pytest.mark.parametrize("status", [307, 308])
    def test_redfish_power_command_is_posted_again_after_a_307_or_308_redirect(
        self, scripted: Callable[..., ScriptedBmc], status: int
    ) -> None:
        server = scripted(
            http_response(SYSTEM),
            http_response({}, f"{status} Moved", location="reset/"),
            http_response(b"", "204 No Content"),
        )
        server.bmc.off()
        assert server.asked[-2:] == [f'POST {path} {{"ResetType": "ForceOff"}}' for path in ("/reset", "/reset/")]

    def test_redfish_power_command_fails_on_a_302_redirect_instead_of_becoming_a_get(
        self, scripted: Callable[..., ScriptedBmc]
    ) -> None:
        with pytest.raises(BmcError, match="HTTP 302"):
            scripted(http_response(SYSTEM), http_response({}, "302 Found", location="/reset/")).bmc.off()

    def test_redfish_redirect_to_another_origin_is_not_followed(self, scripted: Callable[..., ScriptedBmc]) -> None:
        other = scripted(http_response(SYSTEM), first=())
        port = other.bmc._entry.endpoint.port
        for location in (
            f"https://127.0.0.1:{port}/redfish/v1/",
            f"//127.0.0.1:{port}/",
            f"http://127.0.0.1:{port}/",
        ):
            with pytest.raises(BmcError, match="which was not followed"):
                scripted(http_response({}, "308 Moved", location=location), first=()).bmc.status()
        assert other.asked == []

    @pytest.mark.parametrize("location", ["/login?token=hunter2", "http://127.0.0.1/login?token=hunter2"])
    def test_redfish_error_omits_the_query_of_a_redirect(
        self, scripted: Callable[..., ScriptedBmc], location: str
    ) -> None:
        server = scripted(http_response({}, "302 Found", location=location), http_response({}, "404 No"), first=())
        with pytest.raises(BmcError, match=r"/login$"):
            server.bmc.status()

    def test_redfish_redirect_loop_ends_with_a_bmc_error(self, scripted: Callable[..., ScriptedBmc]) -> None:
        with pytest.raises(BmcError, match="sent too many HTTP redirects"):
            scripted(*[http_response({}, "308 Moved", location="/redfish/v1/")] * 6, first=()).bmc.status()


class TestIpmitool:
    @pytest.fixture
    def path(self, tmp_path: Path) -> Path:
        """Return a directory that contains a fake ipmitool."""
        program = tmp_path / "ipmitool"
        program.write_text(f"#!{sys.executable}\n{FAKE_IPMITOOL.read_text()}")
        program.chmod(0o755)
        return tmp_path

    def test_ipmitool_bmc_reads_the_power_state_and_switches_the_server_off(
        self, machine: NodeWithBmc, path: Path
    ) -> None:
        bmc = machine.bmc(type="ipmitool", path=str(path))
        assert bmc.status().power is Power.ON
        bmc.off()
        assert (machine.power, bmc.status().power) == ("off", Power.OFF)

    def test_bmc_password_is_not_on_the_ipmitool_command_line(self, machine: NodeWithBmc, path: Path) -> None:
        machine.bmc(type="ipmitool", path=str(path)).status()
        logged_argv = (path / "argv.log").read_text()
        assert machine.service.password not in logged_argv
        assert json.loads(logged_argv)[:3] == ["-I", "lanplus", "-H"]

    def test_rejected_ipmitool_login_is_a_bmc_error_with_the_message_of_ipmitool(
        self, machine: NodeWithBmc, path: Path
    ) -> None:
        with pytest.raises(BmcError, match="Unable to establish IPMI v2"):
            machine.bmc(lambda: "hunter2", type="ipmitool", path=str(path)).status()

    def test_password_in_the_error_output_of_ipmitool_is_masked(self, machine: NodeWithBmc, path: Path) -> None:
        (path / "ipmitool").write_text('#!/bin/sh\necho "bad password $IPMI_PASSWORD" >&2\nexit 1\n')
        with pytest.raises(BmcError, match=r"bad password \*\*\*") as caught:
            machine.bmc(lambda: "hunter2", type="ipmitool", path=f"{path}:/bin").status()
        assert "hunter2" not in caught.value.message

    def test_unrecognized_ipmitool_output_gives_an_unknown_power_state(self, machine: NodeWithBmc, path: Path) -> None:
        (path / "ipmitool").write_text("#!/bin/sh\necho Chassis Power is unclear\n")
        reading = machine.bmc(type="ipmitool", path=f"{path}:/bin").status()
        assert (reading.power, "unclear" in reading.why) == (Power.UNKNOWN, True)

    def test_missing_ipmitool_is_an_error_with_an_installation_hint(self, machine: NodeWithBmc, tmp_path: Path) -> None:
        with pytest.raises(BmcError, match="ipmitool is not installed") as caught:
            machine.bmc(type="ipmitool", path=str(tmp_path)).status()
        assert "apt install ipmitool" in caught.value.hint
