"""cluster.logs: messages of several nodes in the order in which they happened, whatever their clocks say."""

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
from pvefleet.diagnosis.logs.command import follow_logs, parse_query, read_logs
from pvefleet.diagnosis.logs.report import LogsReport
from pvefleet.fleet.local import LocalNode
from tests.support.presented import present
from tests.support.scenarios.logs import NOW, Journal, asked, fleet, row, said


def printed(report: LogsReport) -> str:
    out = io.StringIO()
    present(report, as_json=True, out=out)
    return out.getvalue()


class Nowhere(io.StringIO):
    def write(self, text: str) -> int:
        return len(text)


@pytest.mark.slow
@pytest.mark.parametrize("as_json", [True, False])
def test_memory_does_not_follow_the_number_of_messages(as_json: bool) -> None:
    def peak(count: int) -> int:
        rows = [row(NOW - 100 + at / 1000, f"[KNET  ] link: host: {at} link: 0 is down") for at in range(count)]
        node = Journal("pve01", result=said(*rows))
        del rows
        tracemalloc.start()
        try:
            present(read_logs(fleet(node), asked(lines=count)), as_json=as_json, out=Nowhere())
            return tracemalloc.get_traced_memory()[1]
        finally:
            tracemalloc.stop()

    # The first imports what is needed.
    _, few, many = (peak(count) for count in (1, 2_000, 8_000))
    assert many - few < 100 * 6_000


@pytest.mark.parametrize(
    ("journalctl", "messages", "error"),
    [
        (f"echo '{row(NOW, 'up')}'", ["up"], ""),
        ("exit 1", [], ""),
        ("echo Failed to open >&2; exit 1", [], "journalctl failed on pve01: Failed to open"),
        (f"echo '{row(NOW, 'up')}'; exit 124", [], "journalctl failed on pve01: exit status 124"),
    ],
)
@pytest.mark.clocked
def test_how_journalctl_ended_is_known(journalctl: str, messages: list[str], error: str, tmp_path: Path) -> None:
    program = tmp_path / "journalctl"
    program.write_text(f"#!/bin/sh\n{journalctl}\n")
    program.chmod(0o755)

    report = read_logs(fleet(LocalNode("pve01", {"PATH": f"{tmp_path}:/usr/bin:/bin"})), asked())

    assert [line.message for line in report.lines] == messages
    assert report.nodes[0].error == error


def test_an_answer_without_end_or_without_its_end_is_none() -> None:
    a_megabyte = gzip.compress(bytes(1 << 20))
    endless = Journal("pve01", result=CommandResult(0, a_megabyte * 129, b""))
    broken_off = Journal("pve02", result=CommandResult(0, said(row(NOW, "up")).stdout[:-9], b""))

    errors = [source.error for source in read_logs(fleet(endless, broken_off), asked()).nodes]

    assert "printed more than 128 MB" in errors[0]
    assert "is incomplete" in errors[1]


def test_messages_are_merged_by_corrected_time() -> None:
    one = Journal("pve01", 0.0, [(NOW - 30, "first"), (NOW - 10, "third")])
    two = Journal("pve02", 300.0, [(NOW - 20, "second"), (NOW - 5, "fourth")])

    report = read_logs(fleet(one, two), asked())

    assert [(line.node, line.message) for line in report.lines] == [
        ("pve01", "first"),
        ("pve02", "second"),
        ("pve01", "third"),
        ("pve02", "fourth"),
    ]
    assert report.nodes[1].clock_offset_seconds == pytest.approx(300, abs=0.1)
    assert report.exit_code is ExitCode.OK


def test_the_newest_are_kept_and_the_cut_is_said() -> None:
    node = Journal("pve01", 0.0, [(NOW - 100 + at, f"m{at}") for at in range(50)])

    report = read_logs(fleet(node), asked(lines=3))

    assert [line.message for line in report.lines] == ["m47", "m48", "m49"]
    assert report.nodes[0].cut
    assert not read_logs(fleet(node), asked(lines=50)).nodes[0].cut


@pytest.mark.parametrize("turns", [True, False])
def test_what_a_pattern_finds_comes_in_order_and_the_newest_are_kept(tmp_path: Path, turns: bool) -> None:
    nodes = [
        Journal(name, messages=[(NOW - 100 + 2 * at + odd, f"m{2 * at + odd}") for at in range(20)], turns=turns)
        for odd, name in enumerate(("pve01", "pve02"))
    ]

    report = read_logs(replace(fleet(*nodes), record=tmp_path / "rec"), asked(lines=2, grep="m"))

    assert [line.message for line in report.lines] == ["m36", "m37", "m38", "m39"]
    assert all(node.cut for node in report.nodes)
    assert printed(read_logs(replace(fleet(), replay=tmp_path / "rec"), asked(lines=2, grep="m"))) == printed(report)


def test_a_node_that_is_not_read_is_named_and_costs_no_other() -> None:
    report = read_logs(fleet(Journal("pve01", messages=[(NOW, "here")]), Journal("pve02", dead=True)), asked())

    assert [line.message for line in report.lines] == ["here"]
    assert report.nodes[1].error == "pve02: no answer"
    assert report.exit_code is ExitCode.WARNING
    assert read_logs(fleet(Journal("pve02", dead=True)), asked()).exit_code is ExitCode.NO_NODE_READ


