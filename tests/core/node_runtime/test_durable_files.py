"""Replacing a file so that it survives a power loss."""

from __future__ import annotations

import errno
import os
from collections.abc import Iterator
from pathlib import Path
from unittest.mock import Mock

import pytest

from pvefleet.core.node_runtime.durable_files import replace_file
from tests.support.durability import record_syncs


@pytest.fixture
def file(tmp_path: Path) -> Iterator[Path]:
    """An existing file, with a umask of 027."""
    (tmp_path / "file").write_bytes(b"old")
    umask = os.umask(0o027)
    yield tmp_path / "file"
    os.umask(umask)


def contents(directory: Path) -> dict[str, bytes]:
    return {path.name: path.read_bytes() for path in directory.iterdir()}


def test_replace_file_syncs_the_content_before_the_rename_and_the_directory_after_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    synced = record_syncs(monkeypatch)

    replace_file(tmp_path / "file", b"new")

    assert synced == [b"new", ["file"]]


@pytest.mark.parametrize(("mode", "expected"), [(0o400, 0o400), (0o644, 0o644), (None, 0o640)])
def test_replace_file_applies_the_umask_only_if_the_mode_is_none(file: Path, mode: int | None, expected: int) -> None:
    replace_file(file, b"new", mode=mode)

    assert file.stat().st_mode & 0o777 == expected


def test_replace_file_still_writes_a_file_with_mode_600_if_chmod_and_chown_are_denied(
    file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(os, "fchmod", Mock(side_effect=PermissionError))
    monkeypatch.setattr(os, "fchown", chown := Mock(side_effect=PermissionError))

    replace_file(file, b"new", owner=(1, 2))

    assert (file.read_bytes(), file.stat().st_mode & 0o777, chown.call_args.args[1:]) == (b"new", 0o600, (1, 2))


def test_replace_file_on_a_full_disk_raises_and_leaves_only_the_unchanged_old_file(
    file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(os, "fsync", Mock(side_effect=OSError(errno.ENOSPC, "No space left on device")))

    with pytest.raises(OSError, match="No space left"):
        replace_file(file, b"new")

    assert contents(file.parent) == {"file": b"old"}


def test_replace_file_removes_a_leftover_temporary_symlink_without_writing_to_its_target(file: Path) -> None:
    (leftover := file.with_name("leftover")).symlink_to(file)

    replace_file(file.with_name("other"), b"new", temporary=leftover)

    assert contents(file.parent) == {"file": b"old", "other": b"new"}


def test_replace_file_raises_on_a_failed_directory_sync_unless_that_sync_is_optional(
    file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(os, "fsync", Mock(side_effect=[None, OSError(errno.EINVAL, "Invalid argument")] * 2))

    replace_file(file, b"new", require_directory_sync=False)
    with pytest.raises(OSError, match="Invalid argument"):
        replace_file(file, b"new")
