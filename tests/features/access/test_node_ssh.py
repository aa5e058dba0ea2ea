"""Tests for ``node.ssh``, which starts the system's ssh with a route to the node that works."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

import paramiko
import pytest

from pvefleet.cli.fleet import Fleet
from pvefleet.core.errors import UsageError
from pvefleet.core.inventory import Endpoint, NodeEntry, Policy
from pvefleet.core.node import CommandResult
from pvefleet.features.access.shell.ssh_command import open_shell
from pvefleet.transport.environment import Environment
from tests.support.scenarios.closed_ports import closed_port
from tests.support.ssh_site import Site

pytestmark = pytest.mark.clocked

ROOT = Path(__file__).resolve().parents[3]
needs_ssh = pytest.mark.skipif(shutil.which("ssh") is None, reason="ssh is not installed")


def run_node_ssh(
    site: Site, hosts: str, *arguments: str, programs: Path | None = None
) -> subprocess.CompletedProcess[str]:
    """Run ``node.ssh`` with *hosts* in hosts.toml. If the directory *programs* is given, it replaces the PATH."""
    file = site.directory / "hosts.toml"
    file.write_text(f'clusters.lab.identity = "id"\n{hosts}')
    path = str(programs or os.environ["PATH"])
    return subprocess.run(
        [sys.executable, "-m", "pvefleet", "-t", "3", "node.ssh", *arguments],
        cwd=ROOT,
        env={"PATH": path, "HOME": str(site.directory), "PVEFLEET_HOSTS": str(file)},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )


def node_table(name: str, *endpoints: object, more: str = "") -> str:
    """Return a node's lines in hosts.toml."""
    first, *others = map(str, endpoints)
    return f'[clusters.lab.nodes.{name}]\naddress = "{first}"\nalternatives = {others}\n{more}\n'


@needs_ssh
def test_node_ssh_uses_the_reachable_address_and_returns_the_commands_exit_code(site: Site) -> None:
    server = site.server()
    result = run_node_ssh(
        site, node_table("pve01", closed_port(), server.endpoint), "pve01", "--", "echo 'a  b'; exit 7"
    )

    assert (result.returncode, result.stdout) == (7, "a  b\n")
    assert result.stderr == f"note  connecting to pve01 at {server.endpoint}\n"


@needs_ssh
def test_node_ssh_connects_through_the_configured_gateway(site: Site) -> None:
    server = site.server()
    bastion = site.server("bastion", forwards={("10.0.1.1", 22): server.endpoint})
    gateway = f'[gateways.bastion]\naddress = "{bastion.endpoint}"\nuser = "ops"\nidentity = "id"\n'
    result = run_node_ssh(
        site, node_table("pve01", "10.0.1.1", more='gateway = "bastion"') + gateway, "pve01", "--", "echo here"
    )

    assert (result.returncode, result.stdout) == (0, "here\n")
    assert result.stderr == "note  connecting to pve01 at 10.0.1.1:22 via bastion\n"


@needs_ssh
def test_node_ssh_connects_through_a_peer_if_no_address_is_directly_reachable(site: Site) -> None:
    server = site.server()
    peer = site.server("pve02", forwards={("10.77.0.1", 22): server.endpoint})
    cut_off = node_table("pve01", closed_port(), more='links = ["10.77.0.1"]')
    result = run_node_ssh(site, cut_off + node_table("pve02", peer.endpoint), "pve01", "--", "echo here")

    assert (result.returncode, result.stdout) == (0, "here\n")
    assert result.stderr == "note  connecting to pve01 at 10.77.0.1:22 via pve02\n"


@pytest.fixture
def recorder(site: Site) -> Path:
    """Return a directory with a fake ``ssh`` that prints one argument per line and exits with 9."""
    directory = site.directory / "bin"
    directory.mkdir()
    (directory / "ssh").write_text("#!/bin/sh\nprintf '%s\\n' \"$@\"\nexit 9\n")
    (directory / "ssh").chmod(0o755)
    return directory


def test_node_ssh_leaves_the_passphrase_prompt_of_an_encrypted_key_to_ssh(site: Site, recorder: Path) -> None:
    """pvefleet does not try to log in first. It passes ssh the address at which the node presents its host key."""
    paramiko.ECDSAKey.generate().write_private_key_file(str(site.identity), password="secret")
    server = site.server()
    result = run_node_ssh(site, node_table("pve01", closed_port(), server.endpoint), "pve01", programs=recorder)

    assert result.returncode == 9
    assert result.stdout.splitlines()[-5:] == [str(server.endpoint.port), "-l", "root", "--", server.endpoint.host]
    assert server.logins == 0


@pytest.mark.parametrize("name", ["stranger", ""])
def test_node_ssh_does_not_start_ssh_if_the_node_is_unreachable_or_untrusted(
    site: Site, recorder: Path, name: str
) -> None:
    endpoint = site.server(name).endpoint if name else closed_port()
    result = run_node_ssh(site, node_table("pve01", endpoint), "pve01", programs=recorder)

    assert (result.returncode, result.stdout) == (11, "")
    assert result.stderr.startswith("error: pve01 is unreachable: ")


def test_node_ssh_is_a_usage_error_if_ssh_is_not_installed(site: Site, recorder: Path) -> None:
    (recorder / "ssh").unlink()
    server = site.server()
    result = run_node_ssh(site, node_table("pve01", server.endpoint), "pve01", programs=recorder)

    assert result.returncode == 2
    assert "error: cannot start ssh: No such file or directory" in result.stderr


class FakeLocalNode:
    """The node on which pvefleet runs, with the given corosync.conf."""

    name, via = "pve01", "local"

    def __init__(self, conf: str) -> None:
        self._conf = conf.encode()

    def run(self, argv: tuple[str, ...], *, timeout: float, stdin: bytes = b"") -> CommandResult:
        assert argv == ("cat", "/etc/corosync/corosync.conf")
        return CommandResult(0 if self._conf else 1, self._conf, b"")

    def close(self) -> None:
        """Do nothing, because the node has no connection."""


CONF = """\
totem {
  cluster_name: lab
  config_version: 3
  version: 2
}
nodelist {
  node {
    name: pve02
    nodeid: 2
    quorum_votes: 1
    ring0_addr: 10.77.0.12
  }
}
"""


@pytest.mark.parametrize(
    ("conf", "name", "address"), [(CONF, "pve02", "10.77.0.12"), (CONF, "pve09", "pve09"), ("", "pve02", "pve02")]
)
def test_node_ssh_in_single_node_mode_is_refused_with_the_ssh_command_to_use(
    conf: str, name: str, address: str
) -> None:
    entry = NodeEntry("pve01", "pve01", "", Endpoint("localhost", 0))
    fleet = Fleet(Environment({}, False), "", (entry,), (entry,), (FakeLocalNode(conf),), Policy(), here="pve01")

    with pytest.raises(UsageError) as caught:
        open_shell(fleet, name)
    assert caught.value.message == "node.ssh is not available when only the local node is used"
    assert caught.value.hint.endswith(f": ssh root@{address}")
