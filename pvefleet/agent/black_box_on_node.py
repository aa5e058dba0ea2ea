"""Runs on a node, by its own python3: takes a look at the cluster into the black box. Stdlib alone.

The newest look is ``blackbox.zip``; ``last-seen/NODE.zip`` is a hard link to the last one in which that node was well
read. So an old look stays for just as long as it is the last word of some node. Each file gets its name once it is
whole and on the disk.
"""

from __future__ import annotations

import fcntl
import hashlib
import json
import os
from pathlib import Path

MOST_BYTES = 20_000_000


def keep(folder: Path, parcel: bytes) -> None:
    """Take in a line of JSON about a look, and the look behind it; raise ValueError or OSError with the reason."""
    head, _, look = parcel.partition(b"\n")
    about = json.loads(head)
    if hashlib.sha256(look).hexdigest() != about["sha256"]:
        raise ValueError("the data was corrupted in transfer (checksum mismatch)")
    if 2 * len(parcel) > MOST_BYTES:
        size, limit = len(parcel) / 1e6, MOST_BYTES / 1e6
        raise ValueError(f"the recording is {size:.0f} MB, but two recordings must fit into {limit:.0f} MB")
    newest, last_seen, half = folder / "blackbox.zip", folder / "last-seen", folder / "half"
    with (folder / "version").open() as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        half.unlink(missing_ok=True)
        last_seen.mkdir(mode=0o700, exist_ok=True)
        _make_room(folder, len(parcel))
        try:
            _put(half, newest, look)
            for node, gist in about["last_seen"].items():
                half.hardlink_to(newest)
                half.replace(last_seen / f"{node}.zip")
                _put(half, last_seen / f"{node}.json", gist.encode())
            for name, text in about["files"].items():
                _put(half, folder / name, text.encode())
        finally:
            half.unlink(missing_ok=True)


def _put(half: Path, file: Path, data: bytes) -> None:
    with os.fdopen(os.open(half, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as out:
        out.write(data)
        out.flush()
        os.fsync(out.fileno())
    half.replace(file)


def _make_room(folder: Path, wanted: int) -> None:
    """Let go of the oldest looks; their gist stays."""
    for look in sorted(folder.glob("last-seen/*.zip"), key=lambda path: path.stat().st_mtime):
        sizes = {one.st_ino: one.st_size for one in map(Path.stat, folder.rglob("*"))}
        if sum(sizes.values()) + wanted <= MOST_BYTES:
            return
        look.unlink()
