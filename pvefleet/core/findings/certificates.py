"""Findings about certificates: expiry, missing files, and the certificate that pveproxy serves."""

from __future__ import annotations

from pvefleet.core.advice import manual_step, native_step, pvefleet_step
from pvefleet.core.failure import ObjectKind
from pvefleet.core.findings.kind import Kind
from pvefleet.core.task_call import TaskCall

CERTIFICATE_EXPIRES_SOON = Kind(
    "CRT-W-0001",
    "certificate expires soon",
    "The certificate expires within 30 days. For a node certificate (pve-ssl.pem), the threshold is 13 days, because "
    "Proxmox VE should have renewed it automatically two weeks before it expires.",
    pvefleet_step("Renew the node certificate", TaskCall("-H {subject} cluster.renew-certs")),
    acceptable=True,
)

CERTIFICATE_EXPIRED = Kind(
    "CRT-E-0002",
    "certificate has expired or is about to expire",
    "The certificate has expired or expires within 7 days. An expired certificate breaks joins, API access and "
    "consoles. For a node certificate (pve-ssl.pem), this means that the pve-daily-update timer has failed to renew "
    "it.",
    pvefleet_step("Renew the node certificate", TaskCall("-H {subject} cluster.renew-certs")),
    acceptable=True,
)

CERTIFICATE_MISSING = Kind(
    "CRT-W-0003",
    "certificate is missing",
    "pveproxy does not work without the certificate, so other nodes cannot reach this node's API.",
    native_step(
        "Generate the certificate on {subject}",
        "pvecm updatecerts --force && systemctl reload-or-restart pveproxy",
        node="{subject}",
    ),
    acceptable=True,
    fails=ObjectKind.SERVICE,
)

CA_EXPIRES_SOON = Kind(
    "CRT-W-0004",
    "cluster CA certificate expires soon",
    "The cluster CA expires within 60 days. Proxmox VE never renews the CA, and stops signing certificates when less "
    "than 14 days remain. From then on, nodes cannot join and node certificates are not renewed.",
    pvefleet_step(
        "Create a new CA and new certificates for all nodes, which changes all fingerprints",
        TaskCall("cluster.renew-certs --authority"),
    ),
    acceptable=True,
)

SERVED_CERTIFICATE_DIFFERS = Kind(
    "CRT-W-0005",
    "pveproxy serves a certificate that differs from its certificate file",
    "pveproxy reads its certificate only when it starts or reloads. Until then, joins and API clients that expect the "
    "file's fingerprint fail.",
    native_step("Reload pveproxy on {subject}", "systemctl reload-or-restart pveproxy", node="{subject}"),
    acceptable=True,
)

CERTIFICATE_NOT_SIGNED_BY_CA = Kind(
    "CRT-W-0006",
    "node certificate is not signed by the cluster CA",
    "The certificate was issued by a previous CA or by another cluster. Other nodes do not trust it, and Proxmox VE "
    "does not renew it.",
    pvefleet_step("Issue a new node certificate", TaskCall("-H {subject} cluster.renew-certs")),
    acceptable=True,
)

NO_CERTIFICATE_SERVED = Kind(
    "CRT-W-0007",
    "pveproxy does not serve a certificate",
    "The API port does not respond, so the web interface is unavailable on this node and other nodes cannot join "
    "through it.",
    native_step(
        "Restart pveproxy and check its log on {subject}",
        "systemctl restart pveproxy; journalctl -u pveproxy -n 50",
        node="{subject}",
    ),
    acceptable=True,
    fails=ObjectKind.SERVICE,
)

PRIVATE_KEY_UNUSABLE = Kind(
    "CRT-W-0008",
    "private key is missing or does not match",
    "A private key is missing, unreadable, or does not belong to its certificate or public key. Without the CA's key, "
    "Proxmox VE silently creates a new CA when pveproxy starts or a certificate is renewed. Without the other keys, "
    "the web interface, its logins, or SSH between the nodes fail.",
    manual_step("Restore the key from a backup, or create a new pair"),
    pvefleet_step("", TaskCall("-H {subject} cluster.renew-certs"), condition="For a node certificate"),
    acceptable=True,
    fails=ObjectKind.SERVICE,
)
