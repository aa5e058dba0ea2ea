"""Wrappers for the mount and pivot_root system calls, so that the lab needs no helper program for them."""

from __future__ import annotations

import ctypes
import os
from pathlib import Path

MS_RDONLY, MS_NOSUID, MS_NODEV, MS_NOEXEC = 1, 2, 4, 8
MS_REMOUNT, MS_BIND, MS_REC, MS_PRIVATE = 32, 4096, 16384, 1 << 18
MNT_DETACH = 2

_libc = ctypes.CDLL(None, use_errno=True)


def _raise_on_error(result: int, operation: str) -> None:
    if result != 0:
        error = ctypes.get_errno()
        raise OSError(error, f"{operation}: {os.strerror(error)}")


def mount(kind: str, target: Path | str, flags: int = 0, options: str = "") -> None:
    """Mount a file system that has no device.

    Args:
        kind: ``tmpfs``, ``proc``, ``sysfs``, ``devpts`` or ``overlay``.
        target: an existing directory.
        flags: ``MS_*`` bits.
        options: the options, as for ``mount -o``.

    Raises:
        OSError: the system call failed.
    """
    result = _libc.mount(kind.encode(), os.fsencode(target), kind.encode(), ctypes.c_ulong(flags), options.encode())
    _raise_on_error(result, f"mount {kind} on {target}")


def bind(source: Path | str, target: Path | str) -> None:
    """Bind-mount a file or directory recursively.

    Raises:
        OSError: the system call failed.
    """
    result = _libc.mount(os.fsencode(source), os.fsencode(target), None, ctypes.c_ulong(MS_BIND | MS_REC), None)
    _raise_on_error(result, f"bind {source} to {target}")


def make_read_only(path: Path) -> None:
    """Make a file or directory read-only in this mount namespace. The mounts below it stay as they are."""
    bind(path, path)
    flags = ctypes.c_ulong(MS_REMOUNT | MS_BIND | MS_RDONLY)
    _raise_on_error(_libc.mount(None, os.fsencode(path), None, flags, None), f"make {path} read-only")


def make_private() -> None:
    """Stop the propagation of mounts between this mount namespace and others."""
    _raise_on_error(_libc.mount(None, b"/", None, ctypes.c_ulong(MS_REC | MS_PRIVATE), None), "make / private")


def pivot_into(root: Path) -> None:
    """Make the mount point *root* the root directory, and detach the old root.

    Raises:
        OSError: a system call failed.
    """
    os.chdir(root)
    _raise_on_error(_libc.pivot_root(b".", b"."), f"pivot_root to {root}")
    _raise_on_error(_libc.umount2(b".", MNT_DETACH), "detach the old root")
    os.chdir("/")