def test_nothing_that_matches_is_no_error_but_a_complaint_is() -> None:
    nothing = Journal("pve01", result=CommandResult(1, f"{NOW}\n".encode(), b""))
    assert read_logs(fleet(nothing), asked(grep="x")).exit_code is ExitCode.OK

    broken = Journal("pve01", result=CommandResult(1, f"{NOW}\n".encode(), b"Failed to open journal"))
    assert "Failed to open journal" in read_logs(fleet(broken), asked()).nodes[0].error

    garbage = Journal("pve01", result=CommandResult(0, f"{NOW}\nnot json\n".encode(), b""))
    assert read_logs(fleet(garbage), asked()).nodes[0].error


def test_following_shows_each_message_once_also_two_of_the_same_moment() -> None:
    node = Journal("pve01", 0.0, [(NOW - 2, "a"), (NOW - 1, "b")])
    rounds = follow_logs(fleet(node), asked())

    assert [line.message for line in next(rounds).lines] == ["a", "b"]
    node.messages.append((NOW - 1, "c"))
    assert [line.message for line in next(rounds).lines] == ["c"]
    node.messages.append((NOW, "d"))
    assert [line.message for line in next(rounds).lines] == ["d"]
    assert [line.message for line in next(rounds).lines] == []


@pytest.mark.parametrize(
    "since", ["2h", "90s", "15min", "1d", "@1795000000", "today", "2026-11-24", "2026-11-24 22:00"]
)
def test_moments_and_ages(since: str) -> None:
    assert parse_query(unit="", since=since, grep="", lines="5").since


@pytest.mark.parametrize(
    "options",
    [{"since": "soon"}, {"since": "-1h; rm"}, {"lines": "0"}, {"lines": "many"}, {"unit": "-x"}, {"unit": "a b"}],
)
def test_options_that_mean_nothing_are_refused(options: dict[str, str]) -> None:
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
def test_how_much_is_wanted_is_said_by_a_time_a_pattern_or_a_number(options: dict[str, str], chosen: bool) -> None:
    what = parse_query(**({"unit": "", "since": "", "grep": "", "lines": ""} | options))

    assert what.chosen is chosen
    assert what.since == "-1h"
    assert what.lines == (5 if "lines" in options else 500)


def test_a_pattern_that_looks_like_an_option_stays_a_pattern() -> None:
    node = Journal("pve01", messages=[(NOW, "x")])
    read_logs(fleet(node), asked(grep="--flush"))

    argv = node.asked[0]
    assert argv[argv.index("-g") + 1] == "--flush"


def test_following_tells_once_who_is_not_read_and_that_there_is_nothing() -> None:
    dead = Journal("pve02", dead=True)
    rounds = follow_logs(fleet(Journal("pve01"), dead), parse_query(unit="", since="", grep="", lines=""))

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


def test_a_recording_gives_the_same_messages_again(tmp_path: Path) -> None:
    nodes = (
        Journal("pve01", messages=[(NOW - 5, "first"), (NOW - 3, "third")]),
        Journal("pve02", off=90.0, messages=[(NOW - 4, "second")]),
        Journal("pve03", dead=True),
        Journal("pve04", result=CommandResult(1, b"1795000000.0\n", b"Failed to open the journal\n")),
        Journal("pve05", result=CommandResult(0, b"1795000000.0\nno JSON\n", b"")),
    )

    report = read_logs(replace(fleet(*nodes), record=tmp_path / "rec"), asked())
    again = read_logs(replace(fleet(), replay=tmp_path / "rec"), asked())

    assert printed(again) == printed(report)
    assert [line.message for line in again.lines] == ["first", "second", "third"]
    assert [bool(source.error) for source in again.nodes] == [False, False, True, True, True]


def test_a_recording_says_which_cluster_it_is_of(tmp_path: Path) -> None:
    key = "a" * 64
    nodes = Journal("pve01", result=said(key=key)), Journal("pve02", messages=[(NOW - 5, "up")])
    read_logs(replace(fleet(*nodes), record=tmp_path / "rec"), asked())

    assert json.loads((tmp_path / "rec" / "logs.json").read_text())["fingerprint"] == key
    assert read_logs(replace(fleet(), replay=tmp_path / "rec"), asked()).exit_code is ExitCode.OK


def test_a_recording_answers_its_own_question_only(tmp_path: Path) -> None:
    read_logs(replace(fleet(Journal("pve01")), record=tmp_path / "rec"), asked())

    with pytest.raises(UsageError, match="made with different options"):
        read_logs(replace(fleet(), replay=tmp_path / "rec"), asked(grep="quorum"))


def test_what_is_no_recording_of_journals_is_refused(tmp_path: Path) -> None:
    with pytest.raises(UsageError):
        read_logs(replace(fleet(), replay=tmp_path), asked())
    (tmp_path / "logs.json").write_text('{"format": 1, "asked": {}, "nodes": []}')
    with pytest.raises(UsageError, match="not a valid recording"):
        read_logs(replace(fleet(), replay=tmp_path), asked())


def test_following_is_neither_recorded_nor_replayed(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="--follow"):
        next(follow_logs(replace(fleet(Journal("pve01")), record=tmp_path / "rec"), asked()))


@pytest.mark.parametrize("since", ["2026-11-18T03:10:00Z", "2026-11-18T04:10:00+01:00", "2026-11-18 03:10:00 UTC"])
def test_since_is_passed_on_in_utc_and_its_reading_is_stated(since: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert parse_query(unit="", since=since, grep="", lines="", now=1790000000).since == "2026-11-18 03:10:00"

    note = capsys.readouterr().err
    assert "is read as 2026-11-18 03:10:00 UTC" in note
    assert note.endswith("that is in the future\n")


def test_since_refuses_a_day_that_does_not_exist() -> None:
    with pytest.raises(UsageError, match="is not a valid time"):
        parse_query(unit="", since="2026-02-30", grep="", lines="", now=1790000000)
