"""Every procedure either leaves guests alone, or fails if a guest that it has moved, stopped or started is down."""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from pvefleet.core.errors import ExitCode
from pvefleet.engine.reports.runs import RunState
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.section import Reads
from tests.commands.record import Change, Verifies
from tests.released.changes import CHANGES
from tests.released.journals import plan_and_run
from tests.support.in_memory.process import Process
from tests.support.in_memory.stage import Stage
from tests.support.procedures import PROCEDURES


@dataclass(frozen=True)
class Scenario:
    """A run in which one guest is moved, stopped or started.

    Attributes:
        vmid: the guest.
        stopped: the guest is stopped before the run.
    """

    change: Change
    vmid: int
    stopped: bool = False

    def stage(self, directory: Path) -> Stage:
        stage = self.change.stage(directory)
        if self.stopped:
            set_status(stage, self.vmid, "stopped")
        return stage


def scenario_of(change: Change, guest: Verifies) -> Scenario:
    change = replace(change, procedure=guest.procedure or change.procedure, stage=guest.stage or change.stage)
    return Scenario(change, guest.vmid, guest.stopped)


SCENARIOS = [scenario_of(change, change.guests) for change in CHANGES.values() if isinstance(change.guests, Verifies)]


def state_of(stage: Stage, vmid: int) -> tuple[str, str]:
    """Return the guest's node and status. An unreachable node that still lists the guest comes last."""
    nodes = sorted(stage.world.nodes.values(), key=lambda node: node.unreachable is not None)
    return next((node.name, guests[vmid]) for node in nodes for guests in (node.vms, node.containers) if vmid in guests)


def set_status(stage: Stage, vmid: int, status: str) -> None:
    node = stage.world[state_of(stage, vmid)[0]]
    (node.vms if vmid in node.vms else node.containers)[vmid] = status


def guest_commands(stage: Stage) -> int:
    return sum(bool(re.search(r"\b(qm|pct|ha-manager)\b", line)) for _, line in stage.commands_run)


def before_each_poll(process: Process, action: Callable[[], None]) -> Process:
    observe = process._observe

    def act_and_observe(reads: Reads) -> ClusterFacts:
        action()
        return observe(reads)

    process._observe = act_and_observe  # type: ignore[method-assign]
    return process


def test_every_procedure_either_leaves_guests_alone_or_has_a_verification_scenario() -> None:
    unaffected = [name for name, change in CHANGES.items() if change.guests and isinstance(change.guests, str)]
    unaffected.append("cluster.shutdown --emergency")  # Each node's job verifies its own guests, without the engine.

    assert sorted([*unaffected, *(scenario.change.procedure.name for scenario in SCENARIOS)]) == sorted(PROCEDURES)


@pytest.mark.slow
@pytest.mark.parametrize("scenario", SCENARIOS, ids=lambda scenario: scenario.change.procedure.name)
def test_a_run_fails_and_names_a_guest_that_ends_in_the_wrong_state(scenario: Scenario, tmp_path: Path) -> None:
    """The guest reaches its planned state and loses it after the run's last guest command. HA cannot correct that."""
    vmid = scenario.vmid
    healthy = scenario.stage(tmp_path / "healthy")
    assert plan_and_run(healthy.process("one"), scenario.change).state is RunState.DONE
    healthy.advance_time(60.0)
    planned = state_of(healthy, vmid)
    stage = scenario.stage(tmp_path / "faulty")
    flipped = False

    def flip_the_state() -> None:
        nonlocal flipped
        if flipped:
            # The remaining polls can only time out, so simulate fewer of them.
            stage.advance_time(600.0)
        if state_of(stage, vmid) == planned and guest_commands(stage) >= guest_commands(healthy):
            set_status(stage, vmid, "stopped" if planned[1] == "running" else "running")
            flipped = True

    report = plan_and_run(before_each_poll(stage.process("one"), flip_the_state), scenario.change)

    assert report.exit_code in (ExitCode.STOPPED_MIDWAY, ExitCode.NEEDS_HANDS), report.steps
    assert str(vmid) in " ".join(step.why for step in report.steps if step.phase in ("stuck", "refused"))
