"""Test that output problems never stop a run: it completes whatever happens to standard output and standard error."""

from __future__ import annotations

import fcntl
import io
import json
import os
import shutil
import signal
import subprocess
import sys
import termios
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from pvefleet.cli.views.outlet import Outlet, defer_interrupts, outlet
from pvefleet.cli.views.progress import progress
from pvefleet.engine.reports.runs import RunEvent, RunState, ShownRun
from tests.support.report_output import present
from tests.support.run_with_progress import UNDISTURBED_OUTCOME, run_rollback_with_progress
from tests.support.scenarios.snapshots_rollback_guest import RUN
from tests.support.sweep_sampling import sample_kill_points
from tests.support.terminal import render_screen
from tests.support.waiting import wait_until

ROOT = Path(__file__).resolve().parents[3]
FULL = "error: cannot write the output: No space left on device"


def disconnect(descriptor: int) -> None:
    """Close this end of a pipe, but keep its descriptor number in use by pointing it at /dev/null."""
    null_fd = os.open(os.devnull, os.O_RDWR)
    os.dup2(null_fd, descriptor)
    os.close(null_fd)


@contextmanager
def pipe() -> Iterator[tuple[int, int]]:
    ends = os.pipe()
    try:
        yield ends
    finally:
        for end in ends:
            os.close(end)


def run_in_subprocess(
    directory: Path, *options: str, shell: str = "", seconds: float = 60, **streams: int
) -> tuple[int, dict[str, object], str]:
    """Execute the sample run in a subprocess, and return its exit code, its final state and its standard error."""
    argv = [sys.executable, "-m", "tests.support.run_with_progress", str(directory), *options]
    if shell:
        argv = ["sh", "-c", f'exec "$@" {shell}', "sh", *argv]
    redirections = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE, "stdin": subprocess.DEVNULL} | streams
    result = subprocess.run(argv, cwd=ROOT, text=True, timeout=seconds, check=False, **redirections)  # type: ignore[call-overload]
    return result.returncode, json.loads((directory / "became").read_text()), result.stderr or ""


@pytest.mark.sweep
@pytest.mark.parametrize("as_json", [False, True])
def test_run_completes_when_the_output_reader_exits_at_any_event(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, as_json: bool
) -> None:
    count = run_rollback_with_progress(tmp_path / "calm", as_json=as_json)[2]
    assert count > len(UNDISTURBED_OUTCOME)
    for at in sorted({0, *sample_kill_points(count, 3), count - 1}):
        with pipe() as (reader, writer), os.fdopen(os.dup(writer), "w") as stream:

            def before(event: int, at: int = at, reader: int = reader) -> None:
                if event == at:
                    disconnect(reader)

            with monkeypatch.context() as patch:
                patch.setattr(sys, "stdout" if as_json else "stderr", output := outlet(stream, result=as_json))
                code, outcome, _ = run_rollback_with_progress(tmp_path / str(at), as_json=as_json, before=before)
            # Otherwise the garbage collector would flush the output to a descriptor that may have been reused.
            with suppress(BrokenPipeError):
                output.close()

            assert (code, outcome) == (0, UNDISTURBED_OUTCOME), at


@pytest.mark.parametrize(
    ("options", "shell", "code", "expected_error"),
    [
        ((), "2>/dev/full", 0, ""),
        ((), "2>&-", 0, ""),
        ((), "<&- 2>&- >&-", 1, ""),
        ((), ">/dev/full", 1, FULL),
        (("json",), ">/dev/full", 1, FULL),
        (("json",), ">&-", 1, "error: cannot write the output: Bad file descriptor"),
    ],
)
@pytest.mark.clocked
def test_run_completes_when_its_output_goes_to_a_full_disk_or_a_closed_descriptor(
    tmp_path: Path, options: tuple[str, ...], shell: str, code: int, expected_error: str
) -> None:
    """As with cat and sort, the exit code is 0 only if the result was written."""
    exit_code, outcome, err = run_in_subprocess(tmp_path, *options, shell=shell)

    assert (exit_code, outcome) == (code, UNDISTURBED_OUTCOME)
    assert expected_error in err
    assert "Traceback" not in err
    assert "Exception" not in err
    if expected_error:
        assert "hint: show the outcome of the run:\n        pvefleet run.show 20261121-032104-0001" in err


