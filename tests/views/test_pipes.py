"""A reader that leaves (head, less) is no error: no traceback, and the exit code that a shell knows."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.waiting import HANGS

ROOT = Path(__file__).resolve().parents[2]


def read_by_nobody(*argv: str) -> tuple[int, str]:
    reader, writer = os.pipe()
    os.close(reader)
    try:
        ran = subprocess.run(
            argv, cwd=ROOT, stdout=writer, stderr=subprocess.PIPE, text=True, timeout=HANGS, check=False
        )
    finally:
        os.close(writer)
    return ran.returncode, ran.stderr


@pytest.mark.slow
@pytest.mark.parametrize("tool", ["fab", "inv"])
@pytest.mark.parametrize(("asked", "code"), [("--list", 141), ("--help=cluster.status", 0)])
def test_lists_and_help_end_without_a_traceback(tool: str, asked: str, code: int) -> None:
    assert read_by_nobody(str(Path(sys.executable).with_name(tool)), asked) == (code, "")


def test_another_pipe_that_closes_is_an_error_like_any() -> None:
    program = "from pvefleet.views.pipes import quiet_on_a_closed_pipe as q; q(); raise BrokenPipeError('of a socket')"
    ran = subprocess.run([sys.executable, "-c", program], cwd=ROOT, capture_output=True, text=True, check=False)

    assert ran.returncode == 1
    assert "of a socket" in ran.stderr
