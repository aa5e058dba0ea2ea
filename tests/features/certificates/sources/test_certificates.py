"""Tests for reading certificates from files and from a TLS server with a real openssl."""

from __future__ import annotations

import shutil
import ssl
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest

from pvefleet.facts.observation import ProblemKind
from pvefleet.features.certificates.sources.certificates import (
    NODE_CERTIFICATE,
    SOURCES,
    CertificateFacts,
    parse_certificates,
)
from tests.support.local_sources import run_sources
from tests.support.tls import write_self_signed

pytestmark = pytest.mark.clocked


@pytest.fixture
def node(tmp_path: Path) -> Path:
    """Return the root directory of a node whose certificate is also its CA certificate."""
    (tmp_path / "etc/pve/local").mkdir(parents=True)
    certificate = write_self_signed(tmp_path / "etc/pve/pve-root-ca.pem")
    shutil.copy(certificate, tmp_path / "etc/pve/local/pve-ssl.pem")
    return tmp_path


def read_certificates(node: Path, port: int = 1) -> CertificateFacts:
    """Collect the certificate facts of *node*, with pveproxy expected on *port*."""
    sources = [
        replace(source, shell=source.shell.replace("/etc/", f"{node}/etc/").replace(":8006", f":{port}"))
        for source in SOURCES
    ]
    return parse_certificates(run_sources(*sources))


@contextmanager
def serving(chain: Path) -> Iterator[int]:
    """Serve the certificate *chain* over TLS on loopback, and yield the port."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(chain)
    server = HTTPServer(("127.0.0.1", 0), BaseHTTPRequestHandler)
    server.socket = context.wrap_socket(server.socket, server_side=True)
    thread = threading.Thread(target=server.serve_forever, args=(0.05,))
    thread.start()
    try:
        yield server.server_port
    finally:
        server.shutdown()
        thread.join()
        with suppress(OSError):
            server.server_close()


def test_certificate_file_is_read_with_its_subject_issuer_names_and_expiry(node: Path) -> None:
    facts = read_certificates(node)

    certificate = next(
        certificate for certificate in facts.files.value or () if certificate.path == f"{node}{NODE_CERTIFICATE}"
    )
    assert (certificate.subject, certificate.issuer, certificate.names) == ("CN=BMC", "CN=BMC", ("127.0.0.1",))
    assert certificate.expires_at
    assert facts.signed.value is True


def test_served_certificate_is_fetched_from_the_tls_port_of_pveproxy(node: Path) -> None:
    with serving(node / "etc/pve/pve-root-ca.pem") as port:
        facts = read_certificates(node, port)

    assert facts.files.value
    assert facts.served.value
    assert facts.served.value.fingerprint == facts.files.value[0].fingerprint != ""


def test_served_certificate_is_reported_as_failed_if_the_port_is_closed(node: Path) -> None:
    served = read_certificates(node).served

    assert served.kind is ProblemKind.FAILED
    assert "127.0.0.1:1 shows no certificate" in (served.problem.message if served.problem else "")


def test_node_certificate_from_another_ca_is_reported_as_not_signed_by_the_cluster_ca(
    node: Path, tmp_path: Path
) -> None:
    write_self_signed(tmp_path / "etc/pve/pve-root-ca.pem")

    assert read_certificates(node).signed.value is False


def test_missing_node_certificate_has_no_expiry_and_no_signature_check(node: Path) -> None:
    (node / "etc/pve/local/pve-ssl.pem").unlink()

    facts = read_certificates(node)

    assert [
        (Path(certificate.path).name, certificate.expires_at is None) for certificate in facts.files.value or ()
    ] == [
        ("pve-ssl.pem", True),
        ("pve-root-ca.pem", False),
    ]
    assert facts.signed.kind is ProblemKind.ABSENT
