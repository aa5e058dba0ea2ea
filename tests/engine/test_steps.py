"""Tests that a step or a lane that makes no sense cannot be built, and that procedures build their steps whole."""

from __future__ import annotations

import sys
from dataclasses import replace
from pathlib import Path
from typing import Any, get_args

import pytest

import pvefleet
from pvefleet.engine.commands import Command
from pvefleet.engine.lanes import Lane
from pvefleet.engine.steps import ActionStep, DecisionStep, InvalidStep, OnResume, Revert, Step, VerificationStep
from pvefleet.engine.targets import Access, Target
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.model.cluster import Cluster
from pvefleet.model.verdict import MET, Verdict, first_unmet, unmet
from tests.gates.scenarios import SCENARIOS

FACTS = Cluster("lab", "2026-11-21T03:21:04Z", ())
ENGINE = Path(pvefleet.__file__).parent / "engine"


def passes(_facts: ClusterFacts) -> Verdict:
    return MET


def fails(_facts: ClusterFacts) -> Verdict:
    return unmet("not yet")


def action(name: str = "a", **fields: Any) -> ActionStep:
    defaults = {"gate": (), "act": (Command("pve01", ("true",), 5.0),), "done": (fails,), "timeout": 1.0}
    return ActionStep(id=name, title=name, **defaults | fields)


def verification(**fields: Any) -> VerificationStep:
    return VerificationStep(id="v", title="v", **{"done": (passes,), "timeout": 1.0} | fields)


def decision(*skips: str, **fields: Any) -> DecisionStep:
    return DecisionStep(id="d", title="d", skip_if=passes, skips=skips, **fields)


REPEAT = OnResume.REPEAT


@pytest.mark.parametrize(
    ("build", "problem"),
    [
        (lambda: action(act=()), "has no commands"),
        (lambda: action(done=()), "has no done check"),
        (lambda: action(revert=Revert.on_undo(action())), "same ID as its undo step"),
        (lambda: action(hidden_if_done=True), "needs OnResume.REPEAT"),
        (lambda: action(on_resume=REPEAT, targets=(Target(100, Access.DISCARDS),)), "discards data"),
        (lambda: action(on_resume=REPEAT, unlisted_loss="everything"), "discards data"),
        (lambda: action(on_resume=REPEAT, stops_node="pve01"), "stops a node"),
        (lambda: action(on_resume=REPEAT, revert=Revert.on_undo(action("b"))), "lasting change"),
        (lambda: verification(done=()), "verifies nothing"),
        (lambda: verification(on_resume=REPEAT), "has no commands"),
        (decision, "can skip no step"),
        (lambda: Lane((action(), action())), "must be unique"),
        (lambda: Lane((action(revert=Revert.in_lane(action("b"))),)), "refers to b"),
        (lambda: Lane((action("b"), action(revert=Revert.in_lane(action("b"))))), "refers to b"),
        (lambda: Lane((action(), decision("a"))), "refers to a"),
    ],
)
def test_a_contradictory_step_or_lane_fails_when_it_is_built(build: Any, problem: str) -> None:
    with pytest.raises(InvalidStep, match=problem):
        build()


@pytest.mark.parametrize(
    "build",
    [
        lambda: verification(act=()),
        lambda: verification(revert=None),
        lambda: decision("a", done=(passes,)),
        lambda: action(skip_if=passes),
        lambda: ActionStep(id="a", title="a", act=action().act, done=(passes,), timeout=1.0),
    ],
    ids=["commands", "revert", "done", "skip_if", "action without a gate"],
)
def test_each_type_of_step_has_only_its_own_fields(build: Any) -> None:
    with pytest.raises(TypeError):
        build()


def test_a_further_gate_keeps_the_checks_and_longer_timeout_of_the_step() -> None:
    step = action(gate=(passes,), gate_timeout=60.0)

    gated = step.with_gate(fails, timeout=5.0)

    assert (gated.gate, gated.gate_timeout) == ((passes, fails), 60.0)


def test_a_wrapper_gets_the_original_done_checks() -> None:
    def inverted(facts: ClusterFacts, *, checks: Any) -> Verdict:
        return Verdict(not first_unmet(checks, facts).met)

    assert action(done=(fails,)).wrap_done(inverted).is_done(FACTS)
    assert not action(done=(passes,)).wrap_done(inverted).is_done(FACTS)


def patched_steps(build: Any, monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Call *build*, and return the functions outside the engine that copy a step with ``dataclasses.replace``."""
    found = []
    for kind in get_args(Step):

        def record(step: Step, validate: Any = kind.__post_init__) -> None:
            # The frames are this function, __init__, and the caller of the constructor.
            frame, is_copy = sys._getframe(2), False
            while frame.f_globals["__name__"] == "dataclasses":
                frame, is_copy = frame.f_back, True
            if is_copy and Path(frame.f_code.co_filename).parent != ENGINE:
                found.append(frame.f_code.co_name)
            validate(step)

        monkeypatch.setattr(kind, "__post_init__", record)
    build()
    return found


def test_patched_steps_finds_a_step_that_is_copied_outside_the_engine(monkeypatch: pytest.MonkeyPatch) -> None:
    def build() -> None:
        replace(action().with_gate(passes), title="patched")

    assert patched_steps(build, monkeypatch) == ["build"]


@pytest.mark.slow
@pytest.mark.parametrize("name", sorted(SCENARIOS))
def test_every_procedure_builds_its_steps_whole(tmp_path: Path, name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    scenario = SCENARIOS[name]
    plan = scenario.plan(scenario.make_stage(tmp_path))

    assert patched_steps(lambda: list(plan.procedure.lanes(plan.premise)), monkeypatch) == []
