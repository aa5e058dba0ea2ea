"""The datasets of a node's only pool, stored as directories.

`/var/lib/pvelab/zfs/datasets/rpool%data%vm-100-disk-0/` contains `dataset.json`, `live`, and `@NAME` for each snapshot.
The data of a zvol is one sparse file, `disk`. Device nodes and mount points are symbolic links into `live`.

A pending receive pins `receiving/GUID`, named after its dataset. The next command cleans up after a killed receiver.

The flag files `exported` and `suspended` hide all datasets. Tests create `suspended`, and `zpool clear` removes it.

Every poll requests the same lists, so they are cached in `listed/STATE`. The file `state` names the valid cache, and is
missing during a change.
"""

from __future__ import annotations

import contextlib
import fcntl
import json
import os
import shutil
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

from lab.pve.layout import ZFS_DIR

from . import busy, content, transaction
from .transaction import Operation

POOL = "rpool"
DATA = "rpool/data"
POOL_BYTES = 100 << 30
FILESYSTEM, VOLUME = "filesystem", "volume"
_LOG_RESET_BYTES = 8192


def new_guid() -> int:
    """Return a random ID. Importing `secrets` would take longer than most commands."""
    return int.from_bytes(os.urandom(8)) >> 1


class ZfsError(Exception):
    """The message that `zfs` prints on standard error before it exits with *exit_code*."""

    exit_code = 1


class SettingError(ZfsError):
    """A property could not be set, or a key could not be loaded or unloaded."""

    exit_code = 255


@dataclass
class Snapshot:
    """A snapshot or bookmark.

    Attributes:
        is_hole: the snapshot is of an empty zvol. This saves measuring thousands of them.
        properties: its user properties.
        holds: the time of each hold, by tag.
        clones: the names of its clones.
        has_log: the snapshot was taken in this pool, of a zvol with data, so it refers to an intent log.
    """

    name: str
    guid: int
    createtxg: int
    creation: int
    is_hole: bool = False
    properties: dict[str, str] = field(default_factory=dict)
    holds: dict[str, int] = field(default_factory=dict)
    clones: list[str] = field(default_factory=list)
    has_log: bool = False


@dataclass
class Dataset:
    """A file system or zvol.

    Attributes:
        properties: the local properties.
        snapshots: the oldest first.
        origin: the full name of the snapshot from which the dataset was cloned.
        inconsistent: a full receive has created the dataset, and the first snapshot has not arrived yet.
        metadata_written: the bytes that ZFS itself has written since the newest snapshot.
    """

    name: str
    kind: str
    guid: int
    createtxg: int
    creation: int
    properties: dict[str, str] = field(default_factory=dict)
    snapshots: list[Snapshot] = field(default_factory=list)
    bookmarks: list[Snapshot] = field(default_factory=list)
    origin: str = ""
    inconsistent: bool = False
    metadata_written: int = 0

    @property
    def full_names(self) -> list[str]:
        """The full names of the snapshots."""
        return [f"{self.name}@{snapshot.name}" for snapshot in self.snapshots]

    def snapshot(self, name: str) -> Snapshot | None:
        """Return the snapshot with this short name."""
        return next((snapshot for snapshot in self.snapshots if snapshot.name == name), None)


