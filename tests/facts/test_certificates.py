"""Certificates as a real openssl shows them, from files and from a server."""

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

from pvefleet.facts.certificates import NODE_CERTIFICATE, SOURCES, CertificateFacts, parse_certificates
from pvefleet.facts.observation import ProblemKind
from tests.support.sources import run
from tests.support.tls import write_self_signed

pytestmark = pytest.mark.clocked


@pytest.fixture
def node(tmp_path: Path) -> Path:
    """A node's /etc, whose own certificate is its authority's at the same time."""
    (tmp_path / "etc/pve/local").mkdir(parents=True)
    made = write_self_signed(tmp_path / "etc/pve/pve-root-ca.pem")
    shutil.copy(made, tmp_path / "etc/pve/local/pve-ssl.pem")
    return tmp_path


def look(node: Path, port: int = 1) -> CertificateFacts:
    """Read that node, its pveproxy at another port."""
    here = [
        replace(one, shell=one.shell.replace("/etc/", f"{node}/etc/").replace(":8006", f":{port}")) for one in SOURCES
    ]
    return parse_certificates(run(*here))


@contextmanager
def serving(chain: Path) -> Iterator[int]:
    """A server that shows that certificate; gives its port."""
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


def test_a_file_is_read_with_its_names_and_its_end(node: Path) -> None:
    found = look(node)

    one = next(one for one in found.files.value or () if one.path == f"{node}{NODE_CERTIFICATE}")
    assert (one.subject, one.issuer, one.names) == ("CN=BMC", "CN=BMC", ("127.0.0.1",))
    assert one.expires_at
    assert found.signed.value is True


def test_what_is_served_is_asked_of_the_server(node: Path) -> None:
    with serving(node / "etc/pve/pve-root-ca.pem") as port:
        found = look(node, port)

    assert found.files.value
    assert found.served.value
    assert found.served.value.fingerprint == found.files.value[0].fingerprint != ""


def test_nothing_that_answers_is_said(node: Path) -> None:
    served = look(node).served

    assert served.kind is ProblemKind.FAILED
    assert "127.0.0.1:1 shows no certificate" in (served.problem.message if served.problem else "")


def test_one_that_another_authority_has_signed(node: Path, tmp_path: Path) -> None:
    write_self_signed(tmp_path / "etc/pve/pve-root-ca.pem")

    assert look(node).signed.value is False


def test_one_that_is_missing(node: Path) -> None:
    (node / "etc/pve/local/pve-ssl.pem").unlink()

    found = look(node)

    assert [(Path(one.path).name, one.expires_at is None) for one in found.files.value or ()] == [
        ("pve-ssl.pem", True),
        ("pve-root-ca.pem", False),
    ]
    assert found.signed.kind is ProblemKind.ABSENT
