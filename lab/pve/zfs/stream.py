"""`zfs send`.

A stream consists of a magic line, a JSON header, a JSON line and the complete data of each snapshot, and a final line.
"""

from __future__ import annotations

import json
import os
import sys
import time
from collections.abc import Iterator
from dataclasses import asdict, replace
from pathlib import Path
from typing import IO, Any, NamedTuple

from lab.pve import durations

from . import busy, content, keys, values
from .arguments import parse, require
from .store import Dataset, Snapshot, Store, ZfsError

MAGIC = b"pvelab zfs stream\n"
_NOT_SENT = ("encryption", "keyformat", "keylocation", keys.DIGEST)


class Sending(NamedTuple):
    """The arguments of `zfs send`.

    Attributes:
        full: the full name of the last snapshot.
        base: the short or full name of the incremental source; empty for a full stream.
        between: `-I`, which includes the intermediate snapshots.
        replicate: `-R`, which lets `recv -F` destroy the snapshots that the sender does not have.
        properties: `-p`, implied by `-R`.
        verbose: `-v`.
        plain: `-U` or `-w`, which allow sending an encrypted dataset with its properties.
    """

    full: str
    base: str = ""
    between: bool = False
    replicate: bool = False
    properties: bool = False
    verbose: bool = False
    plain: bool = False


def command(store: Store, argv: list[str]) -> None:
    """`zfs send`."""
    options, operands = parse(argv, "RpvUwLcei:I:")
    if os.isatty(1):
        raise ZfsError("Error: Stream can not be written to a terminal.\nYou must redirect standard output.")
    request = Sending(
        full=require(operands, "snapshot")[0],
        base=(options.get("I") or options.get("i") or [""])[0],
        between="I" in options,
        replicate="R" in options,
        properties="p" in options,
        verbose="v" in options,
        plain=bool({"U", "w"} & options.keys()),
    )
    send(store, request, sys.stdout.buffer, seconds=durations.seconds("zfs-send"))


def send(store: Store, request: Sending, out: IO[bytes], *, seconds: float = 0.0) -> None:
    """Write a stream. It pauses for *seconds* before the data of each snapshot, while the receive is pending."""
    with_properties = request.properties or request.replicate
    with store.lock():
        dataset, last = store.get_snapshot(request.full)
        if with_properties and not request.plain and keys.encryption_root(store, dataset.name):
            problem = f"encrypted dataset {dataset.name} may not be sent with properties without the raw flag"
            raise ZfsError(f"cannot send {request.full}: {problem}")
        if keys.status(store, dataset.name) == keys.LOCKED:
            raise ZfsError(f"warning: cannot send '{request.full}': dataset key must be loaded")
        snapshots, base = _select_snapshots(dataset, last, request)
        pinned = {snapshot.name: busy.pin(store.data(dataset, snapshot)) for snapshot in (base, *snapshots) if snapshot}
    try:
        if request.verbose:
            print(*_estimates(store, dataset, snapshots, base), sep="\n", file=sys.stderr, flush=True)
        properties = {key: value for key, value in dataset.properties.items() if key not in _NOT_SENT}
        head = {
            "kind": dataset.kind,
            "properties": properties if with_properties else values.geometry(properties),
            "from": base.guid if base else None,
            "all": [snapshot.guid for snapshot in dataset.snapshots] if request.replicate else None,
        }
        out.write(MAGIC + _line(head))
        for snapshot in snapshots:
            sent = replace(snapshot, properties=snapshot.properties if with_properties else {}, holds={}, clones=[])
            out.write(_line({"snapshot": asdict(sent)}))
            out.flush()
            time.sleep(seconds)
            # The descriptor still leads to the data if the dataset has been renamed.
            content.pack(Path(f"/proc/self/fd/{pinned[snapshot.name]}"), out)
        out.write(_line({"end": True}))
        out.flush()
    finally:
        for descriptor in pinned.values():
            os.close(descriptor)


def _select_snapshots(dataset: Dataset, last: Snapshot, request: Sending) -> tuple[list[Snapshot], Snapshot | None]:
    end = dataset.snapshots.index(last)
    if not request.base:
        return (dataset.snapshots[: end + 1] if request.replicate else [last]), None
    base = dataset.snapshot(request.base.rpartition("@")[2])
    if base is None:
        name = request.base.rpartition("@")[2]
        raise ZfsError(f"cannot send '{request.full}': incremental source (@{name}) does not exist")
    start = dataset.snapshots.index(base)
    if start >= end:
        raise ZfsError(f"cannot send '{request.full}': not an earlier snapshot from the same fs")
    return (dataset.snapshots[start + 1 : end + 1] if request.between else [last]), base


def _line(data: dict[str, Any]) -> bytes:
    return json.dumps(data).encode() + b"\n"


def _estimates(store: Store, dataset: Dataset, snapshots: list[Snapshot], base: Snapshot | None) -> Iterator[str]:
    total, before = 0, base
    for snapshot in snapshots:
        estimate = 624 + content.measure(store.kept(dataset.name, snapshot.name))
        total += estimate + 12288
        start = f"send from @{before.name} to" if before else "full send of"
        shown = values.nice(estimate)
        yield f"{start} {dataset.name}@{snapshot.name} estimated size is {shown}"
        before = snapshot
    yield f"total estimated size is {values.nice(total)}"
    for snapshot in snapshots:
        yield f"TIME        SENT   SNAPSHOT {dataset.name}@{snapshot.name}"
