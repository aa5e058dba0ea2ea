"""The archive checks, with the real tar and gzip."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from pvefleet.guest_restore.archive_check import check_command


def is_accepted(archive: Path) -> bool:
    return subprocess.run([*check_command(archive.name), archive], capture_output=True, check=False).returncode == 0


@pytest.mark.parametrize("extension", ["tar", "tar.gz", "tgz"])
def test_an_archive_is_rejected_wherever_it_is_truncated(tmp_path: Path, extension: str) -> None:
    archive = tmp_path / f"vzdump-lxc-100.{extension}"
    for name in ("first", "second"):
        (tmp_path / name).write_text(name)
    subprocess.run(["tar", "--blocking-factor=1", "-caf", archive, "first", "second"], cwd=tmp_path, check=True)
    complete = archive.read_bytes()
    assert is_accepted(archive)

    # For the uncompressed archive, these sizes include each boundary between two files.
    for size in range(0, len(complete), len(complete) // 6):
        archive.write_bytes(complete[:size])
        assert not is_accepted(archive), size
