"""Space accounting. The metadata sizes were measured on a pool with `ashift=12`."""

from __future__ import annotations

from functools import cache

from . import content
from .store import FILESYSTEM, POOL, POOL_BYTES, VOLUME, Dataset, Snapshot, Store

_EMPTY = {FILESYSTEM: 96 << 10, VOLUME: 56 << 10}
_METADATA_PER_WRITE = 56 << 10
_INODES_PER_BLOCK, _BLOCK = 16, 4096
_INDIRECT_BLOCK, _POINTERS_PER_BLOCK = 128 << 10, 1024


def thick_reservation(properties: dict[str, str]) -> int:
    """Return the `refreservation` of a thick zvol: its size, and two copies of its indirect blocks."""
    size = int(properties["volsize"])
    blocks, indirect = size // int(properties.get("volblocksize", 16384)), 7
    while blocks > 1:
        blocks = -(-blocks // _POINTERS_PER_BLOCK)
        indirect += blocks
    return size + 2 * indirect * _INDIRECT_BLOCK


def _limit(dataset: Dataset, key: str) -> int:
    return int(dataset.properties.get(key, 0))


class Space:
    """The sizes in a locked pool, in bytes. Datasets are loaded and measured only when they are needed."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._measure = cache(content.measure)
        self._changes = cache(content.changes)
        self._children: dict[str, list[str]] = {}
        self._used: dict[str, int] = {}

    def referenced(self, dataset: Dataset, snapshot: Snapshot | None = None) -> int:
        """Return the size of a snapshot's data, or of the live data."""
        data = 0 if snapshot and snapshot.is_hole else self._measure(self._store.data(dataset, snapshot))
        return _EMPTY[dataset.kind] + data

    def _difference(self, dataset: Dataset, old: Snapshot | None, new: Snapshot | None) -> int:
        paths = self._store.data(dataset, old), self._store.data(dataset, new)
        return _size_of(self._changes(*paths, reads=self._store.records_reads(dataset)))

    def written(self, dataset: Dataset, snapshot: Snapshot | None = None, since: Snapshot | None = None) -> int:
        """Return how much was written after the snapshot *since*, which defaults to the previous one."""
        earlier = dataset.snapshots[: dataset.snapshots.index(snapshot)] if snapshot else dataset.snapshots
        if earlier:
            metadata = 0 if snapshot else dataset.metadata_written
            return metadata + self._difference(dataset, since or earlier[-1], snapshot)
        if dataset.origin:
            origin = self._store.kept(*dataset.origin.split("@"))
            return _size_of(self._changes(origin, self._store.data(dataset, snapshot), reads=False))
        return self.referenced(dataset, snapshot)

    def used_by_snapshot(self, dataset: Dataset, snapshot: Snapshot) -> int:
        """Return the size of the data that the snapshot does not share with its successor."""
        if snapshot.is_hole:
            return 0
        later = dataset.snapshots[dataset.snapshots.index(snapshot) + 1 :]
        return self._difference(dataset, later[0] if later else None, snapshot)

    def used_by_snapshots(self, dataset: Dataset) -> int:
        """Return the space that destroying all snapshots would free."""
        return sum(self.used_by_snapshot(dataset, snapshot) for snapshot in dataset.snapshots)

    def used_by_refreservation(self, dataset: Dataset) -> int:
        """Return the unused part of the `refreservation`. Data that a snapshot shares does not count against it."""
        reserved = _limit(dataset, "refreservation")
        return max(reserved - self.written(dataset), 0) if reserved else 0

    def used_by_children(self, dataset: Dataset) -> int:
        """Return the space that the child datasets use or reserve."""
        if dataset.kind == VOLUME:
            return 0
        if not self._children:
            for name in self._store.names_below(POOL):
                self._children.setdefault(name.rpartition("/")[0], []).append(name)
        children = map(self._store.get, self._children.get(dataset.name, ()))
        return sum(max(self.used(child), _limit(child, "reservation")) for child in children)

    def used(self, dataset: Dataset) -> int:
        """Return the property `used`."""
        if dataset.name not in self._used:
            own = self.referenced(dataset) + self.used_by_snapshots(dataset) + self.used_by_refreservation(dataset)
            self._used[dataset.name] = own + self.used_by_children(dataset)
        return self._used[dataset.name]

    def unreserved(self, dataset: Dataset) -> int:
        """Return the space that is left for new children, snapshots and reservations of the dataset."""
        parent, used = dataset.name.rpartition("/")[0], self.used(dataset)
        free = self.unreserved(self._store.get(parent)) if parent else POOL_BYTES - used
        free += max(_limit(dataset, "reservation") - used, 0)
        quota = _limit(dataset, "quota")
        return max(min(free, quota - used) if quota else free, 0)

    def available(self, dataset: Dataset) -> int:
        """Return how much can be written to the dataset."""
        free = self.unreserved(dataset) + self.used_by_refreservation(dataset)
        quota = _limit(dataset, "refquota")
        return max(min(free, quota - self.referenced(dataset)), 0) if quota else free

    def can_reserve(self, dataset: Dataset, key: str, size: int) -> bool:
        """Check whether the dataset's `reservation` or `refreservation` can be set to *size*."""
        if size <= _limit(dataset, key):
            return True
        covered = self.used(dataset) if key == "reservation" else max(self.written(dataset), _limit(dataset, key))
        return size - covered <= self.unreserved(dataset)

    def can_snapshot(self, dataset: Dataset) -> bool:
        """Check whether there is space for the data that a snapshot moves out of the `refreservation`."""
        needed = _limit(dataset, "refreservation") - self.used_by_refreservation(dataset)
        return not needed or needed <= self.unreserved(dataset)

    def allocated(self) -> int:
        """Return the pool's allocated space, which does not include reservations."""
        return sum(self.referenced(dataset) + self.used_by_snapshots(dataset) for dataset in self._store.all())


def _size_of(changes: dict[str, int]) -> int:
    if not changes:
        return 0
    return _METADATA_PER_WRITE + len(changes) // _INODES_PER_BLOCK * _BLOCK + sum(changes.values())
