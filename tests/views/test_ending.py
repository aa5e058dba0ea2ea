"""A command whose threads are still busy when it ends has the exit code that it has earned."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.clocked

ROOT = Path(__file__).resolve().parents[2]

# Without `end_without_cleanup` four of five such processes crash in the C library's cleanup.
BUSY = """\
import atexit, ssl, sys, threading, time
from pvefleet.views.ending import set_exit_code, end_without_cleanup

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


def test_a_thread_in_a_handshake_does_not_change_it() -> None:
    for code in (0, 2, 0, 1, 0, 3, 0, 4):
        ran = subprocess.run([sys.executable, "-c", BUSY, str(code)], cwd=ROOT, capture_output=True, check=False)
        assert (ran.returncode, ran.stdout, ran.stderr) == (code, b"last words\n", b"")


@pytest.mark.skipif(not Path("/dev/full").exists(), reason="no /dev/full")
def test_what_could_not_be_written_is_no_success() -> None:
    program = "import sys; from pvefleet.views.ending import *; end_without_cleanup(); print('x', end=''); earn(0)"
    with Path("/dev/full").open("w") as full:
        ran = subprocess.run([sys.executable, "-c", program], cwd=ROOT, stdout=full, check=False)

    assert ran.returncode == 120
