"""Packages that a node is deprived of, on plain folders."""

from __future__ import annotations

from pathlib import Path

import pytest

from lab import packages
from lab.errors import LabError

STATUS = "Package: {}\nStatus: install ok installed\nVersion: 1\n\n"
FILES = ("/.", "/etc/tool.conf", "/usr/sbin/tool", "/usr/share/man/tool.8.gz")


def disk(folder: Path) -> Path:
    """A root directory with two packages; the manual was never unpacked."""
    for name, text in (
        ("var/lib/dpkg/status", STATUS.format("tool") + STATUS.format("tool-more")),
        ("var/lib/dpkg/info/tool.list", "\n".join(FILES) + "\n"),
        ("etc/tool.conf", "mine"),
        ("usr/sbin/tool", "#!/bin/sh"),
    ):
        path = folder / name
        path.parent.mkdir(parents=True)
        path.write_text(text)
    (folder / "usr/sbin/tool").chmod(0o755)
    return folder


def test_a_package_goes_but_for_its_configuration_and_comes_back(tmp_path: Path) -> None:
    root, rootfs = disk(tmp_path / "root"), disk(tmp_path / "rootfs")

    packages.remove(root, "tool")
    assert packages.removed(root) == ("tool",)
    assert not (root / "usr/sbin/tool").exists()
    assert (root / "etc/tool.conf").read_text() == "mine"

    packages.install(root, rootfs, "tool")
    assert packages.removed(root) == ()
    assert (root / "usr/sbin/tool").stat().st_mode & 0o777 == 0o755


def test_what_is_not_there_is_not_removed_and_what_is_there_not_installed(tmp_path: Path) -> None:
    root = disk(tmp_path / "root")
    with pytest.raises(LabError, match="other is not installed on this node"):
        packages.remove(root, "other")
    with pytest.raises(LabError, match="tool is already installed on this node"):
        packages.install(root, root, "tool")
