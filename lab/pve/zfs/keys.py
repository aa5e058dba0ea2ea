"""Passphrases of encrypted datasets. Nothing is encrypted: a key is loaded or not, and no boot keeps it."""

from __future__ import annotations

from pathlib import Path

from .store import Store

DIGEST = "pvelab:passphrase"
"""The property by which a dataset knows its passphrase."""
LOCKED = "unavailable"
_LOADED = Path("/run/pvelab/zfs-keys")


def digest(line: str) -> str:
    """What is kept of a passphrase."""
    import hashlib

    return hashlib.sha256(line.rstrip("\n").encode()).hexdigest()


def _mark(name: str) -> Path:
    return _LOADED / name.replace("/", "%")


def is_loaded(name: str) -> bool:
    """Whether the key of a dataset that has a passphrase is loaded."""
    return _mark(name).exists()


def load(name: str) -> None:
    """Have it loaded."""
    _LOADED.mkdir(parents=True, exist_ok=True)
    _mark(name).touch()


def unload(name: str) -> None:
    """Forget it."""
    _mark(name).unlink(missing_ok=True)


def status(store: Store, name: str) -> str:
    """The property `keystatus`, by the nearest dataset above that has a passphrase."""
    while name:
        if (dataset := store.find(name)) is not None and DIGEST in dataset.properties:
            return "available" if is_loaded(name) else LOCKED
        name = name.rpartition("/")[0]
    return "-"
