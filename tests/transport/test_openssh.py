"""Tests that the command line for the system's ssh has the route, user, key and host keys of pvefleet's own logins."""

from __future__ import annotations

import shlex
import shutil
import subprocess
from itertools import pairwise
from pathlib import Path

import pytest

from pvefleet.core.inventory import ClusterEntry, Endpoint, GatewayEntry, Inventory, NodeEntry
from pvefleet.transport.ssh.openssh import Hop, hops_to, ssh_argv

pytestmark = pytest.mark.clocked

KEY = Path("/keys/my id")
PVE01 = NodeEntry("pve01", "pve01", "lab", Endpoint("10.0.1.11", 22), identity=KEY)
PVE02 = NodeEntry("pve02", "pve02", "lab", Endpoint("10.0.1.12", 2222), identity=KEY, gateway="bastion")
BASTION = GatewayEntry("bastion", Endpoint("bastion.example.net", 22), "ops", None)
INVENTORY = Inventory(
    Path("/hosts.toml"), (ClusterEntry("lab", True, (PVE01, PVE02)),), (), (BASTION,), Path("/known_hosts")
)
DIRECT_HOP = Hop("pve02", Endpoint("10.0.1.12", 22), "root", None)


def ssh_options(argv: tuple[str, ...]) -> dict[str, str]:
    """Return the ``-o`` options of an ssh command line, by name."""
    assert argv[:3] == ("ssh", "-F", "none")
    return dict(value.split("=", 1) for flag, value in pairwise(argv) if flag == "-o")


@pytest.mark.parametrize(
    ("vias", "hops"),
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
def test_ssh_hops_follow_the_route_by_which_the_node_was_reached(
    vias: dict[str, str], hops: list[tuple[str, str, str]]
) -> None:
    assert [(hop.name, str(hop.endpoint), hop.user) for hop in hops_to("pve01", INVENTORY, vias)] == hops


def test_ssh_command_line_without_a_key_file_checks_only_the_pinned_host_key() -> None:
    argv = ssh_argv((DIRECT_HOP,), Path("/my hosts/known_hosts"))

    assert ssh_options(argv) == {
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
def test_ssh_command_line_passes_host_port_and_command_as_separate_arguments(
    endpoint: Endpoint, port: str, host: str
) -> None:
    argv = ssh_argv((Hop("pve02", endpoint, "root", None),), Path("/k"), "uptime -p; id")

    assert argv[argv.index("-p") + 1] == port
    assert argv[-3:] == ("--", host, "uptime -p; id")


def test_ssh_command_line_reaches_a_gateway_by_a_proxy_command_with_its_own_login() -> None:
    gateway = Hop("bastion", Endpoint("bastion.example.net", 2200), "ops", Path("/keys/100% mine"))
    target = Hop("pve02", Endpoint("fd00::12", 22), "root", KEY)
    argv = ssh_argv((gateway, target), Path("/k"), "id")

    assert ssh_options(argv)["IdentityFile"] == '"/keys/my id"'
    assert ssh_options(argv)["IdentitiesOnly"] == "yes"
    # ssh expands %% to % in a ProxyCommand.
    proxy_argv = tuple(shlex.split(ssh_options(argv)["ProxyCommand"].replace("%%", "%")))
    assert ssh_options(proxy_argv)["IdentityFile"] == '"/keys/100%% mine"'
    assert ssh_options(proxy_argv)["HostKeyAlias"] == "bastion"
    assert proxy_argv[-8:] == ("-p", "2200", "-l", "ops", "-W", "[fd00::12]:22", "--", "bastion.example.net")


@pytest.mark.skipif(shutil.which("ssh") is None, reason="ssh is not installed")
def test_real_ssh_parses_the_generated_command_line_as_intended() -> None:
    hops = (Hop("bastion", Endpoint("b", 22), "ops", None), Hop("pve02", Endpoint("fd00::12", 2222), "admin", KEY))
    argv = ssh_argv(hops, Path('/a "b" 5%/known hosts'))
    output = subprocess.run([argv[0], "-G", *argv[1:]], capture_output=True, text=True, check=True, timeout=20).stdout

    lines = output.splitlines()
    for line in (
        "user admin",
        "hostname fd00::12",
        "port 2222",
        "hostkeyalias pve02",
        "identityfile /keys/my id",
        'userknownhostsfile /a "b" 5%/known hosts',
        "stricthostkeychecking true",
    ):
        assert line in lines, output
