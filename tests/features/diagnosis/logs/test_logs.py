"""``cluster.logs`` merges the journals of several nodes in chronological order, corrected for clock offsets."""

from __future__ import annotations

import gzip
import io
import json
import tracemalloc
from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.core.errors import ExitCode, UsageError
from pvefleet.core.node import CommandResult
from pvefleet.features.diagnosis.logs.command import follow_logs, parse_query, read_logs
from pvefleet.features.diagnosis.logs.report import LogsReport
from pvefleet.transport.local import LocalNode
from tests.support.report_output import present
from tests.support.scenarios.logs import NOW, JournalNode, journal_answer, journal_row, make_log_fleet, make_log_query


def json_output(report: LogsReport) -> str:
    out = io.StringIO()
    present(report, as_json=True, out=out)
    return out.getvalue()


class DiscardedOutput(io.StringIO):
    def write(self, text: str) -> int:
        return len(text)


@pytest.mark.slow
@pytest.mark.parametrize("as_json", [True, False])
def test_logs_peak_memory_grows_by_less_than_100_bytes_per_message(as_json: bool) -> None:
    def peak(count: int) -> int:
        rows = [
            journal_row(NOW - 100 + index / 1000, f"[KNET  ] link: host: {index} link: 0 is down")
            for index in range(count)
        ]
        node = JournalNode("pve01", result=journal_answer(*rows))
        del rows
        tracemalloc.start()
        try:
            present(
                read_logs(make_log_fleet(node), make_log_query(lines=count)), as_json=as_json, out=DiscardedOutput()
            )
            return tracemalloc.get_traced_memory()[1]
        finally:
            tracemalloc.stop()

    # The first call is a warm-up that imports the required modules.
    _, few, many = (peak(count) for count in (1, 2_000, 8_000))
    assert many - few < 100 * 6_000


@pytest.mark.parametrize(
    ("journalctl", "messages", "error"),
    [
        (f"echo '{journal_row(NOW, 'up')}'", ["up"], ""),
        ("exit 1", [], ""),
        ("echo Failed to open >&2; exit 1", [], "journalctl failed on pve01: Failed to open"),
        (f"echo '{journal_row(NOW, 'up')}'; exit 124", [], "journalctl failed on pve01: exit status 124"),
    ],
)
@pytest.mark.clocked
def test_logs_distinguishes_a_journalctl_failure_from_an_empty_result(
    journalctl: str, messages: list[str], error: str, tmp_path: Path
) -> None:
    program = tmp_path / "journalctl"
    program.write_text(f"#!/bin/sh\n{journalctl}\n")
    program.chmod(0o755)

    report = read_logs(make_log_fleet(LocalNode("pve01", {"PATH": f"{tmp_path}:/usr/bin:/bin"})), make_log_query())

    assert [line.message for line in report.lines] == messages
    assert report.nodes[0].error == error


@pytest.mark.slow
def test_logs_rejects_oversized_and_truncated_journal_output() -> None:
    a_megabyte = gzip.compress(bytes(1 << 20))
    endless = JournalNode("pve01", result=CommandResult(0, a_megabyte * 129, b""))
    truncated = JournalNode("pve02", result=CommandResult(0, journal_answer(journal_row(NOW, "up")).stdout[:-9], b""))

    errors = [source.error for source in read_logs(make_log_fleet(endless, truncated), make_log_query()).nodes]

    assert "printed more than 128 MB" in errors[0]
    assert "is incomplete" in errors[1]


def test_logs_merges_messages_by_time_corrected_for_clock_offsets() -> None:
    pve01 = JournalNode("pve01", 0.0, [(NOW - 30, "first"), (NOW - 10, "third")])
    pve02 = JournalNode("pve02", 300.0, [(NOW - 20, "second"), (NOW - 5, "fourth")])

    report = read_logs(make_log_fleet(pve01, pve02), make_log_query())

    assert [(line.node, line.message) for line in report.lines] == [
        ("pve01", "first"),
        ("pve02", "second"),
        ("pve01", "third"),
        ("pve02", "fourth"),
    ]
    assert report.nodes[1].clock_offset_seconds == pytest.approx(300, abs=0.1)
    assert report.exit_code is ExitCode.OK


def test_logs_keeps_the_newest_lines_and_marks_the_result_as_truncated() -> None:
    node = JournalNode("pve01", 0.0, [(NOW - 100 + index, f"m{index}") for index in range(50)])

    report = read_logs(make_log_fleet(node), make_log_query(lines=3))

    assert [line.message for line in report.lines] == ["m47", "m48", "m49"]
    assert report.nodes[0].cut
    assert not read_logs(make_log_fleet(node), make_log_query(lines=50)).nodes[0].cut


