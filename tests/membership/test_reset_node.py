"""cluster.reset in memory: a removed node, a join that broke off, the last node; killed; each gate left out."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from pvefleet.cluster.run import RunState
from pvefleet.engine import journal_copies, runs
from pvefleet.engine.procedure import Lane
from pvefleet.membership.reset import ResetNode, ResetPremise
from tests.support import branches
from tests.support.gates import name_of
from tests.support.scenarios.joining_reset_node import (
    NODE,
    RUN,
    ResetStage,
    planned,
    staged,
    start,
)
from tests.support.stage import Process
from tests.support.takeover import take_up
from tests.support.world import NOW


def native(stage: ResetStage) -> list[str]:
    return [line for _, line in stage.asked if line.startswith(("systemd-run", "pvecm", "ssh"))]


def test_after_a_join_that_broke_off_it_also_leaves_the_nodelist(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage", listed=True)

    report = start(stage.process("one"))

    assert report.state is RunState.DONE, report.steps
    assert native(stage) == ["systemd-run separate", f"pvecm delnode {NODE}"]
    assert not stage.folder(NODE).exists()
    assert any("cluster.join" in line for line in report.next)


@pytest.mark.slow
@pytest.mark.parametrize(("count", "last"), [(3, []), (4, ["pvecm qdevice remove"])])
def test_a_qdevice_that_does_not_fit_those_who_stay_goes_once_the_nodelist_has_them_alone(
    tmp_path: Path, count: int, last: list[str]
) -> None:
    """``pvecm`` removes it only while the whole nodelist is online, and the node will not be any more."""
    stage = staged(tmp_path / "stage", count, listed=True, device=True)

    report = start(stage.process("one"))

    assert report.state is RunState.DONE, report.steps
    assert native(stage) == ["systemd-run separate", f"pvecm delnode {NODE}", *last]


def test_a_node_that_was_removed_is_separated_alone(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage")

    report = start(stage.process("one"))

    assert report.state is RunState.DONE, report.steps
    assert native(stage) == ["systemd-run separate"]


def test_a_script_that_fails_is_quoted_at_once(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage")
    stage.fails = True

    report = start(stage.process("one"))

    assert report.state is RunState.STUCK
    assert report.steps[0].why.startswith(f"{NODE}: no such name (exit status 1)")


@pytest.mark.sweep
@pytest.mark.parametrize("listed", [False, True], ids=["removed", "broken-join"])
def test_killed_at_any_moment_and_resumed_it_ends_as_if_undisturbed(tmp_path: Path, listed: bool) -> None:
    calm = staged(tmp_path / "calm", listed=listed)
    process = calm.process("one")
    start(process)

    def check(stage: ResetStage, moment: int) -> None:
        report = take_up(stage.process("two"), ResetNode)
        if report is not None:
            assert report.state is RunState.DONE, (moment, report.steps)
            assert native(stage) == native(calm), moment
            assert not journal_copies.read_runs(stage.process("three").site()).leases, moment

    branches.sweep(tmp_path, lambda folder: staged(folder, listed=listed), start, check)


def comes_back(stage: ResetStage) -> None:
    """Its corosync runs again, and it is a member."""
    stage.world[NODE].corosync = "running"


def is_armed(stage: ResetStage) -> None:
    stage.world[NODE].overrides["ha-watchdog"] = (0, "armed\nSoftware Watchdog\n", "")


def is_at_it(stage: ResetStage) -> None:
    stage.world[NODE].overrides["detached-tasks"] = (
        0,
        "task reset\nunit active\nsaid stopping the cluster services\n",
        "",
    )


GATES: dict[str, Callable[[ResetStage], None]] = {
    "is_safe_to_reset": comes_back,
    "watchdog_released": is_armed,
    "is_not_running": is_at_it,
}


@dataclass(frozen=True, slots=True)
class Without(ResetNode):
    """The procedure with one gate of its first step left out."""

    dropped: str = ""

    def lanes(self, premise: ResetPremise) -> Iterator[Lane]:
        for lane in ResetNode(self.node).lanes(premise):
            first, *others = lane.steps
            kept = tuple(one for one in first.gate if name_of(one) != self.dropped)
            yield Lane((replace(first, gate=kept), *others))


def test_every_gate_has_a_world_that_breaks_it(tmp_path: Path) -> None:
    first = planned(staged(tmp_path / "stage").process("one")).lanes[0].steps[0]
    assert {name_of(check) for check in first.gate} == set(GATES)


@pytest.mark.sweep
@pytest.mark.parametrize("gate", GATES)
def test_without_this_gate_the_node_would_have_been_separated(tmp_path: Path, gate: str) -> None:
    """All is well while the plan is made, and not any more before the step: only the gate stands in between."""
    for dropped in ("", gate):
        stage = staged(tmp_path / f"without-{dropped}", listed=True)
        process = stage.process("one")
        plan = planned(process, Without(NODE, dropped=dropped))

        def once_begun(_moment: int, stage: ResetStage = stage, process: Process = process) -> None:
            if process.events and stage.now < NOW + 60:
                stage.pass_time(60)
                GATES[gate](stage)

        process.at_moment = once_begun
        runs.start(plan, process.site(), RUN)

        assert ("systemd-run separate" in native(stage)) is bool(dropped)


def test_the_impact_says_what_is_deleted_from_the_node(tmp_path: Path) -> None:
    impact = planned(staged(tmp_path / "stage").process("one")).report.impact

    assert impact[0] == f"the cluster, HA and replication configuration is deleted from {NODE}"
