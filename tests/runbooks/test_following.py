"""A runbook is followed: what is skipped, asked and run, and how it goes on after a kill at any moment."""

from __future__ import annotations

from itertools import count

import pytest

from pvefleet.cluster.run import RunState
from pvefleet.runbooks.filled import Condition, FilledStep, NativeCommand
from tests.support.scenarios.runbooks_following import Killed, Room


def holds(fact: str) -> tuple[Condition]:
    return (Condition(fact, NativeCommand("a", "a", fact)),)


def native(*lines: str) -> tuple[NativeCommand, ...]:
    return tuple(NativeCommand("a", "a", line) for line in lines)


MENDS = (
    FilledStep("1", "a", when=holds("broken"), native=native("-broken", "+mended"), after=holds("mended")),
    FilledStep("2", "b", follows="1", before=holds("mended"), human="plug it in"),
    FilledStep("3", "c", when=holds("never"), native=native("+harm")),
    FilledStep("4", "d", follows="3", native=native("+harm")),
    FilledStep("5", "e", ask="start?", ours=(("+started",),), native=native("+harm")),
)


def test_it_goes_by_what_is_observed_and_keeps_who_did_what() -> None:
    room = Room({"broken"})

    assert room.follow(MENDS) is RunState.DONE
    assert room.given == ["-broken", "+mended", "+started"]
    assert [phase for phase, _ in room.said().values()] == ["done", "done", "skipped", "skipped", "done"]
    assert (room.said()["2"][1], room.said()["5"][1]) == ("marked as done by ops@desk", "approved by ops@desk")


def test_killed_at_any_moment_it_ends_alike() -> None:
    for lives in count():
        room = Room({"broken"}, lives=lives)
        try:
            room.follow(MENDS)
        except Killed:
            journalled = sum(one.phase == "result" for one in room.journal)
            before = len(room.given)
        else:
            break

        assert room.follow(MENDS) is RunState.DONE
        assert room.facts == {"mended", "started"}
        assert room.given[before:] == ["-broken", "+mended", "+started"][journalled:]
    assert lives > 20


def test_what_was_not_seen_is_neither_skipped_nor_taken() -> None:
    room = Room({"?broken"})

    assert (room.follow(MENDS), room.given, room.said()["1"][0]) == (RunState.STOPPED, [], "refused")


def test_without_a_person_it_pauses_for_each_of_their_steps_alone() -> None:
    room = Room({"broken"}, answer=None, person=False)

    assert (room.follow(MENDS), room.said()["2"]) == (RunState.PAUSED, ("paused", "it waits for: 2 done"))
    assert (room.follow(MENDS, "5 done"), room.said()["2"][0]) == (RunState.PAUSED, "paused")
    assert (room.follow(MENDS, "2Done "), room.said()["5"]) == (RunState.PAUSED, ("paused", "it waits for: 5 yes"))
    assert (room.follow(MENDS, "5 no"), room.said()["5"]) == (RunState.DONE, ("skipped", "declined by ops@desk"))
    assert "+started" not in room.given


@pytest.mark.parametrize("room", [Room({"broken"}, consent=False), Room({"broken"}, pause_requested=True)])
def test_nothing_is_run_against_somebodys_will(room: Room) -> None:
    assert (room.follow(MENDS), room.given) == (RunState.PAUSED, [])


def test_a_step_that_has_failed_can_be_done_by_hand_and_is_still_proven() -> None:
    steps = (FilledStep("1", "a", native=native("false", "+harm"), after=holds("mended")),)
    room = Room()

    assert room.follow(steps) is RunState.STUCK
    assert room.follow(steps, "1 done") is RunState.STUCK
    room.facts.add("mended")
    assert (room.follow(steps, "1 done"), room.given) == (RunState.DONE, ["false"])
