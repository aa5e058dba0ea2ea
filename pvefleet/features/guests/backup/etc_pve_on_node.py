"""Read and edit the files of /etc/pve under its locks, for the programs that record holds and owed starts on a node."""

from __future__ import annotations

import contextlib
import fcntl
import json
import os
import re
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any, Protocol

from pvefleet.model.guests.identity import GuestIdentity, identity_from_options

_LOCK_SECONDS = 20

Record = dict[str, Any]


class Files(Protocol):
    """The files of /etc/pve, by relative path. A missing file is empty, and an emptied file is removed."""

    def read(self, path: str) -> str:
        """Return the content of a file."""

    def edit(self, path: str, change: Callable[[str], str]) -> None:
        """Replace a file with the result of *change*, if that differs."""

    def guest_configs(self) -> dict[int, str]:
        """Return the path of each guest's configuration, by VMID."""


def read_record(files: Files, path: str) -> Record:
    """Return one of pvefleet's records of guests."""
    text = files.read(path)
    record: Record = json.loads(text) if text else {"format": 1, "guests": {}}
    if record["format"] != 1:
        sys.exit(f"/etc/pve/{path} was written by a newer release of this program")
    return record


def write_record(files: Files, path: str, record: Record) -> None:
    """Write a record, or remove its file if it lists no guest."""
    files.edit(path, lambda _: json.dumps(record, sort_keys=True) + "\n" if record["guests"] else "")


def split_snapshots(config: str) -> tuple[str, str]:
    """Return the current part of a guest's configuration, and the sections that follow it."""
    first = re.search(r"^\[", config, re.MULTILINE)
    return (config[: first.start()], config[first.start() :]) if first else (config, "")


def read_identity(files: Files, path: str | None) -> GuestIdentity:
    """Return the identity of the guest whose configuration is at *path*; empty if there is none."""
    if path is None:
        return {}
    options = re.findall(r"^([a-z0-9]+):[ \t]*(.*?)\s*$", split_snapshots(files.read(path))[0], re.MULTILINE)
    return identity_from_options("lxc" if path.split("/")[2] == "lxc" else "qemu", dict(options))


class Mounted:
    """The files in a mounted /etc/pve. Latin-1 preserves every byte."""

    def __init__(self, root: Path) -> None:
        self._root = root

    def read(self, path: str) -> str:
        """Return the content of a file."""
        try:
            return (self._root / path).read_bytes().decode("latin-1")
        except FileNotFoundError:
            return ""

    def edit(self, path: str, change: Callable[[str], str]) -> None:
        """Replace a file atomically with the result of *change*, if that differs."""
        with self._guest_lock(path):
            before, file = self.read(path), self._root / path
            after = change(before)
            if after and after != before:
                temporary = file.with_name(f"{file.name}.tmp.{os.getpid()}")
                temporary.write_bytes(after.encode("latin-1"))
                temporary.rename(file)
            elif before and not after:
                file.unlink()

    def guest_configs(self) -> dict[int, str]:
        """Return the path of each guest's configuration, by VMID."""
        return {
            int(file.stem): str(file.relative_to(self._root))
            for directory in ("qemu-server", "lxc")
            for file in self._root.glob(f"nodes/*/{directory}/*.conf")
            if file.stem.isdecimal()
        }

    @contextlib.contextmanager
    def _guest_lock(self, path: str) -> Iterator[None]:
        guest = re.fullmatch(r"nodes/[^/]+/(qemu-server|lxc)/(\d+)\.conf", path)
        name = guest and ("lxc/pve-config-{}.lock" if guest[1] == "lxc" else "qemu-server/lock-{}.conf")
        lock = Path("/run/lock", name.format(guest[2])) if guest and name else None
        # Without the file, no native command has locked this guest on this node since it booted.
        if lock is None or not lock.exists():
            yield
            return
        with lock.open("a") as file:
            _retry(lambda: fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB), lock)
            yield


def _retry(take: Callable[[], None], lock: Path) -> None:
    deadline = time.monotonic() + _LOCK_SECONDS
    while True:
        try:
            return take()
        except OSError as error:
            if time.monotonic() > deadline:
                sys.exit(f"cannot lock {lock}: {error.strerror}")
        time.sleep(0.1)


def _take_cluster_lock(lock: Path) -> None:
    def take() -> None:
        with contextlib.suppress(OSError):
            # This asks pmxcfs to remove the lock if it has expired.
            os.utime(lock, (0, 0))
        lock.mkdir(parents=True)

    _retry(take, lock)


@contextlib.contextmanager
def locked(root: str, names: Sequence[str]) -> Iterator[int]:
    """Hold these cluster locks of the /etc/pve at *root*. Provide the time by the node's clock."""
    if not Path(root, "nodes").is_dir():
        sys.exit(f"{root} is not mounted")
    with contextlib.ExitStack() as locks:
        for name in names:
            lock = Path(root, "priv/lock", name)
            _take_cluster_lock(lock)
            locks.callback(lock.rmdir)
        yield int(lock.stat().st_mtime)
