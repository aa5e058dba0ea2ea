"""An in-memory cluster with certificate files, a cluster CA, and a pveproxy that reads them on reload."""

from __future__ import annotations

import hashlib
import ssl
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path

from pvefleet.core.node import CommandResult
from tests.support.certificates import CA_CERTIFICATE, CUSTOM_CERTIFICATE, NODE_CERTIFICATE, openssl_output
from tests.support.in_memory.world import World
from tests.support.stage import Stage

_PVENODE = """\
node=$STAGE_NODE
own=$node/../../pve/nodes/$STAGE_NAME/pveproxy-ssl
case "$1 $2" in
"cert set") cat "$3" >"$own.pem" && cat "$4" >"$own.key" ;;
"cert delete") rm -f "$own.pem" "$own.key" ;;
"acme account")
  case $(cat "${0%/*}/directory") in *termsOfService*) read -r agreed && [ "$agreed" = y ] || exit 255 ;; esac
  read -r kid && read -r key && [ "$kid/$key" = key-id/swordfish ] || exit 255
  echo "account $4 $7" >"$node/../../pve/priv/account-$4" ;;
"acme plugin") case $3 in
  add) cat "$9" >"$node/../../pve/priv/plugin-$5" ;;
  remove) rm -f "$node/../../pve/priv/plugin-$4" ;;
  esac ;;
esac
"""


def fingerprint(pem: str) -> str:
    """Return the SHA-256 fingerprint of the first certificate in *pem*."""
    first = pem[pem.index("-----BEGIN CERTIFICATE") :]
    end = first.index("-----END CERTIFICATE-----") + len("-----END CERTIFICATE-----")
    return hashlib.sha256(ssl.PEM_cert_to_DER_cert(first[:end])).digest().hex(":").upper()


@dataclass
class CertificateStage(Stage):
    """An in-memory cluster in which a directory stands in for /etc/pve.

    A simulated certificate is a text file with two hex digits, which are repeated to form its fingerprint. The ACME
    server requires external account binding with the key ID ``key-id`` and the key ``swordfish``.

    Attributes:
        ignores_reload: the nodes whose pveproxy does not load a new certificate.
        terms: whether the ACME server has terms of service.
    """

    ignores_reload: tuple[str, ...] = ()
    terms: bool = True
    issued_count: int = 0
    served: dict[str, str] = field(default_factory=dict)

    def __post_init__(self) -> None:
        """Issue a certificate from the cluster CA to every node, and serve it."""
        Stage.__post_init__(self)
        for name, text in (("pvecm", ""), ("pvenode", _PVENODE)):
            (self.root / "shims" / name).write_text(f'#!/bin/sh\necho "{name} $*" >>"$STAGE_ASKED"\n{text}')
            (self.root / "shims" / name).chmod(0o755)
        (self.root / "shims/directory").write_text('{"meta": {"termsOfService": "…"}}' if self.terms else "{}")
        (self.root / "shims/curl").write_text('#!/bin/sh\ncat "${0%/*}/directory"\n')
        (self.root / "shims/curl").chmod(0o755)
        (self.pve / "priv").mkdir(parents=True)
        for name in self.world.nodes:
            (self.pve / "nodes" / name).mkdir(parents=True)
            self.issue(name)
            self.reload(name)
        self.update_world()

    @property
    def pve(self) -> Path:
        """The directory that stands in for /etc/pve."""
        return self.root / "pve"

    def file(self, node: str, path: str) -> Path:
        """Return the local file that stands in for *path* on *node*."""
        return Path(path.replace("/etc/pve/local", str(self.pve / "nodes" / node)).replace("/etc/pve", str(self.pve)))

    def fingerprint_of(self, node: str, path: str) -> str:
        """Return a certificate's fingerprint, the two digits of a simulated certificate, or "" if it is missing."""
        file = self.file(node, path)
        text = file.read_text() if file.exists() else ""
        return fingerprint(text) if "BEGIN CERTIFICATE" in text else "".join(text.split()[:1])

    def issue(self, node: str) -> None:
        """Emulate ``pvecm updatecerts --force``: issue a new node certificate, and create the CA if it is missing."""
        if not self.fingerprint_of(node, CA_CERTIFICATE):
            self.file(node, CA_CERTIFICATE).write_text(self.next())
        self.file(node, NODE_CERTIFICATE).write_text(f"{self.next()} {self.fingerprint_of(node, CA_CERTIFICATE)}")

    def next(self) -> str:
        """Return two hex digits that no certificate uses yet."""
        self.issued_count += 1
        return f"{self.issued_count:02X}"

    def reload(self, node: str) -> None:
        """Emulate ``systemctl reload-or-restart pveproxy``."""
        if node not in self.ignores_reload or node not in self.served:
            self.served[node] = self.fingerprint_of(node, CUSTOM_CERTIFICATE) or self.fingerprint_of(
                node, NODE_CERTIFICATE
            )

    def run_script(self, name: str, argv: Sequence[str], text: str) -> CommandResult:
        """Run a script on a node, with its paths redirected so that the real /etc/pve is never touched."""
        for directory in ("/etc/pve", "/etc/pve/priv"):
            text = text.replace(
                f"{directory}/pve-root-ca", f"{directory.replace('/etc/pve', str(self.pve))}/pve-root-ca"
            )
        text = text.replace("/run/pvefleet", f"{self.root}/pvefleet")
        result = Stage.run_script(self, name, argv, text)
        self.update_world()
        return result

    def update_world(self) -> None:
        """Update the cluster model from the certificate files and the served certificates."""
        acme = "".join(path.read_text() for path in self.pve.glob("priv/account-*"))
        acme += "".join(f"plugin dns {path.name[7:]}\n" for path in self.pve.glob("priv/plugin-*"))
        for name, node in self.world.nodes.items():
            files = "".join(
                openssl_output(path, mark=self.fingerprint_of(name, path))
                if self.fingerprint_of(name, path)
                else ("" if path == CUSTOM_CERTIFICATE else f"missing={path}\n")
                for path in (CUSTOM_CERTIFICATE, NODE_CERTIFICATE, CA_CERTIFICATE)
            )
            node_certificate = self.file(name, NODE_CERTIFICATE).read_text().split()
            node.overrides |= {
                "certificates": (0, files, ""),
                "acme": (0, acme, ""),
                "certificate-served": (0, openssl_output("", mark=self.served[name]), ""),
                "certificate-signed": (
                    0,
                    "yes\n" if node_certificate[1] == self.fingerprint_of(name, CA_CERTIFICATE) else "no\n",
                    "",
                ),
            }


def apply_certificate_command(stage: Stage, name: str, argv: list[str]) -> None:
    """Apply the effect of a native command to the certificates."""
    assert isinstance(stage, CertificateStage)
    if argv == ["pvecm", "updatecerts", "--force"]:
        stage.issue(name)
    elif argv == ["systemctl", "reload-or-restart", "pveproxy"] or argv[:2] == ["pvenode", "cert"]:
        stage.reload(name)


def make_certificate_stage(
    directory: Path, *, ignores_reload: tuple[str, ...] = (), terms: bool = True
) -> CertificateStage:
    """Return an in-memory cluster of three nodes, each with its own certificate."""
    return CertificateStage(directory, World(3), apply_certificate_command, ignores_reload=ignores_reload, terms=terms)
