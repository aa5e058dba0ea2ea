"""Tests that the commands of a step run in sequence, or on all nodes at once if the step is parallel."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.core.errors import UnreachableReason
from pvefleet.core.node import Node
from pvefleet.engine import lease, runs, step_execution
from pvefleet.engine.commands import Command
from pvefleet.engine.journal import Entry
from pvefleet.engine.lanes import Lane
from pvefleet.engine.lease import Lease
from pvefleet.engine.state_machine import Failed, NotRun
from pvefleet.engine.step_execution import StepExecution
from pvefleet.engine.steps import ActionStep
from pvefleet.model.verdict import MET
from tests.gates.scenarios import SCENARIOS
from tests.support.in_memory.call import Call, Interrupted
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World

COMMANDS = tuple(Command(node, ("systemctl", "restart", "corosync"), 5.0) for node in ("pve01", "pve02", "pve01"))
LEASE = Lease("20261121-032104-0001", 1, "somebody@somewhere")


@pytest.fixture
def stage(tmp_path: Path) -> Stage:
    return Stage(tmp_path / "stage", World(3))


def execute_step(stage: Stage, *, parallel: bool, continues: bool = False) -> tuple[StepExecution, list[list[str]]]:
    """Run the commands, and return the execution and, for each round, the nodes that worked at the same time."""
    site, rounds = stage.process("one").run_context(), list[list[str]]()
    on_nodes = site.on_nodes

    def record_round(work: object, nodes: Sequence[Node], seconds: float) -> object:
        rounds.append([node.name for node in nodes])
        return on_nodes(work, nodes, seconds)  # type: ignore[arg-type]

    reachable = [site.nodes[name] for name in ("pve01", "pve02") if not stage.world[name].unreachable]
    lease.take(LEASE, reachable, on_nodes, quorate=())
    step = ActionStep(
        id="restart", title="restart", gate=(), act=COMMANDS, done=(lambda _: MET,), timeout=1.0, parallel=parallel
    )
    step = replace(step, continues_after_failure=continues)
    execution = StepExecution(
        step, Entry(1, 1, "2026-11-21T03:21:05Z", "restart", "intent"), step_execution.command_batches(step)
    )
    step_execution.execute_steps([execution], replace(site, on_nodes=record_round), LEASE)  # type: ignore[arg-type]
    return execution, rounds


def test_a_sequential_step_runs_its_commands_one_node_at_a_time_in_order(stage: Stage) -> None:
    execution, rounds = execute_step(stage, parallel=False)

    assert (execution.answer, rounds) == (None, [["pve01"], ["pve02"], ["pve01"]])


def test_a_parallel_step_contacts_each_node_once_in_a_single_round(stage: Stage) -> None:
    execution, rounds = execute_step(stage, parallel=True)

    assert (execution.answer, rounds) == (None, [["pve01", "pve02"]])
    assert sorted(node for node, _ in stage.commands_run) == ["pve01", "pve01", "pve02"]


@pytest.mark.parametrize("offline", ["pve01", "pve02"])
def test_a_parallel_step_that_ran_on_only_one_node_counts_as_failed_not_as_not_run(stage: Stage, offline: str) -> None:
    stage.world[offline].unreachable = UnreachableReason.TIMEOUT

    answer = execute_step(stage, parallel=True)[0].answer

    assert isinstance(answer, Failed)
    assert not isinstance(answer, NotRun)


@pytest.mark.parametrize(
    ("parallel", "continues", "nodes"),
    [
        (False, False, ["pve01"]),
        (True, False, ["pve01", "pve02"]),
        (False, True, ["pve01", "pve01", "pve02"]),
        (True, True, ["pve01", "pve01", "pve02"]),
    ],
)
def test_a_failed_command_skips_the_remaining_commands_unless_its_step_continues(
    stage: Stage, parallel: bool, continues: bool, nodes: list[str]
) -> None:
    stage.fail("^systemctl restart", "the unit is masked", node="pve01", times=1)

    answer = execute_step(stage, parallel=parallel, continues=continues)[0].answer

    assert answer == Failed("pve01 reported: the unit is masked (exit status 255)")
    assert sorted(node for node, _ in stage.commands_run) == nodes


@pytest.mark.parametrize("continues", [False, True])
def test_an_unknown_outcome_skips_the_commands_on_other_nodes_unless_the_step_continues(
    stage: Stage, continues: bool
) -> None:
    def lose_connection(_call: Call) -> None:
        raise Interrupted

    stage.on("^systemctl restart", lose_connection, times=1)

    execution, rounds = execute_step(stage, parallel=False, continues=continues)

    assert len(rounds) == (3 if continues else 1)
    assert continues or "pve01 did not report the result" in str(execution.answer)


@pytest.mark.slow
def test_a_step_does_not_wait_for_the_effect_of_a_command_that_was_skipped(tmp_path: Path) -> None:
    scenario = SCENARIOS["snapshot.rollback"]
    stage = scenario.make_stage(tmp_path)
    plan = scenario.plan(stage)
    rollback = next(step for lane in plan.lanes for step in lane.steps if step.id == "rollback/100")
    probe = replace(rollback.act[0], argv=("/bin/sh", "-c", "echo the probe has crashed; exit 1"))
    plan, started = (
        replace(plan, lanes=(Lane((replace(rollback, gate=(), act=(probe, *rollback.act[1:])),)),)),
        stage.now,
    )

    runs.start(plan, stage.process("one").run_context(), LEASE.run)

    assert stage.commands("rollback") == []
    assert 0 < stage.now - started < rollback.timeout / 2
