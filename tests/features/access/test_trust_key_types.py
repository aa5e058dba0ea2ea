"""``cluster.trust`` compares a node with its pinned host key, whatever the type of that key."""

from __future__ import annotations

from dataclasses import replace

import paramiko
import pytest

from pvefleet.cli.on_node import empty_fleet
from pvefleet.core.errors import ExitCode
from pvefleet.core.inventory import ClusterEntry, Inventory, Policy
from pvefleet.features.access.trust.command import trust
from pvefleet.features.access.trust.report import TrustReport, TrustState
from pvefleet.transport.environment import Environment
from tests.support.ssh_server import SshServer
from tests.support.ssh_site import Site

pytestmark = pytest.mark.clocked


@pytest.fixture(scope="module")
def pinned() -> paramiko.PKey:
    return paramiko.RSAKey.generate(1024)


def trust_with_rsa_pin(site: Site, server: SshServer, pinned: paramiko.PKey) -> TrustReport:
    """Run ``cluster.trust --yes``. The server prefers its ECDSA key. Check that no pin is added."""
    pin = f"pve01 ssh-rsa {pinned.get_base64()}\n"
    site.known_hosts.write_text(pin)
    entry = site.entry("pve01", server.endpoint)
    inventory = Inventory(site.directory, (ClusterEntry("lab", True, (entry,), Policy()),), (), (), site.known_hosts)
    fleet = empty_fleet(Environment({}, interactive=False))
    fleet = replace(fleet, targets=(entry,), inventory=inventory)

    report = trust(fleet, gateway="", fingerprint="", yes=True)

    assert site.known_hosts.read_text() == pin
    return report


@pytest.mark.parametrize("has_new_rsa_key", [False, True])
def test_trust_reports_a_changed_host_key_if_the_node_lacks_its_pinned_rsa_key(
    site: Site, pinned: paramiko.PKey, has_new_rsa_key: bool
) -> None:
    server = site.server()
    server.other_host_keys = [paramiko.RSAKey.generate(1024)] if has_new_rsa_key else []

    report = trust_with_rsa_pin(site, server, pinned)

    assert (report.nodes[0].state, report.exit_code) == (TrustState.CHANGED, ExitCode.REFUSED)
    assert f"{pinned.fingerprint} (ssh-rsa, line 1)" in report.nodes[0].note


def test_trust_recognizes_a_node_by_its_pinned_rsa_key_although_it_prefers_ecdsa(
    site: Site, pinned: paramiko.PKey
) -> None:
    server = site.server()
    server.other_host_keys = [pinned]

    (row,) = trust_with_rsa_pin(site, server, pinned).nodes

    assert (row.state, row.key_type) == (TrustState.KNOWN, "ssh-rsa")
