"""Telling never stops a run: whatever becomes of standard output and error, it ends as if everybody listened."""

from __future__ import annotations

import fcntl
import io
import json
import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from pvefleet.cluster.run import RunEvent, RunState, ShownRun
from pvefleet.views.outlet import Outlet, defer_interrupts, outlet
from pvefleet.views.progress import progress
from tests.support.presented import present
from tests.support.scenarios.snapshots_rollback_guest import RUN
from tests.support.swept import moments
from tests.support.told_run import UNDISTURBED, told_run

pytestmark = pytest.mark.clocked

ROOT = Path(__file__).resolve().parents[2]
FULL = "error: cannot write the output: No space left on device"


def leave(descriptor: int) -> None:
    """Close it for whoever is at its other end; its number stays taken."""
    nothing = os.open(os.devnull, os.O_RDWR)
    os.dup2(nothing, descriptor)
    os.close(nothing)


@contextmanager
def pipe() -> Iterator[tuple[int, int]]:
    ends = os.pipe()
    try:
        yield ends
    finally:
        for end in ends:
            os.close(end)


def process(
    folder: Path, *options: str, shell: str = "", seconds: float = 60, **streams: int
) -> tuple[int, dict[str, object], str]:
    """Run it as a process of its own; exit code, what has become of it, and what it has said on standard error."""
    argv = [sys.executable, "-m", "tests.support.told_run", str(folder), *options]
    if shell:
        argv = ["sh", "-c", f'exec "$@" {shell}', "sh", *argv]
    given = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE, "stdin": subprocess.DEVNULL} | streams
    ran = subprocess.run(argv, cwd=ROOT, text=True, timeout=seconds, check=False, **given)  # type: ignore[call-overload]
    return ran.returncode, json.loads((folder / "became").read_text()), ran.stderr or ""


@pytest.mark.sweep
@pytest.mark.parametrize("as_json", [False, True])
def test_whoever_reads_leaves_at_any_event(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, as_json: bool) -> None:
    count = told_run(tmp_path / "calm", as_json=as_json)[2]
    assert count > len(UNDISTURBED)
    for at in sorted({0, *moments(count, 3), count - 1}):
        with pipe() as (reader, writer), os.fdopen(os.dup(writer), "w") as there:

            def before(event: int, at: int = at, reader: int = reader) -> None:
                if event == at:
                    leave(reader)

            monkeypatch.setattr(sys, "stdout" if as_json else "stderr", outlet(there, result=as_json))
            code, became, _ = told_run(tmp_path / str(at), as_json=as_json, before=before)

            assert (code, became) == (0, UNDISTURBED), at


@pytest.mark.parametrize(
    ("options", "shell", "code", "said"),
    [
        ((), "2>/dev/full", 0, ""),
        ((), "2>&-", 0, ""),
        ((), "<&- 2>&- >&-", 1, ""),
        ((), ">/dev/full", 1, FULL),
        (("json",), ">/dev/full", 1, FULL),
        (("json",), ">&-", 1, "error: cannot write the output: Bad file descriptor"),
    ],
)
def test_a_full_disk_and_a_closed_descriptor(
    tmp_path: Path, options: tuple[str, ...], shell: str, code: int, said: str
) -> None:
    """The run goes on, and the exit code is 0 only where its result was written, as that of cat and sort."""
    ended, became, err = process(tmp_path, *options, shell=shell)

    assert (ended, became) == (code, UNDISTURBED)
    assert said in err
    assert "Traceback" not in err
    assert "Exception" not in err
    if said:
        assert "hint: show the outcome of the run:\n        pvefleet run.show 20261121-032104-0001" in err


