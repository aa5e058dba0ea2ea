"""The properties of datasets, snapshots and bookmarks."""

from __future__ import annotations

import re
import time
from collections.abc import Callable
from typing import NamedTuple

from . import keys
from .space import Space
from .store import FILESYSTEM, VOLUME, Dataset, Snapshot, Store, ZfsError

SNAPSHOT, BOOKMARK = "snapshot", "bookmark"
NOT_FOR_SNAPSHOTS = "this property can not be modified for snapshots"
ALIASES = {
    "avail": "available", "refer": "referenced", "refreserv": "refreservation", "reserv": "reservation",
    "usedsnap": "usedbysnapshots", "usedds": "usedbydataset", "usedchild": "usedbychildren",
    "usedrefreserv": "usedbyrefreservation",
}  # fmt: skip
INHERITED = {
    "compression": "on", "readonly": "off", "recordsize": "131072", "sync": "standard", "atime": "on", "xattr": "sa",
    "acltype": "off", "snapdir": "hidden",
}  # fmt: skip
"""The inheritable properties and their defaults."""

_SIZES = {"": 1, "K": 1 << 10, "M": 1 << 20, "G": 1 << 30, "T": 1 << 40}
_LIMITS = ("quota", "refquota", "reservation", "refreservation")
_DEFAULTS = INHERITED | dict.fromkeys(_LIMITS, "0") | {
    "compressratio": "1.00", "volblocksize": "16384", "canmount": "on", "keyformat": "none",
}  # fmt: skip
_MEASURED: dict[str, Callable[[Space, Dataset], int]] = {
    "used": Space.used,
    "available": Space.available,
    "referenced": Space.referenced,
    "written": Space.written,
    "usedbysnapshots": Space.used_by_snapshots,
    "usedbydataset": Space.referenced,
    "usedbychildren": Space.used_by_children,
    "usedbyrefreservation": Space.used_by_refreservation,
    "logicalused": Space.referenced,
    "logicalreferenced": Space.referenced,
}
_MEASURED_OF_SNAPSHOTS: dict[str, Callable[[Space, Dataset, Snapshot], int]] = {
    "used": Space.used_by_snapshot,
    "referenced": Space.referenced,
    "written": Space.written,
}
SIZED = frozenset({*_MEASURED, *_LIMITS, "volsize", "volblocksize", "recordsize"})
SETTABLE = frozenset({*_LIMITS, *INHERITED, "volsize", "mountpoint", "canmount", "keylocation"})

_IDENTITY = ("type", "creation", "createtxg", "guid")
_ENCRYPTION = ("encryption", "encryptionroot", "keystatus")
_OF_DATASETS = (
    *_IDENTITY, *_MEASURED, *_ENCRYPTION, "keylocation", "keyformat", "compressratio", "origin", "reservation",
    "refreservation", "compression", "readonly", "sync", "receive_resume_token", "inconsistent",
)  # fmt: skip
_PROPERTIES = {
    FILESYSTEM: (
        *_OF_DATASETS, "mounted", "mountpoint", "canmount", "quota", "refquota", "recordsize", "atime", "xattr",
        "acltype", "snapdir",
    ),
    VOLUME: (*_OF_DATASETS, "volsize", "volblocksize"),
    SNAPSHOT: (*_IDENTITY, *_MEASURED_OF_SNAPSHOTS, *_ENCRYPTION, "compressratio", "volsize", "userrefs", "clones"),
    BOOKMARK: _IDENTITY,
}  # fmt: skip


class Row(NamedTuple):
    """A dataset, one of its snapshots or bookmarks, or the hidden clone of its pending receive."""

    dataset: Dataset
    snapshot: Snapshot | None = None
    is_bookmark: bool = False
    is_receive: bool = False

    @property
    def name(self) -> str:
        """The full name."""
        if self.snapshot:
            return f"{self.dataset.name}{'#' if self.is_bookmark else '@'}{self.snapshot.name}"
        return f"{self.dataset.name}/%recv" if self.is_receive else self.dataset.name

    @property
    def kind(self) -> str:
        """The property `type`."""
        if self.snapshot:
            return BOOKMARK if self.is_bookmark else SNAPSHOT
        return self.dataset.kind


def applies(key: str, kind: str) -> bool:
    """Check whether a type of dataset has a native property."""
    return key in _PROPERTIES[kind]


def is_property(key: str) -> bool:
    """Check whether *key* is a user property or an emulated native one."""
    return key == "name" or ":" in key or key.startswith("written@") or any(applies(key, kind) for kind in _PROPERTIES)


def geometry(properties: dict[str, str]) -> dict[str, str]:
    """Return the properties that belong to a zvol's data, and so to every clone and stream."""
    return {key: value for key, value in properties.items() if key in ("volsize", "volblocksize")}


def date(seconds: int) -> str:
    """Format a time as `zfs` does."""
    return time.strftime("%a %b %e %H:%M %Y", time.localtime(seconds))


