"""`zfs`: list, get, set, create, destroy, snapshot, rollback, rename, send, receive, mount -a, load-key, unload-key."""

from __future__ import annotations

import contextlib
import os
import sys
from collections.abc import Callable

from lab.pve import durations

from . import destroy, keys, listing, mounts, receive, stream, values
from .arguments import UsageError, assignments, parse, require
from .store import FILESYSTEM, POOL, VOLUME, Store, ZfsError

USAGE = 2
_NOT_OF_SNAPSHOTS = "this property can not be modified for snapshots"


def _create(store: Store, argv: list[str]) -> None:
    options, words = parse(argv, "psuo:V:b:")
    name = require(words, "filesystem" if "V" not in options else "size")[0]
    properties = assignments(options.get("o", []))
    for key in properties:
        if key in values.SIZED:
            properties[key] = str(values.size(properties[key]))
    if name.partition("/")[0] != POOL:
        raise ZfsError(f"cannot create '{name}': no such pool '{name.partition('/')[0]}'")
    if "V" in options:
        size = values.size(options["V"][0])
        properties["volsize"] = str(size)
        if "s" not in options:
            properties["refreservation"] = str(size)
    if properties.get("keyformat") == "passphrase":
        properties[keys.DIGEST] = keys.digest(sys.stdin.readline())
        keys.load(name)
    store.create(name, VOLUME if "V" in options else FILESYSTEM, properties)


def _load_key(store: Store, argv: list[str]) -> None:
    """Each passphrase is a line of standard input."""
    options, words = parse(argv, "a")
    locked = [one.name for one in store.all() if keys.DIGEST in one.properties and not keys.is_loaded(one.name)]
    names = locked if "a" in options else [require(words, "dataset")[0]]
    for name in names:
        if store.get(name).properties.get(keys.DIGEST) != keys.digest(sys.stdin.readline()):
            raise ZfsError(f"Key load error: Incorrect key provided for '{name}'.")
        keys.load(name)
    if "a" in options and names:
        print(f"{len(names)} / {len(names)} key(s) successfully loaded")


def _snapshot(store: Store, argv: list[str]) -> None:
    options, words = parse(argv, "ro:")
    if not words:
        raise UsageError("missing snapshot argument")
    properties = assignments(options.get("o", []))
    if any(":" not in key for key in properties):
        raise ZfsError(f"cannot create snapshots : {_NOT_OF_SNAPSHOTS}")
    for full in words:
        name, _, short = full.partition("@")
        below = [one.name for one in store.all() if one.name.startswith(f"{name}/")] if "r" in options else []
        for one in [name, *below]:
            store.take_snapshot(one, short, properties)


def _clone(store: Store, argv: list[str]) -> None:
    options, operands = parse(argv, "o:")
    origin, name = require(operands, "source dataset", "target dataset")
    source, _ = store.get_snapshot(origin)
    given = assignments(options.get("o", []))
    properties = {key: str(values.size(value)) if key in values.SIZED else value for key, value in given.items()}
    size = {key: value for key, value in source.properties.items() if key == "volsize"}
    store.create(name, source.kind, size | properties, origin=origin)


def _rename(store: Store, argv: list[str]) -> None:
    old, new = require(parse(argv, "fpu")[1], "source dataset", "target dataset")
    mounts.check_unmountable(store, store.get(old))
    if store.find(new):
        raise ZfsError(f"cannot rename '{old}': dataset already exists")
    store.get(new.rpartition("/")[0])
    store.rename(old, new)


def _set(store: Store, argv: list[str]) -> None:
    if len(argv) < 2:
        raise UsageError("missing dataset name(s)" if argv else "missing property=value argument(s)")
    ((key, value),) = assignments(argv[:1]).items()
    for name in argv[1:]:
        if "@" in name and ":" not in key:
            raise ZfsError(f"cannot set property for '{name}': {_NOT_OF_SNAPSHOTS}")
        if key not in values.SETTABLE and ":" not in key:
            readonly = key in values.SIZED or key in ("guid", "createtxg", "creation", "type")
            problem = f"'{key}' is readonly" if readonly else f"invalid property '{key}'"
            raise ZfsError(f"cannot set property for '{name}': {problem}")
        store.set(name, key, str(values.size(value)) if key in values.SIZED else value)


def _send(store: Store, argv: list[str]) -> None:
    options, words = parse(argv, "RpvUwLcei:I:")
    if os.isatty(1):
        raise ZfsError("Error: Stream can not be written to a terminal.\nYou must redirect standard output.")
    base = (options.get("I") or options.get("i") or [""])[0]
    what = stream.Sending(
        full=require(words, "snapshot")[0],
        base=base,
        between="I" in options,
        replicate="R" in options,
        properties="p" in options,
        verbose="v" in options,
        plain=bool({"U", "w"} & options.keys()),
    )
    stream.send(store, what, sys.stdout.buffer, seconds=durations.seconds("zfs-send"))


def _receive(store: Store, argv: list[str]) -> None:
    options, words = parse(argv, "Fuvsx:o:")
    name = require(words, "snapshot")[0]
    receive.receive(store, name, sys.stdin.buffer, force="F" in options, mount="u" not in options)


_COMMANDS: dict[str, Callable[[Store, list[str]], None]] = {
    "create": _create,
    "destroy": destroy.destroy,
    "clone": _clone,
    "snapshot": _snapshot,
    "snap": _snapshot,
    "rollback": destroy.rollback,
    "rename": _rename,
    "set": _set,
    "send": _send,
    "receive": _receive,
    "recv": _receive,
    "mount": mounts.mount,
    "unmount": mounts.unmount,
    "load-key": _load_key,
    "unload-key": lambda store, argv: keys.unload(store.get(require(argv, "dataset")[0]).name),
    "list": lambda store, argv: listing.list_(store, argv),
    "get": lambda store, argv: listing.get(store, *parse(argv, "Hprd:t:o:s:")),
}


def run(store: Store, argv: list[str]) -> int:
    """Run one `zfs` command on a pool; print what it says, and return its exit code."""
    command = _COMMANDS.get(argv[0]) if argv else None
    if command is None:
        print(f"unrecognized command '{argv[0]}'" if argv else "missing command", file=sys.stderr)
        return USAGE
    try:
        unlocked = argv[0] in ("send", "recv", "receive", "list", "get", "load-key")
        with contextlib.nullcontext() if unlocked else store.lock():
            command(store, argv[1:])
        sys.stdout.flush()
    except UsageError as error:
        print(f"{error}\nusage:\n\t{argv[0]}", file=sys.stderr)
        return USAGE
    except ZfsError as error:
        print(error, file=sys.stderr)
        return 1
    except BrokenPipeError:
        os.dup2(os.open(os.devnull, os.O_WRONLY), 1)
        return 1
    return 0


def main(argv: list[str]) -> int:
    """Run one `zfs` command on this node's pool."""
    return run(Store(), argv)
