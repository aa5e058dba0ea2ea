"""`zfs create`, `clone`, `rename`, `set` and `inherit`."""

from __future__ import annotations

from . import encryption, keys, mounts, values
from .arguments import UsageError, assignments, parse, require
from .space import Space, thick_reservation
from .store import FILESYSTEM, POOL, VOLUME, Dataset, SettingError, Store, ZfsError

_RESERVATIONS = ("reservation", "refreservation")


def _with_exact_sizes(properties: dict[str, str]) -> dict[str, str]:
    return {key: str(values.size(value)) if key in values.SIZED else value for key, value in properties.items()}


def create(store: Store, argv: list[str]) -> None:
    """`zfs create`."""
    options, operands = parse(argv, "psuo:V:b:")
    kind = VOLUME if "V" in options else FILESYSTEM
    (name,) = require(operands, kind)
    sizes = {key: options[letter][0] for letter, key in (("V", "volsize"), ("b", "volblocksize")) if letter in options}
    properties = _with_exact_sizes(assignments(options.get("o", [])) | sizes)
    if kind == VOLUME and "s" not in options:
        properties.setdefault("refreservation", str(thick_reservation(properties)))
    if "keyformat" in properties:
        properties[keys.DIGEST] = encryption.read_key(properties)
    with store.lock():
        pool, parent = name.partition("/")[0], name.rpartition("/")[0]
        if pool != POOL or store.is_exported:
            raise ZfsError(f"cannot create '{name}': no such pool '{pool}'")
        store.get(POOL)
        if "p" in options:
            if store.find(name):
                return
            create(store, ["-p", parent])
        if keys.status(store, parent) == keys.LOCKED:
            raise ZfsError(f"cannot create '{name}': encryption root's key is not loaded or provided")
        reserved = max(int(properties.get(key, 0)) for key in _RESERVATIONS)
        if reserved and (parent_dataset := store.find(parent)) and reserved > Space(store).unreserved(parent_dataset):
            raise ZfsError(f"cannot create '{name}': out of space")
        dataset = store.create(name, kind, properties)
        if keys.DIGEST in properties:
            keys.load(store, dataset)
        if "u" in options:
            store.hide(dataset)


def clone(store: Store, argv: list[str]) -> None:
    """`zfs clone`."""
    options, operands = parse(argv, "o:")
    origin, name = require(operands, "source dataset", "target dataset")
    source, _ = store.get_snapshot(origin)
    properties = values.geometry(source.properties) | _with_exact_sizes(assignments(options.get("o", [])))
    store.create(name, source.kind, properties, origin=origin)


def rename(store: Store, argv: list[str]) -> None:
    """`zfs rename`, which works on an open zvol but not on a busy file system."""
    old, new = require(parse(argv, "f")[1], "source dataset", "target dataset")
    exists = ZfsError(f"cannot rename '{old}': dataset already exists")
    if "@" in old:
        dataset, snapshot = store.get_snapshot(old)
        short = new.rpartition("@")[2]
        if dataset.snapshot(short):
            raise exists
        store.rename_snapshot(dataset.name, snapshot.name, short)
        return
    datasets = [store.get(old), *store.descendants(old)]
    if new.startswith(f"{old}/"):
        raise ZfsError(f"cannot rename to '{new}': New dataset name cannot be a descendant of current dataset name")
    if store.find(new.rpartition("/")[0]) is None:
        raise ZfsError(f"cannot create '{new}': parent does not exist")
    for dataset in datasets:
        mounts.check_unmountable(store, dataset)
    if store.find(new):
        raise exists
    store.rename(old, new)


def set_properties(store: Store, argv: list[str]) -> None:
    """`zfs set`."""
    operands = parse(argv, "")[1]
    properties = assignments([operand for operand in operands if "=" in operand])
    names = [operand for operand in operands if "=" not in operand]
    if not properties or not names:
        raise UsageError("missing dataset name(s)" if properties else "missing property=value argument(s)")
    for name in names:
        for key, value in properties.items():
            if ":" in key:
                store.set(name, key, value)
            elif "@" in name:
                raise SettingError(f"cannot set property for '{name}': {values.NOT_FOR_SNAPSHOTS}")
            else:
                _set_native(store, store.get(name), values.ALIASES.get(key, key), value)


def _set_native(store: Store, dataset: Dataset, key: str, value: str) -> None:
    failure = f"cannot set property for '{dataset.name}'"
    if key not in values.SETTABLE:
        problem = f"'{key}' is readonly" if values.is_property(key) else f"invalid property '{key}'"
        raise SettingError(f"{failure}: {problem}")
    if not values.applies(key, dataset.kind):
        raise SettingError(f"{failure}: '{key}' does not apply to datasets of this type")
    if key in ("quota", "refquota") and value == "0":
        raise SettingError(f"{failure}: use 'none' to disable quota/refquota")
    if (key, value) == ("refreservation", "auto"):
        if dataset.kind != VOLUME:
            raise SettingError(f"{failure}: 'refreservation=auto' only allowed on volumes")
        value = str(thick_reservation(dataset.properties))
    changes = _with_exact_sizes({key: value})
    if key == "volsize" and dataset.properties.get("refreservation") == str(thick_reservation(dataset.properties)):
        changes["refreservation"] = str(thick_reservation(dataset.properties | changes))
    if not all(Space(store).can_reserve(dataset, limit, int(changes.get(limit, 0))) for limit in _RESERVATIONS):
        raise SettingError(f"{failure}: size is greater than available space")
    dataset.properties |= changes
    store.save(dataset)


def inherit(store: Store, argv: list[str]) -> None:
    """`zfs inherit`."""
    key, name = require(parse(argv, "")[1], "property", "dataset")
    if ":" not in key and key not in values.INHERITED:
        raise ZfsError(f"'{key}' property cannot be inherited")
    store.set(name, key, "")
