"""The emulated `zpool` command."""

from __future__ import annotations

from . import busy, keys, mounts
from .arguments import parse, require
from .listing import format_table
from .main import dispatch, locked
from .space import Space
from .store import POOL, POOL_BYTES, VOLUME, Store, ZfsError
from .values import nice

_COLUMNS = (
    "name", "size", "allocated", "free", "checkpoint", "expandsize", "fragmentation", "capacity", "dedupratio",
    "health", "altroot",
)  # fmt: skip
_HEADS = {
    "allocated": "ALLOC", "checkpoint": "CKPOINT", "expandsize": "EXPANDSZ", "fragmentation": "FRAG",
    "capacity": "CAP", "dedupratio": "DEDUP",
}  # fmt: skip
_ALIASES = {
    "alloc": "allocated", "cap": "capacity", "frag": "fragmentation", "ckpoint": "checkpoint", "dedup": "dedupratio",
}  # fmt: skip
_SIZE_COLUMNS = frozenset({"allocated", "free", "capacity"})
_SUSPENDED = """SUSPENDED
status: One or more devices are faulted in response to IO failures.
action: Make sure the affected devices are connected, then run 'zpool clear'."""
_STATUS = """\
  pool: rpool
 state: {state}
config:

\tNAME        STATE     READ WRITE CKSUM
\trpool       ONLINE       0     0     0
\t  sda3      ONLINE       0     0     0

errors: No known data errors
"""


def _is_imported(store: Store, names: list[str]) -> bool:
    """Check whether the pool is imported. Raise `ZfsError` if one of *names* is not an imported pool."""
    for name in names:
        if name != POOL or store.is_exported:
            raise ZfsError(f"cannot open '{name}': no such pool")
    return not store.is_exported


def _columns(text: str) -> list[str]:
    return list(_COLUMNS) if text == "all" else [_ALIASES.get(key, key) for key in text.split(",")]


def _values(store: Store, columns: list[str], *, exact: bool) -> dict[str, str]:
    used = Space(store).allocated() if _SIZE_COLUMNS.intersection(columns) else 0
    sizes = {"size": POOL_BYTES, "allocated": used, "free": POOL_BYTES - used}
    capacity = used * 100 // POOL_BYTES
    return {
        "name": POOL, "health": "SUSPENDED" if store.is_suspended else "ONLINE",
        "altroot": "-", "checkpoint": "-", "expandsize": "-", "ashift": "12",
        "fragmentation": "0" if exact else "0%",
        "capacity": str(capacity) if exact else f"{capacity}%",
        "dedupratio": "1.00" if exact else "1.00x",
        "guid": "13170405172842210513",
    } | {key: str(value) if exact else nice(value) for key, value in sizes.items()}  # fmt: skip


def _list(store: Store, argv: list[str]) -> None:
    options, names = parse(argv, "Hpo:vP")
    if not _is_imported(store, names):
        print("" if "H" in options else "no pools available\n", end="")
        return
    columns = _columns(options.get("o", ["all"])[-1])
    known = _values(store, columns, exact="p" in options)
    headings = [_HEADS.get(key, key.upper()) for key in columns]
    right = [index for index, key in enumerate(columns) if key not in ("name", "altroot")]
    print(format_table(headings, [[known.get(key, "-") for key in columns]], right, scripted="H" in options), end="")


def _get(store: Store, argv: list[str]) -> None:
    options, operands = parse(argv, "Hpo:")
    properties = _columns(require(operands[:1], "property")[0])
    if _is_imported(store, operands[1:]):
        known = _values(store, properties, exact="p" in options)
        fields = options.get("o", ["name,property,value,source"])[-1].split(",")
        rows = [{"name": POOL, "property": key, "value": known.get(key, "-")} for key in properties]
        table = [[row.get(field, "-") for field in fields] for row in rows]
        print(format_table([field.upper() for field in fields], table, scripted="H" in options), end="")


def _status(store: Store, argv: list[str]) -> None:
    options, names = parse(argv, "pvPx")
    if not _is_imported(store, names):
        print("no pools available")
    elif "x" in options and not store.is_suspended:
        print(f"pool '{POOL}' is healthy" if names else "all pools are healthy")
    else:
        print(_STATUS.format(state=_SUSPENDED if store.is_suspended else "ONLINE"), end="")


def _sync(store: Store, argv: list[str]) -> None:
    _is_imported(store, argv)


def _clear(store: Store, argv: list[str]) -> None:
    _is_imported(store, require(argv[:1], "pool name"))
    (store.base / "suspended").unlink(missing_ok=True)


def _export(store: Store, argv: list[str]) -> None:
    _is_imported(store, require(parse(argv, "f")[1], "pool"))
    datasets = [store.get(POOL), *store.descendants(POOL)][::-1]
    in_use = busy.is_open(store.base / "datasets") or busy.is_open(store.base / "receiving")
    # The file systems stay unmounted even if the export fails.
    for dataset in datasets:
        if dataset.kind != VOLUME:
            if in_use:
                mounts.check_unmountable(store, dataset)
            store.hide(dataset)
    if in_use:
        raise ZfsError(f"cannot export '{POOL}': pool is busy")
    store.invalidate_lists()
    for dataset in datasets:
        store.hide(dataset)
        keys.unload(store, dataset)
    (store.base / "exported").touch()


def _import(store: Store, argv: list[str]) -> None:
    options, names = parse(argv, "afNd:o:")
    if not names and "a" not in options:
        print(f"  pool: {POOL}\n state: ONLINE" if store.is_exported else "no pools available to import")
        return
    if names and names[0] != POOL:
        raise ZfsError(f"cannot import '{names[0]}': no such pool available")
    if names and not store.is_exported:
        raise ZfsError(f"cannot import '{POOL}': a pool with that name already exists")
    (store.base / "exported").unlink(missing_ok=True)
    with store.lock():
        mounts.expose_all(store, file_systems="N" not in options)


_COMMANDS = {
    "clear": _clear,
    "export": locked(_export),
    "get": locked(_get),
    "import": _import,
    "list": locked(_list),
    "status": _status,
    "sync": _sync,
}


def run(store: Store, argv: list[str]) -> int:
    """Run `zpool` on a pool, and return the exit code."""
    return dispatch(_COMMANDS, store, argv)


def main(argv: list[str]) -> int:
    """Run `zpool` on this node's pool."""
    return run(Store(), argv)
