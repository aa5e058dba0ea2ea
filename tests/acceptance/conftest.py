"""Fixtures of the acceptance suite, which runs against real nodes.

Run ``pytest tests/acceptance --hosts=fabric://@prod``, or use any other testinfra backend. Without ``--hosts`` no test
is collected, because testinfra would check the local machine.
"""

from __future__ import annotations

import time
from pathlib import Path

import pytest
import testinfra
from testinfra.host import Host

from parsers import corosync_conf
from parsers.corosync_conf import CorosyncConf
from pvefleet.features.status.acceptance_backend import register

register()


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Collect the conformance suite only if its directory was named, and the other tests only with ``--hosts``."""
    if "conformance" in collection_path.parts[-2:]:
        return None if config.getoption("change_cluster", None) is not None else True
    return None if config.getoption("hosts", None) else True


@pytest.fixture(scope="session")
def all_hosts(request: pytest.FixtureRequest) -> tuple[Host, ...]:
    """Return all nodes that ``--hosts`` names."""
    return tuple(testinfra.get_hosts(request.config.getoption("hosts").split(",")))


@pytest.fixture(scope="session")
def addresses(all_hosts: tuple[Host, ...]) -> dict[str, str]:
    """Map the host name of each node to the address that this name resolves to on that node."""
    names = [host.check_output("uname -n") for host in all_hosts]
    return {
        name: host.check_output("getent ahosts %s", name).split()[0]
        for name, host in zip(names, all_hosts, strict=True)
    }


@pytest.fixture
def other_nodes(host: Host, addresses: dict[str, str]) -> dict[str, str]:
    """Map the host names of all nodes except the node under test to their addresses."""
    own_name = host.check_output("uname -n")
    return {name: address for name, address in addresses.items() if name != own_name}


@pytest.fixture(scope="session")
def clock_offsets(all_hosts: tuple[Host, ...]) -> dict[str, tuple[float, float]]:
    """Map each host name to the offset of the node's clock from the local clock and its uncertainty, in seconds.

    The tests only compare offsets with each other, so the local clock does not have to be correct.
    """
    offsets = {}
    for host in all_hosts:
        name, before = host.check_output("uname -n"), time.time()
        clock, after = float(host.check_output("date +%s.%N")), time.time()
        offsets[name] = clock - (before + after) / 2, (after - before) / 2
    return offsets


@pytest.fixture(scope="session")
def members(all_hosts: tuple[Host, ...]) -> dict[str, Host]:
    """Return the nodes that are cluster members, by host name."""
    return {host.check_output("uname -n"): host for host in all_hosts if host.file("/etc/pve/corosync.conf").exists}


@pytest.fixture
def member(newcomer: Host, members: dict[str, Host]) -> Host:
    """Return a member of the cluster that the node under test will join. Skip the test if there is no member."""
    if not members:
        pytest.skip(f"no cluster member was given to compare {newcomer.backend.hostname} with")
    return next(iter(members.values()))


@pytest.fixture(scope="session")
def conf(members: dict[str, Host]) -> CorosyncConf | None:
    """Return the parsed corosync.conf of the cluster, or None if no node is a member."""
    texts = (host.check_output("cat /etc/pve/corosync.conf") for host in members.values())
    return next((corosync_conf.read(f"{text}\n") for text in texts), None)


@pytest.fixture
def peer_addresses(other_nodes: dict[str, str], conf: CorosyncConf | None) -> set[tuple[str, str]]:
    """Return (name, address) pairs of the other nodes: the host name's address and each corosync link address."""
    links = {(node.name or "", address) for node in conf.nodes for _, address in node.addresses} if conf else set()
    return {*other_nodes.items(), *((name, address) for name, address in links if name in other_nodes)}


@pytest.fixture
def joining_node(newcomer: Host, all_hosts: tuple[Host, ...], members: dict[str, Host]) -> Host:
    """Return the node under test if it will join a cluster.

    If there is no cluster yet, the first node in ``--hosts`` creates it, and the test is skipped for that node.
    """
    first = all_hosts[0].check_output("uname -n")
    if not members and newcomer.check_output("uname -n") == first:
        pytest.skip("the node creates the cluster and keeps its guests")
    return newcomer


@pytest.fixture
def newcomer(host: Host) -> Host:
    """Return the node under test. Skip the test for a cluster member, which may have an authkey and guests."""
    if host.file("/etc/pve/corosync.conf").exists:
        pytest.skip("the node is already a cluster member")
    return host
