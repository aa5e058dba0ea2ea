"""cluster.join in memory: one after another, killed at every moment, broken off at every stage, taken up again."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from pvefleet.cluster.run import RunReport, RunState
from pvefleet.engine import journal_copies, planning, runs
from pvefleet.engine.procedure import Lane, Step
from pvefleet.membership.join import JoinCluster, Transport
from pvefleet.membership.join_premise import JoinPremise
from tests.support import branches
from tests.support.join_stage import JoinStage, staged
from tests.support.joining import (
    RUN,
    added,
    has_a_guest,
    join,
    kill_once,
    left_by,
    members,
    phases,
    planned,
    start,
    whole,
)
from tests.support.stage import Killed
from tests.support.takeover import take_up


@pytest.mark.slow
def test_nodes_join_one_after_another(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage", 2, "pve03", "pve04")

    report = start(stage.process("one"), "pve03", "pve04")

    assert report.state is RunState.DONE, report.steps
    assert added(stage) == ["pve03", "pve04"]
    assert [line for _, line in stage.asked if line.startswith("pvecm")] == [
        "pvecm add 10.77.0.1 --use_ssh 1 --link0 10.77.0.3 --link1 10.78.0.3",
        "pvecm add 10.77.0.1 --use_ssh 1 --link0 10.77.0.4 --link1 10.78.0.4",
    ]
    assert not journal_copies.read_runs(stage.process("two").site()).leases


def test_members_are_skipped(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage", 2, "pve03")

    plan = planned(stage.process("one"), "pve01", "pve03")

    assert [(one.code, one.subject) for one in plan.report.findings] == [("PFL-I-0002", "pve01")]
    assert [step.id for step in plan.report.steps] == ["keys", "join/pve03", "finish/pve03"]


def test_they_are_told_of_also_where_somebody_elses_join_has_broken_off(tmp_path: Path) -> None:
    found = planned(left_by(tmp_path / "stage", "outdated").process("one"), "pve01", "pve03").report.findings

    assert {(one.code, one.subject) for one in found} == {("JOI-I-0001", "pve03"), ("PFL-I-0002", "pve01")}


def test_where_all_are_members_there_is_nothing_to_do_whatever_else_ails_the_cluster(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage", 3)
    stage.world.cut.add(("pve03", 1))

    plan = planned(stage.process("one"), "pve01", "pve02")

    assert (plan.report.steps, plan.report.refusals) == ((), ())


def test_a_member_without_a_certificate_is_finished(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage", 2)
    stage.certified.remove("pve02")
    stage.mirror(())

    report = start(stage.process("one"), "pve01", "pve02")

    assert report.state is RunState.DONE, report.steps
    assert [line for _, line in stage.asked if line.startswith("pvecm")] == ["pvecm updatecerts"]


def test_a_cluster_of_one_is_told_what_it_risks_and_gets_its_second_node(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage", 1, "pve02")

    plan = planned(stage.process("one"), "pve02")
    report = runs.start(plan, stage.process("two").site(), RUN)

    assert [one.code for one in plan.report.findings] == ["PFL-W-0022"]
    assert report.state is RunState.DONE, report.steps
    assert whole(stage)


def sweep(folder: Path, check: Callable[[JoinStage, int], object], members: int, *names: str) -> None:
    """Kill the join at the moments of an undisturbed one, and let *check* go on from there."""
    branches.sweep(folder, lambda root: staged(root, members, *names), lambda process: start(process, *names), check)


def resumed(stage: JoinStage, moment: int) -> None:
    report = take_up(stage.process("two"), JoinCluster)
    if report is not None:
        assert report.state is RunState.DONE, (moment, report.steps)
        assert added(stage) == ["pve03", "pve04"], moment
        assert whole(stage), moment
        assert not journal_copies.read_runs(stage.process("three").site()).leases, moment


def undone(stage: JoinStage, moment: int) -> bool:
    """Who has become a member stays one; who is on the way is out, and the first node has its quorum."""
    report = take_up(stage.process("two"), JoinCluster, runs.undo, sweep="undone")
    if report is not None:
        assert report.state is RunState.UNDONE, (moment, report.steps)
        assert whole(stage), moment
        assert not journal_copies.read_runs(stage.process("three").site()).leases, moment
    return report is not None


def undone_without_it(stage: JoinStage, moment: int) -> None:
    """The newcomer, and with it its journal, is gone as well."""
    stage.world.kill("pve02")
    stage.pass_time(20.0)
    if undone(stage, moment):
        assert members(stage) == ["pve01"], moment


@pytest.mark.sweep
def test_killed_at_any_moment_and_resumed_elsewhere_it_ends_as_if_undisturbed(tmp_path: Path) -> None:
    sweep(tmp_path, resumed, 2, "pve03", "pve04")


@pytest.mark.sweep
def test_killed_at_any_moment_and_undone_elsewhere_nobody_is_left_half_way(tmp_path: Path) -> None:
    sweep(tmp_path, undone, 1, "pve02")


@pytest.mark.sweep
def test_killed_at_any_moment_and_undone_without_the_newcomer_the_first_node_has_its_quorum(tmp_path: Path) -> None:
    sweep(tmp_path, undone_without_it, 1, "pve02")


@pytest.mark.slow
@pytest.mark.parametrize("count", [1, 2])
def test_a_newcomer_that_dies_on_its_way_is_taken_out_again(tmp_path: Path, count: int) -> None:
    """In a cluster of one that costs quorum: fewer votes are expected first, and the dead node is not needed for it."""
    node = f"pve{count + 1:02d}"
    stage = staged(tmp_path / "stage", count, node, **{node: "dies"})

    report = start(stage.process("one"), node)
    lost = stage.world._quorum(stage.world["pve01"])[0]
    undone = take_up(stage.process("two"), JoinCluster, runs.undo, sweep="undone")

    assert phases(report) == {"keys": "done", f"join/{node}": "stuck", f"finish/{node}": "waiting"}
    assert lost == (2 if count == 1 else 0)
    assert undone is not None
    assert undone.state is RunState.UNDONE, undone.steps
    assert members(stage) == ["pve01", "pve02"][:count]
    assert whole(stage)
    assert f"AAAAuser{count + 1} " not in stage.keys.read_text()
    assert undone.next == (
        f"If a node received cluster configuration but is not a member, reset that node: fab -H {node} cluster.reset",
    )


@pytest.mark.slow
@pytest.mark.parametrize(
    ("how", "first", "asked"),
    [
        ("refused", "stuck", ["add", "add"]),
        ("request", "stuck", ["add", "delnode", "add"]),
        ("quorum", "done", ["add", "updatecerts"]),
        ("outdated", "done", ["add", "updatecerts"]),
    ],
)
@pytest.mark.parametrize("count", [1, 2])
def test_a_join_that_breaks_off_is_taken_up_where_it_stands(
    tmp_path: Path, count: int, how: str, first: str, asked: list[str]
) -> None:
    node = f"pve{count + 1:02d}"
    stage = staged(tmp_path / "stage", count, node, **{node: how})

    report: RunReport | None = start(stage.process("one"), node)
    assert phases(report)[f"join/{node}"] == first
    if first == "stuck":
        assert report is not None
        assert report.next[0].endswith(f"fab run.clean; fab -H {node} cluster.reset")
        report = take_up(stage.process("two"), JoinCluster)

    assert report is not None
    assert report.state is RunState.DONE, report.steps
    assert [line.split()[1] for _, line in stage.asked if line.startswith("pvecm")] == asked
    assert whole(stage)


def test_over_the_api_too_a_stale_configuration_is_fetched_from_a_member_whose_key_is_known(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage", 2, "pve03", pve03="outdated")
    process = stage.process("one")
    procedure = replace(join(stage, "pve03"), transport=Transport.API)
    site = replace(process.site(), read_secret=lambda _name: b"hunter2")

    report = runs.start(planning.plan(procedure, site.observe(procedure.reads), ()), site, RUN)

    assert report.state is RunState.DONE, report.steps
    assert (stage.node("pve03") / "ssh/known_hosts").read_text() == "10.77.0.1 ssh-ed25519 AAAAhost1\n"
    assert whole(stage)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("how", "asked"), [("request", ["delnode", "add"]), ("quorum", ["updatecerts"]), ("outdated", ["updatecerts"])]
)
def test_a_new_join_looks_first_what_an_earlier_one_has_left(tmp_path: Path, how: str, asked: list[str]) -> None:
    """The earlier run was closed without taking anything back; the cluster has a guest by now."""
    stage = staged(tmp_path / "stage", 2, "pve03", **{"pve03": how})
    with pytest.raises(Killed):
        start(stage.process("one", at_moment=lambda _moment: kill_once(added(stage))), "pve03")
    stage.pass_time(20.0)
    take_up(stage.process("two"), JoinCluster, runs.clean, sweep="cleaned")
    before = len(stage.asked)
    stage.world["pve01"].vms[100] = "running"

    plan = planned(stage.process("three"), "pve03")
    report = runs.start(plan, stage.process("four").site(), "20261121-040000-0002")

    assert plan.report.refusals == ()
    assert report.state is RunState.DONE, report.steps
    assert [line.split()[1] for _, line in stage.asked[before:] if line.startswith("pvecm")] == asked
    assert whole(stage)


@dataclass(frozen=True, slots=True)
class Without(JoinCluster):
    """The procedure with one gate left out, also of what takes it back."""

    dropped: str = ""

    def lanes(self, premise: JoinPremise) -> Iterator[Lane]:
        for lane in JoinCluster.lanes(self, premise):
            yield Lane(tuple(self.careless(step) for step in lane.steps))

    def careless(self, step: Step) -> Step:
        kept = tuple(one for one in step.gate if getattr(one, "func", one).__name__ != self.dropped)
        return replace(step, gate=kept, undo=self.careless(step.undo) if step.undo else None)


def without(stage: JoinStage, gate: str) -> Without:
    whole_one = join(stage, "pve03")
    return Without(whole_one.joiners, login=whole_one.login, dropped=gate)


@pytest.mark.parametrize("gate", ["", "join_prechecks_pass"])
def test_a_guest_that_was_made_meanwhile_would_be_lost_without_the_last_look(tmp_path: Path, gate: str) -> None:
    stage = staged(tmp_path / "stage", 2, "pve03")
    process = stage.process("one")
    procedure = without(stage, gate)
    plan = planning.plan(procedure, process.site().observe(procedure.reads), ())

    def once_begun(_moment: int) -> None:
        if list(stage.root.glob("nodes/pve01/pvefleet/runs/*/journal")):
            has_a_guest(stage)

    process.at_moment = once_begun
    runs.start(plan, process.site(), RUN)

    assert added(stage) == (["pve03"] if gate else [])


@pytest.mark.slow
@pytest.mark.parametrize("gate", ["", "members_see_each_other"])
def test_nobody_is_given_quorum_while_the_other_members_may_have_it(tmp_path: Path, gate: str) -> None:
    stage = staged(tmp_path / "stage", 2, "pve03", pve03="dies")
    process = stage.process("one")
    procedure = without(stage, gate)
    runs.start(planning.plan(procedure, process.site().observe(procedure.reads), ()), process.site(), RUN)
    stage.world["pve02"].part = 1

    report = take_up(stage.process("two"), type(procedure), runs.undo, sweep="undone")

    assert report is not None
    assert report.state is not RunState.UNDONE
    assert [line for _, line in stage.asked if " -e " in line] == (["corosync-quorumtool -e 2"] * 2 if gate else [])


def test_the_impact_names_the_nodes_whose_configuration_is_replaced(tmp_path: Path) -> None:
    report = planned(staged(tmp_path / "stage", 2, "pve03", "pve04").process("one"), "pve03", "pve04").report

    assert report.impact == ("/etc/pve on pve03, pve04 is replaced with the cluster's configuration",)
