"""Emulate `rbd -p POOL ls -l --format json` of Ceph 18.2 on a lab without Ceph, for the images of :mod:`copies`."""

from __future__ import annotations

import json
import sys
from collections.abc import Iterator
from pathlib import Path

from . import copies

_ENOENT = "(2) No such file or directory"


def _option(argv: list[str], name: str, default: str) -> str:
    return argv[argv.index(name) + 1] if name in argv else default


def _rows(image: Path) -> Iterator[dict[str, object]]:
    """Yield the row of an image, and then those of its snapshots, oldest first."""
    identity = {"image": image.name, "id": f"{image.stat().st_ino:012x}"}
    yield {**identity, "size": image.stat().st_size, "format": 2}
    snapshots = sorted(image.parent.glob(f"{image.name}@*"), key=lambda path: path.stat().st_mtime_ns)
    for number, path in enumerate(snapshots, 1):
        snapshot = {"snapshot": path.name.partition("@")[2], "snapshot_id": number}
        yield {**identity, **snapshot, "size": path.stat().st_size, "format": 2, "protected": "false"}


def main(argv: list[str]) -> int:
    """List the images of a pool or namespace. The options that select the cluster are ignored."""
    if argv[-4:] != ["ls", "-l", "--format", "json"]:
        print("rbd: only ls -l --format json is emulated", file=sys.stderr)
        return 22
    pool, namespace = _option(argv, "-p", "rbd"), _option(argv, "--namespace", "")
    directory = copies.pool_directory(pool) / namespace
    if not directory.is_dir():
        if copies.pool_directory(pool).is_dir():
            print(f"rbd: namespace '{namespace}' does not exist.", file=sys.stderr)
        else:
            print(f"rbd: error opening pool '{pool}': {_ENOENT}", file=sys.stderr)
        print(f"rbd: listing images failed: {_ENOENT}", file=sys.stderr)
        return 2
    images = sorted(path for path in directory.iterdir() if path.is_file() and "@" not in path.name)
    print(json.dumps([row for image in images for row in _rows(image)], separators=(",", ":")))
    return 0
