"""Test how the emulated `pvenode` orders, deletes and revokes ACME certificates on a lab node."""

from __future__ import annotations

import pytest

from tests.lab.pve.captures import Shell

pytestmark = pytest.mark.lab

STAGING = "https://acme-staging-v02.api.letsencrypt.org/directory"
SERVED = "openssl s_client -connect 127.0.0.1:8006 </dev/null 2>/dev/null | openssl x509 -noout -issuer"


def run_expecting_failure(shell: Shell, node: str, script: str) -> str:
    """Run *script*, assert that it fails, and return its output and errors."""
    code, out, err = shell.run(node, script)
    assert code != 0, out
    return out + err


def test_ordered_acme_certificate_replaces_the_node_certificate_until_deleted(shell: Shell) -> None:
    shell.until("pve02", "test -e /etc/pve/local/pve-ssl.pem")
    refused = run_expecting_failure(
        shell, "pve02", f"echo n | pvenode acme account register st a@example.com --directory {STAGING}"
    )
    assert "Cannot continue without agreeing to ToS, aborting." in refused

    shell.out("pve02", f"echo y | pvenode acme account register st a@example.com --directory {STAGING}")
    shell.out("pve02", "pvenode config set --acme account=st --acmedomain0 domain=pve02.example.com")
    ordered = shell.out("pve02", "pvenode acme cert order")

    assert ordered.endswith("Task OK\n")
    assert "STAGING" in shell.out("pve02", SERVED)
    assert "'force' is not set" in run_expecting_failure(shell, "pve02", "pvenode acme cert order")

    shell.out("pve02", "pvenode cert delete --restart 1")
    assert "Proxmox" in shell.out("pve02", SERVED)


def test_revoking_an_acme_certificate_reverts_pveproxy_to_the_node_certificate(shell: Shell) -> None:
    shell.until("pve03", "test -e /etc/pve/local/pve-ssl.pem")
    assert "domain list in node configuration is missing" in run_expecting_failure(
        shell, "pve03", "pvenode acme cert revoke"
    )
    shell.out("pve03", f"echo y | pvenode acme account register brief a@example.com --directory {STAGING}")
    shell.out("pve03", "pvenode config set --acme account=brief --acmedomain0 domain=pve03.example.com")
    assert "pveproxy-ssl.pem' - No such file" in run_expecting_failure(shell, "pve03", "pvenode acme cert revoke")
    shell.out("pve03", "pvenode acme cert order")

    revoked = shell.out("pve03", "pvenode acme cert revoke")

    assert revoked.endswith("Restarting pveproxy to revert to self-signed certificates\nTask OK\n")
    assert "Proxmox" in shell.out("pve03", SERVED)


def test_acme_order_for_a_domain_that_fails_validation_installs_no_certificate(shell: Shell) -> None:
    shell.out("pve01", f"echo y | pvenode acme account register other a@example.com --directory {STAGING}")
    shell.out("pve01", "pvenode config set --acme account=other --acmedomain0 pve01.invalid")

    output = run_expecting_failure(shell, "pve01", "pvenode acme cert order")

    assert "status: invalid" in output
    shell.out("pve01", "test ! -e /etc/pve/local/pveproxy-ssl.pem")
