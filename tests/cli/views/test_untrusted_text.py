"""Test that no view lets untrusted text move the cursor, set the title, reverse the text direction or start a line."""

from __future__ import annotations

import io
import json
import shlex
import subprocess
import sys
import time
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import pytest

from pvefleet.cli.views.console import print_error
from pvefleet.cli.views.present import present_note
from pvefleet.cli.views.progress import progress
from pvefleet.cli.views.prompt import ask_yes
from pvefleet.cli.views.untrusted_text import sanitized
from pvefleet.core.errors import ExitCode
from pvefleet.core.findings.catalogue import kind_by_code
from pvefleet.core.formatting import one_line
from pvefleet.engine.reports.run_list import RunListReport, RunRow
from pvefleet.engine.reports.runs import PlannedStep, PlanReport, RunEvent, RunReport, RunState, RunStep, TakenRisk
from pvefleet.features.access.shell.report import ExecReport, Execution
from pvefleet.features.diagnosis.logs.report import LogLine, LogSource, LogsReport
from pvefleet.features.status.check_report import CheckReport
from tests.support.report_output import present

UNSAFE = "a\x1b[2Jb\x1b]0;t\x07c\u2028d\u202ee\x9bf\rg\x85h\ni\ud800j\tk"
PLAIN = "a [2Jb ]0;t c d e f g h i j k"
"""`UNSAFE` with a space in place of each unprintable character."""


def runs(text: str) -> RunListReport:
    row = RunRow("20260101-000000-0001", text, RunState.DONE, text, "2026-01-01T00:00:00Z", (1, 1), 0)
    return RunListReport(text, (row, row), (text,), (text,), all_unread=False)


def run(text: str) -> RunReport:
    steps = (RunStep(text, text, "done", text, ""),)
    risk = TakenRisk("CHG-W-0001", text, text)
    return RunReport("r", text, text, RunState.DONE, text, "", steps, (risk,), (text,), (text,), (text,))


def plan(text: str) -> PlanReport:
    found = kind_by_code("NOD-E-0001").finding("pve02", text, [text])
    step = PlannedStep(text, text, (f"pve01: {text}",), 1, 0, actions=(("pve01", text),))
    return PlanReport(text, text, (step,), (found,), (TakenRisk("CHG-W-0001", text, text),), (), "", (text,))


def logs(text: str) -> LogsReport:
    line = LogLine(0, "pve01", text, 3, text)
    return LogsReport(("corosync",), "-1h", (line,), (LogSource("pve01", 1, False, 0, text),), ExitCode.OK)


def check(text: str) -> CheckReport:
    found = tuple(kind_by_code("NOD-E-0001").finding(text, text, [text]) for _ in range(12))
    return CheckReport(
        cluster=text,
        taken_at="now",
        here=text,
        nodes_total=1,
        nodes_read=1,
        findings=found,
        exit_code=ExitCode.CRITICAL,
        only=(),
        waived=(),
        idle_waivers=(),
    )


@pytest.mark.parametrize("build", [runs, run, plan, logs, check])
def test_text_reports_print_control_characters_as_spaces(build: Any) -> None:
    printed = []
    for text in (UNSAFE, PLAIN):
        out = io.StringIO()
        present(build(text), as_json=False, out=out)
        printed.append(out.getvalue())

    assert printed[0] == printed[1]
    assert PLAIN in printed[0]


def test_json_output_preserves_control_characters_as_escape_sequences() -> None:
    out = io.TextIOWrapper(io.BytesIO(), encoding="utf-8")
    present(logs(UNSAFE), as_json=True, out=out)
    out.seek(0)

    text = out.read()
    assert json.loads(text)["lines"][0]["message"] == UNSAFE
    assert "\x1b" not in text


def test_remote_command_output_keeps_its_lines_and_tab_stops_when_sanitized() -> None:
    """A form feed or a Unicode line separator in the node's output does not start a new line."""
    row = Execution("pve01", "", 0, "a\tb\r\nabc\td\n\x1b[2Je\u2028\x0cf\n50%\r60%\n", UNSAFE, "", "", 1)
    out = io.StringIO()

    present(ExecReport("x", (row,), ExitCode.OK), as_json=False, out=out)

    lines = ["a       b", "abc     d", " [2Je  f", "50%", "60%", "a [2Jb ]0;t c d e f"]
    assert out.getvalue().splitlines()[: len(lines)] == [f"pve01  {line}" for line in lines]


