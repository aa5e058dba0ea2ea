"""`zfs list` and `zfs get`."""

from __future__ import annotations

import sys
from collections.abc import Collection, Iterator
from dataclasses import replace

from . import values
from .arguments import Options, UsageError, parse, require
from .store import FILESYSTEM, POOL, VOLUME, Dataset, Store, ZfsError
from .values import BOOKMARK, SNAPSHOT, Row, Values

_SPACE_COLUMNS = "name,avail,used,usedsnap,usedds,usedrefreserv,usedchild"
_GET_COLUMNS = ("name", "property", "value", "source")
_HEADINGS = {key: alias for alias, key in values.ALIASES.items()}
_CACHEABLE = frozenset({"name", "type", "guid", "creation", "createtxg", "userrefs", "clones", "origin"})
"""The properties that change only through a `zfs` command."""
_KINDS = frozenset({FILESYSTEM, VOLUME, SNAPSHOT, BOOKMARK})
_KIND_ALIASES = {"fs": FILESYSTEM, "vol": VOLUME, "snap": SNAPSHOT}


def _kinds(options: Options, default: Collection[str]) -> set[str]:
    kinds = {_KIND_ALIASES.get(kind, kind) for kind in (options["t"][-1].split(",") if "t" in options else default)}
    if invalid := kinds - _KINDS - {"all"}:
        raise UsageError(f"invalid type '{min(invalid)}'")
    return set(_KINDS) if "all" in kinds else kinds


def _keys(text: str) -> list[str]:
    keys = [values.ALIASES.get(key, key) for key in text.split(",")]
    for key in keys:
        if not values.is_property(key):
            raise UsageError(f"bad property list: invalid property '{key}'")
    return keys


def _members(dataset: Dataset) -> list[Row]:
    snapshots = [Row(dataset, snapshot) for snapshot in dataset.snapshots]
    return snapshots + [Row(dataset, bookmark, is_bookmark=True) for bookmark in dataset.bookmarks]


def _open(store: Store, name: str) -> Row:
    if dataset := store.find(name.replace("#", "@").partition("@")[0].removesuffix("/%recv")):
        if name.endswith("/%recv") and store.receiving(dataset).exists() and not dataset.inconsistent:
            return Row(replace(dataset, snapshots=[], bookmarks=[]), is_receive=True)
        for row in (Row(dataset), *_members(dataset)):
            if row.name == name:
                return row
    raise store.cannot_open(name)


def _below(store: Store, top: Dataset, depth: int) -> Iterator[Row]:
    for dataset in (top, *(store.descendants(top.name) if top.kind == FILESYSTEM else ())):
        level = dataset.name.count("/") - top.name.count("/")
        if 0 < level <= depth:
            yield Row(dataset)
        if level < depth:
            yield from _members(dataset)


def _select(store: Store, options: Options, names: list[str], kinds: set[str]) -> tuple[list[Row], list[str]]:
    """Return the requested rows in the default order, and an error for each name that cannot be opened."""
    if "d" in options:
        depth = int(options["d"][-1])
    elif "r" in options or not names:
        depth = sys.maxsize
    else:
        depth = int(kinds in ({SNAPSHOT}, {BOOKMARK}))
    rows, errors = {}, []
    for name in names or ([POOL] if store.is_available else []):
        try:
            top = _open(store, name)
        except ZfsError as error:
            errors.append(str(error))
            continue
        if top.kind in kinds or "t" not in options:
            rows[name] = top
        elif not depth:
            errors.append(f"cannot open '{name}': operation not applicable to datasets of this type")
        if depth and not top.snapshot:
            rows |= {row.name: row for row in _below(store, top.dataset, depth) if row.kind in kinds}
    return sorted(rows.values(), key=_default_order), errors


def _default_order(row: Row) -> tuple[str, int]:
    return row.name.partition("@")[0], row.snapshot.createtxg if row.snapshot else 0


def _sort(rows: list[Row], pool: Values, key: str, *, reverse: bool) -> None:
    def order(row: Row) -> tuple[int, str]:
        value = pool.raw(row, key)
        return (int(value), "") if value.isdigit() else (0, value)

    rows.sort(key=order, reverse=reverse)


def format_table(headings: list[str], table: list[list[str]], right: Collection[int] = (), *, scripted: bool) -> str:
    """Format a table. *right* has the indexes of the right-aligned columns."""
    if scripted or not table:
        return "".join("\t".join(line) + "\n" for line in table)
    lines = [headings, *table]
    widths = [max(map(len, column)) for column in zip(*lines, strict=True)]
    template = "  ".join(f"{{:{'>' if index in right else '<'}{width}}}" for index, width in enumerate(widths))
    return "".join(template.format(*line).rstrip() + "\n" for line in lines)


def _report(text: str, errors: list[str]) -> None:
    """Print the result. The pool must not be locked, because the reader of a full pipe may be waiting for it."""
    sys.stdout.write(text)
    if errors:
        raise ZfsError("\n".join(errors))


def list_(store: Store, argv: list[str]) -> None:
    """`zfs list`."""
    options, names = parse(argv, "Hprd:t:o:s:S:")
    columns = options.get("o", ["name,used,avail,refer,mountpoint"])[-1]
    keys = _keys(_SPACE_COLUMNS if columns == "space" else columns)
    order = {_keys(key)[0]: letter == "S" for letter in options if letter in "sS" for key in options[letter]}
    with store.lock():
        pool = Values(store)
        rows, errors = _select(store, options, names, _kinds(options, (FILESYSTEM, VOLUME)))
        for key, descending in reversed(order.items()):
            _sort(rows, pool, key, reverse=descending)
        table = [[pool.shown(row, key, exact="p" in options) for key in keys] for row in rows]
        right = [index for index, key in enumerate(keys) if key in values.SIZED or key in ("guid", "createtxg")]
        text = format_table([_HEADINGS.get(key, key).upper() for key in keys], table, right, scripted="H" in options)
        if "H" in options and not names and _CACHEABLE.issuperset([*keys, *order]):
            store.cache_list(" ".join(argv), text)
    if not rows and not errors and "H" not in options:
        print("no datasets available", file=sys.stderr)
    _report(text, errors)


def get(store: Store, argv: list[str]) -> None:
    """`zfs get`."""
    options, operands = parse(argv, "Hprd:t:o:s:")
    (requested,) = require(operands[:1], "property")
    keys = [] if requested == "all" else _keys(requested)
    columns = options["o"][-1].split(",") if options.get("o", ["all"]) != ["all"] else _GET_COLUMNS
    if invalid := set(columns).difference(_GET_COLUMNS):
        raise UsageError(f"invalid column name '{min(invalid)}'")
    table = []
    with store.lock():
        pool = Values(store)
        rows, errors = _select(store, options, operands[1:], _kinds(options, _KINDS))
        for row in rows:
            for key in keys or pool.all_keys(row):
                source = pool.source(row, key)
                if "s" not in options or source.split()[0] in options["s"][-1].split(","):
                    cells = row.name, key, pool.shown(row, key, exact="p" in options), source
                    table.append([cells[_GET_COLUMNS.index(column)] for column in columns])
    _report(format_table([column.upper() for column in columns], table, scripted="H" in options), errors)
