"""Test the certificates of a lab cluster: one CA, which signs a certificate for every node."""

from __future__ import annotations

import pytest

from tests.lab.pve.captures import Shell

pytestmark = pytest.mark.lab

NODE = "/etc/pve/nodes/{}/pve-ssl.pem"


def test_every_lab_node_has_a_certificate_signed_by_the_cluster_ca(shell: Shell) -> None:
    files = [NODE.format(name) for name in ("pve01", "pve02", "pve03")]
    for name in files:
        shell.until("pve01", f"test -e {name}")

    verified = shell.out("pve01", "openssl verify -CAfile /etc/pve/pve-root-ca.pem " + " ".join(files))

    assert verified == "".join(f"{name}: OK\n" for name in files)


def test_node_certificate_has_the_nodes_fqdn_as_subject_and_all_alternative_names(shell: Shell) -> None:
    shell.until("pve02", "test -e /etc/pve/local/pve-ssl.pem")

    output = shell.out("pve02", "openssl x509 -noout -subject -ext subjectAltName -in /etc/pve/local/pve-ssl.pem")

    assert "subject=OU=PVE Cluster Node, O=Proxmox Virtual Environment, CN=pve02.lab.test\n" in output
    assert "DNS:localhost, IP Address:10.77.0.2, DNS:pve02, DNS:pve02.lab.test" in output


def test_pvecm_updatecerts_replaces_the_node_certificate_only_with_force(shell: Shell) -> None:
    serial = "openssl x509 -noout -serial -in /etc/pve/local/pve-ssl.pem"
    shell.until("pve03", "test -e /etc/pve/local/pve-ssl.pem")
    first = shell.out("pve03", serial)

    shell.out("pve03", "pvecm updatecerts")
    assert shell.out("pve03", serial) == first

    shell.out("pve03", "pvecm updatecerts --force")
    assert shell.out("pve03", serial) != first
