"""A suite for real nodes: ``pytest tests/acceptance --hosts=fabric://@prod``, or any other backend of testinfra.

Without ``--hosts`` nothing of it is collected: it would judge the machine that the tests run on.
"""

from __future__ import annotations

import time
from pathlib import Path

import pytest
import testinfra
from testinfra.host import Host

from parsers import corosync_conf
from parsers.corosync_conf import CorosyncConf
from pvefleet.status.acceptance_backend import register

register()


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Leave the suite out where no host is named."""
    return None if config.getoption("hosts", None) else True


@pytest.fixture(scope="session")
def everybody(request: pytest.FixtureRequest) -> tuple[Host, ...]:
    """All nodes that were named."""
    return tuple(testinfra.get_hosts(request.config.getoption("hosts").split(",")))


@pytest.fixture(scope="session")
def addresses(everybody: tuple[Host, ...]) -> dict[str, str]:
    """The nodes by what they call themselves, each with the address that it gives itself."""
    names = [host.check_output("uname -n") for host in everybody]
    return {
        name: host.check_output("getent ahosts %s", name).split()[0]
        for name, host in zip(names, everybody, strict=True)
    }


@pytest.fixture
def others(host: Host, addresses: dict[str, str]) -> dict[str, str]:
    """Every other node that was named."""
    me = host.check_output("uname -n")
    return {name: address for name, address in addresses.items() if name != me}


@pytest.fixture(scope="session")
def clocks(everybody: tuple[Host, ...]) -> dict[str, tuple[float, float]]:
    """Each node's clock minus that of this machine, and how far that may be off: ours need not be right."""
    found = {}
    for host in everybody:
        name, before = host.check_output("uname -n"), time.time()
        clock, after = float(host.check_output("date +%s.%N")), time.time()
        found[name] = clock - (before + after) / 2, (after - before) / 2
    return found


@pytest.fixture(scope="session")
def members(everybody: tuple[Host, ...]) -> dict[str, Host]:
    """Those of the nodes that are in a cluster, by what they call themselves."""
    return {host.check_output("uname -n"): host for host in everybody if host.file("/etc/pve/corosync.conf").exists}


@pytest.fixture
def member(newcomer: Host, members: dict[str, Host]) -> Host:
    """A member of the cluster that a node is to join."""
    if not members:
        pytest.skip(f"no cluster member was given to compare {newcomer.backend.hostname} with")
    return next(iter(members.values()))


@pytest.fixture(scope="session")
def conf(members: dict[str, Host]) -> CorosyncConf | None:
    """What the cluster's corosync is configured to; None without a member."""
    texts = (host.check_output("cat /etc/pve/corosync.conf") for host in members.values())
    return next((corosync_conf.read(f"{text}\n") for text in texts), None)


@pytest.fixture
def ways(others: dict[str, str], conf: CorosyncConf | None) -> set[tuple[str, str]]:
    """Every other node with each of its addresses: that of its name, and one for each link of a member."""
    links = {(node.name or "", address) for node in conf.nodes for _, address in node.addresses} if conf else set()
    return {*others.items(), *((name, address) for name, address in links if name in others)}


@pytest.fixture
def joiner(newcomer: Host, everybody: tuple[Host, ...], members: dict[str, Host]) -> Host:
    """The node, where it is to join: the first that is named begins a cluster that is not there yet."""
    first = everybody[0].check_output("uname -n")
    if not members and newcomer.check_output("uname -n") == first:
        pytest.skip("the node creates the cluster and keeps its guests")
    return newcomer


@pytest.fixture
def newcomer(host: Host) -> Host:
    """The node, where it is in no cluster yet: members have every right to a key and to guests."""
    if host.file("/etc/pve/corosync.conf").exists:
        pytest.skip("the node is already a cluster member")
    return host
