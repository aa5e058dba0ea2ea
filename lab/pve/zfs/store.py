"""The datasets of a node's only pool, stored as directories.

`/var/lib/pvelab/zfs/datasets/rpool%data%vm-100-disk-0/` contains `dataset.json`, `live`, and `@NAME` for each snapshot.
The data of a zvol is one sparse file, `disk`. Device nodes and mount points are symbolic links into `live`.

A pending receive pins `receiving/GUID`, named after its dataset. The next command cleans up after a killed receiver.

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


def new_guid() -> int:
    """Return a random ID. Importing `secrets` would take longer than most commands."""
    return int.from_bytes(os.urandom(8)) >> 1


class ZfsError(Exception):
    """The message that `zfs` prints on standard error before it exits with 1."""


@dataclass
class Snapshot:
    """A snapshot or bookmark.

    Attributes:
        is_hole: the snapshot is of an empty zvol. This saves measuring thousands of them.
        properties: its user properties.
        holds: the time of each hold, by tag.
        clones: the names of its clones.
    """

    name: str
    guid: int
    createtxg: int
    creation: int
    is_hole: bool = False
    properties: dict[str, str] = field(default_factory=dict)
    holds: dict[str, int] = field(default_factory=dict)
    clones: list[str] = field(default_factory=list)


@dataclass
class Dataset:
    """A file system or zvol.

    Attributes:
        properties: the local properties.
        snapshots: the oldest first.
        origin: the full name of the snapshot from which the dataset was cloned.
        inconsistent: a full receive has created the dataset, and the first snapshot has not arrived yet.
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

    @contextlib.contextmanager
    def lock(self) -> Iterator[None]:
        """Lock the pool, and recover from killed commands. The lock is reentrant."""
        if self._locked:
            yield
            return
        self.base.mkdir(parents=True, exist_ok=True)
        with (self.base / "lock").open("w") as file:
            fcntl.flock(file, fcntl.LOCK_EX)
            self._locked = True
            try:
                self._recover()
                yield
                if self._changed:
                    transaction.write(self.base / "state", f"{new_guid()}\n")
            finally:
                self._locked = self._changed = False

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
        if self._changed or "/" in arguments:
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
        return [self.get(POOL), *self.descendants(POOL)]

    def descendants(self, name: str) -> list[Dataset]:
        """Return the datasets below *name*, sorted by name."""
        prefix = f"{name}/".replace("/", "%")
        with self.lock(), os.scandir(self.base / "datasets") as entries:
            paths = sorted(entry.name.split("%") for entry in entries if entry.name.startswith(prefix))
            return [dataset for path in paths if (dataset := self.find("/".join(path)))]

    def find(self, name: str) -> Dataset | None:
        """Return the dataset with this name, if it exists."""
        with self.lock():
            try:
                data = json.loads((self._directory(name) / "dataset.json").read_text())
            except FileNotFoundError:
                return None
        for key in ("snapshots", "bookmarks"):
            data[key] = [Snapshot(**fields) for fields in data.get(key, ())]
        return Dataset(**data)

    def find_by_guid(self, guid: int, last_name: str = POOL) -> Dataset | None:
        """Return a dataset that may have been renamed."""
        if (dataset := self.find(last_name)) and dataset.guid == guid:
            return dataset
        return next((dataset for dataset in self.all() if dataset.guid == guid), None)

    def get(self, name: str) -> Dataset:
        """Return the dataset with this name, or raise `ZfsError`."""
        dataset = self.find(name)
        if dataset is None:
            raise ZfsError(f"cannot open '{name}': dataset does not exist")
        return dataset

    def get_snapshot(self, full: str) -> tuple[Dataset, Snapshot]:
        """Return the snapshot with this full name, or raise `ZfsError`."""
        name, _, short = full.partition("@")
        dataset = self.find(name)
        snapshot = dataset.snapshot(short) if dataset else None
        if dataset is None or snapshot is None:
            raise ZfsError(f"cannot open '{full}': dataset does not exist")
        return dataset, snapshot

    def live(self, name: str) -> Path:
        """Return the directory with a dataset's current data."""
        return self._directory(name) / "live"

    def kept(self, name: str, snapshot: str) -> Path:
        """Return the directory with a snapshot's data."""
        return self._directory(name) / f"@{snapshot}"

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
        shutil.rmtree(self._directory(name), ignore_errors=True)
        self.live(name).mkdir(parents=True)
        if dataset.kind == VOLUME:
            (self.live(name) / "disk").touch()
        dataset.createtxg = self.next_txg()
        operations = [self._saving(dataset)]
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
            dataset.snapshots.append(snapshot)
            self.save(dataset)
            return snapshot

    def add_received(self, dataset: Dataset, snapshot: Snapshot, data: Path, obsolete: Sequence[Snapshot]) -> None:
        """Replace the live data and the *obsolete* snapshots by a received snapshot. The caller must hold the lock."""
        target = self.kept(dataset.name, snapshot.name)
        dataset.snapshots = [other for other in dataset.snapshots if other not in obsolete]
        dataset.snapshots.append(replace(snapshot, createtxg=self.next_txg()))
        dataset.inconsistent = False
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
        self._commit(("restore", self.live(name), self.kept(name, short)))

    def is_modified(self, dataset: Dataset) -> bool:
        """Check whether the live data differs from the newest snapshot."""
        return not content.equal(self.live(dataset.name), self.kept(dataset.name, dataset.snapshots[-1].name))
