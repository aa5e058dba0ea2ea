"""Test ``cluster.reset`` on an in-memory cluster: removed and half-joined nodes, resume, and the reset's gates."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from pvefleet.engine import journal_copies, runs
from pvefleet.engine.lanes import Lane
from pvefleet.engine.reports.runs import RunState
from pvefleet.features.membership.reset import ResetNode, ResetPremise
from tests.support import kill_sweep
from tests.support.gates import check_name
from tests.support.in_memory.node import NOW
from tests.support.in_memory.process import Process
from tests.support.in_memory.stage import Stage
from tests.support.interrupted_runs import resume_open_run
from tests.support.scenarios.joining_reset_node import NODE, RUN, make_reset_stage, plan_reset, run_reset

SEPARATE = "pvefleet-separate"
"""The name of the script that makes the node standalone."""


def native_commands(stage: Stage) -> list[str]:
    return [SEPARATE if SEPARATE in line else line for line in stage.commands(f"^pvecm|^ssh|{SEPARATE}")]


@pytest.mark.slow
def test_reset_of_a_half_joined_node_also_removes_it_from_the_nodelist(tmp_path: Path) -> None:
    stage = make_reset_stage(tmp_path / "stage", listed=True)

    report = run_reset(stage.process("one"))

    assert report.state is RunState.DONE, report.steps
    assert native_commands(stage) == [SEPARATE, f"pvecm delnode {NODE}"]
    assert not (stage.root / "pve" / "nodes" / NODE).exists()
    assert any("cluster.join" in line for line in report.next)


@pytest.mark.slow
@pytest.mark.parametrize(("count", "final_commands"), [(3, []), (4, ["pvecm qdevice remove"])])
def test_reset_removes_the_qdevice_after_delnode_when_an_odd_number_of_nodes_remains(
    tmp_path: Path, count: int, final_commands: list[str]
) -> None:
    """``pvecm`` removes a QDevice only while all nodes in the nodelist are online, and the reset node stays offline."""
    stage = make_reset_stage(tmp_path / "stage", count, listed=True, device=True)

    report = run_reset(stage.process("one"))

    assert report.state is RunState.DONE, report.steps
    assert native_commands(stage) == [SEPARATE, f"pvecm delnode {NODE}", *final_commands]


@pytest.mark.slow
def test_reset_of_an_already_removed_node_only_runs_the_separation_script(tmp_path: Path) -> None:
    stage = make_reset_stage(tmp_path / "stage")

    report = run_reset(stage.process("one"))

    assert report.state is RunState.DONE, report.steps
    assert native_commands(stage) == [SEPARATE]


@pytest.mark.slow
def test_reset_reports_the_error_output_of_a_failed_separation_script(tmp_path: Path) -> None:
    stage = make_reset_stage(tmp_path / "stage")
    stage.fail("^/bin/sh .*pvefleet-separate", "no such name", code=1)

    report = run_reset(stage.process("one"))

    assert report.state is RunState.STUCK
    assert report.steps[0].why.startswith(f"{NODE}: no such name (exit status 1)")


@pytest.mark.sweep
@pytest.mark.parametrize("listed", [False, True], ids=["removed", "broken-join"])
def test_resumed_reset_matches_an_uninterrupted_run_at_every_kill_point(tmp_path: Path, listed: bool) -> None:
    uninterrupted = make_reset_stage(tmp_path / "calm", listed=listed)
    process = uninterrupted.process("one")
    run_reset(process)

    def check(stage: Stage, kill_point: int) -> None:
        report = resume_open_run(stage.process("two"), ResetNode)
        if report is not None:
            assert report.state is RunState.DONE, (kill_point, report.steps)
            assert native_commands(stage) == native_commands(uninterrupted), kill_point
            assert not journal_copies.read_runs(stage.process("three").run_context()).leases, kill_point

    kill_sweep.sweep(tmp_path, lambda directory: make_reset_stage(directory, listed=listed), run_reset, check)


def rejoin_cluster(stage: Stage) -> None:
    """Start corosync on the node, which makes the node a member again."""
    stage.world[NODE].corosync = "running"


def arm_watchdog(stage: Stage) -> None:
    stage.world[NODE].overrides["ha-watchdog"] = (0, "armed\nSoftware Watchdog\n", "")


def start_reset_task(stage: Stage) -> None:
    stage.world[NODE].overrides["detached-tasks"] = (
        0,
        "task reset\nunit active\nsaid stopping the cluster services\n",
        "",
    )


GATES: dict[str, Callable[[Stage], None]] = {
    "is_safe_to_reset": rejoin_cluster,
    "watchdog_released": arm_watchdog,
    "is_not_running": start_reset_task,
}


@dataclass(frozen=True, slots=True)
class ResetWithoutGate(ResetNode):
    """A reset with one gate removed from its first step."""

    dropped: str = ""

    def lanes(self, premise: ResetPremise) -> Iterator[Lane]:
        for lane in ResetNode(self.node).lanes(premise):
            first, *others = lane.steps
            kept = tuple(check for check in first.gate if check_name(check) != self.dropped)
            yield Lane((replace(first, gate=kept), *others))


def test_every_gate_of_the_reset_step_has_a_test_case(tmp_path: Path) -> None:
    first = plan_reset(make_reset_stage(tmp_path / "stage").process("one")).lanes[0].steps[0]
    assert {check_name(check) for check in first.gate} == set(GATES)


@pytest.mark.sweep
@pytest.mark.parametrize("gate", GATES)
def test_reset_step_runs_in_an_unsafe_state_only_if_its_gate_is_removed(tmp_path: Path, gate: str) -> None:
    """The condition fails after planning, so only the gate can prevent the step."""
    for dropped in ("", gate):
        stage = make_reset_stage(tmp_path / f"without-{dropped}", listed=True)
        process = stage.process("one")
        plan = plan_reset(process, ResetWithoutGate(NODE, dropped=dropped))

        def violate_gate_after_start(_kill_point: int, stage: Stage = stage, process: Process = process) -> None:
            if process.events and stage.now < NOW + 60:
                stage.advance_time(60)
                GATES[gate](stage)

        process.on_kill_point = violate_gate_after_start
        runs.start(plan, process.run_context(), RUN)

        assert (SEPARATE in native_commands(stage)) is bool(dropped)


def test_reset_impact_states_which_configuration_is_deleted_from_the_node(tmp_path: Path) -> None:
    impact = plan_reset(make_reset_stage(tmp_path / "stage").process("one")).report.impact

    assert f"the cluster, HA and replication configuration is deleted from {NODE}" in impact
