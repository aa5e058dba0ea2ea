"""The command line of the system's ssh: the same way, login, key and host keys as our own connections."""

from __future__ import annotations

import shlex
import shutil
import subprocess
from itertools import pairwise
from pathlib import Path

import pytest

from pvefleet.core.inventory import ClusterEntry, Endpoint, GatewayEntry, Inventory, NodeEntry
from pvefleet.fleet.ssh.openssh import Hop, hops_to, ssh_argv

pytestmark = pytest.mark.clocked

KEY = Path("/keys/my id")
PVE01 = NodeEntry("pve01", "pve01", "lab", Endpoint("10.0.1.11", 22), identity=KEY)
PVE02 = NodeEntry("pve02", "pve02", "lab", Endpoint("10.0.1.12", 2222), identity=KEY, gateway="bastion")
BASTION = GatewayEntry("bastion", Endpoint("bastion.example.net", 22), "ops", None)
INVENTORY = Inventory(
    Path("/hosts.toml"), (ClusterEntry("lab", True, (PVE01, PVE02)),), (), (BASTION,), Path("/known_hosts")
)
AT = Hop("pve02", Endpoint("10.0.1.12", 22), "root", None)


def options(argv: tuple[str, ...]) -> dict[str, str]:
    """Return the settings, by name."""
    assert argv[:3] == ("ssh", "-F", "none")
    return dict(value.split("=", 1) for flag, value in pairwise(argv) if flag == "-o")


@pytest.mark.parametrize(
    ("vias", "way"),
    [
        ({}, [("pve01", "10.0.1.11:22", "root")]),
        ({"pve01": "192.168.5.11:2022"}, [("pve01", "192.168.5.11:2022", "root")]),
        (
            {"pve01": "[fd00::1]:22 via bastion"},
            [("bastion", "bastion.example.net:22", "ops"), ("pve01", "[fd00::1]:22", "root")],
        ),
        (
            {"pve01": "10.77.0.1:22 via pve02", "pve02": "10.0.1.12:2222 via bastion"},
            [
                ("bastion", "bastion.example.net:22", "ops"),
                ("pve02", "10.0.1.12:2222", "root"),
                ("pve01", "10.77.0.1:22", "root"),
            ],
        ),
    ],
)
def test_the_way_is_the_one_that_was_taken(vias: dict[str, str], way: list[tuple[str, str, str]]) -> None:
    assert [(stop.name, str(stop.endpoint), stop.user) for stop in hops_to("pve01", INVENTORY, vias)] == way


def test_a_shell_by_the_agents_key_on_a_host_key_that_is_pinned() -> None:
    argv = ssh_argv((AT,), Path("/my hosts/known_hosts"))

    assert options(argv) == {
        "StrictHostKeyChecking": "yes",
        "HostKeyAlias": "pve02",
        "UserKnownHostsFile": '"/my hosts/known_hosts"',
        "GlobalKnownHostsFile": "/dev/null",
        "CheckHostIP": "no",
    }
    assert argv[-6:] == ("-p", "22", "-l", "root", "--", "10.0.1.12")


@pytest.mark.parametrize(
    ("endpoint", "port", "host"),
    [
        (Endpoint("fd00::12", 2222), "2222", "fd00::12"),
        (Endpoint("fe80::1%eth0", 22), "22", "fe80::1%eth0"),
        (Endpoint("pve02.example.net", 22), "22", "pve02.example.net"),
    ],
)
def test_addresses_and_ports(endpoint: Endpoint, port: str, host: str) -> None:
    argv = ssh_argv((Hop("pve02", endpoint, "root", None),), Path("/k"), "uptime -p; id")

    assert argv[argv.index("-p") + 1] == port
    assert argv[-3:] == ("--", host, "uptime -p; id")


def test_through_a_gateway_it_is_reached_by_a_second_one_with_its_own_login() -> None:
    gateway = Hop("bastion", Endpoint("bastion.example.net", 2200), "ops", Path("/keys/100% mine"))
    target = Hop("pve02", Endpoint("fd00::12", 22), "root", KEY)
    argv = ssh_argv((gateway, target), Path("/k"), "id")

    assert options(argv)["IdentityFile"] == '"/keys/my id"'
    assert options(argv)["IdentitiesOnly"] == "yes"
    # ssh itself makes one sign of two.
    first = tuple(shlex.split(options(argv)["ProxyCommand"].replace("%%", "%")))
    assert options(first)["IdentityFile"] == '"/keys/100%% mine"'
    assert options(first)["HostKeyAlias"] == "bastion"
    assert first[-8:] == ("-p", "2200", "-l", "ops", "-W", "[fd00::12]:22", "--", "bastion.example.net")


@pytest.mark.skipif(shutil.which("ssh") is None, reason="there is no ssh here")
def test_ssh_understands_it_so() -> None:
    way = (Hop("bastion", Endpoint("b", 22), "ops", None), Hop("pve02", Endpoint("fd00::12", 2222), "admin", KEY))
    argv = ssh_argv(way, Path('/a "b" 5%/known hosts'))
    told = subprocess.run([argv[0], "-G", *argv[1:]], capture_output=True, text=True, check=True, timeout=20).stdout

    lines = told.splitlines()
    for line in (
        "user admin",
        "hostname fd00::12",
        "port 2222",
        "hostkeyalias pve02",
        "identityfile /keys/my id",
        'userknownhostsfile /a "b" 5%/known hosts',
        "stricthostkeychecking true",
    ):
        assert line in lines, told
