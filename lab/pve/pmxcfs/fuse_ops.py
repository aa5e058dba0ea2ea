"""The FUSE operations of /etc/pve, which expose the tree, the links to this node's directories and generated files."""

from __future__ import annotations

import ctypes
import errno
import grp
import os
import stat
import threading
import time
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Any

from mfusepy import FuseOSError, Operations

from . import paths
from .memdb import MAX_INODES, MAX_TOTAL, Entry
from .operations import Operation

if TYPE_CHECKING:
    from .daemon import Daemon

BLOCK = 4096
VIRTUAL = (".version", ".members", ".vmlist", ".clusterlog", ".rrd")
WRITE_BITS = 0o222
# A touch without an explicit time arrives as zero seconds and this number of nanoseconds.
UTIME_NOW = (1 << 30) - 1

_threads = threading.local()


def _keep_thread_state() -> None:
    """Keep the Python thread state of this libfuse thread, because recreating it takes longer than most requests."""
    if not hasattr(_threads, "state"):
        _threads.state = ctypes.pythonapi.PyGILState_Ensure()


class PveFilesystem(Operations):  # type: ignore[misc]
    """The operations that pmxcfs supports. Others, such as creating links, fail with ENOSYS."""

    use_ns = True

    def __init__(self, daemon: Daemon, ready: Callable[[], None], *, kernel_cache: bool = False) -> None:
        self._daemon = daemon
        self._ready = ready
        self._kernel_cache = kernel_cache
        self._gid = _group_id("www-data")
        node = f"nodes/{daemon.settings.name}"
        self._links = {"local": node} | {name: f"{node}/{name}" for name in ("lxc", "openvz", "qemu-server")}

    def init(self, _path: str) -> None:
        """Start the daemon and report readiness once the file system is mounted."""
        self._daemon.start()
        self._ready()

    def _entry(self, path: str) -> Entry:
        entry = self._daemon.memdb.lookup(path)
        if entry is None:
            raise FuseOSError(errno.ENOENT)
        return entry

    def _mode(self, mode: int) -> int:
        return mode if self._daemon.members.quorate else mode & ~WRITE_BITS

    def _attributes(self, mode: int, size: int, mtime: int, links: int = 1) -> dict[str, Any]:
        mtime_ns = mtime * 10**9
        return {
            "st_mode": mode,
            "st_nlink": links,
            "st_uid": 0,
            "st_gid": self._gid,
            "st_size": size,
            "st_blocks": (size + BLOCK - 1) // BLOCK,
            "st_blksize": BLOCK,
            "st_mtime": mtime_ns,
            "st_atime": mtime_ns,
            "st_ctime": mtime_ns,
        }

    def getattr(self, path: str, _fh: int | None = None) -> dict[str, Any]:
        """Return a path's attributes. Without quorum, no path has write bits; Proxmox VE checks those of `local`."""
        _keep_thread_state()
        path = paths.normalize(path)
        if path in self._links:
            return self._attributes(stat.S_IFLNK | self._mode(0o755), 0, 0)
        text = self._daemon.virtual(path) if path in VIRTUAL else None
        if text is not None:
            return self._attributes(stat.S_IFREG | 0o440, len(text.encode()), int(time.time()))
        with self._daemon.lock:
            entry = self._entry(path)
        private = paths.is_private(path)
        if entry.is_dir:
            mode = stat.S_IFDIR | self._mode(0o700 if private else 0o755)
            return self._attributes(mode, 0, entry.mtime if path else 0, links=2)
        return self._attributes(stat.S_IFREG | self._mode(0o600 if private else 0o640), len(entry.data), entry.mtime)

    def readdir(self, path: str, _fh: int) -> Iterable[str]:
        """List a directory."""
        path = paths.normalize(path)
        with self._daemon.lock:
            names = self._daemon.memdb.names(path)
        extra = [*self._links, *VIRTUAL] if not path else []
        return [".", "..", *names, *extra]

    def readlink(self, path: str) -> str:
        """Return the target of `local` or another link to this node's directories."""
        target = self._links.get(paths.normalize(path))
        if target is None:
            raise FuseOSError(errno.EINVAL)
        return target

    def open(self, path: str, info: Any) -> int:
        """Open a file. Only truncating and writing require quorum, and generated files are read-only."""
        path, flags = paths.normalize(path), info.flags
        self._set_direct_io(info)
        if path in VIRTUAL:
            if flags & (os.O_WRONLY | os.O_RDWR):
                raise FuseOSError(errno.EACCES)
        else:
            with self._daemon.lock:
                self._entry(path)
            if flags & os.O_TRUNC:
                self.truncate(path, 0)
        return 0

    def _set_direct_io(self, info: Any) -> None:
        """Enable direct I/O unless kernel caching is on, so that a read is not cut off at a stale cached size."""
        info.direct_io = not self._kernel_cache

    def read(self, path: str, size: int, offset: int, _fh: int) -> bytes:
        """Read bytes from a file."""
        path = paths.normalize(path)
        text = self._daemon.virtual(path) if path in VIRTUAL else None
        if text is not None:
            return text.encode()[offset : offset + size]
        with self._daemon.lock:
            return self._entry(path).data[offset : offset + size]

    def _submit(self, name: str, path: str, **fields: Any) -> int:
        path = paths.normalize(path)
        if path in self._links or path in VIRTUAL:
            raise FuseOSError(errno.EACCES)
        result = self._daemon.submit(Operation(name, path, fields.pop("mtime", int(time.time())), **fields))
        if result < 0:
            raise FuseOSError(-result)
        return result

    def write(self, path: str, data: bytes, offset: int, _fh: int) -> int:
        """Submit the write as a separate operation."""
        return self._submit("write", path, data=data, offset=offset)

    def truncate(self, path: str, length: int, _fh: int | None = None) -> int:
        """Shorten a file, or extend it with zeros."""
        self._submit("write", path, offset=length, truncate=True)
        return 0

    def create(self, path: str, _mode: int, info: Any = None) -> int:
        """Create a file. The requested mode is ignored, because the path determines the mode."""
        self._set_direct_io(info)
        self._submit("create", path)
        return 0

    def mkdir(self, path: str, _mode: int) -> int:
        """Create a directory. A directory in priv/lock is a lock."""
        return self._submit("mkdir", path)

    def unlink(self, path: str) -> int:
        """Remove a file."""
        return self._submit("delete", path)

    def rmdir(self, path: str) -> int:
        """Remove an empty directory."""
        return self._submit("delete", path)

    def rename(self, old: str, new: str) -> int:
        """Rename a file or directory within /etc/pve."""
        if paths.normalize(new) in self._links or paths.normalize(new) in VIRTUAL:
            raise FuseOSError(errno.EACCES)
        self._submit("rename", old, target=paths.normalize(new))
        return 0

    def utimens(self, path: str, times: tuple[int, int] | None = None) -> int:
        """Set the mtime. An mtime of 0 on a lock asks the lowest node to remove the lock if it has expired."""
        mtime = int(time.time()) if times is None or times[1] == UTIME_NOW else times[1] // 10**9
        if mtime == 0 and paths.is_lock(paths.normalize(path)):
            self._submit("unlock-request", path)
        else:
            self._submit("mtime", path, mtime=mtime)
        return 0

    def chmod(self, path: str, mode: int) -> int:
        """Accept only the mode that the path already has."""
        wanted = 0o600 if paths.is_private(paths.normalize(path)) else 0o640
        if mode & 0o7777 != wanted:
            raise FuseOSError(errno.EPERM)
        return 0

    def chown(self, _path: str, uid: int, gid: int) -> int:
        """Accept only the existing owner and group, or -1 for no change."""
        unchanged = (-1, 0xFFFFFFFF)
        if uid not in (0, *unchanged) or gid not in (self._gid, *unchanged):
            raise FuseOSError(errno.EPERM)
        return 0

    def statfs(self, _path: str) -> dict[str, int]:
        """Report the usage against the tree's size limit of 128 MiB."""
        used, inodes = self._daemon.memdb.usage()
        blocks = MAX_TOTAL // BLOCK
        free = blocks - (used + BLOCK - 1) // BLOCK
        return {
            "f_bsize": BLOCK,
            "f_frsize": BLOCK,
            "f_blocks": blocks,
            "f_bfree": free,
            "f_bavail": free,
            "f_files": MAX_INODES,
            "f_ffree": MAX_INODES - inodes,
            "f_favail": MAX_INODES - inodes,
            "f_namemax": 256,
        }


def _group_id(name: str) -> int:
    try:
        return grp.getgrnam(name).gr_gid
    except KeyError:
        return 0
