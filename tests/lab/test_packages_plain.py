"""Test removing and reinstalling a lab node's packages, using plain directories instead of a lab."""

from __future__ import annotations

from pathlib import Path

import pytest

from lab import packages
from lab.errors import LabError

STATUS = "Package: {}\nStatus: install ok installed\nVersion: 1\n\n"
FILES = ("/.", "/etc/tool.conf", "/usr/sbin/tool", "/usr/share/man/tool.8.gz")


def make_root_directory(directory: Path) -> Path:
    """Create a root directory with two installed packages. The listed manual page is deliberately missing."""
    for name, text in (
        ("var/lib/dpkg/status", STATUS.format("tool") + STATUS.format("tool-more")),
        ("var/lib/dpkg/info/tool.list", "\n".join(FILES) + "\n"),
        ("etc/tool.conf", "mine"),
        ("usr/sbin/tool", "#!/bin/sh"),
    ):
        path = directory / name
        path.parent.mkdir(parents=True)
        path.write_text(text)
    (directory / "usr/sbin/tool").chmod(0o755)
    return directory


def test_lab_package_removal_keeps_the_configuration_and_reinstall_restores_the_files(tmp_path: Path) -> None:
    root, rootfs = make_root_directory(tmp_path / "root"), make_root_directory(tmp_path / "rootfs")

    packages.remove(root, "tool")
    assert packages.removed(root) == ("tool",)
    assert not (root / "usr/sbin/tool").exists()
    assert (root / "etc/tool.conf").read_text() == "mine"

    packages.install(root, rootfs, "tool")
    assert packages.removed(root) == ()
    assert (root / "usr/sbin/tool").stat().st_mode & 0o777 == 0o755


def test_lab_refuses_to_remove_a_missing_package_or_install_an_installed_one(tmp_path: Path) -> None:
    root = make_root_directory(tmp_path / "root")
    with pytest.raises(LabError, match="other is not installed on this node"):
        packages.remove(root, "other")
    with pytest.raises(LabError, match="tool is already installed on this node"):
        packages.install(root, root, "tool")
