"""Copying /etc/pve/corosync.conf to /etc/corosync/corosync.conf, following the version rules of pmxcfs."""

from __future__ import annotations

import re
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

from lab.pve.layout import COROSYNC_CONF

RELOAD_DELAY_SECONDS = 1.0
_VERSION = re.compile(rb"config_version\s*:\s*(\d+)")


def version(text: bytes) -> int:
    """Return the config_version, or 0 if there is none."""
    match = _VERSION.search(text)
    return int(match[1]) if match else 0


def update_local_file(text: bytes, log: Callable[[str, str], None], local: Path = COROSYNC_CONF) -> bool:
    """Write the local file unless it is identical or newer. Only the version is validated.

    Args:
        text: the content of /etc/pve/corosync.conf.
        log: a function that takes a log level and a message.
        local: the file that corosync reads.

    Returns:
        Whether the file was written.
    """
    try:
        current: bytes | None = local.read_bytes()
    except FileNotFoundError:
        current = None
    if current == text:
        return False
    new_version = version(text)
    if not new_version:
        log("crit", "unable to parse cluster config_version")
        return False
    if current is not None and new_version < version(current):
        log("crit", "local corosync.conf is newer")
        return False
    local.parent.mkdir(parents=True, exist_ok=True)
    temporary = local.with_name(f"{local.name}.tmp")
    temporary.write_bytes(text)
    temporary.chmod(0o644)
    temporary.rename(local)
    log("notice", f"wrote new corosync config '{COROSYNC_CONF}' (version = {new_version})")
    return True


def reload(log: Callable[[str, str], None]) -> None:
    """Wait one second for the change to reach all nodes, then make corosync reload its configuration on every node."""
    time.sleep(RELOAD_DELAY_SECONDS)
    argv = ["corosync-cfgtool", "-R"]
    try:
        code = subprocess.run(argv, capture_output=True, timeout=60, check=False).returncode
    except (OSError, subprocess.SubprocessError):
        code = -1
    if code:
        log("crit", f"corosync-cfgtool -R failed with exit code {code}")
