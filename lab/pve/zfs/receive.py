"""`zfs receive`. A snapshot takes effect only when all of its data has arrived."""

from __future__ import annotations

import os
import shutil
import sys
import time
from pathlib import Path
from typing import IO, Any

from . import busy, content, keys, values
from .arguments import parse, require
from .destroy import blocker
from .space import Space
from .store import VOLUME, Dataset, Snapshot, Store, ZfsError, new_guid
from .stream import MAGIC


def command(store: Store, argv: list[str]) -> None:
    """`zfs receive`. Streams carry no encryption properties, so `-x encryption` has no effect."""
    options, operands = parse(argv, "Fuvx:")
    (name,) = require(operands, "snapshot")
    receive(store, name, sys.stdin.buffer, force="F" in options, mount="u" not in options)


def receive(store: Store, name: str, stream: IO[bytes], *, force: bool, mount: bool = True) -> None:
    """Receive a stream into the dataset *name*.

    With *force* (`-F`), data and snapshots that are newer than the base are discarded. An incremental replication
    stream also destroys the snapshots that the sender does not have, and does so before any data arrives.
    """
    try:
        if stream.readline(64) != MAGIC:
            raise EOFError
        head = content.read_line(stream)
        base = head["from"]
        if force and base is not None and head["all"] is not None:
            _prune(store, name, head["all"])
        while "end" not in (record := content.read_line(stream)):
            snapshot = Snapshot(**record["snapshot"])
            _Receiver(store, head, base, snapshot, force=force).run(name, stream)
            base = snapshot.guid
    except EOFError:
        raise ZfsError("cannot receive: failed to read from stream") from None
    with store.lock():
        if mount and head["from"] is None and (dataset := store.find(name)):
            store.expose(dataset)


def _prune(store: Store, name: str, sender_guids: list[int]) -> None:
    """Destroy the snapshots that the sender does not have, and rename those that cannot be destroyed."""
    with store.lock():
        dataset = store.find(name)
        if dataset is None or not any(snapshot.guid in sender_guids for snapshot in dataset.snapshots):
            return
        obsolete = [snapshot for snapshot in dataset.snapshots if snapshot.guid not in sender_guids]
        for number, snapshot in enumerate(obsolete, 1):
            if not blocker(store, dataset, snapshot):
                store.drop_snapshot(name, snapshot.name)
            elif not snapshot.name.startswith("recv-"):
                store.rename_snapshot(name, snapshot.name, f"recv-{os.getpid()}-{number}")


class _Receiver:
    """Receives one snapshot. *base* is the GUID of the incremental source."""

    def __init__(self, store: Store, head: dict[str, Any], base: int | None, new: Snapshot, *, force: bool) -> None:
        self._store = store
        self._head = head
        self._base = base
        self._snapshot = new
        self._force = force

    def _error(self, reason: str) -> ZfsError:
        return ZfsError(f"cannot receive {'new filesystem' if self._base is None else 'incremental'} stream: {reason}")

    def run(self, name: str, stream: IO[bytes]) -> None:
        store = self._store
        with store.lock():
            dataset = self._full_target(name) if self._base is None else self._incremental_target(name)
            existing = dataset.snapshot(self._snapshot.name)
            descriptor = None if existing and existing.guid == self._snapshot.guid else self._begin(dataset)
        if descriptor is None:
            import tempfile

            with tempfile.TemporaryDirectory() as discarded:
                content.unpack(stream, Path(discarded, "data"))
            return
        try:
            content.unpack(stream, store.receiving(dataset) / "data")
            with store.lock():
                self._finish(store.find_by_guid(dataset.guid, name) or store.get(name))
        except EOFError:
            raise self._error("incomplete stream") from None
        finally:
            # The next command cleans up after a failure, as it does after SIGKILL.
            os.close(descriptor)

    def _full_target(self, name: str) -> Dataset:
        dataset = self._store.find(name)
        if dataset is None:
            self._store.get(name.rpartition("/")[0])
            size = values.geometry(self._head["properties"])
            return Dataset(name, self._head["kind"], new_guid(), 0, int(time.time()), size, inconsistent=True)
        if not self._force:
            raise self._error(f"destination '{name}' exists\nmust specify -F to overwrite it")
        if dataset.snapshots:
            first = dataset.full_names[0]
            raise self._error(f"destination has snapshots (eg. {first})\nmust destroy them to overwrite it")
        return dataset

    def _incremental_target(self, name: str) -> Dataset:
        dataset = self._store.find(name)
        if dataset is None:
            raise self._error(f"destination '{name}' does not exist")
        return dataset

    def _begin(self, dataset: Dataset) -> int:
        directory = self._store.receiving(dataset)
        if directory.exists():
            raise self._error("dataset is busy")
        if keys.status(self._store, dataset.name) == keys.LOCKED:
            raise self._error("inherited key must be loaded")
        self._check_history(dataset)
        self._store.invalidate_lists()
        directory.mkdir()
        (directory / f"base-{self._base}").touch()
        if dataset.inconsistent:
            self._store.add(dataset)
        return busy.pin(directory)

    def _check_history(self, dataset: Dataset) -> list[Snapshot]:
        """Check that the stream applies to the dataset, and return the snapshots that are newer than its base."""
        if dataset.snapshot(self._snapshot.name):
            raise ZfsError(f"cannot restore to {dataset.name}@{self._snapshot.name}: destination already exists")
        if self._base is None:
            return list(dataset.snapshots)
        guids = [snapshot.guid for snapshot in dataset.snapshots]
        if self._base not in guids:
            raise self._error(f"most recent snapshot of {dataset.name} does not\nmatch incremental source")
        newer = dataset.snapshots[guids.index(self._base) + 1 :]
        if not self._force and (newer or Space(self._store).written(dataset)):
            raise self._error(f"destination {dataset.name} has been modified\nsince most recent snapshot")
        return newer

    def _finish(self, dataset: Dataset) -> None:
        store = self._store
        newer = self._check_history(dataset)
        if any(blocker(store, dataset, snapshot) for snapshot in newer):
            raise self._error("dataset is busy")
        dataset.properties |= self._head["properties"]
        store.add_received(dataset, self._snapshot, store.receiving(dataset) / "data", newer)
        shutil.rmtree(store.receiving(dataset))
        if dataset.kind == VOLUME:
            store.expose(dataset)
