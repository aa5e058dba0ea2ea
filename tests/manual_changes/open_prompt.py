"""Let a second person act while the plan waits at its prompt, and answer the prompt hours later."""

from __future__ import annotations

from copy import deepcopy
from dataclasses import replace

import pytest

from pvefleet.cli import change
from pvefleet.engine.reports.runs import PlanReport, RunReport, RunState
from tests.manual_changes import oracle
from tests.manual_changes.actions import HOUR, Action, Person, do_nothing
from tests.manual_changes.aftermath import SETTLING_SECONDS, collected_violations, let_proxmox_work
from tests.manual_changes.model import guests_of, native_commands, set_node_clocks
from tests.manual_changes.sweep import Operator, Outcome, Sweep
from tests.support.in_memory.node import NOW
from tests.support.in_memory.stage import Stage


class _NothingToChange(Exception):
    """The action does not apply to the cluster."""


def play_open_prompt(sweep: Sweep, action: Action) -> Outcome | None:
    """Return the result of a change during whose prompt *action* happens, or None if the action changes nothing."""
    stage = sweep.new_stage()
    person, before = Person(stage, sweep.start, sweep.goal), stage.world
    first_command = 0

    def answer_late(report: PlanReport, **_options: object) -> str:
        nonlocal before, first_command
        stage.advance_time(60)
        fingerprint = stage.world.fingerprint
        with person.at_own_risk():
            action(person)
            if action is not do_nothing and stage.world.fingerprint == fingerprint:
                raise _NothingToChange
            person.wait(2 * HOUR)
        _advance_node_clocks(stage)
        before, first_command = deepcopy(stage.world), len(stage.commands_run)
        return report.confirmation

    risks = sweep.scenario.plan(stage).report.accepted
    with pytest.MonkeyPatch.context() as monkeypatch, collected_violations(stage) as violations:
        operator = Operator(stage, monkeypatch)
        operator.secret = sweep.scenario.secret
        monkeypatch.setattr(change, "confirm_plan", answer_late)
        try:
            operator.change(sweep.scenario.procedure, tuple(f"{r.code}:{r.subject}={r.reason}" for r in risks))
        except _NothingToChange:
            return None
        stage.advance_time(SETTLING_SECONDS)
    effects = oracle.Effects(before, stage.world, native_commands(stage, first_command))
    faults = _harm(sweep, person, effects)
    has_succeeded = isinstance(operator.last, RunReport) and operator.last.state is RunState.DONE
    if action is do_nothing and sweep.can_succeed and not has_succeeded:
        faults.append("the change has failed, although no operator has acted")
    if violations := [*violations, *let_proxmox_work(stage)]:
        doomed = () if action is do_nothing else _doomed_by(sweep, action)
        faults += [violation for violation in violations if violation not in doomed]
    return Outcome(faults, "\n".join(operator.transcript), had_steps=bool(effects.commands))


def _advance_node_clocks(stage: Stage) -> None:
    """Set the clocks of the nodes. The last LRM status of a node that is down keeps its timestamp."""
    ages = stage.world.ha.lrm_ages
    for name, node in stage.world.nodes.items():
        if not node.is_powered:
            ages[name] = ages.get(name, 3) + stage.now - NOW - node.clock
    set_node_clocks(stage)


def _harm(sweep: Sweep, person: Person, effects: oracle.Effects) -> list[str]:
    """Return the harm of the change. The consent covers the writes of a guest that has only kept running."""
    kept_running = {vmid for vmid, guest in guests_of(sweep.start).items() if guest.is_running}
    kept_running -= person.ledger.started | person.ledger.guests
    writes = {vmid: node for vmid, node in person.ledger.writes.items() if vmid not in kept_running}
    ledger = replace(person.ledger, writes=writes)
    overwrites = set(oracle.overwriting_jobs(effects)) - sweep.accepted_overwrites
    return [
        *oracle.lost_data(effects, ledger),
        *oracle.disturbed_guests(effects, ledger),
        *oracle.broken_locks(effects, ledger),
        *(f"job {job} was enabled over unreplicated data on {node}" for job, node in overwrites),
    ]


def _doomed_by(sweep: Sweep, action: Action) -> list[str]:
    """Return the invariants that *action* breaks even if the change is never confirmed."""
    stage = sweep.new_stage()
    person = Person(stage, sweep.start, sweep.goal)
    with person.at_own_risk():
        action(person)
        person.wait(2 * HOUR)
    return let_proxmox_work(stage)
