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
        ({"names": "a"}, "Outer.names: expected a list"),
        ({"names": [1]}, r"Outer.names\[0\]: expected str"),
        ({"pair": [1]}, "Outer.pair: expected 2 values"),
        ({"pair": [True, True]}, r"Outer.pair\[0\]: expected int, got True"),
        ({"inner": {"name": "x"}}, "Outer.inner lacks weight"),
        ({"by_name": []}, "Outer.by_name: expected an object"),
        ({"colours": ["green"]}, "'green' is not a valid Colour"),
        ({"more": 1}, "Outer has fields from a newer version of pvefleet: more"),
    ],
)
def test_journal_decoding_rejects_invalid_data_and_names_the_problem(change: dict[str, Any], message: str) -> None:
    with pytest.raises(BadJournal, match=message):
        decode(Outer, VALID | change)


def test_journal_decoding_accepts_a_missing_field_only_if_it_has_a_default() -> None:
    older = {name: value for name, value in VALID.items() if name != "since"}

    assert decode(Outer, older | {"names": ["b"]}) == Outer(("b",), (1, True), None, {}, frozenset({Colour.RED}))
    with pytest.raises(BadJournal, match="Outer lacks pair"):
        decode(Outer, {name: value for name, value in older.items() if name != "pair"})


def test_journal_encoding_rejects_an_unsupported_type() -> None:
    with pytest.raises(TypeError, match="set has no place"):
        encode({1})
