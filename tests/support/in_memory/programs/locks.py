"""The cluster-wide locks that a native program needs before it writes a file in /etc/pve."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

from lab.pve.cfs import CommandError

if TYPE_CHECKING:
    from tests.support.in_memory.stage import Stage


def require_cfs_lock(stage: Stage, name: str, lock: str) -> Path:
    """Return the directory of a lock that the node could take, or fail as ``cfs_lock`` does."""
    if not stage.world.is_writable(name):
        raise CommandError(f"cfs-lock '{lock}' error: no quorum!")
    if (directory := stage.shell.etc_pve.locks / lock).exists():
        raise CommandError(f"cfs-lock '{lock}' error: got lock request timeout", 17)
    return directory
