"""The output of ``openssl x509`` for the certificates of a node."""

from __future__ import annotations

DISTANT_EXPIRY = "Nov 21 03:14:07 2028 GMT"
NODE_CERTIFICATE, CUSTOM_CERTIFICATE, CA_CERTIFICATE = (
    "/etc/pve/local/pve-ssl.pem",
    "/etc/pve/local/pveproxy-ssl.pem",
    "/etc/pve/pve-root-ca.pem",
)
ISSUER = "O=PVE Cluster Manager CA,OU=11111111-2222-3333-4444-555555555555,CN=Proxmox Virtual Environment"


def openssl_output(
    path: str, *, ends: str = DISTANT_EXPIRY, mark: str = "AB", issuer: str = ISSUER, name: str = "pve01.lab.test"
) -> str:
    """Return the text that the certificate source prints for one certificate.

    Args:
        path: the certificate file; empty for a certificate that pveproxy served.
        ends: the expiry date (``notAfter``).
        mark: the fingerprint, or two hex digits that are repeated to form it.
        issuer: the issuer's distinguished name.
        name: the host name in the subject.
    """
    subject = ISSUER if path == CA_CERTIFICATE else f"CN={name},O=Proxmox Virtual Environment,OU=PVE Cluster Node"
    return (
        (f"file={path}\n" if path else "")
        + f"subject={subject}\nissuer={issuer}\nnotAfter={ends}\n"
        + f"sha256 Fingerprint={mark if ':' in mark else ':'.join([mark] * 32)}\nX509v3 Subject Alternative Name: \n"
        + f"    IP Address:127.0.0.1, DNS:localhost, DNS:{name}\n"
    )
