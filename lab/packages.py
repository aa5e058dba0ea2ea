"""Remove and reinstall a Debian package on a node, like `apt remove` and `apt install` but without a network.

Only the package's files and the dpkg status file change. Running programs keep running, and the configuration is kept.
"""

from __future__ import annotations

import re
import shutil
from pathlib import Path

from lab.errors import LabError

_STATUS = "var/lib/dpkg/status"
_INSTALLED, _REMOVED = "install ok installed", "deinstall ok config-files"
_REMOVED_ENTRY = re.compile(rf"^Package: (\S+)\nStatus: {_REMOVED}$", re.MULTILINE)


def removed(root: Path) -> tuple[str, ...]:
    """Return the packages that have been removed from a node."""
    return tuple(_REMOVED_ENTRY.findall((root / _STATUS).read_text()))


def remove(root: Path, package: str) -> None:
    """Delete a package's files and mark the package as removed.

    Args:
        root: the node's root directory.
        package: the package name.

    Raises:
        LabError: the package is not installed.
    """
    _mark(root, package, _INSTALLED, _REMOVED)
    for path in _files(root, package):
        path.unlink()


def install(root: Path, rootfs: Path, package: str) -> None:
    """Restore a package's files and mark the package as installed.

    Args:
        root: the node's root directory.
        rootfs: the root file system on which the node's disk is based.
        package: the package name.

    Raises:
        LabError: the package has not been removed.
    """
    _mark(root, package, _REMOVED, _INSTALLED)
    for path in _files(rootfs, package):
        shutil.copy2(path, root / path.relative_to(rootfs), follow_symlinks=False)


def _mark(root: Path, package: str, old: str, new: str) -> None:
    file = root / _STATUS
    before, entry = file.read_text(), f"Package: {package}\nStatus: "
    after = before.replace(f"{entry}{old}\n", f"{entry}{new}\n")
    if after == before:
        raise LabError(f"{package} is {'not' if old == _INSTALLED else 'already'} installed on this node")
    file.write_text(after)


def _files(root: Path, package: str) -> list[Path]:
    """Return the package's files outside /etc that exist. The root file system has no manual pages, for example."""
    listed = (root / f"var/lib/dpkg/info/{package}.list").read_text().splitlines()
    paths = [root / line.lstrip("/") for line in listed if not line.startswith("/etc")]
    return [path for path in paths if path.is_symlink() or path.is_file()]
