"""Open the backup that an operator names: a downloaded file, the directory of a run, or an unpacked backup."""

from __future__ import annotations

import os
import shlex
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from functools import cache
from pathlib import Path

from pvefleet.core.advice import hint_steps
from pvefleet.core.errors import Refused, UsageError
from pvefleet.facts.replay import file_limits as limits
from pvefleet.features.recovery.backup.archive import GZIP_MAGIC, MANIFEST, DamagedBackup, Entries, read_archive, verify
from pvefleet.features.recovery.backup.contents import Backup, BackupFile
from pvefleet.features.recovery.backup.encryption import MIN_ENCRYPTED_BYTES, SALTED, decrypt
from pvefleet.transport.environment import expand_path

_MAX_PASSPHRASE = 1023
"""openssl reads no more than this from a passphrase file."""
_TAR_MAGIC_OFFSET = 257
_RECORDING_HINT = (
    "recordings and black boxes have redacted values and cannot be restored; use a file from cluster.backup"
)

Passphrase = Callable[[], bytes]
"""Returns the passphrase. It is called only for an encrypted file."""


def passphrase_source(*, interactive: bool, file: str = "", repeat: bool = False) -> Passphrase:
    """Return a function that gets the passphrase once: from *file*, else from the terminal or standard input."""

    @cache
    def get() -> bytes:
        from pvefleet.cli.views.prompt import ask_secret, read_secret

        if file:
            return _read_passphrase_file(expand_path(file))
        text = ask_secret("Backup passphrase: ") if interactive else read_secret()
        if interactive and repeat and text != ask_secret("Repeat the passphrase: "):
            raise Refused("the passphrases do not match")
        if not text:
            raise Refused("the passphrase is empty", hint="type a passphrase, or pass --passphrase-file FILE")
        return text.encode(errors="surrogateescape")

    return get


def _read_passphrase_file(file: Path) -> bytes:
    try:
        with file.open("rb") as stream:
            line = stream.readline(_MAX_PASSPHRASE + 2).rstrip(b"\r\n").removeprefix(b"\xef\xbb\xbf")
    except OSError as error:
        raise UsageError(f"cannot read the passphrase file {file}: {error.strerror}") from error
    if not line:
        raise UsageError(f"the first line of the passphrase file {file} is empty")
    if len(line) > _MAX_PASSPHRASE or b"\0" in line:
        hint = f"write the passphrase as one line of UTF-8 text, with at most {_MAX_PASSPHRASE} bytes"
        raise UsageError(f"{file} is not a passphrase file", hint=hint)
    return line


def open_backup(location: str, passphrase: Passphrase, *, node: str = "") -> Backup:
    """Open, decrypt and verify the backup at *location*. Raise UsageError if it cannot be used.

    From the directory of a run, the result has the newest intact /etc/pve of the cluster that *node* belongs to.
    A note reports a backup that is not authenticated, because it may have replaced one that was.
    """
    from pvefleet.cli.views.present import present_note

    path = expand_path(location)
    backup, is_authenticated = read_backup(path, passphrase, node)
    if not is_authenticated:
        present_note(
            f"{path} is not authenticated, because it is unencrypted or from pvefleet 0.6.0 or earlier. "
            "A deliberate change to it cannot be detected."
        )
    return backup


def read_backup(path: Path, passphrase: Passphrase, node: str = "") -> tuple[Backup, bool]:
    """Return the backup as :func:`open_backup` does, and whether it is authenticated."""
    try:
        if not path.is_dir():
            return _open_file(path, passphrase)
        if (path / MANIFEST).exists():
            return verify(_read_directory(path), str(path)), False
        return _open_run(path, passphrase, node)
    except OSError as error:
        raise UsageError(f"cannot read the backup {error.filename or path}: {error.strerror}") from error


