"""Test that a reader that exits early, such as head or less, causes no traceback and the usual shell exit code."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.waiting import HANG_TIMEOUT_SECONDS

ROOT = Path(__file__).resolve().parents[3]


def run_with_closed_stdout(*argv: str) -> tuple[int, str]:
    reader, writer = os.pipe()
    os.close(reader)
    try:
        result = subprocess.run(
            argv, cwd=ROOT, stdout=writer, stderr=subprocess.PIPE, text=True, timeout=HANG_TIMEOUT_SECONDS, check=False
        )
    finally:
        os.close(writer)
    return result.returncode, result.stderr


@pytest.mark.slow
@pytest.mark.parametrize("tool", ["fab", "inv"])
@pytest.mark.parametrize(("asked", "code"), [("--list", 141), ("--help=cluster.status", 0)])
def test_task_list_and_help_print_no_traceback_when_stdout_is_a_closed_pipe(tool: str, asked: str, code: int) -> None:
    assert run_with_closed_stdout(str(Path(sys.executable).with_name(tool)), asked) == (code, "")


def test_broken_pipe_error_that_is_not_from_stdout_is_reported_as_an_error() -> None:
    program = (
        "from pvefleet.cli.views.pipes import quiet_on_a_closed_pipe as q; q(); raise BrokenPipeError('of a socket')"
    )
    result = subprocess.run([sys.executable, "-c", program], cwd=ROOT, capture_output=True, text=True, check=False)

    assert result.returncode == 1
    assert "of a socket" in result.stderr
