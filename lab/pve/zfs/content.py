"""The data of a dataset: a tree of small, sparse files that can be copied, compared and serialized.

Nothing here updates an access time, because that counts as a write to a file system.
"""

from __future__ import annotations

import errno
import json
import os
import shutil
import stat
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import IO, Any

_CHUNK = 1 << 20
_BLOCK = 4096
_HEADER_LIMIT = 1 << 24

Tree = dict[str, os.stat_result]
"""The entries of a tree by relative path, parents first. The path of the top directory is empty."""


def scan(top: Path) -> Tree:
    """List a tree that a guest may be changing."""
    return dict(_walk(str(top), ""))


def _walk(top: str, name: str) -> Iterator[tuple[str, os.stat_result]]:
    with suppress(FileNotFoundError):
        status = os.lstat(f"{top}/{name}")
        yield name, status
        if stat.S_ISDIR(status.st_mode):
            descriptor = os.open(f"{top}/{name}", os.O_RDONLY | os.O_NOATIME)
            try:
                children = sorted(os.listdir(descriptor))  # noqa: PTH208 - pathlib takes no descriptor
            finally:
                os.close(descriptor)
            for child in children:
                yield from _walk(top, f"{name}/{child}" if name else child)


def _open(path: Path) -> IO[bytes]:
    return os.fdopen(os.open(path, os.O_RDONLY | os.O_NOATIME), "rb", buffering=0)


def _extents(file: IO[bytes], size: int) -> list[tuple[int, int]]:
    """Return the offset and length of each range with data in the first *size* bytes."""
    extents, end = [], 0
    try:
        while (start := file.seek(end, os.SEEK_DATA)) < size:
            end = min(file.seek(start, os.SEEK_HOLE), size)
            extents.append((start, end - start))
    except OSError as error:
        if error.errno != errno.ENXIO:
            raise
    return extents


def _transfer(reader: IO[bytes], writer: IO[bytes], length: int) -> None:
    while length:
        data = reader.read(min(length, _CHUNK))
        if not data:
            raise EOFError
        writer.write(data)
        length -= len(data)


def copy(source: Path, target: Path) -> None:
    """Copy a tree that a guest may be changing. Data that is appended during the copy is left out."""
    target.mkdir()
    restore(source, target)


def restore(source: Path, target: Path) -> None:
    """Make *target* equal to *source* in place, so that open descriptors and working directories stay valid."""
    wanted = scan(source)
    for name, status in reversed(scan(target).items()):
        kind = stat.S_IFMT(status.st_mode)
        if name not in wanted or kind == stat.S_IFLNK or kind != stat.S_IFMT(wanted[name].st_mode):
            if kind == stat.S_IFDIR:
                shutil.rmtree(target / name, ignore_errors=True)
            else:
                (target / name).unlink(missing_ok=True)
    for name, status in wanted.items():
        with suppress(FileNotFoundError):
            if stat.S_ISLNK(status.st_mode):
                (target / name).symlink_to((source / name).readlink())
            elif stat.S_ISDIR(status.st_mode):
                (target / name).mkdir(exist_ok=True)
            elif stat.S_ISREG(status.st_mode):
                _restore_file(source / name, target / name, status.st_size)
    for name, status in wanted.items():
        with suppress(FileNotFoundError):
            _set_attributes(target / name, *_attributes(status))


def _restore_file(source: Path, target: Path, size: int) -> None:
    with _open(source) as reader, os.fdopen(os.open(target, os.O_WRONLY | os.O_CREAT), "wb") as writer:
        extents = _extents(reader, size)
        if extents != [(0, size)]:
            writer.truncate(0)
        writer.truncate(size)
        # The source ends early if a guest has just truncated it.
        with suppress(EOFError):
            for start, length in extents:
                reader.seek(start)
                writer.seek(start)
                _transfer(reader, writer, length)


def _attributes(status: os.stat_result) -> tuple[int, int, int, int, int]:
    return status.st_mode, status.st_uid, status.st_gid, status.st_atime_ns, status.st_mtime_ns