def _open_file(path: Path, passphrase: Passphrase) -> tuple[Backup, bool]:
    limits.require_at_most(limits.size_of(path), limits.MAX_UNPACKED, path)
    data = limits.read_stream(path)
    if len(data) < MIN_ENCRYPTED_BYTES and (SALTED.startswith(data[:8]) or GZIP_MAGIC.startswith(data[:3])):
        raise DamagedBackup(str(path), "the file is truncated" if data else "the file is empty")
    is_authenticated = False
    if data.startswith(SALTED):
        data, is_authenticated = decrypt(data, passphrase(), str(path))
    elif path.suffix == ".enc" and data.startswith(GZIP_MAGIC):
        raise DamagedBackup(str(path), "the file is not encrypted, although its name ends in .enc")
    if not data.startswith(GZIP_MAGIC):
        hint = _RECORDING_HINT if data.startswith(b"PK") else "expected NODE.tar.gz.enc or NODE.tar.gz"
        if data[_TAR_MAGIC_OFFSET:].startswith(b"ustar"):
            raise UsageError(f"{path} is not compressed", hint=f"compress it first: gzip -k {shlex.quote(str(path))}")
        raise UsageError(f"{path} is not a backup from cluster.backup", hint=hint)
    return read_archive(data, str(path)), is_authenticated


def _open_run(directory: Path, passphrase: Passphrase, node: str) -> tuple[Backup, bool]:
    files = sorted((*directory.glob("[!.]*.tar.gz"), *directory.glob("[!.]*.tar.gz.enc")))
    if not files:
        runs = sorted(path for path in directory.glob("[0-9]*-*") if path.is_dir())
        hint = f"name one backup in it; the newest is {runs[-1]}" if runs else ""
        is_recording = (directory / "look.json").exists() or (directory / "blackbox.zip").exists()
        raise UsageError(
            f"{directory} is not a backup from cluster.backup", hint=_RECORDING_HINT if is_recording else hint
        )
    backups, is_authenticated = _open_files(files, passphrase, node)
    if len({backup.name for backup in backups}) > 1:
        raise UsageError(f"{directory} contains the files of several backups", hint="name one file in it")
    anchor = max(backups, key=lambda backup: (backup.node == node, node in backup.hosts, len(backup.hosts)))
    members = [backup for backup in backups if backup is anchor or are_same_cluster(backup, anchor)]
    newest = max(members, key=lambda backup: (not backup.problems, backup.database_version, bool(backup.database)))
    hosts = {name: host for backup in (*members, newest) for name, host in backup.hosts.items()}
    return replace(newest, hosts=hosts), is_authenticated


def _open_files(files: Sequence[Path], passphrase: Passphrase, node: str) -> tuple[list[Backup], bool]:
    """Open every file. A damaged file may have the newest /etc/pve, so only the operator can choose to do without."""
    intact: dict[Path, Backup] = {}
    authenticated, errors = [], []
    for file in files:
        try:
            intact[file], is_authenticated = _open_file(file, passphrase)
        except DamagedBackup as error:
            errors.append(error)
        else:
            authenticated += [file] if is_authenticated else []
    for file in sorted(intact.keys() - authenticated) if authenticated else ():
        errors.append(DamagedBackup(str(file), "it is not authenticated, unlike other files in its directory"))
        del intact[file]
    if not errors:
        return list(intact.values()), bool(authenticated)
    if usable := [file for file, backup in intact.items() if not node or node in backup.hosts]:
        newest = max(usable, key=lambda file: intact[file].database_version)
        errors[0].advice = hint_steps(f"name an intact file of the same backup instead of its directory: {newest}")
    raise errors[0]


def are_same_cluster(first: Backup, second: Backup) -> bool:
    """Check that two backups come from members of one cluster."""
    return bool(first.fingerprint.authkey) and first.fingerprint.authkey == second.fingerprint.authkey


def _read_directory(directory: Path) -> Entries:
    entries: dict[str, BackupFile | str] = {}
    total = 0
    for path in _walk(directory):
        name = path.relative_to(directory).as_posix()
        if path.is_symlink():
            entries[name] = str(path.readlink())
        elif path.is_file():
            total += path.stat().st_size
            limits.require_at_most(total, limits.MAX_UNPACKED, directory)
            entries[name] = BackupFile(path.read_bytes(), path.stat().st_mode & 0o777)
    return entries


def _walk(directory: Path) -> Iterator[Path]:
    with os.scandir(directory) as children:
        for child in children:
            if child.is_dir(follow_symlinks=False):
                yield from _walk(Path(child.path))
            else:
                yield Path(child.path)
