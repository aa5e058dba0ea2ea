"""Store a recording in a node's black box. The node's own python3 runs this file, so it uses only the standard library.

The newest recording is ``blackbox.zip``. ``last-seen/NODE.zip`` is a hard link to the last recording in which NODE was
read completely, so an old recording is kept only while it is the last record of some node. Each file is renamed into
place after it has been completely written to disk.

``boots/NODE.json`` keeps the guests that ran on NODE before its current boot. Older versions ignore that directory.
"""

from __future__ import annotations

import fcntl
import hashlib
import json
import os
from contextlib import suppress
from pathlib import Path
from typing import Any

MAX_BYTES = 20_000_000
_RECOVERY_SECONDS = 86_400
"""Guests that have not returned by this uptime no longer count as running when the node reboots again."""


def keep(directory: Path, payload: bytes) -> None:
    """Store *payload*: a line of JSON metadata followed by the recording. Raise ValueError or OSError on failure."""
    header, _, recording = payload.partition(b"\n")
    metadata = json.loads(header)
    if hashlib.sha256(recording).hexdigest() != metadata["sha256"]:
        raise ValueError("the data was corrupted in transfer (checksum mismatch)")
    if 2 * len(payload) > MAX_BYTES:
        size, limit = len(payload) / 1e6, MAX_BYTES / 1e6
        raise ValueError(f"the recording is {size:.0f} MB, but two recordings must fit into {limit:.0f} MB")
    newest, last_seen, temporary = directory / "blackbox.zip", directory / "last-seen", directory / "half"
    with (directory / "version").open() as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        temporary.unlink(missing_ok=True)
        last_seen.mkdir(mode=0o700, exist_ok=True)
        boots = {node: _boot_record(directory, node, state) for node, state in metadata.get("boots", {}).items()}
        _free_space(directory, len(payload) + sum(map(len, boots.values())))
        try:
            # Written first, because a record may depend on the summary that is about to be replaced.
            for node, record in boots.items():
                (directory / "boots").mkdir(mode=0o700, exist_ok=True)
                _write_atomically(temporary, directory / "boots" / f"{node}.json", record)
            _write_atomically(temporary, newest, recording)
            for node, summary in metadata["last_seen"].items():
                temporary.hardlink_to(newest)
                temporary.replace(last_seen / f"{node}.zip")
                _write_atomically(temporary, last_seen / f"{node}.json", summary.encode())
            for name, text in metadata["files"].items():
                _write_atomically(temporary, directory / name, text.encode())
        finally:
            temporary.unlink(missing_ok=True)


def _boot_record(directory: Path, node: str, state: dict[str, Any]) -> bytes:
    """Return the node's new record: what ran before this boot, and what counts as running if this boot ends now."""
    running = latest = state["running"]
    before = _running_before_boot(directory, node, state)
    if before and state["uptime"] < _RECOVERY_SECONDS and not set(before["vmids"]) <= set(running["vmids"]):
        latest = before
    record = {"format": 1, "node": node, "boot_id": state["boot_id"], "before": before, "latest": latest}
    return json.dumps(record).encode() + b"\n"


def _running_before_boot(directory: Path, node: str, state: dict[str, Any]) -> dict[str, Any] | None:
    """Return the stored guests from before the node's current boot. An older agent has left only a summary."""
    before: dict[str, Any] | None
    with suppress(OSError, ValueError, KeyError, TypeError):
        record = json.loads((directory / "boots" / f"{node}.json").read_bytes())
        before = record["before" if record["boot_id"] == state["boot_id"] else "latest"]
        return before
    with suppress(OSError, ValueError, KeyError, TypeError):
        summary = json.loads((directory / "last-seen" / f"{node}.json").read_bytes())
        if summary["at"] < state["running"]["at"] - state["uptime"]:
            vmids = [guest["vmid"] for guest in summary["guests"] if guest["state"] == "running"]
            return {"at": summary["at"], "fingerprint": summary["fingerprint"], "vmids": vmids}
    return None


def _write_atomically(temporary: Path, file: Path, data: bytes) -> None:
    with os.fdopen(os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as stream:
        stream.write(data)
        stream.flush()
        os.fsync(stream.fileno())
    temporary.replace(file)


def _free_space(directory: Path, needed: int) -> None:
    """Delete the oldest recordings until *needed* more bytes fit. Their JSON summaries are kept."""
    for recording in sorted(directory.glob("last-seen/*.zip"), key=lambda path: path.stat().st_mtime):
        sizes = {stat.st_ino: stat.st_size for stat in map(Path.stat, directory.rglob("*"))}
        if sum(sizes.values()) + needed <= MAX_BYTES:
            return
        recording.unlink()
