"""Messages of many nodes: a line each, whatever its length, in colour on a terminal alone."""

from __future__ import annotations

import io
import re
import time

import pytest

from pvefleet.core.errors import ExitCode
from pvefleet.diagnosis.logs.report import LogLine, LogSource, LogsReport
from tests.support.operations import count_operations
from tests.support.presented import present

LONG = "host: 2 has no active links, " * 20


class Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


def report(*lines: LogLine, chosen: bool = True, cut: bool = True) -> LogsReport:
    counts = {name: sum(line.node == name for line in lines) for name in ("pve1", "pve02")}
    sources = tuple(LogSource(name, count, cut and name == "pve1", 0, "") for name, count in counts.items())
    return LogsReport(("corosync",), "-1h", lines, sources, ExitCode.OK, chosen=chosen)


def shown(one: LogsReport, out: io.StringIO) -> list[str]:
    present(one, as_json=False, out=out)
    return re.sub(r"\x1b\[[0-9;]*m", "", out.getvalue()).splitlines()


def test_a_message_is_a_line(monkeypatch: pytest.MonkeyPatch) -> None:
    lines = (LogLine(0.1239, "pve1", "corosync", 3, f" {LONG}"), LogLine(60, "pve02", "pmxcfs", None, "[status] up\n"))
    said = (
        f"1970-01-01 00:00:00.123 UTC pve1  corosync: {LONG.strip()}\n"
        "1970-01-01 00:01:00.000 UTC pve02 pmxcfs: [status] up\n"
        "pve1: showing only the newest 1 message; use --lines to see more\n"
    )
    monkeypatch.setenv("TERM", "xterm")
    for out in (io.StringIO(), Terminal()):
        present(report(*lines), as_json=False, out=out)
        assert re.sub(r"\x1b\[[0-9;]*m", "", out.getvalue()) == said
        assert ("\x1b" in out.getvalue()) is out.isatty()


def test_a_terminal_gets_the_end_and_how_to_see_the_rest_unless_more_was_asked_for(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("FORCE_COLOR", "1")
    many = [LogLine(at, "pve1" if at % 2 else "pve02", "corosync", 3 if at == 7 else 6, f"m{at}") for at in range(120)]

    last = shown(report(*many, chosen=False, cut=False), Terminal())
    assert (len(last), last[0][-4:], last[-2][-5:]) == (51, " m70", " m119")
    assert last[-1] == "70 older messages not shown, including 1 error; use --lines 60 to see all"
    assert shown(report(*many[50:], chosen=False), Terminal())[-1] == (
        "more than 20 older messages not shown; use --lines 350 to see more"
    )
    assert len(shown(report(*many[:50], chosen=False, cut=False), Terminal())) == 50
    for asked, out in ((True, Terminal()), (False, io.StringIO())):
        assert len(shown(report(*many, chosen=asked, cut=False), out)) == 120


def test_what_is_wrong_and_who_says_it_have_colours_of_their_own(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TERM", "xterm")
    out = Terminal()
    said = ((3, "pve1"), (4, "pve02"), (6, "pve1"))

    present(
        report(*(LogLine(0, node, "corosync", priority, f"m{priority}") for priority, node in said), cut=False),
        as_json=False,
        out=out,
    )

    error, warning, note = out.getvalue().splitlines()
    assert "\x1b[1;31mm3" in error
    assert "\x1b[33mm4" in warning
    assert note.endswith("corosync: m6")
    assert "\x1b[36m pve1" in error
    assert "\x1b[36m pve1" in note
    assert "\x1b[35m pve02" in warning


def test_none_is_said() -> None:
    out = io.StringIO()
    present(report(), as_json=False, out=out)
    assert out.getvalue().endswith("no log messages found for corosync\n")


def test_printing_grows_linearly_with_the_messages() -> None:
    def operations(count: int) -> int:
        many = report(*(LogLine(at, "pve1", "corosync", 6, f"message {at}") for at in range(count)))
        return count_operations(lambda: present(many, as_json=False, out=io.StringIO()))

    assert operations(2000) <= 12 * operations(200)


def test_log_times_are_shown_in_the_operators_time_zone(monkeypatch: pytest.MonkeyPatch) -> None:
    try:
        with monkeypatch.context() as patch:
            patch.setenv("TZ", "JST-9")
            time.tzset()
            lines = shown(report(LogLine(60.5, "pve02", "pmxcfs", None, "up"), cut=False), io.StringIO())
    finally:
        time.tzset()

    assert lines == ["1970-01-01 09:01:00.500 JST pve02 pmxcfs: up"]
