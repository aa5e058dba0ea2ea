"""Tests that options and premises survive a round trip through the journal, and that invalid data is rejected."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass
from enum import StrEnum
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pvefleet.core.advice import NextStep, accept_step, pvefleet_step
from pvefleet.core.program import PROGRAM
from pvefleet.core.task_call import TaskCall
from pvefleet.engine.codec import BadJournal, decode, encode


class Colour(StrEnum):
    RED = "red"
    BLUE = "blue"


@dataclass(frozen=True, slots=True)
class Inner:
    name: str
    weight: float


@dataclass(frozen=True, slots=True)
class Outer:
    names: tuple[str, ...]
    pair: tuple[int, bool]
    inner: Inner | None
    by_name: Mapping[str, Inner]
    colours: frozenset[Colour]
    since: int = 0


INNER = st.builds(Inner, st.text(), st.floats(allow_nan=False, allow_infinity=False))
OUTER = st.builds(
    Outer,
    st.lists(st.text()).map(tuple),
    st.tuples(st.integers(), st.booleans()),
    st.none() | INNER,
    st.dictionaries(st.text(), INNER),
    st.frozensets(st.sampled_from(Colour)),
    st.integers(),
)


@pytest.mark.slow
@given(OUTER)
def test_journal_codec_round_trips_nested_dataclasses_through_json(value: Outer) -> None:
    assert decode(Outer, json.loads(json.dumps(encode(value)))) == value


VALID: dict[str, Any] = encode(Outer(("a",), (1, True), None, {}, frozenset({Colour.RED})))


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"names": "a"}, "expected list, got 'a' @ Outer.names"),
        ({"names": [1]}, r"expected str, got 1 @ Outer.names\[0\]"),
        ({"pair": [1]}, r"expected 2 values, got \[1\] @ Outer.pair"),
        ({"pair": [True, True]}, "expected int, got True @ Outer.pair"),
        ({"pair": [1, "no"]}, "expected bool, got 'no' @ Outer.pair"),
        ({"since": 1.9}, "expected int, got 1.9 @ Outer.since"),
        ({"since": None}, "expected int, got None @ Outer.since"),
        ({"inner": {"name": "x"}}, "'weight' is missing @ Outer.inner"),
        ({"inner": ["name", "weight"]}, "expected dict, got .* @ Outer.inner"),
        ({"by_name": []}, "@ Outer.by_name"),
        ({"by_name": {"a": 1}}, "expected dict, got 1 @ Outer.by_name"),
        ({"colours": ["green"]}, "'green' is not a valid Colour"),
        ({"more": 1}, "fields from a newer version of pvefleet: more @ Outer"),
    ],
)
def test_journal_decoding_rejects_invalid_data_and_names_the_problem(change: dict[str, Any], message: str) -> None:
    with pytest.raises(BadJournal, match=message):
        decode(Outer, VALID | change)


def test_journal_decoding_accepts_a_missing_field_only_if_it_has_a_default() -> None:
    older = {name: value for name, value in VALID.items() if name != "since"}

    assert decode(Outer, older | {"names": ["b"]}) == Outer(("b",), (1, True), None, {}, frozenset({Colour.RED}))
    with pytest.raises(BadJournal, match="'pair' is missing @ Outer"):
        decode(Outer, {name: value for name, value in older.items() if name != "pair"})


def test_journal_encoding_rejects_an_unsupported_type() -> None:
    with pytest.raises(TypeError, match="set has no place"):
        encode({1})


@pytest.mark.parametrize("program", ["fab", "pvefleet", "python3 -m pvefleet", "python3 '/mnt/a b/pvefleet.pyz'"])
def test_stored_advice_becomes_a_call_whatever_program_has_stored_it(program: str) -> None:
    call = TaskCall("guest.restore 105 --before", "2026-01-02 03:04")
    stored = encode(pvefleet_step("Restore it", call)) | {"command": call.replace(PROGRAM, program, 1)}

    step = decode(NextStep, stored)

    assert (step.command, step.arguments) == (stored["command"], call.arguments)


def test_stored_advice_still_declares_the_risks_that_it_accepts() -> None:
    step = accept_step("GRS-W-0010:105", "OUT-W-0004", condition="If it is the right backup")

    assert decode(NextStep, encode(step)).accepted_codes == ("GRS-W-0010", "OUT-W-0004")
