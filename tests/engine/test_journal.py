"""Tests the run journal: headers, merging of copies, torn lines, and the step history that the entries give."""

from __future__ import annotations

import pytest

from pvefleet.core.fingerprint import ClusterFingerprint
from pvefleet.engine.codec import BadJournal
from pvefleet.engine.journal import (
    FORMAT,
    TAKEN,
    Entry,
    Header,
    last_epoch,
    merge,
    read_entries,
    read_header,
    run_state,
    step_history,
)
from pvefleet.engine.reports.runs import RunState, TakenRisk
from pvefleet.engine.state_machine import Phase

AT = "2026-11-21T03:21:04Z"


def entry(number: int, step: str, phase: str, *, epoch: int = 1, why: str = "") -> Entry:
    return Entry(epoch, number, AT, step, phase, why)


def test_a_journal_header_survives_a_round_trip_through_its_line() -> None:
    risks = (TakenRisk("X", "s", "why"),)
    cluster = ClusterFingerprint("a" * 64, ("c" * 64,))
    header = Header(FORMAT, "r1", "p", "lab", "{}", "{}", ("a",), "me@here", AT, risks, "typed", cluster)

    assert read_header(header.line) == header


def test_a_journal_header_in_format_1_is_still_readable() -> None:
    written = (
        '{"format":1,"id":"20261121-032104-0001","procedure":"cluster.restart-corosync","cluster":"lab",'
        '"options":"{\\"nodes\\": []}","premise":"{}","nodes":["pve01","pve02"],"owner":"me@here",'
        '"started":"2026-11-21T03:21:04Z","accepted":[{"code":"QUO-W-0001","subject":"lab","reason":"so be it"}],'
        '"confirmed":""}'
    )

    header = read_header(written)

    assert header == Header(
        FORMAT,
        "20261121-032104-0001",
        "cluster.restart-corosync",
        "lab",
        '{"nodes": []}',
        "{}",
        ("pve01", "pve02"),
        "me@here",
        AT,
        (TakenRisk("QUO-W-0001", "lab", "so be it"),),
    )
    assert not header.fingerprint.known


@pytest.mark.parametrize(
    ("text", "why"),
    [
        (f'{{"format": {FORMAT + 1}}}', "written by a newer version of pvefleet"),
        ("{}", "invalid journal header"),
        ("[", "JSON"),
    ],
)
def test_an_invalid_or_newer_journal_header_is_rejected(text: str, why: str) -> None:
    with pytest.raises(BadJournal, match=why):
        read_header(text)


def test_journal_copies_are_merged_in_order_without_duplicates() -> None:
    first, second, third = entry(1, "a", Phase.INTENT), entry(1, "a", Phase.RESULT), entry(2, "a", Phase.DONE)

    assert merge([(third, first), (second, first), ()]) == (first, second, third)


def test_a_line_that_several_journal_copies_share_is_parsed_only_once() -> None:
    text = entry(1, "a", Phase.INTENT).line

    assert read_entries(f"\n{text}\n")[0] is read_entries(text)[0]


def test_a_truncated_journal_line_is_skipped_at_any_position() -> None:
    line = entry(1, "a", Phase.INTENT).line
    text = f"\n{line}\n\n{line[:20]}\n\n{entry(2, 'a', Phase.DONE).line}\n\n{line[:33]}"

    assert [record.number for record in read_entries(text)] == [1, 2]


def test_a_complete_journal_line_that_is_not_a_valid_entry_is_an_error() -> None:
    with pytest.raises(BadJournal, match="line 2"):
        read_entries('\n{"epoch": 1}\n')


@pytest.mark.parametrize(
    ("entries", "in_progress", "acted", "ended"),
    [
        ([], set(), set(), set()),
        ([entry(1, "a", Phase.INTENT)], {"a"}, {"a"}, set()),
        ([entry(1, "a", Phase.INTENT), entry(1, "a", Phase.RESULT)], {"a"}, {"a"}, set()),
        ([entry(1, "a", Phase.INTENT), entry(2, "a", Phase.DONE)], set(), {"a"}, {"a"}),
        ([entry(1, "a", Phase.ALREADY)], set(), set(), {"a"}),
        ([entry(1, "a", Phase.INTENT), entry(2, "a", Phase.STUCK)], {"a"}, {"a"}, set()),
        # The intent is missing, because the node that acted and recorded it is offline.
        ([entry(2, "a", Phase.DONE)], set(), {"a"}, {"a"}),
        ([entry(2, "a", Phase.STUCK)], {"a"}, {"a"}, set()),
        # The node refused to run the step, which cancels the intent.
        ([entry(1, "a", Phase.INTENT), entry(2, "a", Phase.REFUSED)], set(), set(), set()),
        # An earlier attempt acted, and the refusal of a later attempt does not change that.
        ([entry(1, "a", Phase.INTENT), entry(1, "a", Phase.REFUSED, epoch=2)], {"a"}, {"a"}, set()),
        # Entries about the run itself do not describe steps.
        ([entry(1, "", TAKEN), entry(2, "", RunState.DONE)], set(), set(), set()),
    ],
)
def test_step_history_derives_in_progress_acted_and_ended_steps_from_journal_entries(
    entries: list[Entry], in_progress: set[str], acted: set[str], ended: set[str]
) -> None:
    history = step_history(entries)

    assert (history.in_progress, history.acted, history.ended) == (in_progress, acted, ended)


def test_the_run_state_comes_from_the_last_journal_entry_about_the_run() -> None:
    assert run_state([]) is RunState.RUNNING
    assert run_state([entry(1, "", TAKEN)]) is RunState.RUNNING
    assert run_state([entry(1, "", TAKEN), entry(2, "", RunState.STUCK), entry(3, "a", Phase.DONE)]) is RunState.STUCK
    assert run_state([entry(2, "", RunState.STUCK), entry(1, "", TAKEN, epoch=2)]) is RunState.RUNNING


def test_last_epoch_is_the_highest_epoch_in_the_journal_or_zero() -> None:
    assert last_epoch([]) == 0
    assert last_epoch([entry(1, "", TAKEN), entry(1, "", TAKEN, epoch=3)]) == 3


@pytest.mark.slow
def test_three_copies_of_a_long_journal_merge_into_one_step_history() -> None:
    entries = [
        entry(number, f"step-{number // 2}", Phase.INTENT if number % 2 else Phase.DONE) for number in range(10_000)
    ]
    text = "\n".join(record.line for record in entries)

    history = step_history(merge([read_entries(text)] * 3))

    assert len(history.in_progress) == 5_000
