"""A node's own settings and custom certificate in /etc/pve, which `pvenode` and its ACME commands change."""

from __future__ import annotations

import subprocess
from pathlib import Path

from . import cfs, locking
from .cfs import CommandError
from .layout import ETC_PVE, node_name

CERTIFICATES_LOCK = locking.DIRECTORY / "pve-certs.lock"


def node_directory() -> Path:
    """Return this node's directory in /etc/pve."""
    return ETC_PVE / "nodes" / node_name()


def custom_certificate_files() -> tuple[Path, Path]:
    """Return the paths of the custom certificate and key, which pveproxy serves instead of the node's certificate."""
    return node_directory() / "pveproxy-ssl.pem", node_directory() / "pveproxy-ssl.key"


def install(chain: str, key: str, *, force: bool) -> None:
    """Install a custom certificate. As in Proxmox VE, the key is not checked against the certificate.

    Raises:
        CommandError: a custom certificate or key exists, and *force* is not set.
    """
    certificate, key_file = custom_certificate_files()
    for path, label in ((certificate, "file"), (key_file, "key file")):
        if path.exists() and not force:
            raise CommandError(f"Custom certificate {label} exists but force flag is not set.\n")
    cfs.write(certificate, chain)
    if key:
        cfs.write(key_file, key)


def reload_proxy(message: str = "Restarting pveproxy") -> None:
    """Print *message* and make pveproxy reload its certificate."""
    print(message, flush=True)
    if subprocess.run(["systemctl", "reload-or-restart", "pveproxy"], check=False).returncode:
        raise CommandError("command 'systemctl reload-or-restart pveproxy' failed: exit code 1")


def settings() -> dict[str, str]:
    """Read this node's configuration file."""
    file = node_directory() / "config"
    lines = file.read_text().splitlines() if file.exists() else []
    return dict(line.split(": ", 1) for line in lines if ": " in line and not line.startswith("#"))
