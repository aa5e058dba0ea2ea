"""The commands of a step: one node after another, or side by side where each node is by itself."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.core.errors import UnreachableReason
from pvefleet.core.node import Node
from pvefleet.engine import lease, step_execution
from pvefleet.engine.journal import Entry
from pvefleet.engine.lease import Lease
from pvefleet.engine.procedure import Command, Step
from pvefleet.engine.state_machine import Failed, NotRun
from pvefleet.engine.step_execution import StepExecution
from tests.support.stage import Stage, restarts
from tests.support.world import World

ACT = tuple(Command(node, ("systemctl", "restart", "corosync"), 5.0) for node in ("pve01", "pve02", "pve01"))
MINE = Lease("20261121-032104-0001", 1, "somebody@somewhere")


@pytest.fixture
def stage(tmp_path: Path) -> Stage:
    return Stage(tmp_path / "stage", World(3), restarts)


def acted(stage: Stage, *, apart: bool) -> tuple[StepExecution, list[list[str]]]:
    """Run the commands, and return what became of them, and which nodes were at work at the same time."""
    site, rounds = stage.process("one").site(), list[list[str]]()
    on_nodes = site.on_nodes

    def noted(work: object, nodes: Sequence[Node], seconds: float) -> object:
        rounds.append([node.name for node in nodes])
        return on_nodes(work, nodes, seconds)  # type: ignore[arg-type]

    there = [site.nodes[name] for name in ("pve01", "pve02") if not stage.world[name].unreachable]
    lease.take(MINE, there, on_nodes, quorate=())
    step = Step(id="restart", title="restart", gate=(), act=ACT, done=(), timeout=1.0, parallel=apart)
    deed = StepExecution(
        step, Entry(1, 1, "2026-11-21T03:21:05Z", "restart", "intent"), step_execution.command_batches(step)
    )
    step_execution.execute_steps([deed], replace(site, on_nodes=noted), MINE)  # type: ignore[arg-type]
    return deed, rounds


def test_one_after_another_in_their_order(stage: Stage) -> None:
    deed, rounds = acted(stage, apart=False)

    assert (deed.answer, rounds) == (None, [["pve01"], ["pve02"], ["pve01"]])


def test_side_by_side_each_node_once(stage: Stage) -> None:
    deed, rounds = acted(stage, apart=True)

    assert (deed.answer, rounds) == (None, [["pve01", "pve02"]])
    assert sorted(node for node, _ in stage.asked) == ["pve01", "pve01", "pve02"]


@pytest.mark.parametrize("away", ["pve01", "pve02"])
def test_what_has_run_on_one_node_is_never_taken_for_nothing(stage: Stage, away: str) -> None:
    stage.world[away].unreachable = UnreachableReason.TIMEOUT

    answer = acted(stage, apart=True)[0].answer

    assert isinstance(answer, Failed)
    assert not isinstance(answer, NotRun)
