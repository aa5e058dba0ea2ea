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
# tar accepts an archive that ends between two files, even during a restore. A complete archive ends with zero blocks.
_TAR_SCRIPT = (
    'tar -tf "$0" >/dev/null || exit; '
    'tail -c 1024 "$0" | cmp -s -n 1024 - /dev/zero || { echo "unexpected end of file"; exit 1; }'
)
_TAR = ("sh", "-c", _TAR_SCRIPT)


def check_command(volid: str) -> tuple[str, ...]:
    """Return the command that checks the archive *volid*. The archive's path must be appended."""
    return _COMMANDS.get(volid.rpartition(".")[2], _TAR)


def restore_detects_damage(volid: str) -> bool:
    """Return whether the native restore fails for every archive of this format that :func:`check_command` rejects."""
    return volid.rpartition(".")[2] in _COMMANDS
