"""What `zfs list` and `zfs get` tell of a dataset or a snapshot, exact or as people read it."""

from __future__ import annotations

import re
import time
from dataclasses import dataclass
from functools import cache

from . import content, keys
from .store import FILESYSTEM, POOL, POOL_BYTES, VOLUME, Dataset, Snapshot, Store, ZfsError

EMPTY = {FILESYSTEM: 98304, VOLUME: 57344}
_BLOCK = 4096
_SIZES = {"": 1, "K": 1 << 10, "M": 1 << 20, "G": 1 << 30, "T": 1 << 40}
SIZED = frozenset(
    {
        "used", "available", "referenced", "volsize", "quota", "refquota", "reservation", "refreservation", "written",
        "usedbysnapshots", "usedbydataset", "usedbychildren", "usedbyrefreservation", "logicalused",
        "logicalreferenced", "volblocksize", "recordsize",
    }
)  # fmt: skip
ALIASES = {"avail": "available", "refer": "referenced", "mountpt": "mountpoint"}
SETTABLE = frozenset(
    {
        "quota", "refquota", "reservation", "refreservation", "volsize", "compression", "mountpoint", "readonly",
        "recordsize", "sync", "atime", "xattr", "acltype", "canmount", "snapdir", "volblocksize",
    }
)  # fmt: skip
_COMMON = ("type", "creation", "used", "available", "referenced", "compressratio")
ORDER = {
    FILESYSTEM: (
        *_COMMON, "mounted", "quota", "reservation", "recordsize", "mountpoint", "compression", "readonly",
        "createtxg", "refquota", "refreservation", "guid", "usedbysnapshots", "usedbydataset", "written",
    ),
    VOLUME: (
        *_COMMON, "reservation", "volsize", "volblocksize", "compression", "readonly", "createtxg",
        "refreservation", "guid", "usedbysnapshots", "usedbydataset", "written",
    ),
    "snapshot": ("type", "creation", "used", "referenced", "compressratio", "createtxg", "guid", "written"),
}  # fmt: skip
_DEFAULTS = {
    "compressratio": "1.00", "compression": "on", "readonly": "off", "recordsize": "131072", "volblocksize": "16384",
    "quota": "0", "refquota": "0", "reservation": "0", "refreservation": "0", "sync": "standard", "atime": "on",
    "xattr": "sa", "acltype": "off", "canmount": "on", "snapdir": "hidden", "encryption": "off", "origin": "-",
}  # fmt: skip


@dataclass(frozen=True, slots=True)
class Row:
    """A dataset, or one of its snapshots."""

    dataset: Dataset
    snapshot: Snapshot | None = None

    @property
    def name(self) -> str:
        """Its full name."""
        return f"{self.dataset.name}@{self.snapshot.name}" if self.snapshot else self.dataset.name

    @property
    def kind(self) -> str:
        """`filesystem`, `volume` or `snapshot`."""
        return "snapshot" if self.snapshot else self.dataset.kind


def size(text: str) -> int:
    """Bytes of a size such as `32G`, `1048576` or `none`.

    Raises:
        ZfsError: it is none.
    """
    if text == "none":
        return 0
    match = re.fullmatch(r"(\d+(?:\.\d+)?)([KMGT]?)i?B?", text, re.IGNORECASE)
    if match is None:
        raise ZfsError(f"bad numeric value '{text}'")
    return int(float(match[1]) * _SIZES[match[2].upper()])