class Store:
    """The pool below a root directory. Each change is atomic. The commands decide whether a change is allowed."""

    def __init__(self, root: Path = Path("/")) -> None:
        self.root = root
        self.base = root / ZFS_DIR.relative_to("/")
        self._locked = False
        self._changed = False
        self._loaded: dict[str, Dataset] = {}
        self._visible = True

    @property
    def is_exported(self) -> bool:
        """Whether the pool is exported."""
        return (self.base / "exported").exists()

    @property
    def is_suspended(self) -> bool:
        """Whether the pool is imported and its I/O is suspended."""
        return (self.base / "suspended").exists() and not self.is_exported

    @property
    def is_available(self) -> bool:
        """Whether datasets can be opened."""
        return not self.is_exported and not self.is_suspended

    def cannot_open(self, name: str) -> ZfsError:
        """Return the error for a name that was not found."""
        suspended = self.is_suspended and name.startswith(POOL)
        reason = "pool I/O is currently suspended" if suspended else "dataset does not exist"
        return ZfsError(f"cannot open '{name}': {reason}")

    @contextlib.contextmanager
    def lock(self) -> Iterator[None]:
        """Lock the pool, and recover from killed commands. The lock is reentrant."""
        if self._locked:
            yield
            return
        self.base.mkdir(parents=True, exist_ok=True)
        with (self.base / "lock").open("w") as file:
            fcntl.flock(file, fcntl.LOCK_EX)
            self._locked = self._visible = True
            try:
                self._recover()
                self._visible = self.is_available
                yield
                if self._changed:
                    transaction.write(self.base / "state", f"{new_guid()}\n")
            finally:
                self._locked = self._changed = False
                self._loaded.clear()

    def _recover(self) -> None:
        if (self.base / "intent").exists():
            self.invalidate_lists()
            transaction.replay(self.base / "intent")
        if not (self.base / "receiving").exists():
            self._make_pool()
        for directory in (self.base / "receiving").iterdir():
            if not busy.is_pinned(directory):
                dataset = self.find_by_guid(int(directory.name))
                if dataset and dataset.inconsistent:
                    self.destroy(dataset.name)
                shutil.rmtree(directory)

    def _make_pool(self) -> None:
        (self.base / "datasets").mkdir(exist_ok=True)
        if not (self.base / "txg").exists():
            transaction.write(self.base / "txg", "4")
        for name in (POOL, DATA):
            if self.find(name) is None:
                self.create(name, FILESYSTEM, {})
        (self.base / "receiving").mkdir()

    def invalidate_lists(self) -> None:
        """Drop the cached lists. The caller must hold the lock."""
        if not self._changed:
            (self.base / "state").unlink(missing_ok=True)
            shutil.rmtree(self.base / "listed", ignore_errors=True)
            self._changed = True

    def cache_list(self, arguments: str, text: str) -> None:
        """Cache the output of `zfs list` until the next change. The caller must hold the lock."""
        # A killed receiver cannot invalidate the cache.
        if self._changed or "/" in arguments or not self._visible or any((self.base / "receiving").iterdir()):
            return
        state = self.base / "state"
        if not state.exists():
            transaction.write(state, f"{new_guid()}\n")
        directory = self.base / "listed" / state.read_text().strip()
        directory.mkdir(parents=True, exist_ok=True)
        transaction.write(directory / arguments, text)

    def _directory(self, name: str) -> Path:
        return self.base / "datasets" / name.replace("/", "%")

    def _commit(self, *operations: Operation) -> None:
        self.invalidate_lists()
        self._loaded.clear()
        transaction.commit(self.base / "intent", operations)

    def _saving(self, dataset: Dataset) -> Operation:
        return "write", self._directory(dataset.name) / "dataset.json", json.dumps(dataset, default=vars)

    def save(self, dataset: Dataset) -> None:
        """Write a dataset's metadata. The caller must hold the lock."""
        self._commit(self._saving(dataset))

    def next_txg(self) -> int:
        """Return a new transaction group number. The caller must hold the lock."""
        txg = int((self.base / "txg").read_text()) + os.urandom(1)[0] % 40 + 1
        transaction.write(self.base / "txg", str(txg))
        return txg

    def all(self) -> list[Dataset]:
        """Return all datasets, sorted by name."""
        return [root, *self.descendants(POOL)] if (root := self.find(POOL)) else []

    def names_below(self, name: str) -> list[str]:
        """Return the sorted names of a dataset's descendants, without loading them."""
        prefix = f"{name}/".replace("/", "%")
        with self.lock(), os.scandir(self.base / "datasets") as entries:
            return sorted(entry.name.replace("%", "/") for entry in entries if entry.name.startswith(prefix))

    def descendants(self, name: str) -> list[Dataset]:
        """Return the datasets below *name*, sorted by name."""
        with self.lock():
            return [dataset for dataset in map(self.find, self.names_below(name)) if dataset]

    def lineage(self, name: str) -> Iterator[Dataset]:
        """Yield a dataset and its ancestors, as far as they exist."""
        while name:
            if dataset := self.find(name):
                yield dataset
            name = name.rpartition("/")[0]

    def property_source(self, name: str, key: str) -> Dataset | None:
        """Return the dataset, or its nearest ancestor, on which a property is set."""
        return next((dataset for dataset in self.lineage(name) if key in dataset.properties), None)

    def find(self, name: str) -> Dataset | None:
        """Return the dataset with this name, if it can be opened. It is cached until the next change or unlock."""
        if name in self._loaded and self._visible:
            return self._loaded[name]
        with self.lock():
            if not self._visible or "%" in name:
                return None
            try:
                data = json.loads((self._directory(name) / "dataset.json").read_bytes())
            except FileNotFoundError:
                return None
            for key in ("snapshots", "bookmarks"):
                data[key] = [Snapshot(**fields) for fields in data.get(key, ())]
            return self._loaded.setdefault(name, Dataset(**data))

    def find_by_guid(self, guid: int) -> Dataset | None:
        """Return a dataset that may have been renamed."""
        return next((dataset for dataset in self.all() if dataset.guid == guid), None)

    def get(self, name: str) -> Dataset:
        """Return the dataset with this name, or raise `ZfsError`."""
        dataset = self.find(name)
        if dataset is None:
            raise self.cannot_open(name)
        return dataset

    def get_snapshot(self, full: str) -> tuple[Dataset, Snapshot]:
        """Return the snapshot with this full name, or raise `ZfsError`."""
        name, _, short = full.partition("@")
        dataset = self.find(name)
        snapshot = dataset.snapshot(short) if dataset else None
        if dataset is None or snapshot is None:
            raise self.cannot_open(full)
        return dataset, snapshot

    def live(self, name: str) -> Path:
        """Return the directory with a dataset's current data."""
        return self._directory(name) / "live"

    def kept(self, name: str, snapshot: str) -> Path:
        """Return the directory with a snapshot's data."""
        return self._directory(name) / f"@{snapshot}"

    def data(self, dataset: Dataset, snapshot: Snapshot | None) -> Path:
        """Return the directory with a snapshot's data, or with the current data."""
        return self.kept(dataset.name, snapshot.name) if snapshot else self.live(dataset.name)

    def clones(self, dataset: Dataset, snapshot: Snapshot) -> list[str]:
        """Return the clones of a snapshot. A pending incremental receive is a clone of its base."""
        is_base = (self.receiving(dataset) / f"base-{snapshot.guid}").exists()
        return [*snapshot.clones, *([f"{dataset.name}/%recv"] if is_base else [])]

    def receiving(self, dataset: Dataset) -> Path:
        """Return the directory that exists while a receive into the dataset is pending."""
        return self.base / "receiving" / str(dataset.guid)

    def access_path(self, dataset: Dataset) -> Path:
        """Return the device node of a zvol or the mount point of a file system."""
        return self.root / "dev/zvol" / dataset.name if dataset.kind == VOLUME else self.root / dataset.name

    def _link_target(self, dataset: Dataset) -> Path:
        return self.live(dataset.name) / "disk" if dataset.kind == VOLUME else self.live(dataset.name)

    def _linking(self, dataset: Dataset) -> Operation:
        return "link", self.access_path(dataset), self._link_target(dataset)

    def is_exposed(self, dataset: Dataset) -> bool:
        """Check whether a file system is mounted, or a zvol has a device node."""
        return dataset.name in (POOL, DATA) or self.access_path(dataset).exists()

    def expose(self, dataset: Dataset) -> None:
        """Mount a file system, or create the device node of a zvol."""
        if not self.is_exposed(dataset):
            if dataset.kind == FILESYSTEM:
                # Unlike a mount, the parent's link could not be placed over a directory later.
                self.expose(self.get(dataset.name.rpartition("/")[0]))
            transaction.link(self.access_path(dataset), str(self._link_target(dataset)))

    def hide(self, dataset: Dataset) -> None:
        """Undo `expose`."""
        if self.access_path(dataset).is_symlink():
            self.access_path(dataset).unlink()

    def create(self, name: str, kind: str, properties: dict[str, str], *, origin: str = "") -> Dataset:
        """Create and expose an empty dataset, or a clone of the snapshot *origin*."""
        with self.lock():
            dataset = Dataset(name, kind, new_guid(), 0, int(time.time()), dict(properties), origin=origin)
            self.add(dataset)
            self.expose(dataset)
            return dataset

    def add(self, dataset: Dataset) -> None:
        """Add a new dataset without exposing it. The caller must hold the lock."""
        name, parent = dataset.name, dataset.name.rpartition("/")[0]
        if self.find(name) is not None:
            raise ZfsError(f"cannot create '{name}': dataset already exists")
        if parent and self.find(parent) is None:
            raise ZfsError(f"cannot create '{name}': parent does not exist")
        staged = self.base / "staged"
        shutil.rmtree(staged, ignore_errors=True)
        (staged / "live").mkdir(parents=True)
        if dataset.kind == VOLUME:
            (staged / "live/disk").touch()
        dataset.createtxg = self.next_txg()
        operations: list[Operation] = [("move", self._directory(name), staged), self._saving(dataset)]
        if dataset.origin:
            source, snapshot = self.get_snapshot(dataset.origin)
            snapshot.clones.append(name)
            operations += [self._saving(source), ("restore", self.live(name), self.kept(source.name, snapshot.name))]
        self._commit(*operations)

    def set(self, name: str, key: str, value: str) -> None:
        """Set a property of a dataset or snapshot. An empty value removes the property."""
        with self.lock():
            dataset, snapshot = self.get_snapshot(name) if "@" in name else (self.get(name), None)
            properties = (snapshot or dataset).properties
            properties.pop(key, None)
            if value:
                properties[key] = value
            self.save(dataset)

    def destroy(self, name: str) -> None:
        """Remove a dataset with its snapshots."""
        with self.lock():
            dataset = self.get(name)
            operations: list[Operation] = [("unlink", self.access_path(dataset), "")]
            if dataset.origin:
                source, snapshot = self.get_snapshot(dataset.origin)
                snapshot.clones.remove(name)
                operations.append(self._saving(source))
            self._commit(*operations, ("remove", self._directory(name), ""))

    def rename(self, old: str, new: str) -> None:
        """Rename a dataset with its descendants. The caller must hold the lock."""

        def renamed(name: str) -> str:
            return new + name.removeprefix(old) if f"{name}/".startswith((f"{old}/", f"{old}@")) else name

        moved = [self.get(old), *self.descendants(old)]
        exposed = [dataset for dataset in moved if self.is_exposed(dataset)]
        related = {dataset.origin.partition("@")[0] for dataset in moved if dataset.origin}
        related |= {clone for dataset in moved for snapshot in dataset.snapshots for clone in snapshot.clones}
        operations: list[Operation] = [("unlink", self.access_path(dataset), "") for dataset in reversed(exposed)]
        for dataset in moved:
            operations.append(("move", self._directory(renamed(dataset.name)), self._directory(dataset.name)))
        for dataset in [*moved, *(self.get(name) for name in related if renamed(name) == name)]:
            dataset.name, dataset.origin = renamed(dataset.name), renamed(dataset.origin)
            for snapshot in dataset.snapshots:
                snapshot.clones = [renamed(clone) for clone in snapshot.clones]
            operations.append(self._saving(dataset))
        self._commit(*operations, *map(self._linking, exposed))

    def rename_snapshot(self, name: str, old: str, new: str) -> None:
        """Rename a snapshot. The caller must hold the lock."""
        dataset, snapshot = self.get_snapshot(f"{name}@{old}")
        snapshot.name = new
        clones = [replace(self.get(clone), origin=f"{name}@{new}") for clone in snapshot.clones]
        self._commit(("move", self.kept(name, new), self.kept(name, old)), *map(self._saving, [dataset, *clones]))

    def take_snapshot(self, name: str, short: str, properties: dict[str, str] | None = None) -> Snapshot:
        """Snapshot a dataset."""
        with self.lock():
            dataset = self.get(name)
            if dataset.snapshot(short):
                raise ZfsError(f"cannot create snapshot '{name}@{short}': dataset already exists")
            target = self.kept(name, short)
            shutil.rmtree(target, ignore_errors=True)
            content.copy(self.live(name), target)
            is_hole = dataset.kind == VOLUME and content.is_hole(target)
            snapshot = Snapshot(short, new_guid(), self.next_txg(), int(time.time()), is_hole, properties or {})
            snapshot.has_log = dataset.kind == VOLUME and not is_hole
            dataset.snapshots.append(snapshot)
            dataset.metadata_written = 0
            self.save(dataset)
            return snapshot

    def add_received(self, dataset: Dataset, snapshot: Snapshot, data: Path, obsolete: Sequence[Snapshot]) -> None:
        """Replace the live data and the *obsolete* snapshots by a received snapshot. The caller must hold the lock."""
        target = self.kept(dataset.name, snapshot.name)
        dataset.snapshots = [other for other in dataset.snapshots if other not in obsolete]
        dataset.snapshots.append(replace(snapshot, createtxg=self.next_txg(), has_log=False))
        dataset.inconsistent, dataset.metadata_written = False, 0
        removals: list[Operation] = [("remove", self.kept(dataset.name, other.name), "") for other in obsolete]
        self._commit(
            ("move", target, data), ("restore", self.live(dataset.name), target), self._saving(dataset), *removals
        )

    def drop_snapshot(self, name: str, short: str) -> None:
        """Remove a snapshot."""
        with self.lock():
            dataset, snapshot = self.get_snapshot(f"{name}@{short}")
            dataset.snapshots.remove(snapshot)
            self._commit(self._saving(dataset), ("remove", self.kept(name, short), ""))

    def restore(self, name: str, short: str) -> None:
        """Reset the live data to a snapshot. The caller must hold the lock."""
        dataset, snapshot = self.get_snapshot(f"{name}@{short}")
        dataset.metadata_written = _LOG_RESET_BYTES if snapshot.has_log else 0
        self._commit(("restore", self.live(name), self.kept(name, short)), self._saving(dataset))

    def records_reads(self, dataset: Dataset) -> bool:
        """Check whether reading from the dataset updates access times."""
        if dataset.kind == VOLUME:
            return False
        source = self.property_source(dataset.name, "atime")
        return source is None or source.properties["atime"] == "on"
