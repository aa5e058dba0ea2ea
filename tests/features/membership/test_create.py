"""Test ``cluster.create`` on an in-memory cluster: success, failure, resume and refusals."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from pvefleet.engine import journal_copies
from pvefleet.engine.acceptance import Accept
from pvefleet.engine.reports.runs import RunState
from pvefleet.features.membership.create import CreateCluster
from pvefleet.features.membership.preflight_records import Candidate
from tests.support import kill_sweep
from tests.support.in_memory.stage import Stage
from tests.support.interrupted_runs import resume_open_run
from tests.support.scenarios.joining_create import (
    plan_cluster_creation,
    run_cluster_creation,
    stage_with_standalone_nodes,
)


def pvecm_commands(stage: Stage) -> list[str]:
    return [line for _, line in stage.commands_run if line.startswith("pvecm")]


def test_cluster_create_succeeds_on_a_standalone_node_that_has_a_guest(tmp_path: Path) -> None:
    stage = stage_with_standalone_nodes(tmp_path / "stage")

    report = run_cluster_creation(stage.process("one"))

    assert report.state is RunState.DONE, report.steps
    assert pvecm_commands(stage) == ["pvecm create lab --link0 10.77.0.1 --link1 10.78.0.1"]
    assert [node.name for node in stage.world.nodelist] == ["pve01"]
    assert any("cluster.join" in line for line in report.next)


def test_cluster_create_passes_a_non_default_vote_count_to_pvecm(tmp_path: Path) -> None:
    procedure = CreateCluster(Candidate("pve01", ((0, "10.77.0.1"),), 2))

    (step,) = plan_cluster_creation(
        stage_with_standalone_nodes(tmp_path / "stage").process("one"), procedure=procedure
    ).report.steps

    assert step.commands == ("pve01: pvecm create lab --link0 10.77.0.1 --votes 2",)


def test_cluster_create_reports_the_error_output_of_a_failed_pvecm_create(tmp_path: Path) -> None:
    stage = stage_with_standalone_nodes(tmp_path / "stage")
    stage.fail("^pvecm create", "authentication key already exists", code=25)

    report = run_cluster_creation(stage.process("one"))

    assert report.state is RunState.STUCK
    assert "authentication key already exists" in report.steps[0].why


@pytest.mark.sweep
def test_resumed_cluster_create_matches_an_uninterrupted_run_at_every_kill_point(tmp_path: Path) -> None:
    uninterrupted = stage_with_standalone_nodes(tmp_path / "calm")
    process = uninterrupted.process("one")
    run_cluster_creation(process)

    def check(stage: Stage, kill_point: int) -> None:
        report = resume_open_run(stage.process("two"), CreateCluster)
        if report is not None:
            assert report.state is RunState.DONE, (kill_point, report.steps)
            assert pvecm_commands(stage) == pvecm_commands(uninterrupted), kill_point
            assert not journal_copies.read_runs(stage.process("three").run_context()).leases, kill_point

    kill_sweep.sweep(tmp_path, stage_with_standalone_nodes, run_cluster_creation, check)


def override_source(source: str, text: str) -> Callable[[Stage], None]:
    return lambda stage: stage.world["pve01"].overrides.update({source: (0, text, "")})


FAULTS: dict[str, Callable[[Stage], None]] = {
    "PFL-E-0008:pve01": override_source("authkey", "b" * 64 + "  /etc/corosync/authkey\n"),
    "PFL-E-0010:pve01": override_source("names", "pve01 127.0.1.1\n"),
    "PFL-E-0037:pve02": lambda stage: stage.world.kill("pve02"),
}


@pytest.mark.parametrize("finding", FAULTS)
def test_cluster_create_with_one_failed_precondition_is_refused_with_only_that_finding(
    tmp_path: Path, finding: str
) -> None:
    stage = stage_with_standalone_nodes(tmp_path / "stage")
    FAULTS[finding](stage)

    assert plan_cluster_creation(stage.process("one")).report.refusals == (finding,)
    assert not list(stage.root.glob("nodes/*/pvefleet/*"))


def test_cluster_create_is_allowed_when_an_unreachable_inventory_node_is_accepted(tmp_path: Path) -> None:
    stage = stage_with_standalone_nodes(tmp_path / "stage")
    stage.world.kill("pve02")

    plan = plan_cluster_creation(stage.process("one"), Accept("PFL-E-0037", "pve02", "it is still in its box"))

    assert plan.report.refusals == ()


def test_cluster_create_is_refused_when_a_cluster_of_that_name_exists(tmp_path: Path) -> None:
    stage = stage_with_standalone_nodes(tmp_path / "stage", members=2)
    procedure = CreateCluster(Candidate("pve03", ((0, "10.77.0.3"), (1, "10.78.0.3"))))

    refusals = plan_cluster_creation(stage.process("one"), procedure=procedure).report.refusals

    assert refusals == ("PFL-E-0003:lab",)