def nice(number: int) -> str:
    """A size as people read it: `96K`, `1.21G`."""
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
    """The values of everything in a pool, at one instant."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._find = cache(store.find)
        self._measured: dict[str, int] = {}
        self._alike: dict[tuple[str, str, str], bool] = {}
        self._pool_used: int | None = None

    def _lineage(self, name: str) -> list[Dataset]:
        names = [name.rsplit("/", steps)[0] for steps in range(name.count("/") + 1)]
        return [dataset for dataset in map(self._find, names) if dataset]

    def _children(self, dataset: Dataset) -> list[Dataset]:
        below = self._store.descendants(dataset.name) if dataset.kind == FILESYSTEM else []
        return [child for child in below if child.name.rpartition("/")[0] == dataset.name]

    def referenced(self, row: Row) -> int:
        """Bytes a dataset or snapshot leads to."""
        if row.name not in self._measured:
            name = row.dataset.name
            top = self._store.kept(name, row.snapshot.name) if row.snapshot else self._store.live(name)
            self._measured[row.name] = EMPTY[row.dataset.kind] + -(-content.measure(top) // _BLOCK) * _BLOCK
        return self._measured[row.name]

    def _of_snapshots(self, dataset: Dataset) -> int:
        # Most volumes of a test are empty: looking at thousands of holes is what this would take longest for.
        return sum(self._own(Row(dataset, one)) for one in dataset.snapshots if not one.is_hole)

    def _own(self, row: Row) -> int:
        """Bytes that only this snapshot holds: all its data, where what came next is not the same."""
        assert row.snapshot is not None
        if row.snapshot.is_hole:
            return 0
        snapshots = row.dataset.snapshots
        following = snapshots[snapshots.index(row.snapshot) + 1 :]
        same = self._equal(row.dataset.name, row.snapshot.name, following[0].name if following else "")
        return 0 if same else self.referenced(row) - EMPTY[row.dataset.kind]

    def _equal(self, name: str, earlier: str, later: str) -> bool:
        """Did the dataset hold the same at two snapshots? An empty name stands for now."""
        key = (name, earlier, later)
        if key not in self._alike:
            now = self._store.kept(name, later) if later else self._store.live(name)
            self._alike[key] = content.equal(self._store.kept(name, earlier), now)
        return self._alike[key]

    def written(self, row: Row) -> int:
        """Bytes that differ from the snapshot before; all there are without one."""
        snapshots = row.dataset.snapshots
        before = snapshots[: snapshots.index(row.snapshot)] if row.snapshot else snapshots
        if not before:
            return self.referenced(row)
        if self._equal(row.dataset.name, before[-1].name, row.snapshot.name if row.snapshot else ""):
            return 0
        return max(self.referenced(row) - EMPTY[row.dataset.kind], _BLOCK)

    def used(self, row: Row) -> int:
        """Bytes it takes, with what is below it."""
        if row.snapshot:
            return self._own(row)
        properties = row.dataset.properties
        own = max(self.referenced(row), int(properties.get("refreservation", 0)))
        below = (self.used(Row(one)) for one in self._children(row.dataset))
        return max(own + self._of_snapshots(row.dataset) + sum(below), int(properties.get("reservation", 0)))

    def pool_used(self) -> int:
        """Bytes the whole pool has given out; what is left for each dataset follows from it."""
        if self._pool_used is None:
            self._pool_used = self.used(Row(self._store.get(POOL)))
        return self._pool_used

    def of_user(self, row: Row, key: str) -> tuple[str, str]:
        """A property that users make up, with where it is from: a dataset or snapshot has those of what it is below."""
        if row.snapshot and key in row.snapshot.properties:
            return row.snapshot.properties[key], "local"
        name = row.dataset.name
        while name:
            properties = dataset.properties if (dataset := self._find(name)) else {}
            if key in properties:
                return properties[key], "local" if name == row.name else f"inherited from {name}"
            name = name.rpartition("/")[0]
        return "-", "-"

    def user_keys(self, row: Row) -> list[str]:
        """The names of these properties."""
        above = self._lineage(row.dataset.name)
        own = row.snapshot.properties if row.snapshot else {}
        return sorted(
            {key for properties in (own, *(one.properties for one in above)) for key in properties if ":" in key}
        )

    def raw(self, row: Row, key: str) -> str:
        """An exact value, `-` where there is none."""
        if ":" in key:
            return self.of_user(row, key)[0]
        data = row.snapshot or row.dataset
        computed = {"used": self.used, "referenced": self.referenced, "written": self.written}
        if key in computed:
            return str(computed[key](row))
        if key in ("name", "type", "guid", "createtxg", "creation"):
            return str({"name": row.name, "type": row.kind}.get(key) or getattr(data, key))
        if row.snapshot:
            known = {"volsize": row.dataset.properties.get("volsize", "-"), "compressratio": "1.00"}
            return known.get(key, "-")
        return self._of_dataset(row, key)

    def _of_dataset(self, row: Row, key: str) -> str:
        dataset = row.dataset
        is_volume = dataset.kind == VOLUME
        if key == "available":
            free = POOL_BYTES - self.pool_used()
            quota = int(dataset.properties.get("refquota", 0))
            left = min(free, quota - self.referenced(row)) if quota else free
            return str(max(left, 0) + (int(dataset.properties.get("refreservation", 0)) if is_volume else 0))
        if key == "usedbysnapshots":
            return str(self._of_snapshots(dataset))
        if key in ("usedbydataset", "logicalused", "logicalreferenced"):
            return str(self.referenced(row))
        if key == "mountpoint":
            return "-" if is_volume else dataset.properties.get(key, f"/{dataset.name}")
        if key == "mounted":
            return "-" if is_volume else "yes" if self._store.is_exposed(dataset) else "no"
        if key == "origin":
            return dataset.origin or "-"
        if is_volume and key in ("quota", "refquota", "recordsize"):
            return "-"
        if not is_volume and key == "volblocksize":
            return "-"
        if key == "keystatus":
            return keys.status(self._store, dataset.name)
        if key == "keylocation":
            return "prompt" if keys.DIGEST in dataset.properties else "none"
        if key == "encryption":
            return self._encryption(dataset.name)
        return dataset.properties.get(key, _DEFAULTS.get(key, "-"))

    def _encryption(self, name: str) -> str:
        """What is below an encrypted dataset is encrypted as well."""
        while dataset := self._find(name):
            if key := dataset.properties.get("encryption"):
                return "aes-256-gcm" if key == "on" else key
            name = name.rpartition("/")[0]
        return "off"

    def shown(self, row: Row, key: str, *, exact: bool) -> str:
        """A value as `zfs` prints it."""
        value = self.raw(row, key)
        if exact or value == "-":
            return value
        if key in SIZED:
            unset = value == "0" and key in ("quota", "refquota", "reservation", "refreservation")
            return "none" if unset else nice(int(value))
        if key == "creation":
            return time.strftime("%a %b %e %H:%M %Y", time.localtime(int(value)))
        return f"{value}x" if key == "compressratio" else value
