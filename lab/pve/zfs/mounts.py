"""`zfs mount` and `zfs unmount`."""

from __future__ import annotations

from . import busy, content, keys
from .arguments import parse, require
from .store import FILESYSTEM, Dataset, Store, ZfsError

_ACCOUNTING_BYTES, _ACCOUNTING_BYTES_PER_FILE = 134 << 10, 1024


def _file_system(store: Store, operands: list[str]) -> Dataset:
    dataset = store.get(require(operands, "dataset")[0].lstrip("/"))
    if dataset.kind != FILESYSTEM:
        raise ZfsError(f"cannot open '{dataset.name}': operation not applicable to datasets of this type")
    return dataset


def expose(store: Store, dataset: Dataset) -> None:
    """Mount a file system or create a device node. Mounting an encrypted replica rewrites metadata of every file."""
    if store.is_exposed(dataset):
        return
    if dataset.kind == FILESYSTEM and dataset.snapshots and keys.encryption_root(store, dataset.name):
        files = len(content.scan(store.live(dataset.name)))
        dataset.metadata_written = _ACCOUNTING_BYTES + files * _ACCOUNTING_BYTES_PER_FILE
        store.save(dataset)
    store.expose(dataset)


def expose_all(store: Store, *, file_systems: bool = True) -> None:
    """Create the device nodes and mounts. Remove those of locked datasets, because links survive a reboot."""
    for dataset in store.all():
        if keys.status(store, dataset.name) == keys.LOCKED:
            store.hide(dataset)
        elif not dataset.inconsistent and (file_systems or dataset.kind != FILESYSTEM):
            expose(store, dataset)


def mount(store: Store, argv: list[str]) -> None:
    """`zfs mount`. A node runs `zfs mount -a` at boot."""
    options, operands = parse(argv, "a")
    if "a" in options:
        expose_all(store)
        return
    dataset = _file_system(store, operands)
    if keys.status(store, dataset.name) == keys.LOCKED:
        raise ZfsError(f"cannot mount '{dataset.name}': encryption key not loaded")
    if store.is_exposed(dataset):
        raise ZfsError(f"cannot mount '{dataset.name}': filesystem already mounted")
    if dataset.inconsistent:
        raise ZfsError(f"cannot mount '{dataset.name}': mountpoint or dataset is busy")
    expose(store, dataset)


def check_unmountable(store: Store, dataset: Dataset) -> None:
    """Raise `ZfsError` if the dataset is a file system that a process uses."""
    if dataset.kind == FILESYSTEM and busy.is_open(store.live(dataset.name)):
        raise ZfsError(f"cannot unmount '/{dataset.name}': pool or dataset is busy")


def unmount(store: Store, argv: list[str]) -> None:
    """`zfs unmount`. As on Linux, `-f` does not unmount a busy file system."""
    top = _file_system(store, parse(argv, "f")[1])
    if not store.is_exposed(top):
        raise ZfsError(f"cannot unmount '{top.name}': not currently mounted")
    for dataset in reversed([top, *store.descendants(top.name)]):
        if dataset.kind == FILESYSTEM:
            check_unmountable(store, dataset)
            store.hide(dataset)