@pytest.mark.parametrize("turns", [True, False])
def test_logs_with_grep_keeps_the_newest_matches_in_chronological_order(tmp_path: Path, turns: bool) -> None:
    nodes = [
        JournalNode(
            name, messages=[(NOW - 100 + 2 * index + odd, f"m{2 * index + odd}") for index in range(20)], turns=turns
        )
        for odd, name in enumerate(("pve01", "pve02"))
    ]

    report = read_logs(replace(make_log_fleet(*nodes), record=tmp_path / "rec"), make_log_query(lines=2, grep="m"))

    assert [line.message for line in report.lines] == ["m36", "m37", "m38", "m39"]
    assert all(node.cut for node in report.nodes)
    assert json_output(
        read_logs(replace(make_log_fleet(), replay=tmp_path / "rec"), make_log_query(lines=2, grep="m"))
    ) == json_output(report)


def test_logs_reports_an_unreachable_node_and_still_shows_the_others() -> None:
    report = read_logs(
        make_log_fleet(JournalNode("pve01", messages=[(NOW, "here")]), JournalNode("pve02", dead=True)),
        make_log_query(),
    )

    assert [line.message for line in report.lines] == ["here"]
    assert report.nodes[1].error == "pve02: no answer"
    assert report.exit_code is ExitCode.WARNING
    assert (
        read_logs(make_log_fleet(JournalNode("pve02", dead=True)), make_log_query()).exit_code is ExitCode.NO_NODE_READ
    )


def test_logs_treats_no_matches_as_ok_but_reports_journalctl_errors_and_invalid_output() -> None:
    nothing = JournalNode("pve01", result=CommandResult(1, f"{NOW}\n".encode(), b""))
    assert read_logs(make_log_fleet(nothing), make_log_query(grep="x")).exit_code is ExitCode.OK

    broken = JournalNode("pve01", result=CommandResult(1, f"{NOW}\n".encode(), b"Failed to open journal"))
    assert "Failed to open journal" in read_logs(make_log_fleet(broken), make_log_query()).nodes[0].error

    garbage = JournalNode("pve01", result=CommandResult(0, f"{NOW}\nnot json\n".encode(), b""))
    assert read_logs(make_log_fleet(garbage), make_log_query()).nodes[0].error


def test_logs_follow_shows_each_message_once_even_with_equal_timestamps() -> None:
    node = JournalNode("pve01", 0.0, [(NOW - 2, "a"), (NOW - 1, "b")])
    rounds = follow_logs(make_log_fleet(node), make_log_query())

    assert [line.message for line in next(rounds).lines] == ["a", "b"]
    node.messages.append((NOW - 1, "c"))
    assert [line.message for line in next(rounds).lines] == ["c"]
    node.messages.append((NOW, "d"))
    assert [line.message for line in next(rounds).lines] == ["d"]
    assert [line.message for line in next(rounds).lines] == []


@pytest.mark.parametrize(
    ("since", "expected"),
    [
        ("2h", "-2h"),
        ("90 s", "-90s"),
        ("15min", "-15min"),
        ("@1795000000", "@1795000000"),
        ("today", "today"),
        ("2026-11-24", "2026-11-24"),
        ("2026-11-24T22:00", "2026-11-24 22:00"),
        ("2026-11-24 22:00+01:00", "2026-11-24 21:00:00"),
    ],
)
def test_logs_since_is_converted_to_a_time_that_journalctl_reads_in_utc(since: str, expected: str) -> None:
    assert parse_query(unit="", since=since, grep="", lines="5").since == expected


@pytest.mark.parametrize(
    "options",
    [{"since": "soon"}, {"since": "-1h; rm"}, {"lines": "0"}, {"lines": "many"}, {"unit": "-x"}, {"unit": "a b"}],
)
def test_logs_refuses_invalid_since_lines_and_unit_options(options: dict[str, str]) -> None:
    with pytest.raises(UsageError):
        parse_query(**({"unit": "", "since": "1h", "grep": "", "lines": "5"} | options))


@pytest.mark.parametrize(
    ("options", "chosen"),
    [
        ({}, False),
        ({"unit": "corosync"}, False),
        ({"since": "1h"}, True),
        ({"grep": "x"}, True),
        ({"lines": "5"}, True),
    ],
)
def test_log_query_has_an_explicit_range_only_with_since_grep_or_lines(options: dict[str, str], chosen: bool) -> None:
    query = parse_query(**({"unit": "", "since": "", "grep": "", "lines": ""} | options))

    assert query.chosen is chosen
    assert query.since == "-1h"
    assert query.lines == (5 if "lines" in options else 500)


def test_logs_passes_a_grep_pattern_that_looks_like_an_option_as_a_pattern() -> None:
    node = JournalNode("pve01", messages=[(NOW, "x")])
    read_logs(make_log_fleet(node), make_log_query(grep="--flush"))

    argv = node.asked[0]
    assert argv[argv.index("-g") + 1] == "--flush"


def test_logs_follow_reports_an_unreachable_node_once_per_outage() -> None:
    dead = JournalNode("pve02", dead=True)
    rounds = follow_logs(make_log_fleet(JournalNode("pve01"), dead), parse_query(unit="", since="", grep="", lines=""))

    def text() -> str:
        out = io.StringIO()
        present(next(rounds), as_json=False, out=out)
        return out.getvalue()

    assert text() == "pve02: no answer\n"
    assert text() == ""
    dead.dead, dead.messages = False, [(NOW, "back")]
    assert text().endswith("back\n")
    assert text() == ""
    dead.dead = True
    assert "no answer" in text()