def size(text: str) -> int:
    """Parse a size such as `32G`, `1048576` or `none`."""
    if text == "none":
        return 0
    match = re.fullmatch(r"(\d+(?:\.\d+)?)([KMGT]?)i?B?", text, re.IGNORECASE)
    if match is None:
        raise ZfsError(f"bad numeric value '{text}'")
    return int(float(match[1]) * _SIZES[match[2].upper()])


def nice(number: int) -> str:
    """Format a size: `96K`, `1.21G`."""
    if number < 1024:
        return f"{number}B"
    unit, value = 0, number
    while value >= 1024 and unit < 5:
        unit, value = unit + 1, value >> 10
    letter, divisor = "BKMGTP"[unit], 1 << (10 * unit)
    if number % divisor == 0:
        return f"{number // divisor}{letter}"
    shown = next(text for places in (2, 1, 0) if len(text := f"{number / divisor:.{places}f}") <= 4)
    return f"{shown}{letter}"


class Values:
    """The property values of a locked pool."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._space = Space(store)

    def all_keys(self, row: Row) -> list[str]:
        """Return the properties that `zfs get all` prints."""
        owners: list[Dataset | Snapshot] = [row.snapshot or row.dataset, *self._store.lineage(row.dataset.name)]
        return [*_PROPERTIES[row.kind], *sorted({key for owner in owners for key in owner.properties if ":" in key})]

    def _stored(self, row: Row, key: str) -> tuple[str, str]:
        """Return the value and source of a property that is not computed."""
        local = (row.snapshot or row.dataset).properties
        if key in local:
            return local[key], "local"
        if (":" in key or key in INHERITED) and (source := self._store.property_source(row.dataset.name, key)):
            return source.properties[key], f"inherited from {source.name}"
        return _DEFAULTS.get(key, "-"), "default" if key in SETTABLE and not row.snapshot else "-"

    def source(self, row: Row, key: str) -> str:
        """Return the column SOURCE of `zfs get`."""
        return self._stored(row, key)[1] if ":" in key or applies(key, row.kind) else "-"

    def raw(self, row: Row, key: str) -> str:
        """Return an exact value, or `-` if the property does not apply."""
        if key == "name":
            return row.name
        if key in _IDENTITY:
            return row.kind if key == "type" else str(getattr(row.snapshot or row.dataset, key))
        if key.startswith("written@") and not row.is_bookmark:
            since = row.dataset.snapshot(key.rpartition("@")[2])
            return str(self._space.written(row.dataset, row.snapshot, since)) if since else "-"
        if ":" not in key and not applies(key, row.kind):
            return "-"
        if key in _ENCRYPTION:
            return self._of_encryption(row.dataset, key)
        return self._of_snapshot(row, row.snapshot, key) if row.snapshot else self._of_dataset(row, key)

    def _of_encryption(self, dataset: Dataset, key: str) -> str:
        root = keys.encryption_root(self._store, dataset.name)
        if root is None:
            return "off" if key == "encryption" else "-"
        if key == "encryption":
            return "aes-256-gcm" if root.properties[key] == "on" else root.properties[key]
        return root.name if key == "encryptionroot" else keys.status(self._store, root.name)

    def _of_snapshot(self, row: Row, snapshot: Snapshot, key: str) -> str:
        if key in _MEASURED_OF_SNAPSHOTS:
            return str(_MEASURED_OF_SNAPSHOTS[key](self._space, row.dataset, snapshot))
        match key:
            case "userrefs":
                return str(len(snapshot.holds))
            case "clones":
                return ",".join(self._store.clones(row.dataset, snapshot)) or "-"
            case "volsize":
                return row.dataset.properties.get(key, "-")
        return self._stored(row, key)[0]

    def _of_dataset(self, row: Row, key: str) -> str:
        dataset = row.dataset
        if key in _MEASURED:
            return str(_MEASURED[key](self._space, dataset))
        match key:
            case "mountpoint":
                return dataset.properties.get(key, f"/{row.name}")
            case "mounted":
                return "yes" if self._store.is_exposed(dataset) and not row.is_receive else "no"
            case "origin":
                return dataset.origin or "-"
            case "inconsistent":
                return str(int(dataset.inconsistent or row.is_receive))
            case "keylocation":
                return dataset.properties.get(key, "prompt" if keys.DIGEST in dataset.properties else "none")
        return self._stored(row, key)[0]

    def shown(self, row: Row, key: str, *, exact: bool) -> str:
        """Return a value as `zfs` prints it."""
        value = self.raw(row, key)
        if exact or value == "-":
            return value
        if key in SIZED or key.startswith("written@"):
            return "none" if value == "0" and key in _LIMITS else nice(int(value))
        if key == "creation":
            return date(int(value))
        return f"{value}x" if key == "compressratio" else value