def _set_attributes(path: Path, mode: int, uid: int, gid: int, atime: int, mtime: int) -> None:
    os.lchown(path, uid, gid)
    if not stat.S_ISLNK(mode):
        path.chmod(stat.S_IMODE(mode))
    os.utime(path, ns=(atime, mtime), follow_symlinks=False)


def changes(old: Path, new: Path, *, reads: bool) -> dict[str, int]:
    """Return the bytes of new data for each entry that was created, removed or modified.

    With *reads*, the first read after a modification counts as a change, as it does with `relatime`.
    """
    before, after = scan(old), scan(new)
    changed = dict.fromkeys(before.keys() - after.keys(), 0)
    for name, status in after.items():
        previous = before.get(name)
        data = 0
        if stat.S_ISREG(status.st_mode) and status.st_blocks:
            data = _new_bytes(old / name if previous and stat.S_ISREG(previous.st_mode) else None, new / name)
        if data or not previous or _is_modified(previous, status) or (reads and _was_read(previous, status)):
            changed[name] = data
    return changed


def _is_modified(old: os.stat_result, new: os.stat_result) -> bool:
    resized = old.st_size != new.st_size and not stat.S_ISDIR(new.st_mode)
    return resized or old.st_mode != new.st_mode or old.st_mtime_ns != new.st_mtime_ns


def _was_read(old: os.stat_result, new: os.stat_result) -> bool:
    return not stat.S_ISLNK(new.st_mode) and old.st_atime_ns <= old.st_mtime_ns < new.st_atime_ns


def _new_bytes(old: Path | None, new: Path) -> int:
    """Return the size of the blocks of the file *new* that differ from the file *old*."""
    with suppress(FileNotFoundError), _open(new) as file:
        extents = _extents(file, os.fstat(file.fileno()).st_size)
        blocks = [offset for start, length in extents for offset in range(start, start + length, _BLOCK)]
        if old is None:
            return _BLOCK * len(blocks)
        with _open(old) as other:
            first, second = file.fileno(), other.fileno()
            return _BLOCK * sum(
                os.pread(first, _BLOCK, offset) != os.pread(second, _BLOCK, offset) for offset in blocks
            )
    return 0


def is_hole(top: Path) -> bool:
    """Check whether a zvol has no data."""
    return (top / "disk").stat().st_blocks == 0


def measure(top: Path) -> int:
    """Return the size of the data blocks in a tree."""
    files = (name for name, status in scan(top).items() if stat.S_ISREG(status.st_mode) and status.st_blocks)
    return sum(_new_bytes(None, top / name) for name in files)


def pack(top: Path, out: IO[bytes]) -> None:
    """Serialize a tree as a JSON line that lists the entries, followed by the data of the files."""
    entries: list[dict[str, Any]] = []
    for name, status in scan(top).items():
        entry: dict[str, Any] = {"path": name, "attributes": _attributes(status)}
        if stat.S_ISLNK(status.st_mode):
            entry["link"] = str((top / name).readlink())
        elif stat.S_ISREG(status.st_mode):
            with _open(top / name) as file:
                entry |= {"size": status.st_size, "extents": _extents(file, status.st_size)}
        entries.append(entry)
    out.write(json.dumps(entries).encode() + b"\n")
    for entry in entries:
        if "extents" in entry:
            with _open(top / entry["path"]) as file:
                for start, length in entry["extents"]:
                    file.seek(start)
                    _transfer(file, out, length)


def unpack(stream: IO[bytes], top: Path) -> None:
    """Create the tree that `pack` serialized. Raise `EOFError` if the stream is incomplete."""
    entries = read_line(stream)
    for entry in entries:
        path = top / entry["path"]
        if "link" in entry:
            path.symlink_to(entry["link"])
        elif "extents" in entry:
            with path.open("wb") as file:
                for start, length in entry["extents"]:
                    file.seek(start)
                    _transfer(stream, file, length)
                file.truncate(entry["size"])
        else:
            path.mkdir()
    for entry in entries:
        _set_attributes(top / entry["path"], *entry["attributes"])


def read_line(stream: IO[bytes]) -> Any:
    """Read one line of JSON. Raise `EOFError` if the line is incomplete."""
    line = stream.readline(_HEADER_LIMIT)
    if not line.endswith(b"\n"):
        raise EOFError
    return json.loads(line)
