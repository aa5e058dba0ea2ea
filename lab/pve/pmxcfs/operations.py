"""An operation on the tree, which can be encoded as a message and applied on each node."""

from __future__ import annotations

import errno
from dataclasses import dataclass
from typing import Any

from . import messages
from .memdb import Memdb


@dataclass(frozen=True, slots=True)
class Operation:
    """One change to the tree. `name` is create, mkdir, write, delete, rename, mtime, unlock-request or unlock.

    Attributes:
        mtime: the Unix time on the node that submits the operation.
        target: the new path of a rename, or the lock's digest for an unlock.
    """

    name: str
    path: str
    mtime: int
    target: str = ""
    data: bytes = b""
    offset: int = 0
    truncate: bool = False

    def encode(self, number: int) -> bytes:
        """Encode the operation as a message. The sender uses `number` to recognize it on delivery."""
        return messages.encode(
            "op",
            self.data,
            id=number,
            name=self.name,
            path=self.path,
            mtime=self.mtime,
            target=self.target,
            offset=self.offset,
            truncate=self.truncate,
        )

    @classmethod
    def decode(cls, fields: dict[str, Any], payload: bytes) -> Operation:
        """Build an operation from the fields and payload of a message."""
        names = ("name", "path", "mtime", "target", "offset", "truncate")
        return cls(**{name: fields[name] for name in names}, data=payload)

    def apply(self, memdb: Memdb, writer: int) -> int:
        """Apply the operation, and return 0, the number of bytes written or a negative errno."""
        match self.name:
            case "create":
                return memdb.create(self.path, writer, self.mtime)
            case "mkdir":
                return memdb.mkdir(self.path, writer, self.mtime)
            case "write":
                return memdb.write(self.path, writer, self.mtime, self.data, self.offset, truncate=self.truncate)
            case "delete":
                return memdb.delete(self.path, writer, self.mtime)
            case "rename":
                return memdb.rename(self.path, self.target, writer, self.mtime)
            case "mtime":
                return memdb.set_mtime(self.path, writer, self.mtime)
            case "unlock":
                entry = memdb.lookup(self.path)
                if entry is None or entry.digest != self.target:
                    return -errno.ENOENT
                return memdb.delete(self.path, writer, self.mtime)
        return -errno.EINVAL

    @property
    def touched(self) -> str:
        """The path that has new content after the operation."""
        return self.target if self.name == "rename" else self.path
