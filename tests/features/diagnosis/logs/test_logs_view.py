"""The text output of ``cluster.logs``: one line per message, with colour only on a terminal."""

from __future__ import annotations

import io
import re
import time

import pytest

from pvefleet.core.errors import ExitCode
from pvefleet.features.diagnosis.logs.report import LogLine, LogSource, LogsReport
from tests.support.operation_count import count_operations
from tests.support.report_output import present

LONG = "host: 2 has no active links, " * 20


class Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


def report(*lines: LogLine, chosen: bool = True, cut: bool = True) -> LogsReport:
    counts = {name: sum(line.node == name for line in lines) for name in ("pve1", "pve02")}
    sources = tuple(LogSource(name, count, cut and name == "pve1", 0, "") for name, count in counts.items())
    return LogsReport(("corosync",), "-1h", lines, sources, ExitCode.OK, chosen=chosen)


def rendered_lines(logs: LogsReport, out: io.StringIO) -> list[str]:
    present(logs, as_json=False, out=out)
    return re.sub(r"\x1b\[[0-9;]*m", "", out.getvalue()).splitlines()


def test_logs_prints_each_message_on_one_line_with_colour_only_on_a_terminal(monkeypatch: pytest.MonkeyPatch) -> None:
    lines = (LogLine(0.1239, "pve1", "corosync", 3, f" {LONG}"), LogLine(60, "pve02", "pmxcfs", None, "[status] up\n"))
    expected = (
        f"1970-01-01 00:00:00.123 UTC pve1  corosync: {LONG.strip()}\n"
        "1970-01-01 00:01:00.000 UTC pve02 pmxcfs: [status] up\n"
        "pve1: showing only the newest 1 message; use --lines to see more\n"
    )
    monkeypatch.setenv("TERM", "xterm")
    for out in (io.StringIO(), Terminal()):
        present(report(*lines), as_json=False, out=out)
        assert re.sub(r"\x1b\[[0-9;]*m", "", out.getvalue()) == expected
        assert ("\x1b" in out.getvalue()) is out.isatty()


def test_logs_on_a_terminal_shows_the_last_50_messages_unless_more_were_requested(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("FORCE_COLOR", "1")
    many = [
        LogLine(index, "pve1" if index % 2 else "pve02", "corosync", 3 if index == 7 else 6, f"m{index}")
        for index in range(120)
    ]

    last = rendered_lines(report(*many, chosen=False, cut=False), Terminal())
    assert (len(last), last[0][-4:], last[-2][-5:]) == (51, " m70", " m119")
    assert last[-1] == "70 older messages not shown, including 1 error; use --lines 60 to see all"
    assert rendered_lines(report(*many[50:], chosen=False), Terminal())[-1] == (
        "more than 20 older messages not shown; use --lines 350 to see more"
    )
    assert len(rendered_lines(report(*many[:50], chosen=False, cut=False), Terminal())) == 50
    for chosen, out in ((True, Terminal()), (False, io.StringIO())):
        assert len(rendered_lines(report(*many, chosen=chosen, cut=False), out)) == 120


def test_logs_colours_messages_by_priority_and_gives_each_node_its_own_colour(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TERM", "xterm")
    out = Terminal()
    entries = ((3, "pve1"), (4, "pve02"), (6, "pve1"))

    present(
        report(*(LogLine(0, node, "corosync", priority, f"m{priority}") for priority, node in entries), cut=False),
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


def test_logs_says_that_no_messages_were_found() -> None:
    out = io.StringIO()
    present(report(), as_json=False, out=out)
    assert out.getvalue().endswith("no log messages found for corosync\n")


def test_cost_of_printing_logs_grows_linearly_with_the_number_of_messages() -> None:
    def operations(count: int) -> int:
        many = report(*(LogLine(index, "pve1", "corosync", 6, f"message {index}") for index in range(count)))
        return count_operations(lambda: present(many, as_json=False, out=io.StringIO()))

    assert operations(2000) <= 12 * operations(200)


def test_log_times_are_shown_in_the_operators_time_zone(monkeypatch: pytest.MonkeyPatch) -> None:
    try:
        with monkeypatch.context() as patch:
            patch.setenv("TZ", "JST-9")
            time.tzset()
            lines = rendered_lines(report(LogLine(60.5, "pve02", "pmxcfs", None, "up"), cut=False), io.StringIO())
    finally:
        time.tzset()

    assert lines == ["1970-01-01 09:01:00.500 JST pve02 pmxcfs: up"]
