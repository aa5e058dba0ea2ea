"""Stream a file-based volume and its snapshots as a tar archive, for migration."""

from __future__ import annotations

import tarfile
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from typing import IO

from .cfs import CommandError
from .storage import Volume


@contextmanager
def packed(volume: Volume) -> Iterator[IO[bytes]]:
    """Yield a volume as a stream for :func:`unpack`.

    Raises:
        CommandError: the volume does not exist.
    """
    if not volume.path.exists():
        raise CommandError(f"volume '{volume.id}' does not exist")
    with tempfile.TemporaryFile() as stream:
        with tarfile.open(fileobj=stream, mode="w") as tar:
            for path in volume.storage.backend.files(volume):
                tar.add(path, path.name)
        stream.seek(0)
        yield stream


def unpack(volume: Volume, stream: IO[bytes]) -> None:
    """Create a volume from a stream that :func:`packed` has produced.

    Raises:
        CommandError: the volume already exists.
    """
    if volume.path.exists():
        raise CommandError(f"volume '{volume.id}' already exists")
    directory = volume.storage.backend.files(volume)[0].parent
    directory.mkdir(parents=True, exist_ok=True)
    with tarfile.open(fileobj=stream, mode="r|") as tar:
        tar.extractall(directory)
