"""`zfs snapshot`, `bookmark`, `hold`, `release` and `holds`."""

from __future__ import annotations

import time

from . import listing, values
from .arguments import UsageError, assignments, parse, require
from .space import Space
from .store import Dataset, Snapshot, Store, ZfsError


def snapshot(store: Store, argv: list[str]) -> None:
    """`zfs snapshot`, which creates all of the snapshots or none."""
    options, operands = parse(argv, "ro:")
    if not operands or any("@" not in full for full in operands):
        raise UsageError("missing snapshot argument")
    properties = assignments(options.get("o", []))
    if any(":" not in key for key in properties):
        raise ZfsError(f"cannot create snapshots : {values.NOT_FOR_SNAPSHOTS}")
    planned = []
    for full in operands:
        name, _, short = full.partition("@")
        try:
            datasets = [store.get(name), *(store.descendants(name) if "r" in options else [])]
        except ZfsError as error:
            raise UsageError(str(error)) from None
        planned += [(dataset, short) for dataset in datasets]
    for dataset, short in planned:
        if reason := _snapshot_blocker(store, dataset, short):
            raise ZfsError(f"cannot create snapshot '{dataset.name}@{short}': {reason}")
    for dataset, short in planned:
        store.take_snapshot(dataset.name, short, properties)


def _snapshot_blocker(store: Store, dataset: Dataset, short: str) -> str:
    if dataset.snapshot(short):
        return "dataset already exists"
    if dataset.inconsistent:
        return "dataset is busy"
    return "" if Space(store).can_snapshot(dataset) else "out of space"


def bookmark(store: Store, argv: list[str]) -> None:
    """`zfs bookmark`."""
    full, new = require(parse(argv, "")[1], "source", "bookmark")
    if "#" not in new:
        raise UsageError(f"invalid bookmark name '{new}': must contain a '#'")
    dataset, source = store.get_snapshot(full)
    short = new.partition("#")[2]
    if any(existing.name == short for existing in dataset.bookmarks):
        raise ZfsError(f"cannot create bookmark '{new}': bookmark exists")
    dataset.bookmarks.append(Snapshot(short, source.guid, source.createtxg, source.creation))
    store.save(dataset)


def _tag_and_snapshots(argv: list[str]) -> list[str]:
    operands = parse(argv, "")[1]
    require(operands[:2], "tag", "snapshot")
    return operands


def _open(store: Store, full: str, failure: str) -> tuple[Dataset, Snapshot]:
    name, _, short = full.partition("@")
    if store.get(name).snapshot(short) is None:
        raise ZfsError(f"{failure}: dataset does not exist")
    return store.get_snapshot(full)


def hold(store: Store, argv: list[str]) -> None:
    """`zfs hold`."""
    tag, *names = _tag_and_snapshots(argv)
    for full in names:
        failure = f"cannot hold snapshot '{full}'"
        dataset, held = _open(store, full, failure)
        if tag in held.holds:
            raise ZfsError(f"{failure}: tag already exists on this dataset")
        held.holds[tag] = int(time.time())
        store.save(dataset)


def release(store: Store, argv: list[str]) -> None:
    """`zfs release`."""
    tag, *names = _tag_and_snapshots(argv)
    for full in names:
        failure = f"cannot release hold from snapshot '{full}'"
        dataset, held = _open(store, full, failure)
        if held.holds.pop(tag, None) is None:
            raise ZfsError(f"{failure}: no such tag on this dataset")
        store.save(dataset)


def holds(store: Store, argv: list[str]) -> None:
    """`zfs holds`. Guest volumes have no children, so `-r` has no effect."""
    options, names = parse(argv, "rHp")
    require(names[:1], "snapshot")
    table = [
        [full, tag, str(since) if "p" in options else values.date(since)]
        for full in names
        for tag, since in store.get_snapshot(full)[1].holds.items()
    ]
    print(listing.format_table(["NAME", "TAG", "TIMESTAMP"], table, scripted="H" in options), end="")
