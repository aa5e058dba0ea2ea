"""Test how a booting lab node locks and checks /etc/pve to publish its keys while the membership still changes."""

from __future__ import annotations

from pathlib import Path

import pytest

from lab.pve import updatecerts


def test_updatecerts_acquires_a_lock_that_its_failed_mkdir_had_already_created(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    lock = tmp_path / "priv/lock/keys"
    lock.parent.mkdir(parents=True)
    monkeypatch.setattr(updatecerts, "ETC_PVE", tmp_path)
    mkdir = Path.mkdir

    def refused(path: Path) -> None:
        mkdir(path)
        monkeypatch.undo()
        monkeypatch.setattr(updatecerts, "ETC_PVE", tmp_path)
        raise PermissionError

    monkeypatch.setattr(Path, "mkdir", refused)

    with pytest.raises(PermissionError), updatecerts._locked("keys"):
        pass
    with updatecerts._locked("keys"):
        assert lock.is_dir()

    assert not lock.exists()


def test_updatecerts_detects_a_missing_subdirectory_of_the_node_directory(tmp_path: Path) -> None:
    for name in ("lxc", "openvz", "priv"):
        (tmp_path / name).mkdir()

    with pytest.raises(FileNotFoundError, match="has no qemu-server"):
        updatecerts._verify_directories(tmp_path)
    (tmp_path / "qemu-server").mkdir()

    updatecerts._verify_directories(tmp_path)
