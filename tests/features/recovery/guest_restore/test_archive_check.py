"""The archive checks, with the real tar and gzip."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from pvefleet.features.recovery.guest_restore.archive_check import check_command, restore_detects_damage


def write_archive(directory: Path, extension: str) -> Path:
    archive = directory / f"vzdump-lxc-100.{extension}"
    for name in ("first", "second"):
        (directory / name).write_text(name)
    subprocess.run(["tar", "--blocking-factor=1", "-caf", archive, "first", "second"], cwd=directory, check=True)
    return archive


def is_accepted(archive: Path) -> bool:
    return subprocess.run([*check_command(archive.name), archive], capture_output=True, check=False).returncode == 0


@pytest.mark.parametrize("extension", ["tar", "tar.gz", "tgz"])
def test_archive_check_rejects_a_container_backup_wherever_it_is_truncated(tmp_path: Path, extension: str) -> None:
    archive = write_archive(tmp_path, extension)
    complete = archive.read_bytes()
    assert is_accepted(archive)

    # For the uncompressed archive, these sizes include each boundary between two files.
    for size in range(0, len(complete), len(complete) // 6):
        archive.write_bytes(complete[:size])
        assert not is_accepted(archive), size


@pytest.mark.parametrize("extension", ["tar", "tar.gz", "tgz"])
def test_archive_verification_is_optional_only_for_formats_in_which_tar_detects_every_truncation(
    tmp_path: Path, extension: str
) -> None:
    archive = write_archive(tmp_path, extension)
    complete = archive.read_bytes()
    extract = ["tar", "xpf", "-", *([] if extension == "tar" else ["-z"])]

    cuts = (complete[:size] for size in range(len(complete) // 6, len(complete), len(complete) // 6))
    results = [subprocess.run(extract, input=cut, cwd=tmp_path, capture_output=True, check=False) for cut in cuts]

    assert restore_detects_damage(archive.name) == all(result.returncode for result in results)
