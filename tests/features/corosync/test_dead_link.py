"""``cluster.add-link`` reconnects nodes whose only link is dead, without forcing quorum."""

from __future__ import annotations

from copy import deepcopy
from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.core.program import PROGRAM
from pvefleet.engine import planning, runs
from pvefleet.engine.acceptance import Accept
from pvefleet.engine.reports.runs import PlanReport, RunReport, RunState
from pvefleet.features.corosync.change_links import AddLink, RemoveLink
from tests.support import kill_sweep
from tests.support.in_memory.process import Process
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World
from tests.support.interrupted_runs import resume_open_run
from tests.support.plans import facts_for
from tests.support.scenarios.corosync_change_links import (
    RECONNECT,
    change_both_copies,
    make_dead_link_stage,
    world_with_dead_link,
)
from tests.support.scenarios.corosync_set_totem import config_versions
from tests.support.stage_operator import StageOperator

RUN = "20261121-032104-0001"
ADD_LINK = f"{PROGRAM} cluster.add-link --link 1 --address pve01=10.78.0.1 --address pve02=10.78.0.2"


def plan(world: World, *accepts: Accept, procedure: AddLink = RECONNECT) -> PlanReport:
    return planning.plan(procedure, facts_for(procedure, world, accepts), accepts).report


def start(process: Process) -> RunReport:
    context = process.run_context()
    planned = planning.plan(RECONNECT, facts_for(RECONNECT, context), ())
    assert not planned.report.refusals
    return runs.start(planned, context, RUN)


def assert_closed(stage: Stage, report: RunReport, state: RunState) -> None:
    assert report.state is state, report.steps
    assert set(config_versions(stage)) == {4 if state is RunState.DONE else 3}
    assert set(map(stage.world.is_quorate, stage.world.nodes)) == {state is RunState.DONE}
    assert stage.leftover_files() == []


def status_commands(stage: Stage, monkeypatch: pytest.MonkeyPatch) -> list[str]:
    operator = StageOperator(stage, monkeypatch)
    operator.type(f"{PROGRAM} cluster.status")
    return list(operator.last.findings[0].commands)


def test_status_advises_a_link_on_the_shared_network(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    assert status_commands(make_dead_link_stage(tmp_path), monkeypatch) == ["ping -c 3 10.77.0.1", ADD_LINK]


@pytest.mark.parametrize("obstacle", ["no other network", "dead node", "quorate partition"])
def test_status_does_not_advise_a_link_that_cannot_be_added(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, obstacle: str
) -> None:
    world = world_with_dead_link(3)
    if obstacle == "no other network":
        world.links = 1
    elif obstacle == "dead node":
        world.kill("pve03")
    else:
        world.cut.remove(("pve02", 0))

    assert "add-link" not in " ".join(status_commands(Stage(tmp_path, world), monkeypatch))


@pytest.mark.slow
@pytest.mark.parametrize("count", [2, 3])
def test_new_link_restores_quorum_and_the_dead_link_can_be_removed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, count: int
) -> None:
    stage = Stage(tmp_path, world_with_dead_link(count))

    report = start(stage.process("one"))

    assert_closed(stage, report, RunState.DONE)
    assert f"{PROGRAM} cluster.remove-link --link 0" in [step.command for step in report.advice]
    operator = StageOperator(stage, monkeypatch)
    operator.change(RemoveLink(link=0, asked=RECONNECT.asked))
    assert operator.last.state is RunState.DONE
    assert list(stage.world.running_links()) == [1]


@pytest.mark.slow
def test_undo_restores_the_exact_files_if_the_new_link_does_not_connect(tmp_path: Path) -> None:
    stage = make_dead_link_stage(tmp_path)
    stage.world.cut.add(("pve02", 1))

    assert start(stage.process("one")).state is RunState.STUCK

    assert_closed(stage, resume_open_run(stage.process("two"), AddLink, runs.undo), RunState.UNDONE)
    assert not plan(stage.world).refusals


