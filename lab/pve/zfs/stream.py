"""`zfs send`.

A stream consists of a magic line, a JSON header, a JSON line and the complete data of each snapshot, and a final line.
"""

from __future__ import annotations

import json
import os
import sys
import time
from collections.abc import Callable
from dataclasses import asdict, dataclass, replace
from typing import IO, Any

from . import busy, content, values
from .store import Dataset, Snapshot, Store, ZfsError

Say = Callable[[str], None]

MAGIC = b"pvelab zfs stream\n"


@dataclass(frozen=True, slots=True)
class Sending:
    """What is sent.

    Attributes:
        full: dataset@snapshot.
        base: the snapshot it starts from, short or full; empty for a full stream.
        between: whether the snapshots in between go too (`-I`).
        replicate: `-R`: the dataset with its snapshots, so that `recv -F` destroys those the sender does not have.
        properties: `-p`, implied by `-R`.
        verbose: `-v`.
        plain: `-U`: what is encrypted is sent without that; `-w` sends it as it lies there, which is no matter here.
    """

    full: str
    base: str = ""
    between: bool = False
    replicate: bool = False
    properties: bool = False
    verbose: bool = False
    plain: bool = False


def send(store: Store, what: Sending, out: IO[bytes], *, seconds: float = 0.0, say: Say | None = None) -> None:
    """Write a stream.

    Args:
        store: the pool.
        what: to be sent.
        out: takes it.
        seconds: that each snapshot takes at least.
        say: takes what `-v` tells; standard error without it.

    Raises:
        ZfsError: a snapshot does not exist, or the dataset is encrypted and would be sent with its properties.
    """
    dataset, last = store.get_snapshot(what.full)
    with_properties = what.properties or what.replicate
    if with_properties and not what.plain and _is_encrypted(store, dataset.name):
        problem = f"encrypted dataset {dataset.name} may not be sent with properties without the raw flag"
        raise ZfsError(f"cannot send {what.full}: {problem}")
    chosen, base = _chosen(dataset, last, what)
    held = [busy.pin(store.kept(dataset.name, snapshot.name)) for snapshot in ([base] if base else []) + chosen]
    try:
        if what.verbose:
            _announce(store, dataset, chosen, base, say or _to_stderr)
        head = {
            "kind": dataset.kind,
            "properties": _lasting(dataset) if with_properties else _size_only(dataset),
            "from": base.guid if base else None,
            "all": [one.guid for one in dataset.snapshots] if what.replicate else None,
        }
        out.write(MAGIC + _line(head))
        for snapshot in chosen:
            sent = replace(snapshot, properties=snapshot.properties if with_properties else {}, holds={}, clones=[])
            out.write(_line({"snapshot": asdict(sent)}))
            out.flush()
            time.sleep(seconds)
            content.pack(store.kept(dataset.name, snapshot.name), out)
        out.write(_line({"end": True}))
        out.flush()
    finally:
        for descriptor in held:
            os.close(descriptor)


def _chosen(dataset: Dataset, last: Snapshot, what: Sending) -> tuple[list[Snapshot], Snapshot | None]:
    end = dataset.snapshots.index(last)
    if not what.base:
        return (dataset.snapshots[: end + 1] if what.replicate else [last]), None
    base = dataset.snapshot(what.base.rpartition("@")[2])
    if base is None:
        name = what.base.rpartition("@")[2]
        raise ZfsError(f"cannot send '{what.full}': incremental source (@{name}) does not exist")
    start = dataset.snapshots.index(base)
    if start >= end:
        raise ZfsError(f"cannot send '{what.full}': not an earlier snapshot from the same fs")
    return (dataset.snapshots[start + 1 : end + 1] if what.between else [last]), base


def _is_encrypted(store: Store, name: str) -> bool:
    """Whether a dataset is, or the nearest one above it that says anything of that."""
    while name:
        dataset = store.find(name)
        if dataset is not None and "encryption" in dataset.properties:
            return dataset.properties["encryption"] != "off"
        name = name.rpartition("/")[0]
    return False


def _lasting(dataset: Dataset) -> dict[str, str]:
    """What a stream takes along: encryption is a matter of where it arrives."""
    return {key: value for key, value in dataset.properties.items() if key != "encryption"}


def _size_only(dataset: Dataset) -> dict[str, str]:
    return {key: value for key, value in dataset.properties.items() if key == "volsize"}


def _to_stderr(line: str) -> None:
    print(line, file=sys.stderr, flush=True)


def _line(data: dict[str, Any]) -> bytes:
    return json.dumps(data).encode() + b"\n"


def _announce(store: Store, dataset: Dataset, chosen: list[Snapshot], base: Snapshot | None, say: Say) -> None:
    total, before = 0, base
    for snapshot in chosen:
        estimate = 624 + content.measure(store.kept(dataset.name, snapshot.name))
        total += estimate + 12288
        start = f"send from @{before.name} to" if before else "full send of"
        shown = values.nice(estimate)
        say(f"{start} {dataset.name}@{snapshot.name} estimated size is {shown}")
        before = snapshot
    say(f"total estimated size is {values.nice(total)}")
    for snapshot in chosen:
        say(f"TIME        SENT   SNAPSHOT {dataset.name}@{snapshot.name}")
