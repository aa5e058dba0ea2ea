"""The certificates of the in-memory cluster.

A simulated certificate is a text with two hex digits, which are repeated to form its fingerprint. A node that has no
certificate in its copy of /etc/pve gives the default answers.
"""

from __future__ import annotations

import hashlib
import ssl

from tests.support.certificates import CA_CERTIFICATE, CUSTOM_CERTIFICATE, NODE_CERTIFICATE, openssl_output
from tests.support.in_memory.node import Answer, WorldNode


def fingerprint(pem: str) -> str:
    """Return the SHA-256 fingerprint of the first certificate in *pem*."""
    first = pem[pem.index("-----BEGIN CERTIFICATE") :]
    end = first.index("-----END CERTIFICATE-----") + len("-----END CERTIFICATE-----")
    return hashlib.sha256(ssl.PEM_cert_to_DER_cert(first[:end])).digest().hex(":").upper()


def file_of(name: str, path: str) -> str:
    """Return the key in ``Copy.files`` of the file that a node has at *path*."""
    return path.replace("/etc/pve/local", f"nodes/{name}").removeprefix("/etc/pve/")


class Certificates:
    """The part of :class:`World` that reports certificates and ACME settings."""

    def __init__(self) -> None:
        super().__init__()
        self.issued_certificates = 0
        self.has_acme_terms = True
        """Whether the ACME server has terms of service."""
        self.requires_eab: bool | None = True
        """Whether the ACME server requires external account binding; None if the server is unreachable."""

    def fingerprint_of(self, name: str, path: str) -> str:
        """Return a certificate's fingerprint, the two digits of a simulated certificate, or "" if it is missing."""
        text = self.shared.files.get(file_of(name, path), "")
        return fingerprint(text) if "BEGIN CERTIFICATE" in text else "".join(text.split()[:1])

    def _certificates(self, node: WorldNode) -> Answer:
        if not self.fingerprint_of(node.name, NODE_CERTIFICATE):
            own = openssl_output(NODE_CERTIFICATE, name=f"{node.name}.lab.test")
            return 0, own + openssl_output(CA_CERTIFICATE, mark="CA"), ""
        text = ""
        for path in (CUSTOM_CERTIFICATE, NODE_CERTIFICATE, CA_CERTIFICATE):
            if mark := self.fingerprint_of(node.name, path):
                text += openssl_output(path, mark=mark)
            elif path != CUSTOM_CERTIFICATE:
                text += f"missing={path}\n"
        return 0, text, ""

    def _certificate_served(self, node: WorldNode) -> Answer:
        if node.served_certificate:
            return 0, openssl_output("", mark=node.served_certificate), ""
        return 0, openssl_output("", name=f"{node.name}.lab.test"), ""

    def _certificate_signed(self, node: WorldNode) -> Answer:
        signature = self.shared.files.get(file_of(node.name, NODE_CERTIFICATE), "").partition(" ")[2]
        return 0, "yes\n" if signature == self.fingerprint_of(node.name, CA_CERTIFICATE) else "no\n", ""

    def _acme(self, node: WorldNode) -> Answer:
        text = "".join(f"setting {key}: {value}\n" for key, value in node.settings.items())
        for path, content in sorted(self.shared.files.items()):
            directory, _, name = path.rpartition("/")
            text += {"priv/acme": f"account {name} {content}\n", "priv/acme-plugins": f"plugin dns {name}\n"}.get(
                directory, ""
            )
        return 0, text, ""
