"""Test joins to a cluster with a QDevice, which Proxmox VE requires to be removed first."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.engine import planning, runs
from pvefleet.engine.reports.runs import RunState
from pvefleet.features.membership.join import JoinCluster
from tests.support import kill_sweep
from tests.support.in_memory.process import Process
from tests.support.in_memory.stage import Stage
from tests.support.interrupted_runs import resume_open_run
from tests.support.join_stage import make_join_stage
from tests.support.joining import (
    RUN,
    is_fully_joined,
    join_procedure,
    make_manual_join_stage,
    nodes_that_ran_pvecm_add,
    plan_join,
)
from tests.support.plans import facts_for


def test_join_without_redo_qdevice_is_refused_when_the_cluster_has_a_qdevice(tmp_path: Path) -> None:
    stage = make_join_stage(tmp_path / "stage", 2, "pve03", device=True)

    assert plan_join(stage.process("one"), "pve03").report.refusals == ("PFL-E-0021:lab",)


@pytest.mark.slow
@pytest.mark.parametrize(("newcomers", "restores_qdevice"), [(("pve03",), False), (("pve03", "pve04"), True)])
def test_join_removes_the_qdevice_first_and_restores_it_for_an_even_node_count(
    tmp_path: Path, newcomers: tuple[str, ...], restores_qdevice: bool
) -> None:
    stage = make_join_stage(tmp_path / "stage", 2, *newcomers, device=True)
    process = stage.process("one")
    procedure = replace(join_procedure(stage, *newcomers), redo_qdevice=True)

    plan = planning.plan(procedure, facts_for(procedure, process.run_context()), ())
    report = runs.start(plan, process.run_context(), RUN)

    assert plan.report.refusals == ()
    assert report.state is RunState.DONE, report.steps
    titles = [step.title for step in plan.report.steps if step.id.startswith(("qdevice", "join"))]
    assert [title.partition("(new total: ")[2].partition(" votes")[0] for title in titles] == (
        ["2", "3", "4", "5"] if restores_qdevice else ["2", "3"]
    )
    commands = [" ".join(line.split()[1:3]) for _, line in stage.commands_run if line.startswith("pvecm")]
    setup = ["qdevice setup"] if restores_qdevice else []
    assert commands == ["qdevice remove", *["add 10.77.0.1"] * len(newcomers), *setup]
    assert (stage.world.device is not None) is restores_qdevice
    assert report.left == ()
    assert is_fully_joined(stage)


def plan_and_join(stage: Stage, *names: str, redo: bool) -> tuple[planning.Planned, list[str]]:
    """Join the nodes unless the plan is refused. Return the plan and the ``pvecm`` commands in the order they ran."""
    process, procedure = stage.process("one"), replace(join_procedure(stage, *names), redo_qdevice=redo)
    plan = planning.plan(procedure, facts_for(procedure, process.run_context()), ())
    if not plan.report.refusals:
        report = runs.start(plan, process.run_context(), RUN)
        assert report.state is RunState.DONE, report.steps
        assert is_fully_joined(stage)
    lines = [line.removeprefix("pvecm ") for _, line in stage.commands_run if line.startswith("pvecm")]
    return plan, [line.partition(" 1")[0] for line in lines]


def test_qdevice_also_blocks_the_join_of_a_node_with_a_stale_nodelist_entry(tmp_path: Path) -> None:
    plan, commands = plan_and_join(make_manual_join_stage(tmp_path / "stage", "request"), "pve03", redo=False)

    assert (plan.report.refusals, commands) == (("PFL-E-0021:lab",), [])


@pytest.mark.slow
@pytest.mark.parametrize(
    ("failure", "others", "expected_commands"),
    [
        ("request", (), ["delnode pve03", "qdevice remove", "add"]),
        ("request", ("pve04",), ["delnode pve03", "qdevice remove", "add", "add", "qdevice setup"]),
        ("quorum", (), ["updatecerts", "qdevice remove"]),
        ("quorum", ("pve04",), ["updatecerts", "qdevice remove", "add", "qdevice setup"]),
        ("outdated", ("pve04",), ["updatecerts", "qdevice remove", "add", "qdevice setup"]),
    ],
)
def test_join_removes_the_qdevice_only_after_all_nodes_in_the_nodelist_are_online(
    tmp_path: Path, failure: str, others: tuple[str, ...], expected_commands: list[str]
) -> None:
    """``pvecm`` refuses to remove a QDevice while a node in the nodelist is offline."""
    stage = make_manual_join_stage(tmp_path / "stage", failure, *others)

    assert plan_and_join(stage, *others, "pve03", redo=True)[1] == expected_commands


@pytest.mark.sweep
def test_resumed_rejoin_of_a_half_joined_node_with_a_qdevice_succeeds_at_every_kill_point(
    tmp_path: Path,
) -> None:
    def check(stage: Stage, kill_point: int) -> None:
        report = resume_open_run(stage.process("two"), JoinCluster)
        if report is not None:
            assert report.state is RunState.DONE, (kill_point, report.steps)
            assert nodes_that_ran_pvecm_add(stage) == ["pve03"], kill_point
            assert is_fully_joined(stage), kill_point

    def begin(process: Process) -> None:
        procedure = replace(join_procedure(process.stage, "pve03"), redo_qdevice=True)  # type: ignore[arg-type]
        context = process.run_context()
        runs.start(planning.plan(procedure, facts_for(procedure, context), ()), context, RUN)

    kill_sweep.sweep(tmp_path, lambda root: make_manual_join_stage(root, "request"), begin, check)


@pytest.mark.parametrize("redo", [False, True])
def test_join_keeps_the_qdevice_when_a_member_only_needs_its_certificate(tmp_path: Path, redo: bool) -> None:
    stage = make_join_stage(tmp_path / "stage", 2, device=True)
    stage.world["pve02"].has_certificate = False

    assert plan_and_join(stage, "pve02", redo=redo)[1] == ["updatecerts"]
    assert stage.world.device is not None


@pytest.mark.slow
@pytest.mark.parametrize("failure", ["quorum", "outdated"])
def test_join_keeps_the_qdevice_when_an_interrupted_join_only_needs_completing(tmp_path: Path, failure: str) -> None:
    stage = make_manual_join_stage(tmp_path / "stage", failure)

    assert plan_and_join(stage, "pve03", redo=False)[1] == ["updatecerts"]
    assert stage.world.device is not None
