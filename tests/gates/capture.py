"""Run a scenario once, and keep each gate with the state of the cluster in which the engine evaluates it."""

from __future__ import annotations

from collections.abc import Callable, Generator, Hashable, Iterator, Sequence
from copy import deepcopy
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import patch

from pvefleet.core.evidence import Proof
from pvefleet.engine import journal_copies, planning, runs, scheduler
from pvefleet.engine.acceptance import Accept
from pvefleet.engine.codec import decode, encode
from pvefleet.engine.demands import Demand, Forecast, poll_until_complete
from pvefleet.engine.journal import last_epoch
from pvefleet.engine.lanes import Lane
from pvefleet.engine.state_machine import Act, Effect, History, Observe, Record, drive_lane
from pvefleet.engine.steps import ActionStep, DecisionStep, Step, actions_in
from pvefleet.facts.base import BASE
from pvefleet.facts.quorum.memberships import EVIDENCE
from pvefleet.facts.quorum.qnetd import QNETD, QnetdFacts
from pvefleet.facts.section import Login, Reads, Section
from pvefleet.model.cluster import Cluster
from pvefleet.model.verdict import Check, evaluate
from tests.gates.source import guarded_lanes, trace_lanes
from tests.support.in_memory.stage import Stage
from tests.support.plans import facts_for

RUN = "20261121-032104-0001"
DONE = "done"


@dataclass(frozen=True)
class Scenario:
    """A procedure with its options, and the cluster that it runs on.

    Attributes:
        secret: what the operator enters if a command asks for a secret.
        accepted: risks, as ``CODE:SUBJECT``, that would otherwise exclude a guest.
        from_journal: build the steps as a resumed run does, without the options that are not journaled.
    """

    procedure: Any
    make_stage: Callable[[Path], Stage]
    secret: str = ""
    accepted: tuple[str, ...] = ()
    from_journal: bool = False

    def plan(self, stage: Stage) -> planning.Planned:
        """Plan the procedure, and accept the risks that would refuse it."""
        facts = facts_for(self.procedure, stage.process("planner").run_context())
        report = planning.plan(self.procedure, facts, ()).report
        risks = [
            Accept(finding.code, finding.subject, "part of the scenario")
            for finding in report.findings
            if finding.acceptable and f"{finding.code}:{finding.subject}" in (*report.refusals, *self.accepted)
        ]
        plan = planning.plan(self.procedure, facts, risks)
        assert not plan.report.refusals, plan.report.reasons
        assert plan.lanes, "the scenario has nothing to do"
        if self.from_journal:
            resumed = decode(type(plan.procedure), encode(plan.procedure))
            return replace(plan, procedure=resumed, lanes=tuple(resumed.lanes(plan.premise)))
        return plan


@dataclass
class State:
    """Everything that a poll can read at one moment."""

    world: Any
    proofs: tuple[Proof, ...]
    logins: tuple[tuple[str, str], ...]
    qnetd: QnetdFacts | None

    @classmethod
    def copy_from(cls, stage: Stage) -> State:
        return cls(deepcopy(stage.world), stage.proofs, stage.logins, stage.world.qnetd_facts())

    def poll(self, step: Step) -> Cluster:
        """Read only what the engine would read for *step*, through the real parsers."""
        demand, forecast = Demand(step, before_action=True), Forecast(self.read(Reads()))
        return poll_until_complete(self.read, forecast.expected(demand), partial(forecast.asked, demand))

    def read(self, reads: Reads) -> Cluster:
        sections = [section for section in reads if isinstance(section, Section)]
        return replace(
            self.world.with_other_clusters(self.world.facts(*(sections or [BASE])), reads),
            proofs=self.proofs if EVIDENCE in reads else (),
            logins=tuple(login for login in self.logins if Login(login[0]) in reads),
            qnetd=self.qnetd if QNETD in reads else None,
        )


