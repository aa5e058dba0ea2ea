"""A simulated node with the lab's Redfish BMC service on the loopback interface."""

from __future__ import annotations

import hashlib
import socket
import ssl
import time
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

from lab.bmc import BmcService
from lab.state import BMC_USER
from pvefleet.core.bmc import Bmc
from pvefleet.core.inventory import BmcEntry, Endpoint
from pvefleet.transport.bmc import open_bmc


def fingerprint(certificate: Path) -> str:
    text = certificate.read_text()
    der = ssl.PEM_cert_to_DER_cert(text[text.index("-----BEGIN CERTIFICATE-----") :])
    return hashlib.sha256(der).hexdigest()


class NodeWithBmc:
    """The node pve02, whose power state is controlled by the lab's BMC service."""

    def __init__(self, certificate: Path) -> None:
        self.power = "on"
        self.service = BmcService(self._switch, certificate)
        listener = socket.create_server(("127.0.0.1", 0))
        self.service.serve("pve02", listener)
        endpoint = Endpoint("127.0.0.1", listener.getsockname()[1])
        self.entry = BmcEntry("redfish", endpoint, BMC_USER, fingerprint=fingerprint(certificate))

    def _switch(self, _node: str, action: str) -> str:
        if action != "status":
            self.power = action
        return self.power

    def bmc(self, password: Callable[[], str] | None = None, *, path: str = "", **changes: object) -> Bmc:
        entry = replace(self.entry, **changes)  # type: ignore[arg-type]
        return open_bmc(
            "pve02", entry, password=password or (lambda: self.service.password), clock=time.time, path=path
        )
