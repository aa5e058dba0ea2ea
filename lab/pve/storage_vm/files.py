"""A FUSE file system that shows the storage VM's files on the node.

Nothing is cached. A file that is open on the node is open in the VM, so ZFS sees the volume as busy.
"""

# ruff: noqa: ARG002 - FUSE defines the methods and their parameters.
from __future__ import annotations

import json
import os
import socket
from typing import Any

from mfusepy import FUSE, FuseOSError, Operations

from . import client, protocol

_OPEN_FLAGS = os.O_ACCMODE | os.O_APPEND | os.O_TRUNC | os.O_SYNC | os.O_NOATIME


class VmFiles(Operations):  # type: ignore[misc]
    """Forwards each file operation to the VM."""

    use_ns = False

    def __init__(self) -> None:
        self._idle: list[socket.socket] = []

    def _call(self, *request: object) -> Any:
        try:
            connection = self._idle.pop()
        except IndexError:
            connection = client.connect()
        protocol.send(connection, protocol.CALL, json.dumps(request).encode())
        kind, payload = protocol.receive(connection)
        self._idle.append(connection)
        if kind == protocol.ERRNO:
            raise FuseOSError(int(payload))
        return json.loads(payload)

    def getattr(self, path: str, fh: int | None = None) -> Any:
        return self._call("attributes", path)

    def readdir(self, path: str, fh: int) -> Any:
        return [".", "..", *self._call("listdir", path)]

    def open(self, path: str, flags: int) -> Any:
        return self._call("open", path, flags & _OPEN_FLAGS)

    def create(self, path: str, mode: int, fi: object = None) -> Any:
        return self._call("open", path, os.O_RDWR | os.O_CREAT, mode)

    def read(self, path: str, size: int, offset: int, fh: int) -> bytes:
        return bytes.fromhex(self._call("read", fh, size, offset))

    def write(self, path: str, data: bytes, offset: int, fh: int) -> Any:
        return self._call("write", fh, data.hex(), offset)

    def fsync(self, path: str, datasync: int, fh: int) -> Any:
        return self._call("fsync", fh)

    def flush(self, path: str, fh: int) -> Any:
        # `sync` on the node does not reach the VM, so closing a file makes its data durable.
        return self._call("fsync", fh)

    def release(self, path: str, fh: int) -> Any:
        return self._call("close", fh)

    def truncate(self, path: str, length: int, fh: int | None = None) -> Any:
        return self._call("truncate", path, length)

    def mkdir(self, path: str, mode: int) -> Any:
        return self._call("mkdir", path, mode)

    def rmdir(self, path: str) -> Any:
        return self._call("rmdir", path)

    def unlink(self, path: str) -> Any:
        return self._call("unlink", path)

    def rename(self, old: str, new: str) -> Any:
        return self._call("rename", old, new)

    def chmod(self, path: str, mode: int) -> Any:
        return self._call("chmod", path, mode)

    def utimens(self, path: str, times: object = None) -> Any:
        return self._call("utime", path)

    def init_with_config(self, conn_info: Any, config_3: Any) -> None:
        config_3.direct_io = 1


def serve(mount_point: str) -> None:
    """Mount the file system, and return when it is unmounted."""
    FUSE(VmFiles(), mount_point, foreground=True, fsname="storage-vm", attr_timeout=0, entry_timeout=0)
