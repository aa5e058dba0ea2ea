"""Find and read the configuration files in a backup or a copy of /etc/pve, as a directory or a tar archive.

Only the files that reports use are opened. Nothing in a ``priv`` directory is, and no symbolic link is followed.
"""

from __future__ import annotations

import os
import re
import stat
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from pvefleet.core.errors import UsageError
from pvefleet.facts.replay import file_limits as limits

MANIFEST = "manifest.json"
COPY_COMMAND = "tar -czf pve.tgz --exclude=priv --exclude='*.key' -C /etc pve"
_LIVE = Path("/etc/pve")
_MAX_MANIFEST = 5_000_000
_MARKERS = frozenset({"storage.cfg", "datacenter.cfg", "vzdump.cron", ".members"})
"""Files that identify /etc/pve. Other directories in /etc also have a corosync.conf or a user.cfg."""
_READ = re.compile(
    r"(?:^|/)(?:manifest\.json|\.members|corosync\.conf|vzdump\.cron|(?:storage|datacenter|user|replication|jobs)\.cfg"
    r"|ha/(?:(?:resources|groups|rules)\.cfg|manager_status|crm_commands)|mapping/(?:pci|usb|directory)\.cfg"
    r"|lrm_status|(?:qemu-server|lxc)/[1-9][0-9]{2,8}\.conf)\Z"
)
_LISTED = re.compile(r"(?:^|/)(?:ha/[\w.-]+|nodes/[A-Za-z0-9.-]+|local)\Z", re.ASCII)
"""Entries whose content is not needed. ha/fence.cfg may contain passwords."""
_SEARCHED = re.compile(
    r"etc|etc/corosync|(?:etc/)?pve|(?:(?:etc/)?pve/)?(?:ha|mapping|nodes(?:/[^/]+(?:/qemu-server|/lxc)?)?)"
)


@dataclass(frozen=True, slots=True)
class SavedFile:
    """A file, directory or symbolic link. *data* is empty unless reports use the content."""

    data: bytes
    changed_at: float
    link: str = ""


@dataclass(frozen=True, slots=True)
class _Entry:
    """An entry before it is read. Only a regular file has *read*; *same_as* is the target of a hard link."""

    name: str
    size: int
    changed_at: float
    read: Callable[[], bytes] | None
    link: str = ""
    same_as: str = ""


def refuse_live_directory(path: Path) -> None:
    """Raise UsageError if *path* is in /etc/pve. A read from a hung pmxcfs could not be interrupted."""
    # Unlike Path.resolve(), abspath() does not access the path.
    if Path(os.path.abspath(path)).is_relative_to(_LIVE):  # noqa: PTH100
        message = f"cannot read {_LIVE} directly: the read would hang if pmxcfs is unresponsive"
        raise UsageError(message, hint=f"make a copy first: {COPY_COMMAND}")


def read_saved_files(path: Path) -> Mapping[str, SavedFile]:
    """Return the files in *path*, by their path below the backup's manifest or else below /etc/pve.

    Raises:
        ValueError: *path* contains neither.
    """
    files: dict[str, SavedFile] = {}
    unreadable: list[str] = []
    total = 0
    for number, entry in enumerate(_directory_entries(path) if path.is_dir() else _archive_entries(path), 1):
        limits.require_at_most(number, limits.MAX_FILES, path, "files")
        if "priv" in entry.name.split("/"):
            continue
        if not _READ.search(entry.name):
            if entry.link or _LISTED.search(entry.name):
                files[entry.name] = SavedFile(b"", entry.changed_at, entry.link)
        elif (original := files.get(entry.same_as) if _READ.search(entry.same_as) else None) or entry.read:
            size = len(original.data) if original else entry.size
            total += size
            limits.require_at_most(total, limits.MAX_CONFIGS, f"the configuration in {path}")
            if entry.name.endswith(MANIFEST):
                limits.require_at_most(size, _MAX_MANIFEST, f"{MANIFEST} in {path}")
            files[entry.name] = SavedFile(entry.read(), entry.changed_at) if entry.read else files[entry.same_as]
        else:
            unreadable.append(entry.name)
    root = _root(files, path)
    # A file or directory that was skipped must not count as an empty configuration.
    unreadable += (name for name, file in files.items() if file.link and _SEARCHED.fullmatch(name.removeprefix(root)))
    if skipped := next((name for name in unreadable if name.startswith(root)), ""):
        message = f"cannot read {path}: {skipped!r} is a link or a special file"
        raise UsageError(message, hint=f"make a new copy on a node: {COPY_COMMAND}")
    return {name.removeprefix(root): file for name, file in files.items() if name.startswith(root)}


def _root(files: Mapping[str, SavedFile], path: Path) -> str:
    """Return the prefix of the topmost backup or copy of /etc/pve."""
    names = ((name, name.rpartition("/")[2]) for name in files)
    roots = {
        name.removesuffix(base)
        for name, base in names
        if base in _MARKERS or (base == MANIFEST and name.count("/") < 2)
    }
    if not roots:
        raise ValueError("no configuration was found")
    first, *others = sorted(roots)
    if other := next((root for root in others if not root.startswith(first)), ""):
        message = f"{path} contains more than one configuration: {first!r} and {other!r}"
        raise UsageError(message, hint="pass only one of these directories; unpack an archive first")
    return first


def _directory_entries(directory: Path, prefix: str = "") -> Iterator[_Entry]:
    # Unlike glob(), iterdir() fails on an unreadable directory, which would otherwise seem to have no guests.
    for file in directory.iterdir():
        refuse_live_directory(file)
        name, status = prefix + file.name, file.lstat()
        read = partial(limits.read, file) if stat.S_ISREG(status.st_mode) else None
        link = str(file.readlink()) if stat.S_ISLNK(status.st_mode) else ""
        yield _Entry(name, status.st_size, status.st_mtime, read, link)
        if stat.S_ISDIR(status.st_mode) and _SEARCHED.fullmatch(name):
            yield from _directory_entries(file, f"{name}/")


def _archive_entries(path: Path) -> Iterator[_Entry]:
    for archive, member in limits.tar_members(path):
        if not (name := _relative(member.name)):
            continue
        if not limits.is_plain_path(name):
            raise UsageError(f"cannot read {path}: it contains the invalid path {name!r}")
        content = archive.extractfile(member) if member.isfile() else None
        link = member.linkname if member.issym() else ""
        # tar --dereference stores each guest once, and as a hard link under its other paths.
        same_as = _relative(member.linkname) if member.islnk() else ""
        yield _Entry(name, member.size, member.mtime, content.read if content else None, link, same_as)


def _relative(name: str) -> str:
    """Return a member's name without a leading slash, and without the dot that ``tar -c DIRECTORY/.`` adds."""
    return "/".join(part for part in name.split("/") if part not in ("", "."))
