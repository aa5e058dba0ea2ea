"""Take cluster-wide locks as PVE's commands do, by creating directories in /etc/pve/priv/lock."""

from __future__ import annotations

import contextlib
import errno
import os
import sys
import time
from collections.abc import Iterator

from . import cfs
from .cfs import CommandError
from .layout import ETC_PVE, NodeSettings

TRIES = 10


@contextlib.contextmanager
def held(name: str) -> Iterator[None]:
    """Hold a cluster-wide lock. It is requested up to ten times, at intervals of one second times the node's scale.

    If quorum is lost while the lock is held, the lock cannot be released and is left behind.

    Raises:
        CommandError: the node has no quorum, or another process holds the lock.
    """
    path = ETC_PVE / "priv/lock" / name
    pause = NodeSettings.load().scale
    for attempt in range(1, TRIES + 1):
        try:
            path.mkdir()
            break
        except OSError:
            with contextlib.suppress(OSError):
                os.utime(path, (0, 0))
        if attempt == TRIES:
            quorate = cfs.is_quorate()
            reason = "got lock request timeout" if quorate else "no quorum!"
            raise CommandError(f"cfs-lock '{name}' error: {reason}", errno.EEXIST if quorate else errno.EACCES)
        print(f"trying to acquire cfs lock '{name}' ...", file=sys.stderr, flush=True)
        time.sleep(pause)
    try:
        yield
    finally:
        with contextlib.suppress(OSError):
            path.rmdir()
