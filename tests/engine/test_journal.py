"""The journal: copies that know different things, torn lines, and what it all means for the steps."""

from __future__ import annotations

import pytest

from pvefleet.cluster.run import RunState, TakenRisk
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
from pvefleet.engine.state_machine import Phase

AT = "2026-11-21T03:21:04Z"


def entry(number: int, step: str, phase: str, *, epoch: int = 1, why: str = "") -> Entry:
    return Entry(epoch, number, AT, step, phase, why)


def test_a_header_comes_back() -> None:
    risks = (TakenRisk("X", "s", "why"),)
    cluster = ClusterFingerprint("a" * 64, ("c" * 64,))
    header = Header(FORMAT, "r1", "p", "lab", "{}", "{}", ("a",), "me@here", AT, risks, "typed", cluster)

    assert read_header(header.line) == header


def test_a_header_of_format_1_is_read_for_ever() -> None:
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
def test_what_is_no_header_of_ours_is_refused(text: str, why: str) -> None:
    with pytest.raises(BadJournal, match=why):
        read_header(text)


def test_copies_are_merged_in_order_and_without_doubles() -> None:
    one, two, three = entry(1, "a", Phase.INTENT), entry(1, "a", Phase.RESULT), entry(2, "a", Phase.DONE)

    assert merge([(three, one), (two, one), ()]) == (one, two, three)


def test_what_many_copies_hold_is_read_once() -> None:
    text = entry(1, "a", Phase.INTENT).line

    assert read_entries(f"\n{text}\n")[0] is read_entries(text)[0]


def test_a_torn_line_is_left_out_wherever_it_stands() -> None:
    whole = entry(1, "a", Phase.INTENT).line
    text = f"\n{whole}\n\n{whole[:20]}\n\n{entry(2, 'a', Phase.DONE).line}\n\n{whole[:33]}"

    assert [one.number for one in read_entries(text)] == [1, 2]


def test_a_whole_line_that_is_no_entry_is_an_error() -> None:
    with pytest.raises(BadJournal, match="line 2"):
        read_entries('\n{"epoch": 1}\n')


@pytest.mark.parametrize(
    ("entries", "begun", "acted", "ended"),
    [
        ([], set(), set(), set()),
        ([entry(1, "a", Phase.INTENT)], {"a"}, {"a"}, set()),
        ([entry(1, "a", Phase.INTENT), entry(1, "a", Phase.RESULT)], {"a"}, {"a"}, set()),
        ([entry(1, "a", Phase.INTENT), entry(2, "a", Phase.DONE)], set(), {"a"}, {"a"}),
        ([entry(1, "a", Phase.ALREADY)], set(), set(), {"a"}),
        ([entry(1, "a", Phase.INTENT), entry(2, "a", Phase.STUCK)], {"a"}, {"a"}, set()),
        # The node that acted is off, and with it the intent.
        ([entry(2, "a", Phase.DONE)], set(), {"a"}, {"a"}),
        ([entry(2, "a", Phase.STUCK)], {"a"}, {"a"}, set()),
        # The node refused to run it: the intent is taken back.
        ([entry(1, "a", Phase.INTENT), entry(2, "a", Phase.REFUSED)], set(), set(), set()),
        # An earlier attempt did act; what a later one was refused changes nothing about that.
        ([entry(1, "a", Phase.INTENT), entry(1, "a", Phase.REFUSED, epoch=2)], {"a"}, {"a"}, set()),
        # The run's own entries are no steps.
        ([entry(1, "", TAKEN), entry(2, "", RunState.DONE)], set(), set(), set()),
    ],
)
def test_what_the_entries_mean(entries: list[Entry], begun: set[str], acted: set[str], ended: set[str]) -> None:
    past = step_history(entries)

    assert (past.begun, past.acted, past.ended) == (begun, acted, ended)


def test_the_state_is_the_last_word_about_the_run() -> None:
    assert run_state([]) is RunState.RUNNING
    assert run_state([entry(1, "", TAKEN)]) is RunState.RUNNING
    assert run_state([entry(1, "", TAKEN), entry(2, "", RunState.STUCK), entry(3, "a", Phase.DONE)]) is RunState.STUCK
    assert run_state([entry(2, "", RunState.STUCK), entry(1, "", TAKEN, epoch=2)]) is RunState.RUNNING


def test_epochs_count_the_processes() -> None:
    assert last_epoch([]) == 0
    assert last_epoch([entry(1, "", TAKEN), entry(1, "", TAKEN, epoch=3)]) == 3


@pytest.mark.slow
def test_a_long_journal_with_many_copies_is_one_history() -> None:
    entries = [
        entry(number, f"step-{number // 2}", Phase.INTENT if number % 2 else Phase.DONE) for number in range(10_000)
    ]
    text = "\n".join(one.line for one in entries)

    past = step_history(merge([read_entries(text)] * 3))

    assert len(past.begun) == 5_000
