"""``node.ssh``: the system's ssh, led to a node by the way that works."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

import paramiko
import pytest

from pvefleet.access.shell.ssh_command import open_shell
from pvefleet.core.errors import UsageError
from pvefleet.core.inventory import Endpoint, NodeEntry, Policy
from pvefleet.core.node import CommandResult
from pvefleet.fleet.environment import Environment
from pvefleet.fleet.fleet import Fleet
from tests.fleet.conftest import Site
from tests.support.scenarios.fleet_ssh_reach import closed_port

pytestmark = pytest.mark.clocked

ROOT = Path(__file__).resolve().parents[2]
needs_ssh = pytest.mark.skipif(shutil.which("ssh") is None, reason="there is no ssh here")


def typed(site: Site, hosts: str, *words: str, programs: Path | None = None) -> subprocess.CompletedProcess[str]:
    """Run ``node.ssh`` with such nodes in hosts.toml, and with the *programs* of a folder instead of this machine's."""
    file = site.folder / "hosts.toml"
    file.write_text(f'clusters.lab.identity = "id"\n{hosts}')
    path = str(programs or os.environ["PATH"])
    return subprocess.run(
        [sys.executable, "-m", "pvefleet", "-t", "3", "node.ssh", *words],
        cwd=ROOT,
        env={"PATH": path, "HOME": str(site.folder), "PVEFLEET_HOSTS": str(file)},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )


def node(name: str, *endpoints: object, more: str = "") -> str:
    """Return a node's lines in hosts.toml."""
    first, *others = map(str, endpoints)
    return f'[clusters.lab.nodes.{name}]\naddress = "{first}"\nalternatives = {others}\n{more}\n'


@needs_ssh
def test_a_command_ends_with_its_own_exit_code_at_the_address_that_answers(site: Site) -> None:
    server = site.server()
    ran = typed(site, node("pve01", closed_port(), server.endpoint), "pve01", "--", "echo 'a  b'; exit 7")

    assert (ran.returncode, ran.stdout) == (7, "a  b\n")
    assert ran.stderr == f"note  connecting to pve01 at {server.endpoint}\n"


@needs_ssh
def test_through_a_gateway(site: Site) -> None:
    server = site.server()
    bastion = site.server("bastion", forwards={("10.0.1.1", 22): server.endpoint})
    gateway = f'[gateways.bastion]\naddress = "{bastion.endpoint}"\nuser = "ops"\nidentity = "id"\n'
    ran = typed(site, node("pve01", "10.0.1.1", more='gateway = "bastion"') + gateway, "pve01", "--", "echo here")

    assert (ran.returncode, ran.stdout) == (0, "here\n")
    assert ran.stderr == "note  connecting to pve01 at 10.0.1.1:22 via bastion\n"


@needs_ssh
def test_past_a_peer_where_none_of_its_addresses_answers_here(site: Site) -> None:
    server = site.server()
    peer = site.server("pve02", forwards={("10.77.0.1", 22): server.endpoint})
    cut_off = node("pve01", closed_port(), more='links = ["10.77.0.1"]')
    ran = typed(site, cut_off + node("pve02", peer.endpoint), "pve01", "--", "echo here")

    assert (ran.returncode, ran.stdout) == (0, "here\n")
    assert ran.stderr == "note  connecting to pve01 at 10.77.0.1:22 via pve02\n"


@pytest.fixture
def recorder(site: Site) -> Path:
    """A folder with an ``ssh`` that prints its arguments, one a line, and ends with 9."""
    folder = site.folder / "bin"
    folder.mkdir()
    (folder / "ssh").write_text("#!/bin/sh\nprintf '%s\\n' \"$@\"\nexit 9\n")
    (folder / "ssh").chmod(0o755)
    return folder


def test_whoever_has_to_type_a_passphrase_types_it_for_ssh_alone(site: Site, recorder: Path) -> None:
    """No login is tried before: ssh is led to where the node shows its host key."""
    paramiko.ECDSAKey.generate().write_private_key_file(str(site.identity), password="secret")
    server = site.server()
    ran = typed(site, node("pve01", closed_port(), server.endpoint), "pve01", programs=recorder)

    assert ran.returncode == 9
    assert ran.stdout.splitlines()[-5:] == [str(server.endpoint.port), "-l", "root", "--", server.endpoint.host]
    assert server.logins == 0


@pytest.mark.parametrize("name", ["stranger", ""])
def test_where_no_way_leads_ssh_is_not_started(site: Site, recorder: Path, name: str) -> None:
    at = site.server(name).endpoint if name else closed_port()
    ran = typed(site, node("pve01", at), "pve01", programs=recorder)

    assert (ran.returncode, ran.stdout) == (11, "")
    assert ran.stderr.startswith("error: pve01 is unreachable: ")


def test_without_an_ssh_it_says_so(site: Site, recorder: Path) -> None:
    (recorder / "ssh").unlink()
    server = site.server()
    ran = typed(site, node("pve01", server.endpoint), "pve01", programs=recorder)

    assert ran.returncode == 2
    assert "error: cannot start ssh: No such file or directory" in ran.stderr


class Here:
    """The node that we stand on, with this configuration of corosync."""

    name, via = "pve01", "local"

    def __init__(self, conf: str) -> None:
        self._conf = conf.encode()

    def run(self, argv: tuple[str, ...], *, timeout: float, stdin: bytes = b"") -> CommandResult:
        assert argv == ("cat", "/etc/corosync/corosync.conf")
        return CommandResult(0 if self._conf else 1, self._conf, b"")

    def close(self) -> None:
        """Nothing is open."""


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
    ("conf", "name", "where"), [(CONF, "pve02", "10.77.0.12"), (CONF, "pve09", "pve09"), ("", "pve02", "pve02")]
)
def test_on_a_node_it_says_what_to_type(conf: str, name: str, where: str) -> None:
    entry = NodeEntry("pve01", "pve01", "", Endpoint("localhost", 0))
    fleet = Fleet(Environment({}, False), "", (entry,), (entry,), (Here(conf),), Policy(), here="pve01")

    with pytest.raises(UsageError) as told:
        open_shell(fleet, name)
    assert told.value.message == "node.ssh is not available when only the local node is used"
    assert told.value.hint.endswith(f": ssh root@{where}")
