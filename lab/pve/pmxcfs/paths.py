"""Classification of paths in /etc/pve. Paths have no leading slash: `nodes/pve01/qemu-server/100.conf`."""

from __future__ import annotations

import re

LOCK_DIR = "priv/lock"
COROSYNC_CONF = "corosync.conf"
_GUEST = re.compile(r"nodes/([^/]+)/(qemu-server|lxc)/([1-9][0-9]{2,8})\.conf")
_PRIVATE = re.compile(r"priv(?:/.*)?|nodes/[^/]+/priv(?:/.*)?")
_KINDS = {"qemu-server": "qemu", "lxc": "lxc"}


def normalize(path: str) -> str:
    """Strip the leading and trailing slashes from a path that the kernel passed."""
    return path.strip("/")


def split(path: str) -> tuple[str, str]:
    """Split a path into its directory and name."""
    directory, _, name = path.rpartition("/")
    return directory, name


def guest(path: str) -> tuple[str, str, int] | None:
    """Return the node, type ("qemu" or "lxc") and VMID for a guest configuration file, or None for any other path."""
    match = _GUEST.fullmatch(path)
    return (match[1], _KINDS[match[2]], int(match[3])) if match else None


def is_private(path: str) -> bool:
    """Return whether only root may read the path, as in /etc/pve/priv and each node's priv directory."""
    return _PRIVATE.fullmatch(path) is not None


def is_lock(path: str) -> bool:
    """Return whether the path is a cluster-wide lock, which is an entry directly in priv/lock."""
    return path.startswith(f"{LOCK_DIR}/") and path.count("/") == 2
