"""Cases that run the test host's ``openssl`` and ``ssh-keygen``."""

from __future__ import annotations

import os
import socket
import ssl
from collections.abc import Callable
from contextlib import suppress
from threading import Thread

from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, PublicFormat

from pvefleet.facts.observation import ProblemKind
from pvefleet.features.certificates.sources.certificates import CERTIFICATES, NODE_CERTIFICATE
from tests.outputs.case import empty, failing, known, reads, rows
from tests.outputs.replay import FIXTURES, ReplayNode
from tests.support.tls import write_self_signed
from tests.support.waiting import HANG_TIMEOUT_SECONDS

_X509, _PKEY, _CLIENT = "openssl x509", "openssl pkey", "openssl s_client"
_KEY = NODE_CERTIFICATE.replace(".pem", ".key")


@reads(
    rows(
        "",
        (
            "CN=pve01.lab,O=Proxmox Virtual Environment,OU=PVE Cluster Node",
            ("127.0.0.1", "0:0:0:0:0:0:0:1", "localhost", "10.77.0.11", "pve01", "pve01.lab"),
        ),
        real=(_X509,),
    )
)
def certificate_file(node: ReplayNode) -> object:
    node.write(NODE_CERTIFICATE, (FIXTURES / "pve-9.2/files/pve-ssl.pem").read_text())
    certificate = known(node.facts(CERTIFICATES, "certificates").files)[0]
    return certificate.subject, certificate.names


@reads(failing("", None, real=(_X509,)))
def truncated_certificate_file(node: ReplayNode) -> object:
    node.write(NODE_CERTIFICATE, "-----BEGIN CERTIFICATE-----\nMII")
    (certificate, _) = known(node.facts(CERTIFICATES, "certificates").files)
    return certificate.expires_at


def _served_certificate(node: ReplayNode, respond: Callable[[socket.socket], object] | None) -> object:
    """Read the certificate of a server on a loopback address of this process. Without *respond*, its port is closed."""
    address = f"127.{128 + (os.getpid() >> 16)}.{os.getpid() >> 8 & 255}.{os.getpid() & 255}"
    node.write("/etc/default/pveproxy", f'LISTEN_IP="{address}"\n')
    with socket.socket() as server:
        server.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        server.bind((address, 8006))
        server.settimeout(HANG_TIMEOUT_SECONDS)

        def serve_once() -> None:
            with suppress(OSError), server.accept()[0] as connection:
                respond(connection)

        if respond:
            server.listen()
            Thread(target=serve_once, daemon=True).start()
        certificate = known(node.facts(CERTIFICATES, "certificate-served").served)
    return certificate.subject, certificate.names


@reads(rows("", ("CN=BMC", ("127.0.0.1",)), real=(_CLIENT, _X509)))
def served_certificate(node: ReplayNode) -> object:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(write_self_signed(node.write(NODE_CERTIFICATE)))
    return _served_certificate(node, lambda connection: context.wrap_socket(connection, server_side=True).close())


@reads(empty("", ProblemKind.FAILED, real=(_CLIENT, _X509)))
def server_that_sends_nothing(node: ReplayNode) -> object:
    return _served_certificate(node, socket.socket.close)


@reads(failing("", ProblemKind.FAILED, real=(_CLIENT, _X509)))
def closed_api_port(node: ReplayNode) -> object:
    return _served_certificate(node, None)


def _key_states(node: ReplayNode) -> object:
    return {pair.role: pair.state for pair in known(node.facts(CERTIFICATES, "key-pairs").keys)}


@reads(rows("", {"node": "matches", "custom": "differs"}, real=(_PKEY, _X509)))
def certificate_keys(node: ReplayNode) -> object:
    node.write(_KEY, write_self_signed(node.write(NODE_CERTIFICATE)).read_text())
    for suffix in ("pem", "key"):
        write_self_signed(node.write(f"/etc/pve/local/pveproxy-ssl.{suffix}"))
    return _key_states(node)


@reads(failing("", {"node": "unreadable"}, real=(_PKEY,)))
def empty_certificate_key(node: ReplayNode) -> object:
    write_self_signed(node.write(NODE_CERTIFICATE))
    node.write(_KEY)
    return _key_states(node)


@reads(rows("", {"root-ssh": "matches", "host-ssh": "differs"}, real=("ssh-keygen",)))
def ssh_keys(node: ReplayNode) -> object:
    own, other = (rsa.generate_private_key(65537, 2048) for _ in range(2))
    for path, key in (("/root/.ssh/id_rsa", own), ("/etc/ssh/ssh_host_rsa_key", other)):
        node.write(path, key.private_bytes(Encoding.PEM, PrivateFormat.OpenSSH, NoEncryption()).decode()).chmod(0o600)
        node.write(f"{path}.pub", f"{own.public_key().public_bytes(Encoding.OpenSSH, PublicFormat.OpenSSH).decode()}\n")
    return _key_states(node)


@reads(failing("", {"root-ssh": "unreadable"}, real=("ssh-keygen",)))
def empty_ssh_key(node: ReplayNode) -> object:
    node.write("/root/.ssh/id_rsa").chmod(0o600)
    node.write("/root/.ssh/id_rsa.pub")
    return _key_states(node)