def test_a_state_folder_that_is_full_stops_no_run(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """The nodes have the journal. A file in the folder's place stands for a disk without room."""

    def fill(event: int) -> None:
        if event == 2:
            kept = tmp_path / "stage" / "machine-one" / RUN
            shutil.rmtree(kept)
            kept.touch()

    code, became, _ = told_run(tmp_path, as_json=False, before=fill)

    assert (code, became) == (0, UNDISTURBED)
    assert "the copy of the run journal on this workstation is incomplete" in capsys.readouterr().out


def test_a_terminal_that_is_gone(tmp_path: Path) -> None:
    """As under nohup: every write fails, those of the live line's own thread as well."""
    ours, its = os.openpty()
    os.close(ours)
    try:
        assert process(tmp_path, stderr=its)[:2] == (0, UNDISTURBED)
    finally:
        os.close(its)


def test_a_reader_that_stands_still_keeps_no_run_waiting(tmp_path: Path) -> None:
    """Ctrl-S, a pager, a connection that hangs: what was told meanwhile comes when it reads on."""
    journal = tmp_path / "stage" / "machine-one" / RUN / "journal"
    with pipe() as (reader, writer):
        filled = os.write(writer, b"." * fcntl.fcntl(writer, fcntl.F_SETPIPE_SZ, 4096))
        argv = [sys.executable, "-m", "tests.support.told_run", str(tmp_path)]
        run = subprocess.Popen(argv, cwd=ROOT, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=writer)
        end = time.monotonic() + 30
        while not (journal.exists() and '"step":"","phase":"done"' in journal.read_text()):
            assert time.monotonic() < end
            time.sleep(0.05)

        leave(writer)
        with os.fdopen(os.dup(reader), "rb") as told:
            said = told.read()[filled:].decode()
        assert run.wait(30) == 0
    assert said.startswith(f"run {RUN} started\n")
    assert said.endswith(": verify that VM 100 is running\n")


def test_a_view_that_fails_is_no_reason_to_stop(capsys: pytest.CaptureFixture[str]) -> None:
    with progress(as_json=False) as tell:
        tell(RunEvent("begun", "r", "now", count=None))  # type: ignore[arg-type]
        tell(RunEvent("step", "r", "now", "a", "title", phase="done", number=1, count=1))

    assert capsys.readouterr().err == "[1/1] done: title\n"


@pytest.mark.parametrize(("ignored", "code", "state"), [(False, 130, "paused"), (True, 0, "done")])
def test_a_terminal_that_closes_interrupts_unless_nohup_says_otherwise(
    tmp_path: Path, ignored: bool, code: int, state: str
) -> None:
    def hang_up(event: int) -> None:
        if event == 2:
            os.kill(os.getpid(), signal.SIGHUP)

    before = signal.signal(signal.SIGHUP, signal.SIG_IGN if ignored else signal.SIG_DFL)
    try:
        ended, became, _ = told_run(tmp_path, as_json=False, before=hang_up)
    finally:
        signal.signal(signal.SIGHUP, before)

    assert (ended, became["state"]) == (code, state)


def test_an_interrupt_waits_for_the_end_of_what_is_being_told() -> None:
    told, before = [], signal.getsignal(signal.SIGINT)

    def tell() -> None:
        with defer_interrupts():
            signal.raise_signal(signal.SIGINT)
            told.append("all of it")

    with pytest.raises(KeyboardInterrupt):
        tell()
    assert told == ["all of it"]
    assert signal.getsignal(signal.SIGINT) is before


def test_an_interrupt_while_somebody_reads_slowly_tears_no_line() -> None:
    """Half of the second line is in the pipe already when the run is over, and nobody wants the others any more."""
    lines = [f"{letter * 2999}\n".encode() for letter in "abcd"]
    with pipe() as (reader, writer), os.fdopen(os.dup(reader), "rb") as there:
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
        first = there.read1(4096)
        out.write(b"the end\n")

        assert first + there.read1(4096) == b"".join((*lines[:2], b"the end\n"))


class Interrupted(io.StringIO):
    """Somebody presses Ctrl-C while this is written."""

    def write(self, text: str, /) -> int:
        raise KeyboardInterrupt


def test_interrupted_while_the_result_is_shown_the_run_is_over_all_the_same(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(sys, "stdout", Interrupted())

    code, became, _ = told_run(tmp_path, as_json=False)

    assert (code, became) == (1, UNDISTURBED)
    hint = f"  hint: show the outcome of the run:\n        fab run.show {RUN}"
    assert f"error: cannot show the result: interrupted\n{hint}" in capsys.readouterr().err


def test_characters_that_cannot_be_shown(tmp_path: Path) -> None:
    """JSON stays JSON: it has its own way to write them."""
    name = "caf\xe9 \U0001f600 \ud800"
    for errors in ("strict", "replace"):
        place = tmp_path / errors
        with place.open("w", encoding="latin-1", errors=errors) as out:
            present(ShownRun("r", name, "p", RunState.DONE, "me", "now", ()), as_json=True, out=out)
        assert json.loads(place.read_bytes().decode("latin-1"))["cluster"] == name
