"""`zfs destroy` and `zfs rollback`, and the conditions that protect a snapshot from them."""

from __future__ import annotations

import sys

from . import busy, mounts
from .arguments import parse, require
from .store import DATA, POOL, VOLUME, Dataset, Snapshot, Store, ZfsError


def blocker(store: Store, dataset: Dataset, snapshot: Snapshot) -> str:
    """Return why a snapshot cannot be destroyed, or an empty string."""
    if snapshot.holds or busy.is_pinned(store.kept(dataset.name, snapshot.name)):
        return "dataset is busy"
    return "snapshot is cloned" if store.clones(dataset, snapshot) else ""


def destroy(store: Store, argv: list[str]) -> None:
    """`zfs destroy`."""
    options, operands = parse(argv, "rRf")
    (name,) = require(operands, "dataset")
    if "#" in name:
        _destroy_bookmark(store, name)
        return
    name, is_snapshot, selection = name.partition("@")
    top = store.get(name)
    recursive = bool({"r", "R"} & options.keys())
    if is_snapshot:
        datasets = [top, *(store.descendants(name) if recursive else [])]
        chosen = [(dataset, snapshot) for dataset in datasets for snapshot in _select(dataset, selection)]
        if not chosen:
            raise ZfsError("could not find any snapshots to destroy; check snapshot names.")
        for dataset, snapshot in chosen:
            full = f"{dataset.name}@{snapshot.name}"
            _destroy_clones(store, full, "snapshot", store.clones(dataset, snapshot), allowed="R" in options)
        _destroy_snapshots(store, [f"{dataset.name}@{snapshot.name}" for dataset, snapshot in chosen])
        return
    if not recursive and (children := [*top.full_names, *(child.name for child in store.descendants(name))]):
        raise ZfsError(
            f"cannot destroy '{name}': {top.kind} has children\n"
            "use '-r' to destroy the following datasets:\n" + "\n".join(children)
        )
    _destroy_tree(store, top, with_clones="R" in options)


def _destroy_bookmark(store: Store, full: str) -> None:
    name, _, short = full.partition("#")
    dataset = store.get(name)
    remaining = [bookmark for bookmark in dataset.bookmarks if bookmark.name != short]
    if remaining == dataset.bookmarks:
        raise ZfsError(f"bookmark '{full}' does not exist.")
    dataset.bookmarks = remaining
    store.save(dataset)


def _select(dataset: Dataset, selection: str) -> list[Snapshot]:
    """Resolve `x`, `x,y` or the range `x%y`, either end of which may be omitted."""
    names = [snapshot.name for snapshot in dataset.snapshots]
    chosen = set()
    for part in selection.split(","):
        first, is_range, last = part.partition("%")
        if not is_range:
            chosen.add(part)
        elif {first, last} <= {"", *names}:
            chosen.update(names[names.index(first) if first else 0 : names.index(last) + 1 if last else None])
    return [snapshot for snapshot in dataset.snapshots if snapshot.name in chosen]


def _destroy_clones(store: Store, name: str, kind: str, clones: list[str], *, allowed: bool) -> None:
    if clones and not allowed:
        raise ZfsError(
            f"cannot destroy '{name}': {kind} has dependent clones\n"
            "use '-R' to destroy the following datasets:\n" + "\n".join(clones)
        )
    for clone in clones:
        if dataset := store.find(clone):
            _destroy_tree(store, dataset, with_clones=True)


def _destroy_snapshots(store: Store, names: list[str]) -> None:
    """Destroy all of the snapshots, or none."""
    for full in names:
        dataset, snapshot = store.get_snapshot(full)
        held = f"it's being held. Run 'zfs holds -r {full}' to see holders."
        if reason := held if snapshot.holds else blocker(store, dataset, snapshot):
            raise ZfsError(f"cannot destroy snapshot {full}: {reason}")
    for full in names:
        store.drop_snapshot(*full.split("@"))


def _destroy_tree(store: Store, top: Dataset, *, with_clones: bool) -> None:
    if top.name in (POOL, DATA):
        raise ZfsError(f"cannot destroy '{top.name}': dataset is busy")
    datasets = [top, *store.descendants(top.name)]
    clones = [clone for dataset in datasets for snapshot in dataset.snapshots for clone in snapshot.clones]
    outside = [clone for clone in clones if not clone.startswith(f"{top.name}/")]
    _destroy_clones(store, top.name, top.kind, outside or clones, allowed=with_clones or not outside)
    for dataset in reversed([top, *store.descendants(top.name)]):
        if store.receiving(dataset).exists() and not dataset.inconsistent:
            print(f"cannot destroy '{dataset.name}/%recv': dataset is busy", file=sys.stderr)
        # The snapshots are lost even if the dataset turns out to be busy.
        _destroy_snapshots(store, dataset.full_names)
        mounts.check_unmountable(store, dataset)
        if store.receiving(dataset).exists() or (dataset.kind == VOLUME and busy.is_open(store.live(dataset.name))):
            raise ZfsError(f"cannot destroy '{dataset.name}': dataset is busy")
        store.destroy(dataset.name)


def rollback(store: Store, argv: list[str]) -> None:
    """`zfs rollback`, which also works on an open zvol and a busy file system."""
    options, operands = parse(argv, "rRf")
    (full,) = require(operands, "dataset")
    dataset, target = store.get_snapshot(full)
    newer = [snapshot for snapshot in dataset.snapshots if snapshot.createtxg > target.createtxg]
    snapshots = [f"{dataset.name}@{snapshot.name}" for snapshot in newer]
    bookmarks = [f"{dataset.name}#{mark.name}" for mark in dataset.bookmarks if mark.createtxg > target.createtxg]
    if (snapshots or bookmarks) and not {"r", "R"} & options.keys():
        raise ZfsError(
            f"cannot rollback to '{full}': more recent snapshots or bookmarks exist\n"
            "use '-r' to force deletion of the following snapshots and bookmarks:\n" + "\n".join(snapshots + bookmarks)
        )
    clones = [clone for snapshot in newer for clone in snapshot.clones]
    if clones and "R" not in options:
        raise ZfsError(
            f"cannot rollback to '{full}': clones of previous snapshots exist\n"
            "use '-R' to force deletion of the following clones and dependents:\n" + "\n".join(clones)
        )
    _destroy_clones(store, full, "snapshot", clones, allowed=True)
    errors = []
    for name in snapshots:
        if reason := blocker(store, *store.get_snapshot(name)):
            errors.append(f"cannot destroy '{name}': {reason}")
        else:
            store.drop_snapshot(*name.split("@"))
    for name in bookmarks:
        _destroy_bookmark(store, name)
    if errors:
        raise ZfsError("\n".join(errors))
    store.restore(dataset.name, target.name)
