"""The nodes' management controllers (BMCs): one Redfish service over TLS for each node, which controls its power.

The services run in the lab's own process, on loopback addresses of the workstation, so they stay available while their
node is powered off.
"""

from __future__ import annotations

import base64
import hashlib
import hmac
import json
import secrets
import socket
import ssl
import subprocess
import threading
from collections.abc import Callable, Sequence
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from typing import Any

from lab import host
from lab.errors import LabError
from lab.pve.tls_server import HANDSHAKE_SECONDS, TlsServer
from lab.spec import BMC_FAULTS
from lab.state import BMC_USER, StateDir, write_secret

_ROOT = "/redfish/v1"
_SYSTEM = f"{_ROOT}/Systems/1"
_RESET = f"{_SYSTEM}/Actions/ComputerSystem.Reset"
_ACTIONS = {"ForceOff": "off", "On": "on"}
_CERTIFICATE = "-----BEGIN CERTIFICATE-----"

PowerControl = Callable[[str, str], str]
"""A function that takes a node name and ``status``, ``on`` or ``off``, and returns the power state."""


class BmcService:
    """The BMCs of all nodes.

    Attributes:
        password: the password of the BMC user ``fleet``.
    """

    def __init__(self, power: PowerControl, certificate: Path) -> None:
        """Prepare the service.

        Args:
            power: reads and switches a node's power.
            certificate: the PEM file with the certificate and its key.
        """
        self.password = secrets.token_urlsafe(12)
        self._power = power
        self._context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self._context.load_cert_chain(certificate)
        self._faults: dict[str, str] = {}
        self._servers: list[TlsServer] = []
        self._ended = threading.Event()

    def serve(self, node: str, listener: socket.socket) -> None:
        """Start serving a node's BMC on a socket that is already listening."""
        self._faults[node] = "ok"
        server = TlsServer(listener, lambda: self._context, self._handler(node))
        self._servers.append(server)
        threading.Thread(target=server.serve_forever, name=f"bmc-{node}", daemon=True).start()

    def stop(self) -> None:
        """Stop all servers and release the requests that hang."""
        self._ended.set()
        for server in self._servers:
            server.shutdown()
            server.server_close()

    def fault(self, node: str) -> str:
        """Return the current fault of a node's BMC, one of ``BMC_FAULTS``."""
        return self._faults[node]

    def set_fault(self, node: str, fault: str) -> None:
        """Inject a fault into a node's BMC, or clear the fault with ``ok``.

        Raises:
            LabError: the fault is unknown.
        """
        if fault not in BMC_FAULTS:
            raise LabError(f"unknown BMC fault {fault!r}; choose from {', '.join(BMC_FAULTS)}")
        self._faults[node] = fault

    def _handler(self, node: str) -> type[BaseHTTPRequestHandler]:
        service = self

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"
            timeout = HANDSHAKE_SECONDS

            def do_GET(self) -> None:
                self._reply(*service.answer(node, "GET", self.path, self.headers.get("Authorization", ""), b""))

            def do_POST(self) -> None:
                body = self.rfile.read(min(int(self.headers.get("Content-Length") or 0), 1 << 16))
                self._reply(*service.answer(node, "POST", self.path, self.headers.get("Authorization", ""), body))

            def _reply(self, status: int, document: dict[str, Any]) -> None:
                content = json.dumps(document).encode() if document else b""
                self.send_response(status)
                self.send_header("Content-Type", "application/json")
                self.send_header("OData-Version", "4.0")
                self.send_header("Content-Length", str(len(content)))
                if status == 401:
                    self.send_header("WWW-Authenticate", 'Basic realm="bmc"')
                self.end_headers()
                self.wfile.write(content)

            def log_message(self, *_args: Any) -> None:
                """Suppress request logging, which would add a line to the lab's log for every request."""

        return Handler

    def answer(self, node: str, method: str, path: str, authorization: str, body: bytes) -> tuple[int, dict[str, Any]]:
        """Return the HTTP status and the JSON document with which a node's BMC responds to a request."""
        fault = self._faults[node]
        if fault == "hang":
            self._ended.wait()
        path = path.rstrip("/")
        if path == _ROOT and method == "GET":
            return 200, _root()
        expected = f"Basic {base64.b64encode(f'{BMC_USER}:{self.password}'.encode()).decode()}"
        if fault == "deny" or not hmac.compare_digest(authorization.encode(), expected.encode()):
            return 401, _error("Base.1.8.NoValidSession", "There is no valid session established.")
        if method == "GET" and path == f"{_ROOT}/Systems":
            members = [{"@odata.id": _SYSTEM}]
            return 200, {"@odata.id": f"{_ROOT}/Systems", "Members@odata.count": 1, "Members": members}
        if method == "GET" and path == _SYSTEM:
            return 200, _system(node, "off" if fault == "lie" else self._power(node, "status"))
        if method == "POST" and path == _RESET:
            return self._reset(node, body, obeys=fault != "lie")
        return 404, _error("Base.1.8.ResourceMissingAtURI", f"The resource at the URI {path} was not found.")

    def _reset(self, node: str, body: bytes, *, obeys: bool) -> tuple[int, dict[str, Any]]:
        try:
            reset_type = json.loads(body)["ResetType"]
        except (ValueError, KeyError, TypeError):
            return 400, _error("Base.1.8.ActionParameterMissing", "The parameter ResetType is missing.")
        if reset_type not in _ACTIONS:
            return 400, _error(
                "Base.1.8.ActionParameterValueNotInList", f"The value {reset_type!r} is not in the list."
            )
        if obeys:
            self._power(node, _ACTIONS[reset_type])
        return 204, {}


