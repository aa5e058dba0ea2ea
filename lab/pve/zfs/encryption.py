"""`zfs load-key` and `zfs unload-key`."""

from __future__ import annotations

import sys
from pathlib import Path

from . import busy, keys, mounts
from .arguments import parse, require
from .store import VOLUME, Dataset, SettingError, Store


def read_key(properties: dict[str, str]) -> str:
    """Return the digest of the passphrase in the key file, or on the next line of standard input."""
    location = properties.get("keylocation", "prompt")
    if location == "prompt":
        return keys.digest(sys.stdin.readline())
    try:
        return keys.digest(Path(location.removeprefix("file://")).read_text(errors="replace"))
    except OSError as error:
        raise SettingError(f"Key load error: Failed to open key material file: {error.strerror}") from None


def _named_root(store: Store, operands: list[str], verb: str) -> Dataset:
    name = store.get(require(operands, "dataset")[0]).name
    root = keys.encryption_root(store, name)
    if root is None:
        raise SettingError(f"Key {verb} error: '{name}' is not encrypted.")
    if root.name != name:
        raise SettingError(f"Key {verb} error: Keys must be {verb}ed for encryption root of '{name}' ({root.name}).")
    return root


def load_key(store: Store, argv: list[str]) -> None:
    """`zfs load-key`, which creates the device nodes of zvols but mounts nothing."""
    options, operands = parse(argv, "a")
    if "a" in options:
        roots = [dataset for dataset in store.all() if keys.is_locked(store, dataset)]
    else:
        roots = [_named_root(store, operands, "load")]
    for root in roots:
        if not keys.is_locked(store, root):
            raise SettingError(f"Key load error: Key already loaded for '{root.name}'.")
        if root.properties[keys.DIGEST] != read_key(root.properties):
            raise SettingError(f"Key load error: Incorrect key provided for '{root.name}'.")
        with store.lock():
            keys.load(store, root)
            mounts.expose_all(store, file_systems=False)
    if "a" in options and roots:
        print(f"{len(roots)} / {len(roots)} key(s) successfully loaded")


def unload_key(store: Store, argv: list[str]) -> None:
    """`zfs unload-key`, which fails while a file system is mounted or a zvol is open."""
    root = _named_root(store, parse(argv, "")[1], "unload")
    if keys.is_locked(store, root):
        raise SettingError(f"Key unload error: Key already unloaded for '{root.name}'.")
    datasets = [root, *store.descendants(root.name)]
    for dataset in datasets:
        if busy.is_open(store.live(dataset.name)) if dataset.kind == VOLUME else store.is_exposed(dataset):
            raise SettingError(f"Key unload error: '{root.name}' is busy.")
    keys.unload(store, root)
    for dataset in datasets:
        store.hide(dataset)
