"""Test that a command exits with the correct code, even if its threads are still busy."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.clocked

ROOT = Path(__file__).resolve().parents[3]

# Without `end_without_cleanup` four of five such processes crash in the C library's cleanup.
BUSY = """\
import atexit, ssl, sys, threading, time
from pvefleet.cli.views.ending import set_exit_code, end_without_cleanup

def connect():
    while True:
        ssl.create_default_context()

end_without_cleanup()
atexit.register(print, "last words")
for _ in range(4):
    threading.Thread(target=connect, daemon=True).start()
time.sleep(0.05)
set_exit_code(int(sys.argv[1]))
sys.exit(int(sys.argv[1]))
"""


def test_exit_code_is_preserved_while_background_threads_are_inside_openssl() -> None:
    for code in (0, 2, 0, 1, 0, 3, 0, 4):
        result = subprocess.run([sys.executable, "-c", BUSY, str(code)], cwd=ROOT, capture_output=True, check=False)
        assert (result.returncode, result.stdout, result.stderr) == (code, b"last words\n", b"")


@pytest.mark.skipif(not Path("/dev/full").exists(), reason="no /dev/full")
def test_process_exits_with_120_when_stdout_cannot_be_flushed() -> None:
    program = "import sys; from pvefleet.cli.views.ending import *; end_without_cleanup()\n"
    program += "print('x', end=''); set_exit_code(0)"
    with Path("/dev/full").open("w") as full:
        result = subprocess.run([sys.executable, "-c", program], cwd=ROOT, stdout=full, check=False)

    assert result.returncode == 120
