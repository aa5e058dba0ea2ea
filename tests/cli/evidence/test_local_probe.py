"""Tests probes from the workstation, without sending any packet.

Only a probe that was sent and not answered shows that a node is unresponsive.
"""

from __future__ import annotations

import errno
import socket
import sys
from dataclasses import dataclass
from typing import Any, NoReturn

import pytest

from pvefleet.cli.evidence import local_probe
from pvefleet.core.evidence import ProbeMethod, ProbeSign
from pvefleet.core.inventory import Endpoint
from pvefleet.core.node import CommandResult
from pvefleet.model.evidence.probe_types import ProbeAddress, Suspect

pytestmark = pytest.mark.clocked


@dataclass
class FakePing:
    """Stands in for the ping process. Without an exit status, it runs until it is stopped."""

    status: int | None
    error_text: str = ""

    def wait_until_done(self, _deadline: float) -> bool:
        return self.status is not None

    def stop(self) -> bool:
        self.status = 143
        return True

    def result(self) -> CommandResult:
        assert self.status is not None
        return CommandResult(self.status, b"", self.error_text.encode())

    def abandon(self) -> None:
        pass


class Host:
    """A workstation whose connections fail with *error*, and that may have a *ping*."""

    def __init__(self) -> None:
        self.error: Exception = TimeoutError()
        self.ping: FakePing | None = None
        self.started: list[tuple[str, ...]] = []

    def connect(self, *_args: Any) -> NoReturn:
        raise self.error

    def start(self, argv: tuple[str, ...], *_args: Any) -> FakePing:
        self.started.append(argv)
        if self.ping is None:
            raise FileNotFoundError
        return self.ping

    def probe(self, method: ProbeMethod) -> ProbeSign:
        suspect = Suspect("pve02", "pve02", (ProbeAddress(Endpoint("192.0.2.2", 22)),), ())
        results = local_probe.probe_from_this_host([suspect])["pve02"].results
        return next(result.sign for result in results if result.way is method)


@pytest.fixture
def host(monkeypatch: pytest.MonkeyPatch) -> Host:
    workstation = Host()
    monkeypatch.setattr(socket, "create_connection", workstation.connect)
    monkeypatch.setattr(local_probe, "ChildProcess", workstation.start)
    return workstation


@pytest.mark.parametrize(
    ("error", "sign"),
    [
        (ConnectionRefusedError(), ProbeSign.ALIVE),
        (TimeoutError(), ProbeSign.SILENT),
        (OSError(errno.EHOSTUNREACH, "No route to host"), ProbeSign.SILENT),
        (OSError(errno.EHOSTDOWN, "Host is down"), ProbeSign.SILENT),
        (OSError(errno.ENETUNREACH, "Network is unreachable"), ProbeSign.UNKNOWN),
        (OSError(errno.EMFILE, "Too many open files"), ProbeSign.UNKNOWN),
        (OSError(errno.EPERM, "Operation not permitted"), ProbeSign.UNKNOWN),
        (AttributeError("no such call"), ProbeSign.UNKNOWN),
    ],
)
def test_a_failed_tcp_probe_from_the_workstation_is_classified_by_its_error(
    host: Host, error: Exception, sign: ProbeSign
) -> None:
    host.error = error

    assert host.probe(ProbeMethod.TCP) is sign


@pytest.mark.parametrize(
    ("ping", "sign"),
    [
        (FakePing(0), ProbeSign.ALIVE),
        (FakePing(1), ProbeSign.SILENT),
        (FakePing(2), ProbeSign.SILENT),
        (FakePing(None), ProbeSign.SILENT),
        (FakePing(None, "ping: sendto: Host is down\n"), ProbeSign.SILENT),
        (FakePing(None, "ping: sendto: Permission denied\n"), ProbeSign.UNKNOWN),
        (FakePing(2, "ping: connect: Network is unreachable\n"), ProbeSign.UNKNOWN),
        (FakePing(1, "ping: permission denied (are you root?)\n"), ProbeSign.UNKNOWN),
        (FakePing(64), ProbeSign.UNKNOWN),
        (None, ProbeSign.UNKNOWN),
    ],
)
def test_a_ping_from_the_workstation_is_classified_by_exit_status_and_error_text(
    host: Host, ping: FakePing | None, sign: ProbeSign
) -> None:
    host.ping = ping

    assert host.probe(ProbeMethod.PING) is sign


def test_ping_on_macos_gets_only_portable_options(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "platform", "darwin")
    host.probe(ProbeMethod.PING)

    assert host.started == [("ping", "-n", "-q", "-c", "1", "192.0.2.2")]