@pytest.mark.clocked
def test_run_completes_with_a_warning_when_the_local_state_directory_is_full(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """The nodes still have the run journal. A file in place of the run's directory simulates a full disk."""

    def fill(event: int) -> None:
        if event == 2:
            run_directory = tmp_path / "stage" / "machine-one" / RUN
            shutil.rmtree(run_directory)
            run_directory.touch()

    code, outcome, _ = run_rollback_with_progress(tmp_path, as_json=False, before=fill)

    assert (code, outcome) == (0, UNDISTURBED_OUTCOME)
    assert "the copy of the run journal on this workstation is incomplete" in capsys.readouterr().out


@pytest.mark.clocked
def test_run_completes_when_its_terminal_has_been_closed(tmp_path: Path) -> None:
    """As under nohup, every write fails, including those of the live line's thread."""
    master_fd, slave_fd = os.openpty()
    os.close(master_fd)
    try:
        assert run_in_subprocess(tmp_path, stderr=slave_fd)[:2] == (0, UNDISTURBED_OUTCOME)
    finally:
        os.close(slave_fd)


@pytest.mark.clocked
def test_run_completes_while_its_output_reader_is_stalled(tmp_path: Path) -> None:
    """Ctrl-S, a pager or a hung connection can stall the reader. It receives the buffered output when it resumes."""
    journal = tmp_path / "stage" / "machine-one" / RUN / "journal"
    with pipe() as (reader, writer):
        filled = os.write(writer, b"." * fcntl.fcntl(writer, fcntl.F_SETPIPE_SZ, 4096))
        argv = [sys.executable, "-m", "tests.support.run_with_progress", str(tmp_path)]
        run = subprocess.Popen(argv, cwd=ROOT, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=writer)
        deadline = time.monotonic() + 30
        while not (journal.exists() and '"step":"","phase":"done"' in journal.read_text()):
            assert time.monotonic() < deadline
            time.sleep(0.05)

        disconnect(writer)
        with os.fdopen(os.dup(reader), "rb") as stream:
            output = stream.read()[filled:].decode()
        assert run.wait(30) == 0
    assert output.startswith(f"run {RUN} started\n")
    assert ": verify that VM 100 is running" in output.splitlines()[-1]


def suspend_output(terminal: int) -> None:
    termios.tcflow(terminal, termios.TCOOFF)


def fill_buffer(terminal: int) -> None:
    os.set_blocking(terminal, False)
    with suppress(BlockingIOError):
        while True:
            os.write(terminal, b"\r" * 64)
    os.set_blocking(terminal, True)


@pytest.mark.clocked
@pytest.mark.parametrize("stall", [suspend_output, fill_buffer])
def test_run_completes_while_its_terminal_is_stalled(tmp_path: Path, stall: Callable[[int], None]) -> None:
    journal = tmp_path / "stage" / "machine-one" / RUN / "journal"
    reader, terminal = os.openpty()
    stall(terminal)
    argv = [sys.executable, "-m", "tests.support.run_with_progress", str(tmp_path)]
    variables = os.environ | {"TERM": "xterm", "COLUMNS": "80"}
    run = subprocess.Popen(argv, cwd=ROOT, env=variables, stdout=subprocess.DEVNULL, stderr=terminal)
    try:
        wait_until(lambda: journal.exists() and '"step":"","phase":"done"' in journal.read_text(), seconds=60)
    finally:
        termios.tcflow(terminal, termios.TCOON)
        os.close(terminal)
        output = b""
        with suppress(OSError):
            while data := os.read(reader, 65536):
                output += data
        os.close(reader)

    assert run.wait(30) == 0
    first, *steps = render_screen(output.decode())
    assert first == f"run {RUN} started"
    assert [line.partition("/")[0] for line in steps] == [f"[{number}" for number in range(1, len(steps) + 1)]
    assert ": verify that VM 100 is running" in steps[-1]


@pytest.mark.clocked
def test_exception_in_the_progress_view_does_not_stop_later_events(capsys: pytest.CaptureFixture[str]) -> None:
    with progress(as_json=False) as emit:
        emit(RunEvent("begun", "r", "now", count=None))  # type: ignore[arg-type]
        emit(RunEvent("step", "r", "now", "a", "title", phase="done", number=1, count=1))

    assert capsys.readouterr().err == "[1/1] done: title\n"


@pytest.mark.parametrize(("ignored", "code", "state"), [(False, 130, "paused"), (True, 0, "done")])
@pytest.mark.clocked
def test_sighup_pauses_a_run_unless_the_signal_is_ignored_as_under_nohup(
    tmp_path: Path, ignored: bool, code: int, state: str
) -> None:
    def hang_up(event: int) -> None:
        if event == 2:
            os.kill(os.getpid(), signal.SIGHUP)

    before = signal.signal(signal.SIGHUP, signal.SIG_IGN if ignored else signal.SIG_DFL)
    try:
        exit_code, outcome, _ = run_rollback_with_progress(tmp_path, as_json=False, before=hang_up)
    finally:
        signal.signal(signal.SIGHUP, before)

    assert (exit_code, outcome["state"]) == (code, state)


@pytest.mark.clocked
def test_sigint_is_deferred_until_the_current_output_is_complete() -> None:
    printed, before = [], signal.getsignal(signal.SIGINT)

    def print_output() -> None:
        with defer_interrupts():
            signal.raise_signal(signal.SIGINT)
            printed.append("all of it")

    with pytest.raises(KeyboardInterrupt):
        print_output()
    assert printed == ["all of it"]
    assert signal.getsignal(signal.SIGINT) is before


@pytest.mark.clocked
def test_interrupt_with_a_slow_reader_finishes_the_current_line_and_drops_the_rest() -> None:
    """Half of the second line is already in the pipe when the run ends and the interrupt discards the other lines."""
    lines = [f"{letter * 2999}\n".encode() for letter in "abcd"]
    with pipe() as (reader, writer), os.fdopen(os.dup(reader), "rb") as stream:
        fcntl.fcntl(writer, fcntl.F_SETPIPE_SZ, 4096)
        out = Outlet(writer, result=True)
        out.begin()
        out.write(b"".join(lines))
        before = signal.signal(signal.SIGALRM, signal.default_int_handler)
        signal.setitimer(signal.ITIMER_REAL, 0.2)
        try:
            out.end()
        finally:
            signal.signal(signal.SIGALRM, before)
        first = stream.read1(4096)
        out.write(b"the end\n")

        assert first + stream.read1(4096) == b"".join((*lines[:2], b"the end\n"))


class Interrupted(io.StringIO):
    """A stream that simulates Ctrl-C during every write."""

    def write(self, text: str, /) -> int:
        raise KeyboardInterrupt


@pytest.mark.clocked
def test_interrupt_while_printing_the_result_leaves_the_run_complete_and_exits_with_1(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(sys, "stdout", Interrupted())

    code, outcome, _ = run_rollback_with_progress(tmp_path, as_json=False)

    assert (code, outcome) == (1, UNDISTURBED_OUTCOME)
    hint = f"  hint: show the outcome of the run:\n        fab run.show {RUN}"
    assert f"error: cannot show the result: interrupted\n{hint}" in capsys.readouterr().err


@pytest.mark.clocked
def test_json_output_escapes_characters_that_the_output_encoding_lacks(tmp_path: Path) -> None:
    """The output remains valid JSON, because JSON has its own escape sequences."""
    name = "caf\xe9 \U0001f600 \ud800"
    for errors in ("strict", "replace"):
        path = tmp_path / errors
        with path.open("w", encoding="latin-1", errors=errors) as out:
            present(ShownRun("r", name, "p", RunState.DONE, "me", "now", ()), as_json=True, out=out)
        assert json.loads(path.read_bytes().decode("latin-1"))["cluster"] == name
