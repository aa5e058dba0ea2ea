"""Tests which effects ``drive_lane`` yields for each possible response of the cluster."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from pvefleet.engine.commands import Command
from pvefleet.engine.lanes import Lane
from pvefleet.engine.state_machine import (
    Act,
    Failed,
    History,
    NotRun,
    Observe,
    Pausing,
    Phase,
    Record,
    Settle,
    Stopped,
    drive_lane,
)
from pvefleet.engine.steps import ActionStep, DecisionStep, Revert, VerificationStep
from pvefleet.facts.pve.ha import HA
from pvefleet.model.cluster import Cluster
from pvefleet.model.verdict import MET, Verdict, failed_permanently, first_unmet, unmet
from tests.support.in_memory.world import World

FACTS = Cluster("lab", "2026-11-21T03:21:04Z", ())


def check(holds: bool, why: str = "") -> Any:
    return lambda _facts: MET if holds else unmet(why)


def step(name: str, *, gate: bool = True, done: bool = False, restored_by: ActionStep | None = None) -> ActionStep:
    return ActionStep(
        id=name,
        title=f"do {name}",
        gate=(check(gate, "the gate is shut"),),
        act=(Command("pve01", ("qm", "delsnapshot", "100", name), 5.0),),
        done=(check(done, "not done"),),
        settled=(check(True),),
        timeout=1.0,
        revert=Revert.in_lane(restored_by) if restored_by else None,
    )


def verification(name: str, *, gate: bool = True, done: bool = False) -> VerificationStep:
    gates, checks = (check(gate, "the gate is shut"),), (check(done, "not done"),)
    return VerificationStep(id=name, title=f"verify {name}", gate=gates, done=checks, timeout=1.0)


def run_lane(lane: Lane, history: History, answers: dict[type, list[Any]]) -> tuple[list[str], Stopped | None]:
    """Drive a lane with prepared answers. Return its effects in order, and why it stopped, if it did."""
    effects, trace, answer = drive_lane(lane, history), [], None
    while True:
        try:
            effect = effects.send(answer)
        except StopIteration as end:
            return trace, end.value
        if isinstance(effect, Record):
            trace.append(f"{effect.step.id} {effect.phase}")
            answer = None
        else:
            trace.append(f"{effect.step.id} {type(effect).__name__}")
            default: Any = {Observe: FACTS, Act: None, Settle: MET}[type(effect)]
            answer = answers[type(effect)].pop(0) if answers.get(type(effect)) else default


def test_a_step_checks_its_gate_acts_waits_and_is_recorded_as_done() -> None:
    trace, stopped = run_lane(Lane((step("a"),)), History(), {})

    assert trace == ["a Observe", "a Act", "a Settle", "a done"]
    assert stopped is None


@pytest.mark.parametrize("allow_cached", [True, False])
def test_a_step_prefetches_the_facts_of_the_next_step_only_if_that_allows_cached_facts(allow_cached: bool) -> None:
    following = replace(step("b"), allow_cached_facts=allow_cached)
    effects = drive_lane(Lane((step("a"), following)), History())
    yielded = [effects.send(answer) for answer in (None, FACTS, None)]

    assert isinstance(yielded[-1], Settle)
    assert yielded[-1].following is (following if allow_cached else None)


def test_a_step_whose_goal_is_already_reached_is_skipped() -> None:
    trace, stopped = run_lane(Lane((step("a", done=True), step("b"))), History(), {})

    assert trace[:3] == ["a Observe", "a already", "b Observe"]
    assert stopped is None


def test_a_gate_that_fails_on_cached_facts_is_polled_again_before_the_step_is_refused() -> None:
    cached = replace(step("a", gate=False), allow_cached_facts=True)

    trace, _ = run_lane(Lane((cached,)), History(), {})

    assert trace == ["a Observe", "a Observe", "a refused"]


def test_a_transient_gate_failure_is_polled_again_before_the_step_is_refused() -> None:
    slow = Verdict(False, "/etc/pve on pve01 did not answer", transient=True)

    trace, _ = run_lane(Lane((replace(step("a"), gate=(lambda _: slow,)),)), History(), {})

    assert trace == ["a Observe", "a Observe", "a refused"]


@pytest.mark.parametrize(
    ("exit_status", "verdict", "stable_for", "polls"),
    [
        (124, unmet("unread"), 0, 2),
        (2, unmet("unread"), 0, 2),
        (None, unmet("no quorum"), 0, 1),
        (124, failed_permanently("runs elsewhere"), 0, 1),
        (124, unmet("unread"), 3, 1),
    ],
)
def test_a_gate_gets_a_second_poll_if_a_source_timed_out_or_failed(
    exit_status: int | None, verdict: Verdict, stable_for: float, polls: int
) -> None:
    world = World(3)
    if exit_status:
        world["pve01"].overrides["ha-files"] = (exit_status, "", "")
    gated = replace(step("a"), gate=(lambda _: verdict,), stable_for=stable_for)

    trace, _ = run_lane(Lane((gated,)), History(), {Observe: [world.facts(HA)] * 3})

    assert trace == ["a Observe"] * polls + ["a refused"]


def test_a_step_with_a_stability_period_is_refused_at_the_first_gate_failure() -> None:
    stable = replace(step("a", gate=False), allow_cached_facts=True, stable_for=3.0)

    trace, _ = run_lane(Lane((stable,)), History(), {})

    assert trace == ["a Observe", "a refused"]


def test_a_failed_gate_stops_the_lane_before_any_command_runs() -> None:
    trace, stopped = run_lane(Lane((step("a", gate=False), step("b"))), History(), {})

    assert trace == ["a Observe", "a refused"]
    assert stopped is not None
    assert (stopped.phase, stopped.why) == (Phase.REFUSED, "the gate is shut")


def test_a_step_that_does_not_settle_stops_the_lane_as_stuck() -> None:
    trace, stopped = run_lane(Lane((step("a"), step("b"))), History(), {Settle: [unmet("pve02 is away")]})

    assert trace[-1] == "a stuck"
    assert stopped is not None
    assert stopped.why == "pve02 is away"


def test_resume_waits_for_a_started_step_before_checking_its_gate() -> None:
    trace, _ = run_lane(Lane((step("a"),)), History(in_progress=frozenset("a"), acted=frozenset("a")), {})

    assert trace == ["a Settle", "a done"]


def test_resume_checks_the_gate_again_if_a_started_step_had_no_effect() -> None:
    history = History(in_progress=frozenset("a"), acted=frozenset("a"))

    trace, stopped = run_lane(Lane((step("a"),)), history, {Settle: [unmet("not yet")]})
    assert trace == ["a Settle", "a Observe", "a Act", "a Settle", "a done"]
    assert stopped is None

    trace, stopped = run_lane(Lane((step("a", gate=False),)), history, {Settle: [unmet("not yet")]})
    assert trace == ["a Settle", "a Observe", "a refused"]


def test_a_step_that_has_acted_and_did_not_settle_is_stuck_and_not_run_twice() -> None:
    history = History(in_progress=frozenset("a"), acted=frozenset("a"))

    trace, stopped = run_lane(Lane((step("a", done=True),)), history, {Settle: [unmet("pve02 is away")]})

    assert trace == ["a Settle", "a Observe", "a stuck"]
    assert stopped is not None
    assert stopped.why == "pve02 is away"


@pytest.mark.parametrize(
    ("answer", "phase"), [(NotRun("the lease is gone"), Phase.REFUSED), (Pausing("asked to"), Phase.PAUSED)]
)
def test_commands_that_were_not_run_stop_the_lane(answer: NotRun, phase: Phase) -> None:
    _, stopped = run_lane(Lane((step("a"), step("b"))), History(), {Act: [answer]})

    assert stopped is not None
    assert (stopped.phase, stopped.why) == (phase, str(answer))


def test_resume_does_not_reapply_a_temporary_setting_once_its_restore_has_started() -> None:
    lane = Lane((step("disarm", restored_by=step("arm")), step("work", done=True), step("arm")))

    before, _ = run_lane(lane, History(), {})
    after, _ = run_lane(lane, History(in_progress=frozenset({"arm"}), acted=frozenset({"disarm", "arm"})), {})

    assert before[0] == "disarm Observe"
    assert after == ["work Observe", "work already", "arm Settle", "arm done"]


def test_a_passing_verdict_equals_met_and_an_unmet_verdict_keeps_its_reason() -> None:
    assert Verdict(True) == MET
    assert unmet("why").why == "why"


def test_a_failed_command_is_reported_only_if_the_step_misses_its_goal() -> None:
    lane = Lane((step("one"),))
    failure = Failed("pve01 said: the file is another one by now (exit 3)")

    _, stopped = run_lane(lane, History(), {Act: [failure], Settle: [unmet("pve01 has the old file")]})
    trace, stopped_after_success = run_lane(lane, History(), {Act: [failure]})

    assert stopped is not None
    assert (stopped.phase, stopped.why) == (
        Phase.STUCK,
        "pve01 has the old file; pve01 said: the file is another one by now (exit 3)",
    )
    assert stopped_after_success is None
    assert trace[-1] == "one done"


def test_resume_verifies_completed_checks_in_one_poll_and_does_not_repeat_them() -> None:
    ended = History(acted=frozenset("abc"), ended=frozenset("abc"))

    trace, stopped = run_lane(Lane((*(verification(name, done=True) for name in "abc"), step("d"))), ended, {})

    assert trace == ["a Observe", "d Observe", "d Act", "d Settle", "d done"]
    assert stopped is None


def test_a_finished_step_never_acts_again_even_if_its_effect_is_gone() -> None:
    trace, _ = run_lane(Lane((step("a"), step("b", done=True))), History(ended=frozenset("a")), {})

    assert trace == ["b Observe", "b already"]


@pytest.mark.parametrize(("gate", "result"), [(True, ["a skipped", "b Observe", "b already"]), (False, ["a refused"])])
def test_a_failed_data_check_skips_a_step_unless_its_gate_fails_too(gate: bool, result: list[str]) -> None:
    revert = replace(step("a", gate=gate), data_checks=(lambda _facts: unmet("the target has newer data"),))

    trace, _ = run_lane(Lane((revert, step("b", done=True))), History(), {})

    assert [effect for effect in trace if effect != "a Observe"] == result


def test_resume_waits_again_for_a_completed_check_that_no_longer_passes() -> None:
    ended = History(acted=frozenset("ab"), ended=frozenset("ab"))

    trace, _ = run_lane(Lane((verification("a"), verification("b", done=True))), ended, {})
    _, stopped = run_lane(Lane((verification("a", gate=False),)), ended, {})

    assert trace == ["a Observe", "a Observe", "a Act", "a Settle", "a done", "b Observe"]
    assert stopped is not None
    assert stopped.phase is Phase.REFUSED


@pytest.mark.parametrize(
    ("skips", "history", "result"),
    [
        (True, History(), ["d Observe", "d skipped", "a skipped", "b Observe", "b already"]),
        (False, History(), ["d Observe", "d already", "a Observe", "a already", "b Observe", "b already"]),
        (False, History(ended=frozenset("d"), skipped=frozenset("d")), ["a skipped", "b Observe", "b already"]),
        (True, History(ended=frozenset("d")), ["a Observe", "a already", "b Observe", "b already"]),
    ],
)
def test_a_decision_skips_only_its_own_steps_and_is_not_made_again(
    skips: bool, history: History, result: list[str]
) -> None:
    decision = DecisionStep(id="d", title="decide", skip_if=check(skips), skips=("a",))

    trace, _ = run_lane(Lane((decision, step("a", done=True), step("b", done=True))), history, {})

    assert trace == result


def test_first_unmet_reports_a_permanent_failure_before_a_pending_condition() -> None:
    checks = tuple(
        (lambda _facts, verdict=verdict: verdict)
        for verdict in (MET, unmet("not a member yet"), failed_permanently("the task has failed"))
    )

    assert first_unmet(checks, FACTS) == failed_permanently("the task has failed")
    assert first_unmet(checks[:2], FACTS) == unmet("not a member yet")
    assert first_unmet(checks[:1], FACTS) == MET
