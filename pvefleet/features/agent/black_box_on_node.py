"""Store a recording in a node's black box. The node's own python3 runs this file, so it uses only the standard library.

The newest recording is ``blackbox.zip``. ``last-seen/NODE.zip`` is a hard link to the last recording in which NODE was
read completely, so an old recording is kept only while it is the last record of some node. Each file is renamed into
place after it has been completely written to disk.

``last-healthy.zip`` is a hard link to the last recording of a healthy cluster.

``last-seen/NODE.json`` is a summary of NODE. Each summary inherits the guests that ran before the node's current boot.
"""

from __future__ import annotations

import fcntl
import hashlib
import json
from pathlib import Path

from pvefleet.core.node_runtime.durable_files import replace_file

MAX_BYTES = 20_000_000
_LAST_HEALTHY = "last-healthy.zip"
_RECOVERY_SECONDS = 86_400
"""Guests that have not returned by this uptime no longer count as running when the node fails again."""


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
        summaries = {node: _inherit(last_seen / f"{node}.json", line) for node, line in metadata["last_seen"].items()}
        _free_space(directory, len(payload) + sum(map(len, summaries.values())))
        try:
            replace_file(newest, recording, temporary=temporary)
            if metadata.get("is_healthy"):
                temporary.hardlink_to(newest)
                temporary.replace(directory / _LAST_HEALTHY)
            for node, summary in summaries.items():
                temporary.hardlink_to(newest)
                temporary.replace(last_seen / f"{node}.zip")
                replace_file(last_seen / f"{node}.json", summary.encode(), temporary=temporary)
            for name, text in metadata["files"].items():
                replace_file(directory / name, text.encode(), temporary=temporary)
        finally:
            temporary.unlink(missing_ok=True)


def _inherit(stored: Path, line: str) -> str:
    """Return the new summary *line*, completed with what the *stored* one knows about the time before the boot."""
    try:
        old, new = json.loads(stored.read_bytes()), json.loads(line)
        # Release 0.2.0 stores no boot ID.
        same_boot = old["boot_id"] == new["boot_id"] if old.get("boot_id") else old["at"] >= new["at"] - new["uptime"]
        awaited = {guest["vmid"]: guest["awaited_since"] for guest in old["guests"] if guest.get("awaited_since")}
        # A guest that arrived after the last record of the earlier boot may have been running until that boot ended.
        known = {guest["vmid"] for guest in old["guests"]}
        unseen = {guest["vmid"] for guest in old["guests"] if guest["state"] == "unknown"}
        if same_boot:
            new["before_boot"] = old.get("before_boot")
        else:
            awaited |= {guest["vmid"]: old["at"] for guest in old["guests"] if guest["state"] == "running"}
            unseen |= {guest["vmid"] for guest in new["guests"]} - known
            new["before_boot"] = {"at": old["at"], "guests": sorted(awaited.items())}
        for guest in new["guests"]:
            if guest["state"] != "running" and new["uptime"] < _RECOVERY_SECONDS:
                guest["awaited_since"] = awaited.get(guest["vmid"], 0)
                guest["state"] = "unknown" if guest["vmid"] in unseen else guest["state"]
    except (FileNotFoundError, ValueError, KeyError, TypeError, AttributeError):
        return line
    return json.dumps(new) + "\n"


def _free_space(directory: Path, needed: int) -> None:
    """Delete the oldest recordings until *needed* more bytes fit, the healthy one last. Summaries are kept."""
    oldest_first = sorted(directory.glob("last-seen/*.zip"), key=lambda path: path.stat().st_mtime)
    for recording in (*oldest_first, *directory.glob(_LAST_HEALTHY)):
        sizes = {stat.st_ino: stat.st_size for stat in map(Path.stat, directory.rglob("*"))}
        if sum(sizes.values()) + needed <= MAX_BYTES:
            return
        recording.unlink()
