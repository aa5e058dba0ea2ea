"""`zfs receive`. A snapshot takes effect only when all of its data has arrived."""

from __future__ import annotations

import itertools
import os
import shutil
import sys
import time
from typing import IO, Any

from . import busy, content, keys, mounts, values
from .arguments import parse, require
from .destroy import blocker
from .space import Space
from .store import VOLUME, Dataset, Snapshot, Store, ZfsError, new_guid
from .stream import MAGIC

_UNREADABLE = "cannot receive: failed to read from stream"
_RENAMES = itertools.count(1)


def command(store: Store, argv: list[str]) -> None:
    """`zfs receive`. Streams carry no encryption properties, so `-x encryption` has no effect."""
    options, operands = parse(argv, "Fuvx:")
    (name,) = require(operands, "snapshot")
    receive(store, name, sys.stdin.buffer, force="F" in options, mount="u" not in options)


def receive(store: Store, name: str, stream: IO[bytes], *, force: bool, mount: bool = True) -> None:
    """Receive a stream into the dataset *name*.

    With *force* (`-F`), data and snapshots that are newer than the base are discarded. An incremental replication
    stream also prunes whichever dataset has that name, both before the transfer and after it, even if it has failed.
    """
    if stream.readline(64) != MAGIC:
        raise ZfsError(_UNREADABLE)
    head = _read_record(stream)
    base = head["from"]
    prunes = force and base is not None and head["all"] is not None
    errors = _prune(store, name, head["all"]) if prunes else []
    try:
        while "end" not in (record := _read_record(stream)):
            snapshot = Snapshot(**record["snapshot"])
            _Receiver(store, head, base, snapshot, force=force).run(name, stream)
            base = snapshot.guid
    except ZfsError as error:
        errors.append(str(error))
    if prunes:
        errors += _prune(store, name, head["all"])
    if errors:
        raise ZfsError("\n".join(filter(None, errors)))
    with store.lock():
        if mount and head["from"] is None and (dataset := store.find(name)):
            mounts.expose(store, dataset)


def _read_record(stream: IO[bytes]) -> Any:
    try:
        return content.read_line(stream)
    except EOFError:
        raise ZfsError(_UNREADABLE) from None


def _prune(store: Store, name: str, sender_guids: list[int]) -> list[str]:
    """Destroy the snapshots that the sender does not have, and the dataset itself if it shares none with the sender.

    What cannot be destroyed is renamed. Returns the errors; a snapshot that remains is an error without a message.
    """
    errors = []
    with store.lock():
        dataset = store.find(name)
        if dataset is None:
            return [str(store.cannot_open(name))]
        obsolete = [snapshot for snapshot in dataset.snapshots if snapshot.guid not in sender_guids]
        is_unrelated = obsolete == dataset.snapshots
        for snapshot in obsolete:
            if not blocker(store, dataset, snapshot):
                store.drop_snapshot(name, snapshot.name)
                continue
            errors.append("")
            if not snapshot.name.startswith("recv-"):
                store.rename_snapshot(name, snapshot.name, _temporary_name())
        if not is_unrelated:
            return errors
        is_open = busy.is_open(store.live(name))
        if not (errors or is_open or store.receiving(dataset).exists() or store.names_below(name)):
            store.destroy(name)
            return []
        if is_open and dataset.kind != VOLUME:
            return [f"cannot unmount '/{name}': pool or dataset is busy"]
        store.rename(name, name + _temporary_name())
        return [str(store.cannot_open(name))]


def _temporary_name() -> str:
    return f"recv-{os.getpid()}-{next(_RENAMES)}"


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
            self._discard(stream)
            return
        try:
            content.unpack(stream, store.receiving(dataset) / "data")
            with store.lock():
                current = store.find(name)
                if current is None or current.guid != dataset.guid:
                    raise ZfsError(f"{store.cannot_open(name)}\n{self._error('dataset does not exist')}")
                self._finish(current)
        except EOFError:
            raise self._error("incomplete stream") from None
        finally:
            # The next command cleans up after a failure, as it does after SIGKILL.
            os.close(descriptor)

    def _discard(self, stream: IO[bytes]) -> None:
        """Skip the data of a snapshot that the dataset already has."""
        size = sum(length for entry in _read_record(stream) for _, length in entry.get("extents", ()))
        if len(stream.read(size)) < size:
            raise ZfsError(_UNREADABLE)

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
        properties = dict(self._head["properties"])
        if not Space(store).can_reserve(dataset, "refreservation", int(properties.get("refreservation", 0))):
            del properties["refreservation"]
            reason = "size is greater than available space"
            print(f"cannot receive refreservation property on {dataset.name}: {reason}", file=sys.stderr)
        dataset.properties |= properties
        store.add_received(dataset, self._snapshot, store.receiving(dataset) / "data", newer)
        shutil.rmtree(store.receiving(dataset))
        if dataset.kind == VOLUME:
            store.expose(dataset)
