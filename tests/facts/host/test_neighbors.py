"""The neighbor table, with the output of the real ip."""

from __future__ import annotations

from pathlib import Path

import pytest

from pvefleet.facts.host.neighbors import NEIGHBORS
from pvefleet.facts.sources import Answer, Answers

CAPTURES = Path(__file__).parents[2] / "fixtures/iproute2-neighbors/ip"
SEVERAL = {"192.0.2.9": "bc:24:11:0a:0b:96", "192.0.2.200": "02:00:00:00:00:c8", "2001:db8::50": "bc:24:11:0a:0b:97"}


def answered(status: int, output: bytes) -> Answers:
    return Answers({"neighbors": Answer(status, output, b"")}, 0.0, 0.0)


@pytest.mark.parametrize(("case", "expected"), [("empty", {}), ("several", SEVERAL)])
def test_only_resolved_neighbors_are_read(case: str, expected: dict[str, str]) -> None:
    assert (CAPTURES / f"{case}.cmd").read_text().strip() == NEIGHBORS.sources[0].shell
    assert NEIGHBORS.parse(answered(0, (CAPTURES / f"{case}.out").read_bytes())).value == expected


@pytest.mark.parametrize(("status", "output"), [(1, b""), (0, b""), (0, b'[{"lladdr": 1}]'), (0, b"3")])
def test_a_failed_or_unexpected_listing_is_unknown(status: int, output: bytes) -> None:
    assert NEIGHBORS.parse(answered(status, output)).or_none is None
