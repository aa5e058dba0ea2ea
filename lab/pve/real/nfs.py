"""An `nfs` storage on a real NFS mount."""

from __future__ import annotations

from pathlib import Path

from lab.pve.cfs import CommandError
from lab.pve.storage import Storage, Volume

from .commands import output, run
from .directory import Directory

_CONNECTION_SECONDS = 10


class Nfs(Directory):
    """Files on a hard NFS mount. Each operation first checks that the server responds, and mounts the export."""

    def exists(self, volume: Volume) -> bool:
        _activate(volume.storage)
        return super().exists(volume)

    def volumes(self, storage: Storage) -> dict[str, int]:
        _activate(storage)
        return super().volumes(storage)

    def sizes(self, storage: Storage) -> tuple[int, int]:
        _activate(storage)
        return super().sizes(storage)

    def allocate(self, volume: Volume, size: int) -> None:
        _activate(volume.storage)
        super().allocate(volume, size)


BACKEND = Nfs()


def _activate(storage: Storage) -> None:
    server, path = storage.options["server"], storage.options["path"]
    try:
        output("/sbin/showmount", "--no-headers", "--exports", server, timeout=_CONNECTION_SECONDS)
    except CommandError:
        raise CommandError(f"storage '{storage.name}' is not online") from None
    if f" {path} nfs" not in Path("/proc/mounts").read_text():
        Path(path).mkdir(parents=True, exist_ok=True)
        run("/bin/mount", "-t", "nfs", f"{server}:{storage.options['export']}", path, context="mount error")
