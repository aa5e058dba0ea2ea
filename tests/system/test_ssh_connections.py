"""Tests for SSH connections to lab nodes, with a real sshd and injected faults, and for the resulting errors."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path

import paramiko
import pytest

from lab.client import Lab
from lab.launch import free_block
from pvefleet.core.errors import NodeError, OutcomeUnknown, TimedOut, Unreachable, UnreachableReason
from pvefleet.core.node import Node
from pvefleet.transport.fanout import fan_out
from pvefleet.transport.inventory import load_inventory
from pvefleet.transport.ssh import hostkeys, known_hosts
from pvefleet.transport.ssh.connect import ssh_nodes
from pvefleet.transport.ssh.node import SshNode
from tests.support.labs import shared_lab

pytestmark = pytest.mark.lab

Reason = UnreachableReason
CONNECT_SECONDS = 4.0
SLACK = 2.0


@pytest.fixture(scope="module")
def module_lab(tmp_path_factory: pytest.TempPathFactory) -> Lab:
    """Return the lab that only the tests of this module use."""

    def start() -> Lab:
        return Lab.up(tmp_path_factory.mktemp("lab"), guests=0, block=free_block(107), tied=True)

    return shared_lab("nodes", start)


@pytest.fixture
def lab(module_lab: Lab) -> Iterator[Lab]:
    """Yield the healthy lab, and repair all injected faults after the test."""
    yield module_lab
    module_lab.restore()


@pytest.fixture
def nodes(lab: Lab) -> Iterator[tuple[SshNode, ...]]:
    """Yield the nodes of the lab, which are not connected yet."""
    inventory = load_inventory(lab.hosts_toml)
    lab_nodes = ssh_nodes(inventory.nodes, inventory, passphrase=lambda _path: None)
    yield lab_nodes
    for node in lab_nodes:
        node.close()


def run_expecting_error(kind: type[NodeError], node: Node, *argv: str, timeout: float = 5) -> tuple[NodeError, float]:
    start = time.monotonic()
    with pytest.raises(kind) as caught:
        node.run(argv or ("true",), timeout=timeout)
    return caught.value, time.monotonic() - start


def test_fan_out_to_lab_nodes_returns_the_host_name_of_each_node(nodes: tuple[SshNode, ...]) -> None:
    outcomes = fan_out(nodes, lambda node: node.run(("uname", "-n"), timeout=5).text.strip(), limit=8, seconds=10)
    assert [outcome.value for outcome in outcomes] == [node.name for node in nodes]


def test_host_keys_of_the_lab_nodes_match_the_pinned_keys(lab: Lab) -> None:
    for entry in load_inventory(lab.hosts_toml).nodes:
        shown = hostkeys.fetch_host_key(entry)
        assert shown.base64 in {key.base64 for key in known_hosts.pinned_keys(lab.known_hosts, entry.name)}


def test_binary_stdin_and_stdout_pass_through_a_real_sshd_unchanged(nodes: tuple[SshNode, ...]) -> None:
    data = bytes(range(256)) * 40_000
    assert nodes[0].run(("cat",), timeout=30, stdin=data).stdout == data


def test_alternative_address_is_used_when_the_first_link_of_a_node_is_down(
    lab: Lab, nodes: tuple[SshNode, ...]
) -> None:
    lab.cut("pve01", link=0, outside=True)
    assert nodes[0].run(("true",), timeout=5).exit == 0
    assert nodes[0].via == str(nodes[0].entry.alternatives[0])


def test_node_that_the_workstation_cannot_reach_is_reached_through_a_peer(lab: Lab, nodes: tuple[SshNode, ...]) -> None:
    lab.cut("pve01", outside=True)
    outcomes = fan_out(nodes, lambda node: node.run(("uname", "-n"), timeout=5).text.strip(), limit=8, seconds=20)
    assert [outcome.value for outcome in outcomes] == ["pve01", "pve02", "pve03"]
    assert outcomes[0].via.endswith((" via pve02", " via pve03"))
    assert outcomes[0].seconds < CONNECT_SECONDS


def test_frozen_node_fails_within_the_connect_timeout_without_delaying_the_others(
    lab: Lab, nodes: tuple[SshNode, ...]
) -> None:
    lab.freeze("pve03")
    outcomes = fan_out(nodes, lambda node: node.run(("true",), timeout=5).exit, limit=8, seconds=30)
    assert [outcome.value for outcome in outcomes] == [0, 0, None]
    error = outcomes[2].error
    assert isinstance(error, Unreachable)
    assert error.reason in (Reason.NO_BANNER, Reason.TIMEOUT)
    assert any(" via " in place for place in error.tried)
    assert outcomes[2].seconds < CONNECT_SECONDS + SLACK
    assert max(outcome.seconds for outcome in outcomes[:2]) < CONNECT_SECONDS


def test_powered_off_node_is_reported_unreachable_within_the_connect_timeout(
    lab: Lab, nodes: tuple[SshNode, ...]
) -> None:
    lab.kill("pve02")
    error, elapsed = run_expecting_error(Unreachable, nodes[1])
    assert isinstance(error, Unreachable)
    assert error.reason in (Reason.TIMEOUT, Reason.CLOSED, Reason.NO_BANNER, Reason.REFUSED, Reason.NO_ROUTE)
    assert elapsed < CONNECT_SECONDS + SLACK


def test_command_outcome_is_unknown_if_the_node_loses_power_while_it_runs(lab: Lab, nodes: tuple[SshNode, ...]) -> None:
    nodes[1].run(("true",), timeout=5)
    killer = threading.Timer(0.5, lab.kill, args=("pve02",))
    killer.start()
    error, elapsed = run_expecting_error(OutcomeUnknown, nodes[1], "sleep", "30", timeout=2)
    killer.join()
    assert "the outcome is unknown" in error.message
    assert elapsed < 10


def test_stopped_pmxcfs_rejects_new_logins_while_open_connections_keep_working(
    lab: Lab, nodes: tuple[SshNode, ...], make_node: Callable[[str], SshNode]
) -> None:
    nodes[0].run(("systemctl", "stop", "pve-cluster"), timeout=30)
    error, _ = run_expecting_error(Unreachable, make_node("pve01"))
    assert isinstance(error, Unreachable)
    assert error.reason is Reason.AUTH_REJECTED
    assert "fab -H pve01 node.prepare" in error.hint
    assert nodes[0].run(("systemctl", "start", "pve-cluster"), timeout=30).exit == 0


def test_hung_pmxcfs_is_named_in_the_login_error_while_open_connections_keep_working(
    lab: Lab, nodes: tuple[SshNode, ...], make_node: Callable[[str], SshNode]
) -> None:
    nodes[0].run(("true",), timeout=5)
    lab.hang("pve01")
    error, elapsed = run_expecting_error(Unreachable, make_node("pve01"))
    assert isinstance(error, Unreachable)
    assert error.reason is Reason.AUTH_TIMEOUT
    assert "is overloaded, or pmxcfs (/etc/pve), which holds authorized_keys, hangs" in error.hint
    assert elapsed < CONNECT_SECONDS + SLACK
    error, elapsed = run_expecting_error(TimedOut, nodes[0], "cat", "/etc/pve/.members", timeout=1)
    assert elapsed < 6
    assert nodes[0].run(("uname", "-n"), timeout=5).text == "pve01\n"


@pytest.fixture
def make_node(lab: Lab) -> Iterator[Callable[[str], SshNode]]:
    """Yield a function that returns a new node with its own connection and without peers."""
    inventory = load_inventory(lab.hosts_toml)
    created: list[SshNode] = []

    def make(name: str) -> SshNode:
        entry = next(entry for entry in inventory.nodes if entry.name == name)
        created.extend(ssh_nodes((entry,), inventory, passphrase=lambda _path: None))
        return created[-1]

    yield make
    for node in created:
        node.close()


def test_login_to_a_lab_node_with_an_unauthorized_key_is_rejected(lab: Lab, tmp_path: Path) -> None:
    unauthorized_key = tmp_path / "id"
    paramiko.ECDSAKey.generate().write_private_key_file(str(unauthorized_key))
    inventory = load_inventory(lab.hosts_toml)
    entry = replace(inventory.nodes[0], identity=unauthorized_key)
    (node,) = ssh_nodes((entry,), inventory, passphrase=lambda _path: None)
    error, _ = run_expecting_error(Unreachable, node)
    assert isinstance(error, Unreachable)
    assert error.reason is Reason.AUTH_REJECTED
