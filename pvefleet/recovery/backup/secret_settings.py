"""Find the settings in a backup that may contain secrets. They are listed, not removed: a restore needs them."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping

_GUEST_CONFIG = re.compile(r"etc/pve/nodes/[^/]+/(?:qemu-server|lxc)/.+")
_FREE_FORM = re.compile(r"env|args|lxc\.(?:environment|init\.cmd|hook\.)[\w.]*|entrypoint")
"""Options of a guest that often carry a secret without naming it."""
_SECRET_KEY = re.compile(r"(?:.*[_.-])?(?:\w*pass(?:word|wd|phrase)|secret|token|key|psk)", re.IGNORECASE)
_SECRET_VALUE = re.compile(
    r"(?:pass(?:word|wd|phrase)?|secret|token|api[_-]?key)\w*\s*(?:[=:]|%3A)|://[^/@\s]+:[^/@\s]+@", re.IGNORECASE
)
_OPTION = re.compile(r"\s*([A-Za-z][\w.-]*)(?:\s*[:=]\s*|\s+)(\S.*)")
_NOT_SCANNED = re.compile(
    r"RESTORE|manifest\.json|.*corosync\.conf.*|.*\.(?:pem|pub)|etc/network/if-[a-z-]+\.d/.*|layout/.*|etc/lvm/.*"
)
"""Files that would give false positives: corosync's token is a timeout, and ifupdown's hooks are programs."""


def secret_settings(files: Mapping[str, bytes]) -> tuple[str, ...]:
    """Return ``PATH: KEY, KEY`` for each file with settings that may be secret. No value is returned."""
    keys = {path: sorted(set(_keys(path, data))) for path, data in files.items() if not _NOT_SCANNED.fullmatch(path)}
    return tuple(f"{path}: {', '.join(found)}" for path, found in sorted(keys.items()) if found)


def _keys(path: str, data: bytes) -> Iterator[str]:
    is_guest_config = _GUEST_CONFIG.fullmatch(path) is not None
    for line in data.decode("utf-8", "replace").splitlines():
        if line.startswith("#"):
            if _SECRET_VALUE.search(line):
                yield "description"
        elif path == "etc/fstab":
            if _SECRET_VALUE.search(line):
                yield "mount options"
        elif option := _OPTION.fullmatch(line):
            key, value = option.groups()
            if path.endswith("/user.cfg") and key == "token":
                continue  # The line has only the name of an API token.
            if (
                _SECRET_KEY.fullmatch(key)
                or _SECRET_VALUE.search(value)
                or (is_guest_config and _FREE_FORM.fullmatch(key))
            ):
                yield key