def test_logs_replay_gives_the_same_messages_and_errors_as_the_recorded_run(tmp_path: Path) -> None:
    nodes = (
        JournalNode("pve01", messages=[(NOW - 5, "first"), (NOW - 3, "third")]),
        JournalNode("pve02", off=90.0, messages=[(NOW - 4, "second")]),
        JournalNode("pve03", dead=True),
        JournalNode("pve04", result=CommandResult(1, b"1795000000.0\n", b"Failed to open the journal\n")),
        JournalNode("pve05", result=CommandResult(0, b"1795000000.0\nno JSON\n", b"")),
    )

    report = read_logs(replace(make_log_fleet(*nodes), record=tmp_path / "rec"), make_log_query())
    again = read_logs(replace(make_log_fleet(), replay=tmp_path / "rec"), make_log_query())

    assert json_output(again) == json_output(report)
    assert [line.message for line in again.lines] == ["first", "second", "third"]
    assert [bool(source.error) for source in again.nodes] == [False, False, True, True, True]


def test_logs_recording_stores_the_cluster_fingerprint(tmp_path: Path) -> None:
    key = "a" * 64
    nodes = JournalNode("pve01", result=journal_answer(key=key)), JournalNode("pve02", messages=[(NOW - 5, "up")])
    read_logs(replace(make_log_fleet(*nodes), record=tmp_path / "rec"), make_log_query())

    assert json.loads((tmp_path / "rec" / "logs.json").read_text())["fingerprint"] == key
    assert read_logs(replace(make_log_fleet(), replay=tmp_path / "rec"), make_log_query()).exit_code is ExitCode.OK


def test_logs_replay_refuses_options_that_differ_from_the_recording(tmp_path: Path) -> None:
    read_logs(replace(make_log_fleet(JournalNode("pve01")), record=tmp_path / "rec"), make_log_query())

    with pytest.raises(UsageError, match="made with different options"):
        read_logs(replace(make_log_fleet(), replay=tmp_path / "rec"), make_log_query(grep="quorum"))


def test_logs_replay_refuses_a_missing_or_invalid_recording(tmp_path: Path) -> None:
    with pytest.raises(UsageError):
        read_logs(replace(make_log_fleet(), replay=tmp_path), make_log_query())
    (tmp_path / "logs.json").write_text('{"format": 1, "asked": {}, "nodes": []}')
    with pytest.raises(UsageError, match="not a valid recording"):
        read_logs(replace(make_log_fleet(), replay=tmp_path), make_log_query())


def test_logs_refuses_follow_together_with_record(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="--follow"):
        next(follow_logs(replace(make_log_fleet(JournalNode("pve01")), record=tmp_path / "rec"), make_log_query()))


@pytest.mark.parametrize("since", ["2026-11-18T03:10:00Z", "2026-11-18T04:10:00+01:00", "2026-11-18 03:10:00 UTC"])
def test_logs_converts_since_to_utc_and_prints_how_it_was_interpreted(
    since: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert parse_query(unit="", since=since, grep="", lines="", now=1790000000).since == "2026-11-18 03:10:00"

    note = capsys.readouterr().err
    assert "is read as 2026-11-18 03:10:00 UTC" in note
    assert note.endswith("that is in the future\n")


def test_logs_since_refuses_a_day_that_does_not_exist() -> None:
    with pytest.raises(UsageError, match="is not a valid time"):
        parse_query(unit="", since="2026-02-30", grep="", lines="", now=1790000000)


@pytest.mark.parametrize(("since", "day"), [("today", "2026-09-21"), ("yesterday", "2026-09-20")])
def test_logs_says_that_a_named_day_starts_in_utc(since: str, day: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert parse_query(unit="", since=since, grep="", lines="", now=1790000000).since == since

    assert f"--since {since} is read as {day} 00:00:00 UTC" in capsys.readouterr().err


@pytest.mark.parametrize("grep", ["", "message"])
def test_a_recording_has_only_the_requested_messages_and_is_declared_unfiltered(
    tmp_path: Path, grep: str, capsys: pytest.CaptureFixture[str]
) -> None:
    rows = [journal_row(NOW - 3, "old message"), journal_row(NOW - 2, "a message"), journal_row(NOW - 1, "b message")]
    node = JournalNode("pve01", result=journal_answer(*(rows[::-1] if grep else rows)))
    query = make_log_query(lines=2, grep=grep)

    report = read_logs(replace(make_log_fleet(node), record=tmp_path), query)

    assert [line.message for line in report.lines] == ["a message", "b message"]
    assert "old message" not in (tmp_path / "pve01/journal.out").read_text()
    assert json_output(read_logs(replace(make_log_fleet(), replay=tmp_path), query)) == json_output(report)
    assert capsys.readouterr().err.count("is not filtered") == 1
