"""Write files so that they survive a power loss. Node programs import this module; use only the standard library."""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path


def replace_file(
    path: Path,
    content: bytes,
    *,
    mode: int | None = 0o600,
    owner: tuple[int, int] | None = None,
    temporary: Path | None = None,
    require_directory_sync: bool = True,
) -> None:
    """Create or replace *path* atomically, and sync it and its directory. A symbolic link is replaced, not followed.

    Do not use this for a node's /etc/pve: pmxcfs sets the modes itself, and stores each write in its own database.

    Args:
        mode: the permissions, whatever the umask. None leaves them to the umask.
        owner: the user and group ID, which are set if this user may do so.
        temporary: a fixed name for the temporary file, so that the next write removes what a killed one has left.
            The caller must exclude concurrent writes. The default is a hidden, random name.
        require_directory_sync: false for a directory that the operator chose. It may be unreadable, or on a network
            file system that cannot sync a directory.

    Raises:
        OSError: the write has failed. *path* is unchanged, unless only the sync of the directory has failed.
    """
    temporary = temporary or path.with_name(f".pvefleet-{os.urandom(6).hex()}.tmp")
    try:
        temporary.unlink(missing_ok=True)
        descriptor = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o666 if mode is None else mode)
        with os.fdopen(descriptor, "wb") as file:
            # FAT and SMB may reject chmod, so it is called only if permissions are missing.
            if mode and mode & ~os.fstat(descriptor).st_mode:
                os.fchmod(descriptor, mode)
            if owner:
                with suppress(PermissionError):
                    os.fchown(descriptor, *owner)
            file.write(content)
            file.flush()
            os.fsync(descriptor)
        temporary.replace(path)
    except BaseException:
        with suppress(OSError):
            temporary.unlink()
        raise
    try:
        sync_path(path.parent)
    except OSError:
        if require_directory_sync:
            raise


def sync_path(path: Path) -> None:
    """Sync the content of a file, or the names in a directory, to disk."""
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
