"""Tests for the certificate tasks. The lab has real certificates, and its pveproxy reads them only on a reload."""

from __future__ import annotations

from pathlib import Path

import pytest

from lab.client import Lab
from tests.lab.pve.captures import Shell
from tests.support.fab_process import FabProcess
from tests.support.tls import write_self_signed
from tests.system.conftest import Operator

pytestmark = pytest.mark.lab


@pytest.fixture
def certified(lab: Lab, operator: Operator) -> Operator:
    """The operator, after every node has created its certificate, which is the last step of a node's boot."""
    for node in lab.names:
        Shell(lab).until(node, "test -e /etc/pve/local/pve-ssl.pem")
    return operator


def fingerprints(operator: Operator) -> dict[str, str]:
    """Return the fingerprint of the certificate that pveproxy serves on each node."""
    result = operator.fab("cluster.certs", "--json")
    assert (result.exit, result.findings) == (0, [])
    return {row["node"]: row["fingerprint"] for row in result.document["api"]}


@pytest.mark.story("cluster.renew-certs")
def test_renew_certs_replaces_the_served_certificate_only_on_the_selected_node(
    certified: Operator, tmp_path: Path
) -> None:
    before = fingerprints(certified)

    certified.change(tmp_path, "-H", "pve02", "cluster.renew-certs")

    after = fingerprints(certified)
    assert {name for name in before if after[name] != before[name]} == {"pve02"}


@pytest.mark.story("cluster.cert-set", "cluster.cert-delete")
def test_cert_set_serves_a_custom_certificate_and_cert_delete_restores_the_default(
    certified: Operator, tmp_path: Path
) -> None:
    before = fingerprints(certified)
    both = str(write_self_signed(tmp_path / "own.pem"))

    certified.change(tmp_path, "-H", "pve01", "cluster.cert-set", "--cert", both, "--key", both)
    served = certified.fab("cluster.certs", "--json").document["api"][0]["fingerprint"]
    certified.change(tmp_path, "-H", "pve01", "cluster.cert-delete")

    assert served != before["pve01"]
    assert fingerprints(certified) == before


@pytest.mark.story("cluster.acme-register", "cluster.acme-plugin", "cluster.acme-order")
def test_acme_staging_order_with_a_dns_plugin_succeeds_without_leaking_the_token(
    certified: Operator, lab: Lab, tmp_path: Path
) -> None:
    data = tmp_path / "cf.env"
    data.write_text("CF_Token=correct-horse-battery\n")
    state = tmp_path / "state"

    certified.change(state, "cluster.acme-register", "a@example.com")
    certified.change(state, "cluster.acme-plugin", "cloudflare", "--api", "cf", "--data", str(data))
    order = ("--domain", "pve03.example.com=cloudflare", "--account", "staging")
    certified.change(state, "-H", "pve03", "cluster.acme-order", *order)

    row = certified.fab("cluster.acme-status", "--json").node("pve03")
    assert (row["ended"], "(STAGING)" in row["issuer"]) == ("OK", True)
    secret = "horse-battery"
    assert not [path for path in state.rglob("*") if path.is_file() and secret in path.read_text()]
    for node in lab.names:
        assert lab.exec(node, ["grep", "-rqs", secret, "/var/log", "/var/lib/pvefleet/runs", "/run", "/tmp"])[0] == 1
    certified.change(state, "-H", "pve03", "cluster.cert-delete")


def test_acme_registration_with_external_account_binding_does_not_leak_the_key(
    certified: Operator, lab: Lab, tmp_path: Path
) -> None:
    eab, key = tmp_path / "eab.txt", "bGFiLWtleQ"
    eab.write_text(f"lab-key-id\n{key}\n")
    account = ("--directory", "https://acme.zerossl.com/v2/DV90", "--account", "bound", "--eab", str(eab))

    certified.change(tmp_path / "state", "cluster.acme-register", "a@example.com", *account)

    assert b"bound\n" in lab.exec("pve02", ["pvenode", "acme", "account", "list"])[1]
    for node in lab.names:
        assert lab.exec(node, ["grep", "-rqs", key, "/var/log", "/var/lib/pvefleet/runs", "/run", "/tmp"])[0] == 1


def test_failed_acme_order_reports_the_reason_and_can_be_undone(certified: Operator, lab: Lab, tmp_path: Path) -> None:
    certified.change(tmp_path, "cluster.acme-register", "a@example.com", "--account", "other")
    order = ("--domain", "pve02.invalid", "--account", "other", "--yes")
    code, lines, _ = FabProcess(certified.hosts, tmp_path, "-H", "pve02", "cluster.acme-order", *order).end()

    assert (code, "status: invalid" in lines[-1]["steps"][-1]["why"]) == (21, True)

    certified.change(tmp_path, "run.undo", lines[-1]["id"])
    assert lab.exec("pve02", ["pvenode", "config", "get"])[1] == b""
    assert certified.fab("cluster.certs", "--json").exit == 0


def test_renew_certs_with_authority_creates_a_new_ca_and_valid_node_certificates(
    certified: Operator, tmp_path: Path
) -> None:
    before = certified.fab("cluster.certs", "--json").document["authority"]["fingerprint"]

    certified.change(tmp_path, "cluster.renew-certs", "--authority")

    after = certified.fab("cluster.certs", "--json")
    assert (after.exit, after.document["authority"]["fingerprint"] == before) == (0, False)
