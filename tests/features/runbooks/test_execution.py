"""Test runbook execution: which steps are skipped, confirmed and run, and how a run resumes after any kill point."""

from __future__ import annotations

from itertools import count

import pytest

from pvefleet.engine.reports.runs import RunState
from pvefleet.features.runbooks.filled import Condition, FilledStep, NativeCommand
from tests.support.scenarios.runbook_environment import FakeRunbookEnvironment, Killed


def requires(fact: str) -> tuple[Condition]:
    return (Condition(fact, NativeCommand("a", "a", fact)),)


def native(*lines: str) -> tuple[NativeCommand, ...]:
    return tuple(NativeCommand("a", "a", line) for line in lines)


REPAIR_STEPS = (
    FilledStep("1", "a", when=requires("broken"), native=native("-broken", "+mended"), after=requires("mended")),
    FilledStep("2", "b", follows="1", before=requires("mended"), human="plug it in"),
    FilledStep("3", "c", when=requires("never"), native=native("+harm")),
    FilledStep("4", "d", follows="3", native=native("+harm")),
    FilledStep("5", "e", ask="start?", pvefleet=(("+started",),), native=native("+harm")),
)


def test_runbook_run_skips_steps_whose_condition_is_false_and_records_who_confirmed_the_others() -> None:
    environment = FakeRunbookEnvironment({"broken"})

    assert environment.follow(REPAIR_STEPS) is RunState.DONE
    assert environment.given == ["-broken", "+mended", "+started"]
    assert [phase for phase, _ in environment.outcomes().values()] == ["done", "done", "skipped", "skipped", "done"]
    assert (environment.outcomes()["2"][1], environment.outcomes()["5"][1]) == (
        "marked as done by ops@desk",
        "approved by ops@desk",
    )


def test_runbook_run_resumed_after_any_kill_point_completes_without_repeating_recorded_commands() -> None:
    for kill_point in count():
        environment = FakeRunbookEnvironment({"broken"}, lives=kill_point)
        try:
            environment.follow(REPAIR_STEPS)
        except Killed:
            journalled = sum(entry.phase == "result" for entry in environment.journal)
            before = len(environment.given)
        else:
            break

        assert environment.follow(REPAIR_STEPS) is RunState.DONE
        assert environment.facts == {"mended", "started"}
        assert environment.given[before:] == ["-broken", "+mended", "+started"][journalled:]
    assert kill_point > 20


def test_runbook_run_stops_when_the_condition_of_a_step_cannot_be_evaluated() -> None:
    environment = FakeRunbookEnvironment({"?broken"})

    assert (environment.follow(REPAIR_STEPS), environment.given, environment.outcomes()["1"][0]) == (
        RunState.STOPPED,
        [],
        "refused",
    )


def test_unattended_runbook_run_pauses_at_each_manual_step_until_that_step_is_confirmed() -> None:
    environment = FakeRunbookEnvironment({"broken"}, answer=None, person=False)

    assert (environment.follow(REPAIR_STEPS), environment.outcomes()["2"]) == (
        RunState.PAUSED,
        ("paused", "it waits for: 2 done"),
    )
    assert (environment.follow(REPAIR_STEPS, "5 done"), environment.outcomes()["2"][0]) == (RunState.PAUSED, "paused")
    assert (environment.follow(REPAIR_STEPS, "2Done "), environment.outcomes()["5"]) == (
        RunState.PAUSED,
        ("paused", "it waits for: 5 yes"),
    )
    assert (environment.follow(REPAIR_STEPS, "5 no"), environment.outcomes()["5"]) == (
        RunState.DONE,
        ("skipped", "declined by ops@desk"),
    )
    assert "+started" not in environment.given


@pytest.mark.parametrize(
    "environment",
    [FakeRunbookEnvironment({"broken"}, consent=False), FakeRunbookEnvironment({"broken"}, pause_requested=True)],
)
def test_runbook_run_pauses_without_running_commands_if_approval_is_denied_or_a_pause_is_requested(
    environment: FakeRunbookEnvironment,
) -> None:
    assert (environment.follow(REPAIR_STEPS), environment.given) == (RunState.PAUSED, [])


def test_failed_runbook_step_can_be_marked_as_done_only_if_its_postcondition_holds() -> None:
    steps = (FilledStep("1", "a", native=native("false", "+harm"), after=requires("mended")),)
    environment = FakeRunbookEnvironment()

    assert environment.follow(steps) is RunState.STUCK
    assert environment.follow(steps, "1 done") is RunState.STUCK
    environment.facts.add("mended")
    assert (environment.follow(steps, "1 done"), environment.given) == (RunState.DONE, ["false"])
