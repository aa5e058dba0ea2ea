"""Detect whether a process uses a directory of the pool."""

from __future__ import annotations

import fcntl
import os
from contextlib import suppress
from pathlib import Path


def is_open(directory: Path) -> bool:
    """Check whether a process has an open file or its working directory in *directory*."""
    prefix = f"{directory.resolve()}/"
    for process in Path("/proc").iterdir():
        if not process.name.isdigit():
            continue
        with suppress(OSError):
            for link in (process / "cwd", *(process / "fd").iterdir()):
                with suppress(OSError):
                    if f"{os.readlink(link)}/".startswith(prefix):  # noqa: PTH115 - pathlib is much slower
                        return True
    return False


def pin(directory: Path) -> int:
    """Mark *directory* as in use until the returned descriptor is closed or the process dies."""
    descriptor = os.open(directory, os.O_RDONLY)
    fcntl.flock(descriptor, fcntl.LOCK_SH)
    return descriptor


def is_pinned(directory: Path) -> bool:
    """Check whether a process has pinned *directory*. The caller must hold the pool's lock."""
    descriptor = os.open(directory, os.O_RDONLY)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return True
    finally:
        os.close(descriptor)
    return False
