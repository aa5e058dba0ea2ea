"""The storage ``local``, which Proxmox VE provides on every node regardless of storage.cfg."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from parsers.storage_cfg import Storage

_PATH = "/var/lib/vz"
IMPLIED = Storage(
    id="local",
    type="dir",
    content=("backup", "images", "iso", "rootdir", "snippets", "vztmpl"),
    nodes=(),
    disabled=False,
    shared=None,
    options=(("path", _PATH),),
)
"""The definition of ``local`` if storage.cfg lacks it or does not exist."""


def with_local(storages: Sequence[Storage]) -> tuple[Storage, ...]:
    """Return *storages* as Proxmox VE interprets them: ``local`` is always /var/lib/vz, on all nodes."""
    own = next((storage for storage in storages if storage.id == IMPLIED.id), None)
    if own is None or own.type != IMPLIED.type or own.get("path") not in (None, "", _PATH):
        return (IMPLIED, *(storage for storage in storages if storage is not own))
    path_option = () if own.get("path") else (("path", _PATH),)
    effective = replace(own, nodes=(), options=(*path_option, *(pair for pair in own.options if pair[0] != "nodes")))
    return tuple(effective if storage is own else storage for storage in storages)
