"""Test the progress output of a run: each step appears once, on a terminal and in a pipe."""

from __future__ import annotations

import io
import re
import sys
import time
from contextlib import suppress

import pytest

from pvefleet.cli.views.progress import progress
from pvefleet.engine.reports.runs import RunEvent
from tests.support.terminal import HIDE_CURSOR, render_screen

TITLE = "disarm HA: guests run on, nothing is fenced or recovered, and so on"


class Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


def step(phase: str, why: str = "", *, check_only: bool = False) -> RunEvent:
    return RunEvent("step", "r", "now", "a", "stop VM 101", phase, why, number=1, count=6, check_only=check_only)


def waiting(title: str, why: str) -> RunEvent:
    return RunEvent("waiting", "r", "now", "a", title, why=why, left=14400.0, number=1, count=6)


def drawn(monkeypatch: pytest.MonkeyPatch, *events: RunEvent) -> list[str]:
    """Return the lines that an 80-column terminal receives after the last event, without the spinner."""
    terminal = Terminal()
    monkeypatch.setattr(sys, "stderr", terminal)
    monkeypatch.setenv("COLUMNS", "80")
    monkeypatch.setenv("TERM", "xterm")
    with progress(as_json=False) as emit:
        for event in (RunEvent("begun", "r", "now", count=6), *events[:-1]):
            emit(event)
        start = len(terminal.getvalue())
        emit(events[-1])
    plain = re.sub(r"\x1b\[[0-9;]*m", "", terminal.getvalue()[start:])
    lines = re.split(r"[\r\n]+", re.sub(r"\x1b\[[0-9;?]*[a-zA-Z]", "\r", plain))
    assert all(len(line) <= 80 for line in lines), lines
    return [re.sub("^[\u2800-\u28ff]", "", line).strip() for line in lines if line.strip()]


def test_progress_shows_a_short_step_title_and_its_state_on_one_line(monkeypatch: pytest.MonkeyPatch) -> None:
    lines = drawn(monkeypatch, waiting("disarm HA", "HA is disarming"))

    assert lines[-1] == "[1/6] disarm HA: HA is disarming (timeout in 4h)"


def test_progress_shows_a_long_step_title_in_full_above_its_state(monkeypatch: pytest.MonkeyPatch) -> None:
    lines = drawn(monkeypatch, waiting(TITLE, "HA is disarming"))

    assert lines[-2:] == [f"[1/6] {TITLE}", "HA is disarming (timeout in 4h)"]


def test_progress_prints_a_finished_step_and_removes_it_from_the_spinner_line(monkeypatch: pytest.MonkeyPatch) -> None:
    lines = drawn(monkeypatch, step("intent"), step("done"))

    assert "[1/6] done: stop VM 101" in lines
    assert lines[-1] == "checking the cluster"


def test_spinner_of_two_lines_erases_no_result_of_a_parallel_step(monkeypatch: pytest.MonkeyPatch) -> None:
    terminal = Terminal()
    monkeypatch.setattr(sys, "stderr", terminal)
    monkeypatch.setenv("COLUMNS", "80")
    monkeypatch.setenv("TERM", "xterm")

    with progress(as_json=False) as emit:
        emit(RunEvent("begun", "r", "now", count=6))
        emit(waiting(TITLE, "HA is disarming"))
        for number in (2, 3):
            emit(RunEvent("step", "r", "now", f"stop/{number}", f"stop VM 10{number}", "done", number=number, count=6))

    assert render_screen(terminal.getvalue()) == ["run r started", "[2/6] done: stop VM 102", "[3/6] done: stop VM 103"]


@pytest.mark.parametrize("count", [6, 100])
def test_interrupt_removes_the_spinner_or_bar_and_the_cursor_is_never_hidden(
    monkeypatch: pytest.MonkeyPatch, count: int
) -> None:
    terminal = Terminal()
    monkeypatch.setattr(sys, "stderr", terminal)
    monkeypatch.setenv("COLUMNS", "80")
    monkeypatch.setenv("TERM", "xterm")

    with suppress(KeyboardInterrupt), progress(as_json=False) as emit:
        for run in ("first", "second"):
            emit(RunEvent("begun", run, "now", count=count))
            emit(waiting(TITLE, "HA is disarming"))
        raise KeyboardInterrupt

    assert [line.split()[:2] for line in render_screen(terminal.getvalue())] == [["run", "first"], ["run", "second"]]
    assert HIDE_CURSOR not in terminal.getvalue()


@pytest.mark.parametrize(
    ("result", "line"),
    [
        (step("done", "after 2 s"), "[1/6] done: stop VM 101, after 2 s"),
        (step("already"), "[1/6] already done: stop VM 101"),
        (step("already", check_only=True), "[1/6] done: stop VM 101"),
        (step("stuck", "the summary has this reason"), "[1/6] failed: stop VM 101"),
    ],
)
def test_piped_progress_output_has_one_line_for_a_short_step(
    capsys: pytest.CaptureFixture[str], result: RunEvent, line: str
) -> None:
    with progress(as_json=False) as emit:
        for event in (step("intent"), waiting("stop VM 101", "still running"), result):
            emit(event)

    assert capsys.readouterr().err == f"{line}\n"


@pytest.mark.clocked
def test_piped_progress_output_has_one_start_line_for_a_long_step(monkeypatch: pytest.MonkeyPatch) -> None:
    output = io.StringIO()
    monkeypatch.setattr(sys, "stderr", output)
    monkeypatch.setenv("COLUMNS", "80")
    monkeypatch.setattr("pvefleet.cli.views.progress.LONG_STEP", 0.05)

    with progress(as_json=False) as emit:
        emit(waiting("stop VM 101", "ssh root@pve02 " * 20))
        deadline = time.monotonic() + 15
        while not output.getvalue() and time.monotonic() < deadline:
            time.sleep(0.01)
        emit(waiting("stop VM 101", "something else"))
        time.sleep(0.2)
        emit(step("done"))

    started, ended = output.getvalue().splitlines()
    assert started.startswith("[1/6] running: stop VM 101: ssh root@pve02")
    assert len(started) <= 80
    assert ended == "[1/6] done: stop VM 101"