def _root() -> dict[str, Any]:
    systems = {"@odata.id": f"{_ROOT}/Systems"}
    return {"@odata.id": f"{_ROOT}/", "Name": "Root Service", "RedfishVersion": "1.6.0", "Systems": systems}


def _system(node: str, power: str) -> dict[str, Any]:
    return {
        "@odata.id": _SYSTEM,
        "@odata.type": "#ComputerSystem.v1_13_0.ComputerSystem",
        "Id": "1",
        "Name": "System",
        "HostName": node,
        "Manufacturer": "pvelab",
        "Model": "Bubble",
        "SerialNumber": f"LAB-{node}",
        "PowerState": power.capitalize(),
        "Actions": {
            "#ComputerSystem.Reset": {"target": _RESET, "ResetType@Redfish.AllowableValues": list(_ACTIONS)},
        },
    }


def _error(code: str, message: str) -> dict[str, Any]:
    return {"error": {"code": code, "message": message}}


def make_certificate(root: Path, addresses: Sequence[str]) -> str:
    """Generate a key and a self-signed certificate with a node's openssl, and return both as PEM.

    Args:
        root: the node's root directory.
        addresses: the IP addresses for which the certificate is valid.

    Raises:
        LabError: openssl failed.
    """
    key, certificate = root / "root" / "bmc.key", root / "root" / "bmc.crt"
    key_options = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes", "-days", "3650"]
    names = ",".join(f"IP:{address}" for address in addresses)
    key_usage = "keyUsage=critical,digitalSignature,keyCertSign"
    fields = ["-subj", "/CN=lab BMC", "-addext", f"subjectAltName={names}", "-addext", key_usage]
    argv = ["openssl", "req", "-x509", *key_options, *fields, "-keyout", "/root/bmc.key", "-out", "/root/bmc.crt"]
    result = subprocess.run(
        [host.tool("chroot", "coreutils"), str(root), *argv],
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=30,
        env={"PATH": host.SEARCH_PATH},
        check=False,
    )
    if result.returncode != 0:
        raise LabError(f"openssl failed: {result.stderr.strip()}")
    text = key.read_text() + certificate.read_text()
    key.unlink()
    certificate.unlink()
    return text


def install(root: Path, addresses: Sequence[str], power: PowerControl, state_dir: StateDir) -> BmcService:
    """Create the BMC service of a lab, and write the certificate and password that the inventory needs.

    Args:
        root: the root directory of any node, whose openssl is used.
        addresses: the IP addresses of the BMCs.
        power: reads and switches a node's power.
        state_dir: the directory to which the certificate and the password are written.
    """
    text = make_certificate(root, addresses)
    pem = Path("bmc.pem")
    pem.write_text(text)
    service = BmcService(power, pem)
    pem.unlink()
    state_dir.bmc_certificate.write_text(text[text.index(_CERTIFICATE) :])
    write_secret(state_dir.bmc_password, f"{service.password}\n")
    return service


def fingerprint(state_dir: StateDir) -> str:
    """Return the SHA-256 fingerprint of the BMCs' certificate, in hexadecimal."""
    return hashlib.sha256(ssl.PEM_cert_to_DER_cert(state_dir.bmc_certificate.read_text())).hexdigest()
