"""Tests for ``--watch`` on a terminal that is too small or is resized, and in a pipe that is closed."""

from __future__ import annotations

import fcntl
import os
import pty
import re
import select
import shutil
import struct
import subprocess
import sys
import termios
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from pvefleet.facts.replay import recording
from pvefleet.facts.section import all_sections
from tests.support.in_memory.world import make_storage_world

pytestmark = pytest.mark.clocked

ROOT = Path(__file__).resolve().parents[2]
TIMEOUT = 60.0


def write_recording(directory: Path, *dead: str) -> Path:
    """Write a recording of three nodes to *directory*, replacing any existing one. The nodes in *dead* are down."""
    world = make_storage_world(3)
    for name in dead:
        world.kill(name)
    fresh = directory.with_name("fresh")
    recording.save(world.poll(*all_sections().values()), fresh)
    shutil.rmtree(directory, ignore_errors=True)
    return fresh.rename(directory)


class Terminal:
    """A pseudo-terminal on which ``cluster.status --watch`` runs."""

    def __init__(self, directory: Path) -> None:
        self._master, slave = pty.openpty()
        self.resize(12, 80)
        command = [sys.executable, "-m", "pvefleet", "cluster.status", "--replay", str(directory), "--watch", "3"]
        variables = {name: value for name, value in os.environ.items() if name not in ("COLUMNS", "LINES")}
        variables["TERM"] = "xterm"
        self.process = subprocess.Popen(command, cwd=ROOT, env=variables, stdin=slave, stdout=slave, stderr=slave)
        os.close(slave)
        self._output = ""

    def resize(self, rows: int, columns: int) -> None:
        fcntl.ioctl(self._master, termios.TIOCSWINSZ, struct.pack("HHHH", rows, columns, 0, 0))

    def screen(self, wanted: str) -> list[str]:
        """Return the lines of the next complete screen that contains *wanted*."""
        end = time.monotonic() + TIMEOUT
        while time.monotonic() < end:
            for shown in re.findall(r"\x1b\[H(.*?)\x1b\[J", self._output, re.DOTALL):
                if wanted in shown:
                    self._output = self._output.partition(shown)[2]
                    return [re.sub(r"\x1b\[[0-9;]*[mK]", "", line) for line in shown.splitlines()]
            if select.select([self._master], [], [], 0.1)[0]:
                self._output += os.read(self._master, 65536).decode()
        raise AssertionError(f"{wanted!r} did not appear: {self._output[-2000:]!r}")

    def close(self) -> None:
        self.process.kill()
        self.process.wait()
        os.close(self._master)


@pytest.fixture
def terminal(tmp_path: Path) -> Iterator[Terminal]:
    watch_terminal = Terminal(write_recording(tmp_path / "rec"))
    yield watch_terminal
    watch_terminal.close()


def test_watch_keeps_the_summary_and_the_next_step_visible_on_a_small_terminal(
    terminal: Terminal, tmp_path: Path
) -> None:
    healthy = terminal.screen("no problems found")
    assert healthy[0] == "  OK  lab: 3 of 3 nodes, quorate, no problems found with basic checks"
    assert not [line for line in healthy if line.startswith(">")]

    write_recording(tmp_path / "rec", "pve02")
    truncated = terminal.screen("CRITICAL")
    assert len(truncated) <= 11
    assert truncated[0].startswith("> CRITICAL  lab: pve02 appears to be down")
    assert re.match(r"  \.\.\. \d+ more lines, \d+ of them changed", truncated[-2])
    assert truncated[-1].startswith("> next: ")
    assert truncated[-1].endswith(" node.why pve02")
    assert [line for line in truncated if line.startswith("  HA ")], "an unchanged line has no change marker"

    terminal.resize(60, 100)
    complete = terminal.screen("CRITICAL")
    assert not [line for line in complete if "more lines" in line]

    terminal.process.send_signal(2)
    assert terminal.process.wait(TIMEOUT) == 5


@pytest.mark.parametrize("options", [(), ("--json",)])
def test_watch_exits_quietly_when_its_output_pipe_is_closed(tmp_path: Path, options: tuple[str, ...]) -> None:
    """The process must exit immediately, without waiting until the next report is due."""
    directory = write_recording(tmp_path / "rec", "pve02")
    command = [
        sys.executable,
        "-m",
        "pvefleet",
        "cluster.status",
        "--replay",
        str(directory),
        "--watch",
        "3600",
        *options,
    ]
    with subprocess.Popen(command, cwd=ROOT, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        assert process.stdout is not None
        assert process.stderr is not None
        assert process.stdout.readline()
        process.stdout.close()

        assert process.wait(TIMEOUT) == 5
        assert process.stderr.read() == b""


_FOLLOWING = """
import sys, time
from pvefleet.cli.on_node import empty_fleet
from pvefleet.cli.watch_and_follow import stream_reports
from pvefleet.engine.reports.runs import RunNoteReport
from pvefleet.transport.environment import current_environment
from pvefleet.cli.views.output import Output
from pvefleet.cli.views.pipes import quiet_on_a_closed_pipe

def notes():
    while True:
        yield RunNoteReport("r", "paused", ("pve01",), ())
        time.sleep(0.01)

quiet_on_a_closed_pipe()
sys.exit(int(stream_reports(notes(), empty_fleet(current_environment()), output=Output.TABLES)) + 7)
"""


def test_report_stream_ends_when_its_output_pipe_is_closed() -> None:
    with subprocess.Popen([sys.executable, "-c", _FOLLOWING], cwd=ROOT, stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        assert process.stdout.readline()
        process.stdout.close()

        assert process.wait(TIMEOUT) == 7