@pytest.mark.clocked
def test_progress_errors_notes_and_prompts_print_control_characters_as_spaces(monkeypatch: pytest.MonkeyPatch) -> None:
    stderr = io.StringIO()
    monkeypatch.setattr(sys, "stderr", stderr)
    monkeypatch.setattr(sys, "stdin", io.StringIO("y\n"))
    monkeypatch.setattr("pvefleet.cli.views.progress.LONG_STEP", 0.0)

    with progress(as_json=False) as emit:
        emit(RunEvent("begun", "r", "now", title=UNSAFE, count=1))
        emit(RunEvent("step", "r", "now", "a", UNSAFE, phase="done", why=UNSAFE, number=1, count=1))
        emit(RunEvent("waiting", "r", "now", "a", UNSAFE, why=UNSAFE, number=1, count=1))
        deadline = time.monotonic() + 15
        while "running" not in stderr.getvalue() and time.monotonic() < deadline:
            time.sleep(0.01)
    print_error(UNSAFE, UNSAFE)
    present_note(UNSAFE)
    assert ask_yes(UNSAFE)

    assert stderr.getvalue() == (
        "run r started\n"
        f"[1/1] done: {PLAIN}, {PLAIN}\n"
        f"[1/1] running: {PLAIN}: {PLAIN}\n"
        f"error: {PLAIN}\n  hint: {PLAIN}\n"
        f"note  {PLAIN}\n"
        f"{PLAIN} [y/N] "
    )


@dataclass(frozen=True)
class Sample:
    text: str
    number: float | None = None
    state: RunState = RunState.DONE
    several: tuple[Any, ...] = ()
    named: Any = None


def test_sanitized_changes_only_strings_and_returns_a_clean_object_uncopied() -> None:
    clean = Sample("é", 1.5, several=(Sample("b"), None))
    unsafe = replace(clean, several=(Sample("b\n"), None), named={"c\n": ["d\n"]})

    assert sanitized(clean) is clean
    assert sanitized(unsafe) == replace(clean, several=(Sample("b "), None), named={"c ": ["d "]})
    assert one_line("") == ""


@pytest.mark.parametrize("name", ["tank/vm 1", "x; reboot", "it's", "a\nreboot"])
def test_suggested_accept_option_quotes_an_untrusted_name_as_one_shell_argument(name: str) -> None:
    found = kind_by_code("FOV-W-0020").finding(name, "a volume is there")
    refused = PlanReport("c", "p", (), (found,), (), (f"FOV-W-0020:{name}",), "")
    out = io.StringIO()
    present(refused, as_json=False, out=out, width=200)

    shown = one_line(name)
    fix, flag = (line for line in out.getvalue().splitlines() if "--accept" in line)
    assert shlex.split(fix[fix.index("--accept") :])[:2] == ["--accept", f"FOV-W-0020:{shown}=REASON."]
    assert shlex.split(flag[flag.index("--accept") :]) == ["--accept", f"FOV-W-0020:{shown}=REASON"]


_SHOWING = """
import sys
from pvefleet.cli.views.pipes import quiet_on_a_closed_pipe
quiet_on_a_closed_pipe()
from pvefleet.cli.views.console import print_error
from tests.support.report_output import present
from tests.cli.views.test_untrusted_text import logs
text = "caf\\xe9 \\U0001f600 \\ud800"
present(logs(text), as_json=len(sys.argv) > 1)
print_error(text, text)
"""


@pytest.mark.slow
@pytest.mark.parametrize("encoding", ["ascii", "latin-1", "utf-8"])
def test_characters_missing_from_the_terminal_encoding_are_replaced_without_a_crash(encoding: str) -> None:
    for options in ((), ("json",)):
        result = subprocess.run(
            [sys.executable, "-c", _SHOWING, *options],
            cwd=Path(__file__).resolve().parents[3],
            env={"PYTHONIOENCODING": encoding},
            capture_output=True,
            check=False,
        )

        assert result.returncode == 0, result.stderr
        assert b"Traceback" not in result.stderr
        assert result.stderr.count(b"caf") == 2
        output = result.stdout.decode(encoding)
        if options:
            assert json.loads(output)["lines"][0]["message"] == "café 😀 \ud800"
        else:
            assert "café 😀".encode(encoding, "replace").decode(encoding) in output
