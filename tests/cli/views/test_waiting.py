"""Test the waiting line, which shows on one line which nodes have responded and which are still awaited."""

from __future__ import annotations

from collections.abc import Sequence

import pytest

from pvefleet.cli.views.waiting import waiting_line
from pvefleet.transport.waiting import WaitSnapshot

PVE = [f"pve{number:02}" for number in range(1, 33)]


def line(
    asked: int, answered: Sequence[str], awaited: Sequence[str], *, sought: Sequence[str] = (), room: int = 79
) -> str:
    waits = WaitSnapshot(tuple(PVE[:asked]), tuple(answered), tuple(awaited), tuple(sought))
    return waiting_line(waits, 3.9, room)


@pytest.mark.parametrize(
    ("asked", "answered", "awaited", "expected"),
    [
        (3, ["pve01", "pve03"], ["pve02"], "pve01, pve03 responded; waiting for pve02 (3 s)"),
        (2, [], PVE[:2], "waiting for pve01, pve02 (3 s)"),
        (3, ["pve01"], [], "pve01 responded (3 s)"),
        (0, [], [], ""),
        (32, PVE[4:], PVE[:4], "28 of 32 responded; waiting for pve01, pve02 and 2 more (3 s)"),
        (32, PVE[3:], PVE[:3], "29 of 32 responded; waiting for pve01, pve02, pve03 (3 s)"),
        (32, [], PVE, "waiting for pve01, pve02 and 30 more (3 s)"),
    ],
)
def test_waiting_line_names_a_few_nodes_and_counts_many(
    asked: int, answered: list[str], awaited: list[str], expected: str
) -> None:
    assert line(asked, answered, awaited) == expected


def test_waiting_line_mentions_probed_nodes_only_after_all_others_have_responded() -> None:
    assert line(2, ["pve01"], ["pve02"], sought=["pve03"]) == "pve01 responded; waiting for pve02 (3 s)"
    assert line(2, PVE[:2], [], sought=["pve03"]) == ("pve01, pve02 responded; probing pve03 for signs of life (3 s)")


def test_waiting_line_replaces_long_node_names_with_counts_and_never_wraps() -> None:
    names = [f"hypervisor-{number}.rack-b.example" for number in range(4)]

    assert line(4, names[:1], names[1:]) == "1 of 4 responded; waiting for 3 nodes (3 s)"
    assert line(4, names[:1], names[1:], room=31) == "1 of 4 responded; waiting for 3"


def test_waiting_line_shows_the_elapsed_time_only_after_the_first_second() -> None:
    waits = WaitSnapshot(asked=("pve01",), awaited=("pve01",))
    lines = [waiting_line(waits, seconds, 79) for seconds in (0.6, 1.2, 700)]
    assert lines == ["waiting for pve01", "waiting for pve01 (1 s)", "waiting for pve01 (11m)"]


def test_waiting_line_shows_a_busy_node_with_its_extended_timeout() -> None:
    waits = WaitSnapshot(tuple(PVE[:3]), answered=("pve01",), awaited=("pve02", "pve03"), busy=(("pve02", 42.5),))
    shown = waiting_line(waits, 9.0, 100)

    assert shown == "pve01 responded; waiting for pve03; high load on pve02, waiting up to 43 s (9 s)"
