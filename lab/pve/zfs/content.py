"""What a dataset holds: a tree of small files, copied sparsely, compared, and put into a stream and out of it again."""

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

CHUNK = 1 << 20
_HEADER_LIMIT = 1 << 24


def extents(descriptor: int) -> list[tuple[int, int]]:
    """Where a file has data, as offset and length; holes are left out."""
    found: list[tuple[int, int]] = []
    end = os.fstat(descriptor).st_size
    at = 0
    while at < end:
        try:
            start = os.lseek(descriptor, at, os.SEEK_DATA)
        except OSError as error:
            if error.errno == errno.ENXIO:
                break
            raise
        at = os.lseek(descriptor, start, os.SEEK_HOLE)
        found.append((start, at - start))
    return found


def tree(top: Path) -> list[Path]:
    """Every path below, parents first."""
    return [Path(path) for path in _sorted(top)]


def _sorted(top: Path) -> list[str]:
    # Most are a single file: pathlib takes ten times as long to find it.
    return sorted(_names(str(top)))


def _names(top: str) -> Iterator[str]:
    # Somebody may be destroying it.
    with suppress(FileNotFoundError), os.scandir(top) as entries:
        for entry in entries:
            yield entry.path
            if entry.is_dir(follow_symlinks=False):
                yield from _names(entry.path)


def copy(source: Path, target: Path) -> None:
    """Copy a tree that a guest may be writing to. The target must not exist."""
    target.mkdir()
    restore(source, target)


def restore(source: Path, target: Path) -> None:
    """Make *target* equal to *source* in place, so that open descriptors and working directories stay valid."""
    wanted = {entry.name: entry for entry in source.iterdir()}
    for path in target.iterdir():
        kind = stat.S_IFMT(path.lstat().st_mode)
        if path.name not in wanted or kind == stat.S_IFLNK or kind != stat.S_IFMT(wanted[path.name].lstat().st_mode):
            if kind == stat.S_IFDIR:
                shutil.rmtree(path)
            else:
                path.unlink()
    for name, path in wanted.items():
        with suppress(FileNotFoundError):
            if path.is_symlink():
                (target / name).symlink_to(path.readlink())
            elif path.is_dir():
                (target / name).mkdir(exist_ok=True)
                restore(path, target / name)
            elif path.is_file():
                _restore_file(path, target / name)
    shutil.copystat(source, target)


def _restore_file(source: Path, target: Path) -> None:
    with source.open("rb") as reader, os.fdopen(os.open(target, os.O_WRONLY | os.O_CREAT), "wb") as writer:
        # Data that is appended from now on is not part of the copy.
        size = os.fstat(reader.fileno()).st_size
        ranges = [(start, min(length, size - start)) for start, length in extents(reader.fileno()) if start < size]
        if ranges != [(0, size)]:
            writer.truncate(0)
        writer.truncate(size)
        try:
            for start, length in ranges:
                reader.seek(start)
                writer.seek(start)
                _pipe(reader, writer, length)
        except EOFError:
            writer.truncate()
    shutil.copystat(source, target)


def _pipe(reader: IO[bytes], writer: IO[bytes], length: int) -> None:
    """Move so many bytes.

    Raises:
        EOFError: there are fewer.
    """
    while length:
        data = reader.read(min(length, CHUNK))
        if not data:
            raise EOFError
        writer.write(data)
        length -= len(data)


def equal(one: Path, other: Path) -> bool:
    """Whether two trees hold the same."""
    mine, theirs = _sorted(one), _sorted(other)
    if [path[len(str(one)) :] for path in mine] != [path[len(str(other)) :] for path in theirs]:
        return False
    return all(map(_same, mine, theirs))


def _same(one: str, other: str) -> bool:
    left, right = os.lstat(one), os.lstat(other)
    if left.st_mode != right.st_mode:
        return False
    if stat.S_ISLNK(left.st_mode):
        return Path(one).readlink() == Path(other).readlink()
    if not stat.S_ISREG(left.st_mode):
        return True
    # Without blocks both are one hole.
    if left.st_size != right.st_size or not (left.st_blocks or right.st_blocks):
        return left.st_size == right.st_size
    return Path(one).read_bytes() == Path(other).read_bytes()


def is_hole(top: Path) -> bool:
    """Whether a volume holds no data at all."""
    try:
        return (top / "disk").stat().st_blocks == 0
    except FileNotFoundError:
        return True


def measure(top: Path) -> int:
    """Bytes of data in a tree, holes left out."""
    total = 0
    for path in _sorted(top):
        found = os.lstat(path)
        if stat.S_ISREG(found.st_mode) and found.st_blocks:
            with open(path, "rb") as file:  # noqa: PTH123 - see _sorted
                total += sum(length for _, length in extents(file.fileno()))
    return total


def pack(top: Path, out: IO[bytes]) -> None:
    """Write a tree: one line that tells what follows, then the data of its files."""
    entries: list[dict[str, Any]] = []
    for path in tree(top):
        found = path.lstat()
        entry: dict[str, Any] = {"path": str(path.relative_to(top)), "mode": found.st_mode, "mtime": found.st_mtime_ns}
        if path.is_symlink():
            entry["link"] = str(path.readlink())
        elif path.is_file():
            with path.open("rb") as file:
                entry |= {"size": found.st_size, "extents": extents(file.fileno())}
        elif not path.is_dir():
            continue
        entries.append(entry)
    out.write(json.dumps(entries).encode() + b"\n")
    for entry in entries:
        if "extents" in entry:
            with (top / entry["path"]).open("rb") as file:
                for start, length in entry["extents"]:
                    file.seek(start)
                    _pipe(file, out, length)


def unpack(stream: IO[bytes], top: Path) -> None:
    """Make the tree that `pack` wrote; the target must not exist.

    Raises:
        EOFError: the stream ends before.
    """
    entries = read_line(stream)
    top.mkdir()
    for entry in entries:
        place = top / entry["path"]
        if "link" in entry:
            place.symlink_to(entry["link"])
            continue
        if "extents" in entry:
            with place.open("wb") as file:
                for start, length in entry["extents"]:
                    file.seek(start)
                    _pipe(stream, file, length)
                file.truncate(entry["size"])
        else:
            place.mkdir()
        place.chmod(stat.S_IMODE(entry["mode"]))
        os.utime(place, ns=(entry["mtime"], entry["mtime"]))


def read_line(stream: IO[bytes]) -> Any:
    """One line of JSON.

    Raises:
        EOFError: there is none, or not all of it.
    """
    line = stream.readline(_HEADER_LIMIT)
    if not line.endswith(b"\n"):
        raise EOFError
    return json.loads(line)
