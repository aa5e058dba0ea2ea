"""Test ``cluster.join`` on an in-memory cluster: sequential joins, interruptions at every stage, resume and undo."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from pvefleet.engine import journal_copies, planning, runs
from pvefleet.engine.lanes import Lane
from pvefleet.engine.reports.runs import RunReport, RunState
from pvefleet.engine.steps import Step
from pvefleet.features.membership.join import JoinCluster, JoinPremise, Transport
from tests.support import kill_sweep
from tests.support.conf_stage import AUTHORIZED_KEYS
from tests.support.in_memory.process import Killed
from tests.support.in_memory.stage import Stage
from tests.support.interrupted_runs import resume_open_run
from tests.support.join_stage import make_join_stage
from tests.support.joining import (
    RUN,
    add_guest_to_pve03,
    is_fully_joined,
    join_procedure,
    kill_if,
    make_manual_join_stage,
    member_names,
    nodes_that_ran_pvecm_add,
    plan_join,
    start_join,
    step_phases,
)
from tests.support.plans import facts_for


@pytest.mark.slow
def test_join_adds_nodes_one_after_another_and_releases_its_leases(tmp_path: Path) -> None:
    stage = make_join_stage(tmp_path / "stage", 2, "pve03", "pve04")

    report = start_join(stage.process("one"), "pve03", "pve04")

    assert report.state is RunState.DONE, report.steps
    assert nodes_that_ran_pvecm_add(stage) == ["pve03", "pve04"]
    assert [line for _, line in stage.commands_run if line.startswith("pvecm")] == [
        "pvecm add 10.77.0.1 --use_ssh 1 --link0 10.77.0.3 --link1 10.78.0.3",
        "pvecm add 10.77.0.1 --use_ssh 1 --link0 10.77.0.4 --link1 10.78.0.4",
    ]
    assert not journal_copies.read_runs(stage.process("two").run_context()).leases


def test_join_skips_a_node_that_is_already_a_member(tmp_path: Path) -> None:
    stage = make_join_stage(tmp_path / "stage", 2, "pve03")

    plan = plan_join(stage.process("one"), "pve01", "pve03")

    assert [(finding.code, finding.subject) for finding in plan.report.findings] == [("PFL-I-0002", "pve01")]
    assert plan.report.summary == "join pve03 to the cluster"
    assert [step.id for step in plan.report.steps] == ["keys", "join/pve03", "finish/pve03"]


def test_join_plan_reports_both_an_existing_member_and_a_half_joined_node(tmp_path: Path) -> None:
    findings = plan_join(
        make_manual_join_stage(tmp_path / "stage", "outdated").process("one"), "pve01", "pve03"
    ).report.findings

    assert {(finding.code, finding.subject) for finding in findings} == {
        ("JOI-I-0001", "pve03"),
        ("PFL-I-0002", "pve01"),
    }


def test_join_of_existing_members_has_nothing_to_do_even_if_a_link_is_down(tmp_path: Path) -> None:
    stage = make_join_stage(tmp_path / "stage", 3)
    stage.world.cut.add(("pve03", 1))

    plan = plan_join(stage.process("one"), "pve01", "pve02")

    assert (plan.report.steps, plan.report.refusals) == ((), ())


def test_join_runs_updatecerts_for_a_member_without_a_certificate(tmp_path: Path) -> None:
    stage = make_join_stage(tmp_path / "stage", 2)
    stage.world["pve02"].has_certificate = False

    report = start_join(stage.process("one"), "pve01", "pve02")

    assert report.state is RunState.DONE, report.steps
    assert [line for _, line in stage.commands_run if line.startswith("pvecm")] == ["pvecm updatecerts"]


@pytest.mark.slow
def test_join_of_a_second_node_warns_of_the_temporary_quorum_loss_and_succeeds(tmp_path: Path) -> None:
    stage = make_join_stage(tmp_path / "stage", 1, "pve02")

    plan = plan_join(stage.process("one"), "pve02")
    report = runs.start(plan, stage.process("two").run_context(), RUN)

    assert [finding.code for finding in plan.report.findings] == ["PFL-W-0022"]
    assert report.state is RunState.DONE, report.steps
    assert is_fully_joined(stage)


def sweep(directory: Path, check: Callable[[Stage, int], object], members: int, *names: str) -> None:
    """Kill the join at each kill point of an uninterrupted run, and call *check* on the resulting cluster."""
    kill_sweep.sweep(
        directory,
        lambda root: make_join_stage(root, members, *names),
        lambda process: start_join(process, *names),
        check,
    )


def check_resume(stage: Stage, kill_point: int) -> None:
    report = resume_open_run(stage.process("two"), JoinCluster)
    if report is not None:
        assert report.state is RunState.DONE, (kill_point, report.steps)
        assert nodes_that_ran_pvecm_add(stage) == ["pve03", "pve04"], kill_point
        assert is_fully_joined(stage), kill_point
        assert not journal_copies.read_runs(stage.process("three").run_context()).leases, kill_point


def check_undo(stage: Stage, kill_point: int) -> bool:
    """Undo the run, and return whether there was a run to undo.

    A node that has become a member stays one, a half-joined node is removed, and the first node is quorate.
    """
    report = resume_open_run(stage.process("two"), JoinCluster, runs.undo, sweep="undone")
    if report is not None:
        assert report.state is RunState.UNDONE, (kill_point, report.steps)
        assert is_fully_joined(stage), kill_point
        assert not journal_copies.read_runs(stage.process("three").run_context()).leases, kill_point
    return report is not None


def check_undo_without_joining_node(stage: Stage, kill_point: int) -> None:
    """Undo the run after the joining node has died, so that its journal is unavailable too."""
    stage.world.kill("pve02")
    stage.advance_time(20.0)
    if check_undo(stage, kill_point):
        assert member_names(stage) == ["pve01"], kill_point


@pytest.mark.sweep
def test_resumed_join_adds_each_node_once_at_every_kill_point(tmp_path: Path) -> None:
    sweep(tmp_path, check_resume, 2, "pve03", "pve04")


@pytest.mark.sweep
def test_undo_of_a_join_leaves_no_half_joined_node_at_any_kill_point(tmp_path: Path) -> None:
    sweep(tmp_path, check_undo, 1, "pve02")


@pytest.mark.sweep
def test_undo_of_a_join_restores_quorum_without_the_joining_node_at_every_kill_point(tmp_path: Path) -> None:
    sweep(tmp_path, check_undo_without_joining_node, 1, "pve02")


@pytest.mark.slow
@pytest.mark.parametrize("count", [1, 2])
def test_undo_removes_a_node_that_died_while_joining(tmp_path: Path, count: int) -> None:
    """A single-node cluster loses quorum, so the undo first lowers expected votes. It does not need the dead node."""
    node = f"pve{count + 1:02d}"
    stage = make_join_stage(tmp_path / "stage", count, node, **{node: "dies"})

    report = start_join(stage.process("one"), node)
    quorum_status = stage.world._quorum(stage.world["pve01"])[0]
    undo_report = resume_open_run(stage.process("two"), JoinCluster, runs.undo, sweep="undone")

    assert step_phases(report) == {"keys": "done", f"join/{node}": "stuck", f"finish/{node}": "waiting"}
    assert quorum_status == (2 if count == 1 else 0)
    assert undo_report is not None
    assert undo_report.state is RunState.UNDONE, undo_report.steps
    assert member_names(stage) == ["pve01", "pve02"][:count]
    assert is_fully_joined(stage)
    assert f"AAAAuser{count + 1} " not in stage.world.shared.files[AUTHORIZED_KEYS]
    assert undo_report.next == (
        f"If a node received cluster configuration but is not a member, reset that node: fab -H {node} cluster.reset",
    )


@pytest.mark.slow
@pytest.mark.parametrize(
    ("failure", "first_phase", "expected_commands"),
    [
        ("refused", "stuck", ["add", "add"]),
        ("request", "stuck", ["add", "delnode", "add"]),
        ("quorum", "done", ["add", "updatecerts"]),
        ("outdated", "done", ["add", "updatecerts"]),
    ],
)
@pytest.mark.parametrize("count", [1, 2])
def test_interrupted_pvecm_add_is_repeated_or_completed_depending_on_its_progress(
    tmp_path: Path, count: int, failure: str, first_phase: str, expected_commands: list[str]
) -> None:
    node = f"pve{count + 1:02d}"
    stage = make_join_stage(tmp_path / "stage", count, node, **{node: failure})

    report: RunReport | None = start_join(stage.process("one"), node)
    assert step_phases(report)[f"join/{node}"] == first_phase
    if first_phase == "stuck":
        assert report is not None
        assert report.next[0].endswith(f"abort the run, reset the node and start over: fab -H {node} cluster.reset")
        report = resume_open_run(stage.process("two"), JoinCluster)

    assert report is not None
    assert report.state is RunState.DONE, report.steps
    assert [line.split()[1] for _, line in stage.commands_run if line.startswith("pvecm")] == expected_commands
    assert is_fully_joined(stage)


@pytest.mark.slow
def test_api_join_stores_the_member_host_key_to_fetch_an_outdated_configuration(tmp_path: Path) -> None:
    stage = make_join_stage(tmp_path / "stage", 2, "pve03", pve03="outdated")
    process = stage.process("one")
    procedure = replace(join_procedure(stage, "pve03"), transport=Transport.API)
    context = replace(process.run_context(), read_secret=lambda _name: b"hunter2")

    report = runs.start(planning.plan(procedure, facts_for(procedure, context), ()), context, RUN)

    assert report.state is RunState.DONE, report.steps
    assert (stage.node("pve03") / "ssh/known_hosts").read_text() == "10.77.0.1 ssh-ed25519 AAAAhost1\n"
    assert is_fully_joined(stage)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("failure", "expected_commands"),
    [("request", ["delnode", "add"]), ("quorum", ["updatecerts"]), ("outdated", ["updatecerts"])],
)
def test_new_join_repairs_or_completes_a_node_left_by_an_interrupted_join(
    tmp_path: Path, failure: str, expected_commands: list[str]
) -> None:
    """The earlier run was closed without an undo, and the cluster has gained a guest since then."""
    stage = make_join_stage(tmp_path / "stage", 2, "pve03", **{"pve03": failure})
    with pytest.raises(Killed):
        start_join(
            stage.process("one", on_kill_point=lambda _kill_point: kill_if(nodes_that_ran_pvecm_add(stage))), "pve03"
        )
    stage.advance_time(20.0)
    resume_open_run(stage.process("two"), JoinCluster, runs.clean, sweep="cleaned")
    before = len(stage.commands_run)
    stage.world.vm(100, "pve01", status="running")

    plan = plan_join(stage.process("three"), "pve03")
    report = runs.start(plan, stage.process("four").run_context(), "20261121-040000-0002")

    assert plan.report.refusals == ()
    assert report.state is RunState.DONE, report.steps
    assert [line.split()[1] for _, line in stage.commands_run[before:] if line.startswith("pvecm")] == expected_commands
    assert is_fully_joined(stage)


@dataclass(frozen=True, slots=True)
class JoinWithoutGate(JoinCluster):
    """A join with one gate removed from its steps and from their undo steps."""

    dropped: str = ""

    def lanes(self, premise: JoinPremise) -> Iterator[Lane]:
        for lane in JoinCluster.lanes(self, premise):
            yield Lane(tuple(self.drop_gate(step) for step in lane.steps))

    def drop_gate(self, step: Step) -> Step:
        kept = tuple(check for check in step.gate if getattr(check, "func", check).__name__ != self.dropped)
        revert = replace(step.revert, step=self.drop_gate(step.undo)) if step.undo else step.revert
        return replace(step, gate=kept, revert=revert)


def join_without_gate(stage: Stage, gate: str) -> JoinWithoutGate:
    original = join_procedure(stage, "pve03")
    return JoinWithoutGate(original.joiners, login=original.login, dropped=gate)


@pytest.mark.slow
@pytest.mark.parametrize("gate", ["", "join_prechecks_pass"])
def test_final_precheck_stops_the_join_of_a_node_that_gained_a_guest_after_planning(tmp_path: Path, gate: str) -> None:
    stage = make_join_stage(tmp_path / "stage", 2, "pve03")
    process = stage.process("one")
    procedure = join_without_gate(stage, gate)
    plan = planning.plan(procedure, facts_for(procedure, process.run_context()), ())

    def add_guest_after_start(_kill_point: int) -> None:
        if list(stage.root.glob("nodes/pve01/pvefleet/runs/*/journal")):
            add_guest_to_pve03(stage)

    process.on_kill_point = add_guest_after_start
    runs.start(plan, process.run_context(), RUN)

    assert nodes_that_ran_pvecm_add(stage) == (["pve03"] if gate else [])


@pytest.mark.slow
@pytest.mark.parametrize("gate", ["", "members_see_each_other"])
def test_undo_of_a_join_does_not_lower_expected_votes_while_the_members_are_partitioned(
    tmp_path: Path, gate: str
) -> None:
    stage = make_join_stage(tmp_path / "stage", 2, "pve03", pve03="dies")
    process = stage.process("one")
    procedure = join_without_gate(stage, gate)
    runs.start(planning.plan(procedure, facts_for(procedure, process.run_context()), ()), process.run_context(), RUN)
    stage.world["pve02"].partition = 1

    report = resume_open_run(stage.process("two"), type(procedure), runs.undo, sweep="undone")

    assert report is not None
    assert report.state is not RunState.UNDONE
    assert [line for _, line in stage.commands_run if " -e " in line] == (
        ["corosync-quorumtool -e 2"] * 2 if gate else []
    )


def test_join_impact_names_the_nodes_whose_configuration_is_replaced(tmp_path: Path) -> None:
    report = plan_join(make_join_stage(tmp_path / "stage", 2, "pve03", "pve04").process("one"), "pve03", "pve04").report

    assert report.impact == ("/etc/pve on pve03, pve04 is replaced with the cluster's configuration",)
