"""Takes a Debian package off a node and puts it back, as `apt remove` and `apt install` would if there were a network.

Only files and dpkg's own list are touched: what runs already runs on, and configuration stays.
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
    """The packages that a machine has been deprived of."""
    return tuple(_REMOVED_ENTRY.findall((root / _STATUS).read_text()))


def remove(root: Path, package: str) -> None:
    """Take a package's programs away.

    Args:
        root: the machine's disk.
        package: its name.

    Raises:
        LabError: it is not there.
    """
    _mark(root, package, _INSTALLED, _REMOVED)
    for path in _files(root, package):
        path.unlink()


def install(root: Path, rootfs: Path, package: str) -> None:
    """Put a package's programs back.

    Args:
        root: the machine's disk.
        rootfs: the root file system that the disk was made from.
        package: its name.

    Raises:
        LabError: it has not been removed.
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
    """What a package has outside /etc, as far as it is there: manuals never were."""
    listed = (root / f"var/lib/dpkg/info/{package}.list").read_text().splitlines()
    paths = [root / line.lstrip("/") for line in listed if not line.startswith("/etc")]
    return [path for path in paths if path.is_symlink() or path.is_file()]
