"""Test the live status line on a terminal: it appears promptly, is erased completely, and never disturbs other I/O."""

from __future__ import annotations

import os
import subprocess
import sys
import termios
import time
from contextlib import redirect_stdout, suppress
from pathlib import Path

import pytest

from pvefleet.cli.views.live_line import live_line
from pvefleet.cli.views.outlet import outlet
from pvefleet.cli.views.present import present_note
from pvefleet.cli.views.prompt import ask_yes
from pvefleet.transport.fanout import start_in_background
from tests.support.terminal import HIDE_CURSOR, open_terminal, stderr_on_terminal

pytestmark = pytest.mark.clocked

ROOT = Path(__file__).resolve().parents[3]


class Clock:
    """A fake clock that returns the value of *now*."""

    now = 0.0

    def __call__(self) -> float:
        return self.now


def waiting_text(seconds: float, width: int) -> str:
    return f"waiting, {seconds:g} s"[:width]


def test_live_line_updates_in_place_and_is_erased_when_the_wait_ends() -> None:
    clock = Clock()
    with stderr_on_terminal() as screen:
        present_note("before")
        with live_line(waiting_text, clock):
            assert screen.shows("note  before", "waiting, 0 s")
            clock.now = 2
            assert screen.shows("note  before", "waiting, 2 s")
        assert screen.shows("note  before")
        present_note("after")
        assert screen.shows("note  before", "note  after")


def test_live_line_is_not_drawn_for_an_operation_that_finishes_immediately() -> None:
    with stderr_on_terminal() as screen:
        with live_line(waiting_text, Clock()):
            pass
        time.sleep(0.5)
        present_note("done")

        assert screen.has("done\r\n")
        assert screen.written == "note  done\r\n"


def test_note_printed_during_a_wait_appears_above_the_live_line() -> None:
    with stderr_on_terminal() as screen, live_line(waiting_text, Clock()):
        assert screen.shows("waiting, 0 s")
        present_note("news")
        assert screen.shows("note  news", "waiting, 0 s")


def test_live_line_is_hidden_during_a_prompt_and_restarts_its_timer_afterwards(monkeypatch: pytest.MonkeyPatch) -> None:
    """The timer restarts after the answer, because the operator's thinking time does not count as waiting."""
    clock = Clock()
    with stderr_on_terminal() as screen, os.fdopen(os.dup(screen.program_fd)) as typed, live_line(waiting_text, clock):
        monkeypatch.setattr(sys, "stdin", typed)
        assert screen.shows("waiting, 0 s")
        answer = start_in_background(lambda: ask_yes("Do this?"))
        assert screen.shows("Do this? [y/N]")
        clock.now = 60
        time.sleep(0.5)
        assert screen.shows("Do this? [y/N]", seconds=0)
        screen.type("y\n")
        assert answer()
        assert screen.shows("Do this? [y/N] y", "waiting, 0 s")


def test_passphrase_prompt_gets_its_own_line_while_the_live_line_is_active() -> None:
    """The test uses a subprocess, because the prompt goes to the controlling terminal if the process has one."""
    program = """
import time
from pvefleet.cli.views.live_line import live_line
from pvefleet.cli.views.outlet import open_outlets
from pvefleet.cli.views.prompt import ask_secret
open_outlets()
with live_line(lambda *_: "waiting", time.monotonic):
    time.sleep(1)
    secret = ask_secret("Passphrase: ")
    time.sleep(1)
print(len(secret))
"""
    with open_terminal() as screen:
        process = subprocess.Popen(
            [sys.executable, "-c", program],
            cwd=ROOT,
            stdin=screen.program_fd,
            stdout=screen.program_fd,
            stderr=screen.program_fd,
            env=os.environ | {"TERM": "xterm"},
            start_new_session=True,
        )
        assert screen.shows("waiting")
        assert screen.shows("Passphrase:")
        time.sleep(0.5)
        assert screen.shows("Passphrase:", seconds=0)
        screen.type("four\n")
        assert screen.shows("Passphrase:", "waiting")
        assert screen.shows("Passphrase:", "4")
        assert process.wait(20) == 0


def test_live_line_is_not_drawn_while_another_program_has_disabled_terminal_echo() -> None:
    with stderr_on_terminal() as screen:
        before = termios.tcgetattr(screen.program_fd)
        termios.tcsetattr(screen.program_fd, termios.TCSANOW, [*before[:3], before[3] & ~termios.ECHO, *before[4:]])
        with live_line(waiting_text, Clock()):
            time.sleep(0.8)
            assert screen.written == ""
            termios.tcsetattr(screen.program_fd, termios.TCSANOW, before)
            assert screen.shows("waiting, 0 s")


def test_live_line_does_not_block_when_terminal_output_is_suspended() -> None:
    with stderr_on_terminal() as screen:
        termios.tcflow(screen.program_fd, termios.TCOOFF)
        with live_line(waiting_text, Clock()):
            time.sleep(0.8)
        termios.tcflow(screen.program_fd, termios.TCOON)
        present_note("done")

        assert screen.has("done\r\n")
        assert screen.written == "note  done\r\n"


def test_visible_live_line_does_not_block_when_terminal_output_is_suspended() -> None:
    clock = Clock()
    with stderr_on_terminal() as screen:
        with live_line(waiting_text, clock):
            assert screen.shows("waiting, 0 s")
            termios.tcflow(screen.program_fd, termios.TCOOFF)
            clock.now = 2
            time.sleep(0.3)
        termios.tcflow(screen.program_fd, termios.TCOON)

        assert "2 s" not in screen.written


def test_interrupt_erases_the_live_line_and_the_cursor_is_never_hidden() -> None:
    with stderr_on_terminal() as screen:
        with suppress(KeyboardInterrupt), live_line(waiting_text, Clock()):
            assert screen.shows("waiting, 0 s")
            raise KeyboardInterrupt
        present_note("interrupted")

        assert screen.shows("note  interrupted")
        assert HIDE_CURSOR not in screen.written


def test_live_line_raises_no_error_when_the_terminal_is_closed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TERM", "xterm")
    master_fd, slave_fd = os.openpty()
    with os.fdopen(slave_fd, "w") as file:
        monkeypatch.setattr(sys, "stderr", outlet(file, result=False))
        with live_line(waiting_text, Clock()):
            output = os.read(master_fd, 100)
            os.close(master_fd)
            time.sleep(0.3)
        present_note("nobody reads this")
        monkeypatch.undo()

    assert b"waiting" in output


def test_live_line_writes_nothing_when_stderr_is_not_a_terminal(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with (tmp_path / "log").open("w") as file:
        monkeypatch.setattr(sys, "stderr", outlet(file, result=False))
        with live_line(waiting_text, Clock()):
            time.sleep(0.5)
        monkeypatch.undo()

    assert (tmp_path / "log").read_text() == ""


def test_exception_in_the_live_line_text_callback_does_not_affect_the_command() -> None:
    def fails(_seconds: float, _width: int) -> str:
        raise KeyError

    with stderr_on_terminal() as screen:
        with live_line(fails, Clock()):
            time.sleep(0.5)
        present_note("done")

        assert screen.shows("note  done")


def test_live_line_is_cleared_before_stdout_is_written_to_the_same_terminal() -> None:
    with (
        stderr_on_terminal() as screen,
        redirect_stdout(outlet(sys.stderr, result=True)),
        live_line(waiting_text, Clock()),
    ):
        assert screen.shows("waiting, 0 s")
        print("Cluster  lab", flush=True)
        assert screen.shows("Cluster  lab", "waiting, 0 s")
