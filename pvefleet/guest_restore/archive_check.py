"""The command that reads a vzdump archive through, and so detects a truncated file without writing anything.

This module also runs on the node; use only the standard library.
"""

from __future__ import annotations

DAMAGED = "the archive is damaged or unreadable"

_COMMANDS = {
    "zst": ("zstd", "-q", "-t"),
    "gz": ("gzip", "-t"),
    "tgz": ("gzip", "-t"),
    "lzo": ("lzop", "-t"),
    "bz2": ("bzip2", "-t"),
    "vma": ("vma", "verify"),
}
_TAR = ("tar", "--index-file=/dev/null", "-tf")


def check_command(volid: str) -> tuple[str, ...]:
    """Return the command that checks the archive *volid*. The archive's path must be appended."""
    return _COMMANDS.get(volid.rpartition(".")[2], _TAR)
