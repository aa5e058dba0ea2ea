"""Joins to a cluster that has a QDevice, which Proxmox VE wants out of the way."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.cluster.run import RunState
from pvefleet.engine import planning, runs
from pvefleet.membership.join import JoinCluster
from tests.support import branches
from tests.support.join_stage import JoinStage, staged
from tests.support.joining import RUN, added, join, left_by, planned, whole
from tests.support.stage import Process
from tests.support.takeover import take_up


def test_a_qdevice_refuses_it(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage", 2, "pve03", device=True)

    assert planned(stage.process("one"), "pve03").report.refusals == ("PFL-E-0021:lab",)


@pytest.mark.slow
@pytest.mark.parametrize(("newcomers", "again"), [(("pve03",), False), (("pve03", "pve04"), True)])
def test_a_qdevice_is_taken_out_first_and_set_up_again_where_the_number_is_even(
    tmp_path: Path, newcomers: tuple[str, ...], again: bool
) -> None:
    stage = staged(tmp_path / "stage", 2, *newcomers, device=True)
    process = stage.process("one")
    procedure = replace(join(stage, *newcomers), redo_qdevice=True)

    plan = planning.plan(procedure, process.site().observe(procedure.reads), ())
    report = runs.start(plan, process.site(), RUN)

    assert plan.report.refusals == ()
    assert report.state is RunState.DONE, report.steps
    told = [step.title for step in plan.report.steps if step.id.startswith(("qdevice", "join"))]
    assert [title.partition("(new total: ")[2].partition(" votes")[0] for title in told] == (
        ["2", "3", "4", "5"] if again else ["2", "3"]
    )
    orders = [" ".join(line.split()[1:3]) for _, line in stage.asked if line.startswith("pvecm")]
    setup = ["qdevice setup"] if again else []
    assert orders == ["qdevice remove", *["add 10.77.0.1"] * len(newcomers), *setup]
    assert (stage.world.device is not None) is again
    assert report.left == ()
    assert whole(stage)


def with_device(stage: JoinStage, *names: str, redo: bool) -> tuple[planning.Planned, list[str]]:
    """Join nodes; the plan, and Proxmox VE's commands in their order."""
    process, procedure = stage.process("one"), replace(join(stage, *names), redo_qdevice=redo)
    plan = planning.plan(procedure, process.site().observe(procedure.reads), ())
    if not plan.report.refusals:
        report = runs.start(plan, process.site(), RUN)
        assert report.state is RunState.DONE, report.steps
        assert whole(stage)
    lines = [line.removeprefix("pvecm ") for _, line in stage.asked if line.startswith("pvecm")]
    return plan, [line.partition(" 1")[0] for line in lines]


def test_a_qdevice_refuses_a_node_that_is_only_in_the_nodelist_as_well(tmp_path: Path) -> None:
    plan, asked = with_device(left_by(tmp_path / "stage", "request"), "pve03", redo=False)

    assert (plan.report.refusals, asked) == (("PFL-E-0021:lab",), [])


@pytest.mark.slow
@pytest.mark.parametrize(
    ("how", "others", "asked"),
    [
        ("request", (), ["delnode pve03", "qdevice remove", "add"]),
        ("request", ("pve04",), ["delnode pve03", "qdevice remove", "add", "add", "qdevice setup"]),
        ("quorum", (), ["updatecerts", "qdevice remove"]),
        ("quorum", ("pve04",), ["updatecerts", "qdevice remove", "add", "qdevice setup"]),
        ("outdated", ("pve04",), ["updatecerts", "qdevice remove", "add", "qdevice setup"]),
    ],
)
def test_a_qdevice_is_removed_when_whoever_is_in_the_nodelist_is_online(
    tmp_path: Path, how: str, others: tuple[str, ...], asked: list[str]
) -> None:
    """``pvecm`` refuses it before."""
    stage = left_by(tmp_path / "stage", how, *others)

    assert with_device(stage, *others, "pve03", redo=True)[1] == asked


@pytest.mark.sweep
def test_killed_at_any_moment_and_resumed_a_node_that_was_only_listed_is_joined_without_the_qdevice(
    tmp_path: Path,
) -> None:
    def check(stage: JoinStage, moment: int) -> None:
        report = take_up(stage.process("two"), JoinCluster)
        if report is not None:
            assert report.state is RunState.DONE, (moment, report.steps)
            assert added(stage) == ["pve03"], moment
            assert whole(stage), moment

    def begin(process: Process) -> None:
        procedure = replace(join(process.stage, "pve03"), redo_qdevice=True)  # type: ignore[arg-type]
        site = process.site()
        runs.start(planning.plan(procedure, site.observe(procedure.reads), ()), site, RUN)

    branches.sweep(tmp_path, lambda root: left_by(root, "request"), begin, check)


@pytest.mark.parametrize("redo", [False, True])
def test_what_a_member_lacks_is_none_of_the_qdevices_business(tmp_path: Path, redo: bool) -> None:
    stage = staged(tmp_path / "stage", 2, device=True)
    stage.certified.remove("pve02")
    stage.mirror(())

    assert with_device(stage, "pve02", redo=redo)[1] == ["updatecerts"]
    assert stage.world.device is not None


@pytest.mark.parametrize("how", ["quorum", "outdated"])
def test_nor_is_a_join_that_only_has_to_be_finished(tmp_path: Path, how: str) -> None:
    stage = left_by(tmp_path / "stage", how)

    assert with_device(stage, "pve03", redo=False)[1] == ["updatecerts"]
    assert stage.world.device is not None
