"""The line that says what is waited for: there in time, gone without a trace, and never in anybody's way."""

from __future__ import annotations

import os
import subprocess
import sys
import termios
import time
from contextlib import redirect_stdout
from pathlib import Path

import pytest

from pvefleet.fleet.fanout import start_in_background
from pvefleet.views.live_line import live_line
from pvefleet.views.outlet import outlet
from pvefleet.views.present import present_note
from pvefleet.views.prompt import ask_yes
from tests.support.terminal import standard_error, terminal

pytestmark = pytest.mark.clocked

ROOT = Path(__file__).resolve().parents[2]


class Clock:
    """It stands at *now*."""

    now = 0.0

    def __call__(self) -> float:
        return self.now


def text(seconds: float, room: int) -> str:
    return f"waiting, {seconds:g} s"[:room]


def test_it_says_what_is_so_now_and_leaves_no_trace() -> None:
    clock = Clock()
    with standard_error() as there:
        present_note("before")
        with live_line(text, clock):
            assert there.shows("note  before", "waiting, 0 s")
            clock.now = 2
            assert there.shows("note  before", "waiting, 2 s")
        assert there.shows("note  before")
        present_note("after")
        assert there.shows("note  before", "note  after")


def test_what_is_done_at_once_has_none() -> None:
    with standard_error() as there:
        with live_line(text, Clock()):
            pass
        time.sleep(0.5)
        present_note("done")

        assert there.has("done\r\n")
        assert there.written == "note  done\r\n"


def test_what_is_told_meanwhile_stands_above_it() -> None:
    with standard_error() as there, live_line(text, Clock()):
        assert there.shows("waiting, 0 s")
        present_note("news")
        assert there.shows("note  news", "waiting, 0 s")


def test_a_question_has_the_terminal_for_itself(monkeypatch: pytest.MonkeyPatch) -> None:
    """Until it is answered; the seconds begin anew then: whoever thinks is not waited for."""
    clock = Clock()
    with standard_error() as there, os.fdopen(os.dup(there.its)) as typed, live_line(text, clock):
        monkeypatch.setattr(sys, "stdin", typed)
        assert there.shows("waiting, 0 s")
        answer = start_in_background(lambda: ask_yes("Do this?"))
        assert there.shows("Do this? [y/N]")
        clock.now = 60
        time.sleep(0.5)
        assert there.shows("Do this? [y/N]", seconds=0)
        there.type("y\n")
        assert answer()
        assert there.shows("Do this? [y/N] y", "waiting, 0 s")


def test_a_secret_is_asked_for_on_a_line_of_its_own() -> None:
    """In a process of its own: the question goes to the terminal that a process belongs to, if there is one."""
    program = """
import time
from pvefleet.views.live_line import live_line
from pvefleet.views.outlet import open_outlets
from pvefleet.views.prompt import ask_secret
open_outlets()
with live_line(lambda *_: "waiting", time.monotonic):
    time.sleep(1)
    secret = ask_secret("Passphrase: ")
    time.sleep(1)
print(len(secret))
"""
    with terminal() as there:
        asks = subprocess.Popen(
            [sys.executable, "-c", program],
            cwd=ROOT,
            stdin=there.its,
            stdout=there.its,
            stderr=there.its,
            start_new_session=True,
        )
        assert there.shows("waiting")
        assert there.shows("Passphrase:")
        time.sleep(0.5)
        assert there.shows("Passphrase:", seconds=0)
        there.type("four\n")
        assert there.shows("Passphrase:", "waiting")
        assert there.shows("Passphrase:", "4")
        assert asks.wait(20) == 0


def test_another_program_that_asks_for_a_secret_is_let_alone() -> None:
    with standard_error() as there:
        before = termios.tcgetattr(there.its)
        termios.tcsetattr(there.its, termios.TCSANOW, [*before[:3], before[3] & ~termios.ECHO, *before[4:]])
        with live_line(text, Clock()):
            time.sleep(0.8)
            assert there.written == ""
            termios.tcsetattr(there.its, termios.TCSANOW, before)
            assert there.shows("waiting, 0 s")


def test_a_terminal_that_stands_still_holds_nobody_up() -> None:
    with standard_error() as there:
        termios.tcflow(there.its, termios.TCOOFF)
        with live_line(text, Clock()):
            time.sleep(0.8)
        termios.tcflow(there.its, termios.TCOON)
        present_note("done")

        assert there.has("done\r\n")
        assert there.written == "note  done\r\n"


def test_a_terminal_that_is_gone_is_no_error(monkeypatch: pytest.MonkeyPatch) -> None:
    ours, its = os.openpty()
    with os.fdopen(its, "w") as file:
        monkeypatch.setattr(sys, "stderr", outlet(file, result=False))
        with live_line(text, Clock()):
            seen = os.read(ours, 100)
            os.close(ours)
            time.sleep(0.3)
        present_note("nobody reads this")
        monkeypatch.undo()

    assert b"waiting" in seen


def test_what_is_no_terminal_gets_nothing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with (tmp_path / "log").open("w") as file:
        monkeypatch.setattr(sys, "stderr", outlet(file, result=False))
        with live_line(text, Clock()):
            time.sleep(0.5)
        monkeypatch.undo()

    assert (tmp_path / "log").read_text() == ""


def test_a_text_that_fails_fails_nothing_else() -> None:
    def fails(_seconds: float, _room: int) -> str:
        raise KeyError

    with standard_error() as there:
        with live_line(fails, Clock()):
            time.sleep(0.5)
        present_note("done")

        assert there.shows("note  done")


def test_line_is_cleared_before_standard_output_is_written_to_the_same_terminal() -> None:
    with standard_error() as there, redirect_stdout(outlet(sys.stderr, result=True)), live_line(text, Clock()):
        assert there.shows("waiting, 0 s")
        print("Cluster  lab", flush=True)
        assert there.shows("Cluster  lab", "waiting, 0 s")
