"""Tests that errors on the workstation are never attributed to a node, and that Linux-only calls are optional."""

from __future__ import annotations

import errno
import os
import socket
from collections.abc import Callable
from typing import Any, NoReturn

import pytest

from pvefleet.core.errors import LocalFailure, NodeError, TimedOut, UnreachableReason
from pvefleet.core.inventory import Endpoint
from pvefleet.core.node import Node
from pvefleet.transport.fanout import fan_out
from pvefleet.transport.local import LocalNode
from pvefleet.transport.local_failure import raise_if_local
from pvefleet.transport.ssh.errors import login_failure
from pvefleet.transport.ssh.failures import LoginStage
from tests.support.ssh_site import Site

pytestmark = pytest.mark.clocked

NO_DESCRIPTORS = OSError(errno.EMFILE, "Too many open files")
LOCAL_ERRORS = [
    (AttributeError("no TCP_KEEPIDLE"), "a bug in pvefleet.*no TCP_KEEPIDLE"),
    (NO_DESCRIPTORS, "on this host: Too many open files"),
    (OSError(errno.ENOSPC, "No space left on device"), "on this host: No space left"),
    (RuntimeError("can't start new thread"), "on this host: out of memory or threads"),
    (MemoryError(), "on this host: out of memory"),
]


def raising(error: BaseException) -> Callable[..., NoReturn]:
    def fail(*_args: Any, **_options: Any) -> NoReturn:
        raise error

    return fail


@pytest.fixture
def without_linux_calls(monkeypatch: pytest.MonkeyPatch) -> None:
    for module, name in ((os, "pidfd_open"), (os, "waitid"), (socket, "TCP_KEEPIDLE"), (socket, "TCP_USER_TIMEOUT")):
        monkeypatch.delattr(module, name, raising=False)


@pytest.mark.usefixtures("without_linux_calls")
@pytest.mark.parametrize("by_system_ssh", [False, True])
def test_ssh_command_works_without_linux_only_system_calls(site: Site, by_system_ssh: bool) -> None:
    site.by_system_ssh = by_system_ssh

    assert site.node(site.server()).run(("echo", "hello"), timeout=10).text == "hello\n"


@pytest.mark.usefixtures("without_linux_calls")
def test_local_command_exits_and_times_out_without_linux_only_system_calls() -> None:
    node = LocalNode("pve01")

    assert node.run(("sh", "-c", "exec >&- 2>&-; sleep 0.05; exit 7"), timeout=30).exit == 7
    with pytest.raises(TimedOut, match="was stopped"):
        node.run(("sh", "-c", "exec sleep 60 >&- 2>&-"), timeout=0.2)


@pytest.mark.parametrize("call", ["route_race.dial", "connection.set_tcp_options"])
@pytest.mark.parametrize(("error", "message"), LOCAL_ERRORS)
def test_local_error_during_login_is_not_reported_as_an_unreachable_node(
    site: Site, monkeypatch: pytest.MonkeyPatch, call: str, error: BaseException, message: str
) -> None:
    monkeypatch.setattr(f"pvefleet.transport.ssh.{call}", raising(error))

    with socket.create_server(("127.0.0.1", 0)) as listener:
        (node,) = site.connect(site.entry("pve01", Endpoint(*listener.getsockname())))
        with pytest.raises(LocalFailure, match=message):
            node.run(("true",), timeout=10)


@pytest.mark.parametrize(("error", "message"), LOCAL_ERRORS)
def test_fan_out_raises_a_local_error_only_after_it_has_run_on_all_nodes(error: BaseException, message: str) -> None:
    visited = []

    def work(node: Node) -> None:
        visited.append(node.name)
        if node.name == "pve01":
            raise error

    with pytest.raises(LocalFailure, match=message):
        fan_out([LocalNode("pve01"), LocalNode("pve02")], work, limit=1, seconds=30)
    assert visited == ["pve01", "pve02"]


def test_fan_out_recognizes_a_local_error_that_is_the_cause_of_a_node_error() -> None:
    def work(node: Node) -> None:
        raise NodeError(node.name, "the connection was lost") from NO_DESCRIPTORS

    with pytest.raises(LocalFailure, match="Too many open files"):
        fan_out([LocalNode("pve01")], work, limit=1, seconds=30)


def test_a_process_that_cannot_start_is_a_local_failure(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("subprocess.Popen", raising(NO_DESCRIPTORS))

    with pytest.raises(LocalFailure, match="cannot start true on this host"):
        LocalNode("pve01").run(("true",), timeout=10)


@pytest.mark.parametrize("error", [ConnectionResetError(), EOFError(), socket.gaierror(errno.ENOMEM, "bad hints")])
def test_network_errors_are_not_classified_as_local_failures(error: BaseException) -> None:
    raise_if_local(error)


def test_host_is_down_error_on_macos_is_classified_as_no_route() -> None:
    failure = login_failure(OSError(errno.EHOSTDOWN, "Host is down"), LoginStage.CONNECTING)

    assert failure.reason is UnreachableReason.NO_ROUTE