@dataclass(frozen=True)
class Gate:
    """The gate of a step, an undo step or a remedy.

    Attributes:
        name: the step's id, after ``undo:`` or ``remedy:`` where that applies.
        origin: equal for gates that the same source lines build from the same checks, such as one for each guest.
    """

    name: str
    step: Step
    state: State
    origin: Hashable

    @property
    def checks(self) -> dict[str, Check]:
        """The checks by name. A repeated name gets a number, as in ``is_not_running#2``."""
        names = [check_name(check) for check in self.step.gate]
        counts = [names[: index + 1].count(name) for index, name in enumerate(names)]
        unique = (name if count == 1 else f"{name}#{count}" for name, count in zip(names, counts, strict=True))
        return dict(zip(unique, self.step.gate, strict=True))

    def blockers(self, faults: Sequence[Callable[[State], None]]) -> dict[str, str]:
        """Apply *faults* to a copy of the state. Return what keeps the step from acting, with the reasons.

        Besides the checks that refuse, this is ``done`` if the engine would skip the step before it reads the gate.
        """
        state = replace(self.state, world=deepcopy(self.state.world))
        for fault in faults:
            fault(state)
        facts = state.poll(self.step)
        found = {
            name: verdict.why for name, check in self.checks.items() if not (verdict := evaluate(check, facts)).met
        }
        if not isinstance(self.step, DecisionStep) and self.step.is_done(facts):
            found[DONE] = "the step is already done"
        return found


def check_name(check: Check) -> str:
    """Return the name of a check's function, or that of the check which it wraps."""
    if isinstance(check, partial):
        return check_name(check.keywords.get("check", check.func))
    return check.__name__


def capture_gates(scenario: Scenario, directory: Path) -> Iterator[Gate]:
    """Yield every gate of the scenario's plan.

    A step gets the state just before it acts. Its undo step and its remedy get the state just after it has ended.
    The remedy of an undo step gets the state after the undo. A step that the run does not reach gets the final state.
    """
    stage = scenario.make_stage(directory)
    plan = scenario.plan(stage)
    steps = [step for lane in guarded_lanes(plan, plan.lanes) for step in lane.steps]
    if not any(part.gate for step in steps for _, part in _gated_parts(step)):
        return
    context = replace(stage.process("operator").run_context(), read_secret=lambda _name: scenario.secret.encode())
    # A procedure from the journal cannot be planned again.
    with patch.object(runs, "_replan", return_value=plan):
        before, after = _capture(stage, partial(runs.start, plan, context, RUN, confirmed=plan.report.confirmation))
    final = State.copy_from(stage)
    undone = _undo(plan, stage) if any(step.undo and step.undo.remedy for step in actions_in(steps)) else {}
    built_at = trace_lanes(plan).step_lines
    for step in steps:
        for prefix, gated in _gated_parts(step):
            origin = (prefix, frozenset(built_at[gated.id]), tuple(map(check_name, gated.gate)))
            state = undone[gated.id] if prefix == "remedy:undo:" else (after if prefix else before).get(step.id, final)
            yield Gate(prefix + step.id, gated, state, origin)


def _gated_parts(step: Step) -> Iterator[tuple[str, Step]]:
    """Yield the step, its undo step and their remedies as steps, each with the prefix of its name."""
    if not isinstance(step, ActionStep):
        yield "", step
        return
    for prefix, part in (("", step), ("undo:", step.undo)):
        if part:
            yield prefix, part
        if part and part.remedy:
            yield f"remedy:{prefix}", replace(part, gate=part.remedy.gate, done=part.done + part.settled)


def _undo(plan: planning.Planned, stage: Stage) -> dict[str, State]:
    """Undo the finished run, and return the state after each undo step."""
    context = stage.process("operator").run_context()
    (run,) = journal_copies.read_runs(context).runs
    epoch = last_epoch(run.entries) + 1
    return _capture(stage, partial(runs.undo, run, plan.procedure, context, epoch, list(context.nodes.values())))[1]


def _capture(stage: Stage, run: Callable[[], object]) -> tuple[dict[str, State], dict[str, State]]:
    """Call *run*, and return the states before and after each step."""
    polled, acting, ended = dict[str, State](), dict[str, State](), dict[str, State]()

    def drive_and_capture(lane: Lane, history: History) -> Generator[Effect, Any, Any]:
        effects, result = drive_lane(lane, history), None
        while True:
            try:
                effect = effects.send(result)
            except StopIteration as end:
                return end.value
            states = {Observe: polled, Act: acting, Record: ended}.get(type(effect))
            if states is not None and effect.step.id not in states:
                states[effect.step.id] = State.copy_from(stage)
            result = yield effect

    with patch.object(scheduler, "drive_lane", drive_and_capture):
        run()
    return polled | acting, ended
