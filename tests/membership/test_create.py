"""cluster.create in memory: one node begins a cluster; killed, resumed, failed; what it refuses for."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from pvefleet.cluster.preflight_report import Candidate
from pvefleet.cluster.run import RunState
from pvefleet.engine import journal_copies
from pvefleet.engine.acceptance import Accept
from pvefleet.membership.create import CreateCluster
from tests.support import branches
from tests.support.scenarios.joining_create import (
    CreateStage,
    planned,
    staged,
    start,
)
from tests.support.takeover import take_up


def native(stage: CreateStage) -> list[str]:
    return [line for _, line in stage.asked if line.startswith("pvecm")]


def test_a_node_begins_a_cluster_and_keeps_its_guest(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage")

    report = start(stage.process("one"))

    assert report.state is RunState.DONE, report.steps
    assert native(stage) == ["pvecm create lab --link0 10.77.0.1 --link1 10.78.0.1"]
    assert [node.name for node in stage.world.inside] == ["pve01"]
    assert any("cluster.join" in line for line in report.next)


def test_votes_are_written_down_where_they_are_others_than_one(tmp_path: Path) -> None:
    procedure = CreateCluster(Candidate("pve01", ((0, "10.77.0.1"),), 2))

    (step,) = planned(staged(tmp_path / "stage").process("one"), procedure=procedure).report.steps

    assert step.commands == ("pve01: pvecm create lab --link0 10.77.0.1 --votes 2",)


def test_one_that_fails_is_quoted_at_once(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage")
    stage.fails = True

    report = start(stage.process("one"))

    assert report.state is RunState.STUCK
    assert "authentication key already exists" in report.steps[0].why


@pytest.mark.sweep
def test_killed_at_any_moment_and_resumed_it_ends_as_if_undisturbed(tmp_path: Path) -> None:
    calm = staged(tmp_path / "calm")
    process = calm.process("one")
    start(process)

    def check(stage: CreateStage, moment: int) -> None:
        report = take_up(stage.process("two"), CreateCluster)
        if report is not None:
            assert report.state is RunState.DONE, (moment, report.steps)
            assert native(stage) == native(calm), moment
            assert not journal_copies.read_runs(stage.process("three").site()).leases, moment

    branches.sweep(tmp_path, staged, start, check)


def says(source: str, text: str) -> Callable[[CreateStage], None]:
    return lambda stage: stage.world["pve01"].overrides.update({source: (0, text, "")})


BROKEN: dict[str, Callable[[CreateStage], None]] = {
    "PFL-E-0008:pve01": says("authkey", "b" * 64 + "  /etc/corosync/authkey\n"),
    "PFL-E-0010:pve01": says("names", "pve01 127.0.1.1\n"),
    "PFL-E-0037:pve02": lambda stage: stage.world.kill("pve02"),
}


@pytest.mark.parametrize("finding", BROKEN)
def test_each_precondition_that_does_not_hold_refuses_it_by_one_finding(tmp_path: Path, finding: str) -> None:
    stage = staged(tmp_path / "stage")
    BROKEN[finding](stage)

    assert planned(stage.process("one")).report.refusals == (finding,)
    assert not list(stage.root.glob("nodes/*/pvefleet/*"))


def test_beside_a_node_that_is_still_in_its_box_a_cluster_can_be_begun(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage")
    stage.world.kill("pve02")

    plan = planned(stage.process("one"), Accept("PFL-E-0037", "pve02", "it is still in its box"))

    assert plan.report.refusals == ()


def test_there_is_no_second_cluster_of_the_same_name(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage", members=2)
    procedure = CreateCluster(Candidate("pve03", ((0, "10.77.0.3"), (1, "10.78.0.3"))))

    refusals = planned(stage.process("one"), procedure=procedure).report.refusals

    assert refusals == ("PFL-E-0003:lab",)
