"""The directory of ``cluster.backup --to``: write and verify the files, and remove older downloads."""

from __future__ import annotations

import hashlib
import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from pvefleet.core.errors import UsageError
from pvefleet.core.node_runtime.durable_files import replace_file, sync_path
from pvefleet.features.recovery.backup.contents import Backup
from pvefleet.features.recovery.backup.encryption import encrypt
from pvefleet.features.recovery.backup.open_command import read_backup
from pvefleet.features.recovery.backup.retention import INDEX, Download, expired_downloads, read_index

_NETWORK_FILE_SYSTEMS = ("nfs", "nfs4", "cifs", "smb3", "fuse.sshfs", "fuse.rclone")


def is_on_network_share(directory: Path) -> bool:
    """Check that *directory*, on a node, is stored on another host. CephFS usually runs on the cluster itself."""
    try:
        device = directory.stat().st_dev
        mounts = Path("/proc/self/mountinfo").read_text(encoding="utf-8", errors="replace").splitlines()
    except OSError:
        return False
    number = f"{os.major(device)}:{os.minor(device)}"
    return any(
        line.split()[2] == number and line.partition(" - ")[2].split()[0] in _NETWORK_FILE_SYSTEMS for line in mounts
    )


def create_directory(directory: Path) -> None:
    """Create the directory of a download."""
    try:
        directory.mkdir(parents=True, mode=0o700)
    except OSError as error:
        raise UsageError(f"cannot create {directory}: {error.strerror}") from error


def store(file: Path, archive: bytes, passphrase: bytes) -> tuple[Backup, str]:
    """Write *archive*, encrypted if there is a *passphrase*. Return the backup as read back, and the file's digest."""
    data = encrypt(archive, passphrase) if passphrase else archive
    _write(file, data)
    try:
        return read_backup(file, lambda: passphrase)[0], hashlib.sha256(data).hexdigest()
    except UsageError as error:
        file.unlink(missing_ok=True)
        raise UsageError(f"the written file failed verification and was deleted: {error.message}") from error


def write_index(directory: Path, download: Download) -> None:
    """Mark the download in *directory* as complete."""
    _write(directory / INDEX, download.text.encode())


def _write(file: Path, data: bytes) -> None:
    """Write a file that gets its name only when it is complete and on the disk."""
    try:
        replace_file(file, data, temporary=file.with_name(f"{file.name}.part"), require_directory_sync=False)
    except OSError as error:
        raise UsageError(f"cannot write {file}: {error.strerror}") from error
    with suppress(OSError):  # Some network file systems cannot sync a directory.
        sync_path(file.parent.parent)
    # Make the verification read the disk instead of the page cache. macOS has no such call.
    with suppress(AttributeError, OSError), file.open("rb") as written:
        os.posix_fadvise(written.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def remove_expired(destination: Path, new: Download, keep: int) -> tuple[list[str], list[str]]:
    """Delete the downloads that *new* replaces. Return their directories, and a note for each that was not deleted."""
    removed, notes = [], []
    for old in expired_downloads(new, list(_complete_downloads(destination)), keep):
        directory = destination / old.name
        try:
            for name in (*old.files, INDEX):
                (directory / name).unlink()
            directory.rmdir()
        except OSError as error:
            notes.append(f"Cannot remove {error.filename}: {error.strerror}")
        else:
            removed.append(str(directory))
    return removed, notes


def _complete_downloads(destination: Path) -> Iterator[Download]:
    """Yield the downloads that still have their original name and all of their files, undamaged."""
    for index in sorted(destination.glob(f"*/{INDEX}")):
        with suppress(OSError):
            directory, download = index.parent, read_index(index.read_bytes())
            if download is None or download.name != directory.name or directory.is_symlink():
                continue
            digests = {name: hashlib.sha256((directory / name).read_bytes()).hexdigest() for name in download.files}
            if digests == download.files:
                yield download
