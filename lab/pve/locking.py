"""Serialize the commands of one node with lock files under /var/lock."""

from __future__ import annotations

import contextlib
import fcntl
import time
from collections.abc import Iterator
from pathlib import Path

from .cfs import CommandError

DIRECTORY = Path("/var/lock")
_PAUSE = 0.05


@contextlib.contextmanager
def held(path: Path, seconds: float, refusal: str = "") -> Iterator[None]:
    """Hold a lock file.

    Args:
        path: the lock file.
        seconds: the maximum time to wait for the lock.
        refusal: the error message after a timeout, instead of PVE's default.

    Raises:
        CommandError: another process held the lock until the timeout.
    """
    # /var/lock is a symlink into /run, where its target may not exist yet.
    path.parent.resolve().mkdir(parents=True, exist_ok=True)
    with path.open("a") as file:
        end = time.monotonic() + seconds
        while True:
            try:
                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
                break
            except BlockingIOError:
                if time.monotonic() > end:
                    raise CommandError(refusal or f"can't lock file '{path}' - got timeout") from None
            time.sleep(_PAUSE)
        yield


def guest(vmid: int, seconds: float = 10.0, refusal: str = "") -> contextlib.AbstractContextManager[None]:
    """Hold a guest's migration lock, which serializes migration, replication, rollback and snapshot deletion."""
    return held(DIRECTORY / f"pve-manager/pve-migrate-{vmid}", seconds, refusal)
