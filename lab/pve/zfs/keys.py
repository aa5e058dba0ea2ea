"""The key status of encrypted datasets. No data is encrypted, and a reboot unloads all keys."""

from __future__ import annotations

from pathlib import Path

from .store import Dataset, Store

DIGEST = "passphrase-digest"
"""The hidden property of an encryption root that has a key."""
LOCKED = "unavailable"


def digest(line: str) -> str:
    """Return the digest of a passphrase."""
    import hashlib

    return hashlib.sha256(line.rstrip("\n").encode()).hexdigest()


def _marker(store: Store, root: Dataset) -> Path:
    return store.root / "run/pvelab/zfs-keys" / str(root.guid)


def is_locked(store: Store, root: Dataset) -> bool:
    """Check whether a dataset is an encryption root whose key is not loaded."""
    return DIGEST in root.properties and not _marker(store, root).exists()


def load(store: Store, root: Dataset) -> None:
    """Load the key of an encryption root."""
    _marker(store, root).parent.mkdir(parents=True, exist_ok=True)
    _marker(store, root).touch()


def unload(store: Store, root: Dataset) -> None:
    """Unload the key of an encryption root."""
    _marker(store, root).unlink(missing_ok=True)


def encryption_root(store: Store, name: str) -> Dataset | None:
    """Return the dataset from which *name* inherits its key, if it is encrypted."""
    root = store.property_source(name, "encryption")
    return root if root and root.properties["encryption"] != "off" else None


def status(store: Store, name: str) -> str:
    """Return the property `keystatus`."""
    root = encryption_root(store, name)
    if root is None:
        return "-"
    return LOCKED if is_locked(store, root) else "available"