@pytest.mark.slow
def test_resume_reconnects_the_node_whose_reload_has_failed(tmp_path: Path) -> None:
    stage = Stage(tmp_path, world_with_dead_link(3))
    stage.world["pve01"].missed_reloads = {1}

    assert start(stage.process("one")).state is RunState.STUCK

    assert_closed(stage, resume_open_run(stage.process("two"), AddLink), RunState.DONE)


def test_armed_watchdog_must_be_accepted_because_ha_cannot_be_disarmed() -> None:
    world, procedure = world_with_dead_link(), replace(RECONNECT, disarm_ha=True)
    world["pve02"].overrides["ha-watchdog"] = (0, "armed\nSoftware Watchdog\n", "")

    assert plan(world, procedure=procedure).refusals == ("CHG-W-0001:pve02",)
    accepted = plan(world, Accept("CHG-W-0001", "pve02", "test"), procedure=procedure)
    assert not accepted.refusals
    assert [step.id for step in accepted.steps] == ["stage/4", "arm/4", "load/4", "write/4", "cancel/4"]


def test_lost_changes_of_a_diverged_copy_must_be_accepted() -> None:
    world = world_with_dead_link()
    change_both_copies(world)

    assert plan(world).refusals == ("CHG-W-0009:pve02",)
    assert not plan(world, Accept("CHG-W-0009", "pve02", "test")).refusals


def test_changes_on_only_one_side_need_no_acceptance() -> None:
    world = world_with_dead_link()
    world["pve01"].database_entries = [("user.cfg", 2, 1000)]
    world["pve02"].database_entries = [("user.cfg", 20, 2000)]

    assert not plan(world).refusals


def test_guest_that_the_other_side_has_taken_must_be_shut_down_first() -> None:
    world = world_with_dead_link()
    world.own["pve02"] = copy = deepcopy(world.shared)
    copy.confs = {("pve02", kind, vmid): text for (_, kind, vmid), text in copy.confs.items()}
    world["pve02"].database_entries = [("user.cfg", 20, 2000)]

    assert plan(world).refusals == ("CHG-W-0009:pve01",)
    (refusal,) = plan(world, Accept("CHG-W-0009", "pve01", "test")).refusals
    assert "guest 100 runs on pve01, but would belong to pve02" in refusal


@pytest.mark.parametrize("source", ["database", "vmlist", "guest-processes", "quorum"])
def test_reconnection_is_refused_if_a_source_times_out(source: str) -> None:
    world = world_with_dead_link()
    world["pve02"].overrides[source] = (124, "", "")

    assert plan(world).refusals


def test_refusal_says_how_to_end_a_forced_quorum() -> None:
    world = world_with_dead_link()
    world["pve02"].overrides["quorum"] = world.answer("pve02", "quorum")
    world.expected = 1

    assert plan(world).next_command == "on pve01: corosync-cfgtool -R"


@pytest.mark.sweep
def test_reconnection_killed_at_any_point_completes_on_resume(tmp_path: Path) -> None:
    def check(stage: Stage, _kill_point: int) -> None:
        if report := resume_open_run(stage.process("two"), AddLink):
            assert_closed(stage, report, RunState.DONE)

    kill_sweep.sweep(tmp_path, make_dead_link_stage, start, check)


@pytest.mark.sweep
def test_reconnection_killed_at_any_point_is_undone_unless_that_costs_quorum(tmp_path: Path) -> None:
    def check(stage: Stage, _kill_point: int) -> None:
        was_quorate = stage.world.is_quorate("pve01")
        report = resume_open_run(stage.process("two"), AddLink, runs.undo, sweep="undone")
        if report and was_quorate:
            assert report.next_command == f"{PROGRAM} run.resume {RUN}"
            assert_closed(stage, resume_open_run(stage.process("three"), AddLink), RunState.DONE)
        elif report:
            assert_closed(stage, report, RunState.UNDONE)

    kill_sweep.sweep(tmp_path, make_dead_link_stage, start, check)
