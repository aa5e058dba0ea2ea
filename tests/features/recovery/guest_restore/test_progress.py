"""What an operator sees of a running or failed native restore."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

import pytest

from pvefleet.core.copy_progress import describe_progress
from pvefleet.core.failure_reason import failure_reason, is_archive_damage
from pvefleet.features.recovery.guest_restore.progress import SHELL_FUNCTIONS

CAPTURES = sorted((Path(__file__).parents[3] / "fixtures/qemu-10.0/qmrestore").glob("*.out"))


@pytest.mark.parametrize(
    ("line", "shown"),
    [
        ("progress 25% (read 1073741824 bytes, duration 10 sec)", "25%, 1.0 GiB at 102.4 MiB/s, about 30s left"),
        ("progress 1% (read 720896 bytes, duration 0 sec)", "1%, 704.0 KiB"),
        ("progress 0% (read 3072 bytes, duration 3 sec)", "0%, 3.0 KiB at 1.0 KiB/s"),
        ("progress 100% (read 2048 bytes, zeroes = 50% (1024 bytes), duration 2 sec)", "100%, 2.0 KiB at 1.0 KiB/s"),
        ("rescan volumes...", "rescan volumes..."),
    ],
)
def test_restore_progress_shows_the_bytes_the_rate_and_the_remaining_time(line: str, shown: str) -> None:
    assert describe_progress(line) == shown


@pytest.mark.clocked
def test_restore_progress_is_derived_from_the_archive_read_position_if_the_program_prints_none(tmp_path: Path) -> None:
    archive = tmp_path / f"vzdump-lxc-{os.getpid()}.tar.gz"
    archive.write_bytes(os.urandom(2**22))
    # gzip stops at the full pipe, and the pipe's reader ends when the test closes the standard input.
    script = 'start_progress "$1" "$2"; exec 3<&0; gzip -c "$1" | { exec 4<&0; cat <&3; }; stop_progress'
    argv = ["sh", "-c", SHELL_FUNCTIONS + script, "sh", archive, str(2**22)]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as shell:
        assert shell.stdout is not None
        shown = describe_progress(shell.stdout.readline().strip())
        shell.communicate(timeout=30)

    assert 0 < int(shown.partition("%")[0]) < 100
    assert shown.endswith(" left")


@pytest.mark.parametrize("capture", CAPTURES, ids=lambda path: path.stem)
def test_captured_qmrestore_failures_are_recognized_as_archive_damage(capture: Path) -> None:
    assert is_archive_damage(failure_reason(capture.read_text().splitlines()))


def test_restore_failure_on_a_full_storage_is_not_classified_as_archive_damage() -> None:
    cause = "vma: restore failed - blk_pwrite to  failed (-28)"
    output = [cause, "zstd: error 70 : Write error : cannot write block : Broken pipe", "command failed: exit code 133"]

    assert failure_reason(output) == cause
    assert not is_archive_damage(cause)
