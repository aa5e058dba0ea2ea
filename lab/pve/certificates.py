"""Create the cluster CA and the node certificates in /etc/pve with openssl, for `pvecm updatecerts`.

Proxmox VE uses RSA keys of 4096 and 2048 bits. The lab uses elliptic curve keys, which are generated in milliseconds.
"""

from __future__ import annotations

import subprocess
import tempfile
import uuid
from pathlib import Path

from . import cfs
from .layout import ETC_PVE

CA_CERTIFICATE = ETC_PVE / "pve-root-ca.pem"
CA_KEY = ETC_PVE / "priv/pve-root-ca.key"
CA_DAYS = 3650
NODE_DAYS = 730
_OPENSSL_TIMEOUT = 60
_REQUEST = ("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes")


def node_files(name: str) -> tuple[Path, Path]:
    """Return the paths of a node's certificate and private key."""
    directory = ETC_PVE / "nodes" / name
    return directory / "pve-ssl.pem", directory / "pve-ssl.key"


def make_ca() -> None:
    """Create the cluster CA unless it exists. The caller must hold a cluster-wide lock.

    Raises:
        OSError: openssl is missing.
        subprocess.SubprocessError: openssl failed.
        cfs.CommandError: /etc/pve is not writable.
    """
    if CA_CERTIFICATE.exists() and CA_KEY.exists():
        return
    subject = f"/CN=Proxmox Virtual Environment/OU={uuid.uuid4()}/O=PVE Cluster Manager CA"
    _create_in_cfs(["-subj", subject, "-days", str(CA_DAYS)], CA_CERTIFICATE, CA_KEY)


def make_node_certificate(name: str, domain: str, address: str, *, force: bool) -> None:
    """Create a node's certificate, signed by the cluster CA, unless it exists.

    Args:
        name: the node's name.
        domain: the domain part of the node's FQDN.
        address: the node's first IP address.
        force: replace an existing certificate.

    Raises:
        OSError: openssl is missing.
        subprocess.SubprocessError: openssl failed.
        cfs.CommandError: /etc/pve is not writable.
    """
    certificate, key = node_files(name)
    if certificate.exists() and key.exists() and not force:
        return
    fqdn = f"{name}.{domain}"
    alt_names = f"subjectAltName=IP:127.0.0.1,IP:::1,DNS:localhost,IP:{address},DNS:{name},DNS:{fqdn}"
    subject = f"/OU=PVE Cluster Node/O=Proxmox Virtual Environment/CN={fqdn}"
    signing = ["-CA", str(CA_CERTIFICATE), "-CAkey", str(CA_KEY)]
    extensions = ["-addext", "basicConstraints=critical,CA:FALSE", "-addext", alt_names]
    _create_in_cfs(["-subj", subject, "-days", str(NODE_DAYS), *signing, *extensions], certificate, key)


def issue_from_external_ca(names: list[str], issuer: str) -> tuple[str, str]:
    """Return a certificate chain and its key, as an ACME CA issues them. The CA's certificate is last in the chain.

    Args:
        names: the DNS names to certify.
        issuer: the CA's distinguished name.

    Raises:
        OSError: openssl is missing.
        subprocess.SubprocessError: openssl failed.
    """
    with tempfile.TemporaryDirectory(dir="/run") as directory:
        ca, ca_key, certificate, key = (Path(directory, name) for name in ("ca", "ca.key", "made", "key"))
        _run_openssl_req(["-subj", issuer, "-days", "90"], ca, ca_key)
        extensions = ["-addext", "basicConstraints=critical,CA:FALSE", "-addext", f"subjectAltName={_dns(names)}"]
        signing = ["-CA", str(ca), "-CAkey", str(ca_key), "-days", "90"]
        _run_openssl_req(["-subj", f"/CN={names[0]}", *signing, *extensions], certificate, key)
        return certificate.read_text() + ca.read_text(), key.read_text()


def _dns(names: list[str]) -> str:
    return ",".join(f"DNS:{name}" for name in names)


def _create_in_cfs(arguments: list[str], certificate: Path, key: Path) -> None:
    """Create both files in a temporary directory, then install each atomically.

    The key is installed first, so that a reader that finds the certificate also finds its key.
    """
    with tempfile.TemporaryDirectory(dir="/run") as directory:
        new_certificate, new_key = Path(directory, "certificate"), Path(directory, "key")
        _run_openssl_req(arguments, new_certificate, new_key)
        cfs.write(key, new_key.read_text())
        cfs.write(certificate, new_certificate.read_text())


def _run_openssl_req(arguments: list[str], certificate: Path, key: Path) -> None:
    subprocess.run(
        [*_REQUEST, *arguments, "-keyout", str(key), "-out", str(certificate)],
        check=True,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        timeout=_OPENSSL_TIMEOUT,
    )
