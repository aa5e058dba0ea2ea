"""cluster.refresh-node in memory: a node that slept through a change gets the cluster's file, and comes back."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from pvefleet.cluster.run import RunState
from pvefleet.corosync.refresh_node import RefreshNode, RefreshPremise
from pvefleet.engine import journal_copies, planning, runs
from pvefleet.engine.procedure import Lane
from tests.support import branches
from tests.support.conf_stage import ConfStage
from tests.support.gates import name_of
from tests.support.scenarios.corosync_refresh_node import RESTART, RUN, SLEEPER, files, planned, staged, start
from tests.support.takeover import take_up


def restarted(stage: ConfStage) -> list[str]:
    return [name for name, line in stage.asked if line.split() == RESTART]


def test_it_gets_the_file_and_is_a_member_again(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage")

    report = start(stage.process("one"))

    assert report.state is RunState.DONE, report.steps
    assert stage.own(SLEEPER).read_text() == stage.record.read_text()
    assert restarted(stage) == [SLEEPER]
    assert files(stage) == ["corosync.conf"] * 3


def test_what_its_corosync_refuses_is_not_put_in_place_and_quoted(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage", broken=(SLEEPER,))

    report = start(stage.process("one"))

    assert report.state is RunState.STUCK
    assert report.steps[0].why.endswith(f"{SLEEPER} reported: parse error (exit status 1)")
    assert files(stage) == ["corosync.conf"] * 3
    assert restarted(stage) == []


def test_one_that_was_removed_is_refused(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage")
    text = stage.record.read_text().replace(f"name: {SLEEPER}", "name: pve09")
    for path in (stage.record, stage.own("pve01"), stage.own("pve02")):
        path.write_text(text)
    stage.mirror()

    assert f"CHG-E-0003:{SLEEPER}" in planned(stage.process("one")).report.refusals


@pytest.mark.sweep
def test_killed_at_any_moment_and_resumed_it_ends_as_if_undisturbed(tmp_path: Path) -> None:
    def check(stage: ConfStage, moment: int) -> None:
        report = take_up(stage.process("two"), RefreshNode)
        if report is not None:
            assert report.state is RunState.DONE, (moment, report.steps)
            assert restarted(stage) == [SLEEPER], moment
            assert stage.world[SLEEPER].corosync == "running", moment
            assert files(stage) == ["corosync.conf"] * 3, moment
            assert not journal_copies.read_runs(stage.process("three").site()).leases, moment

    branches.sweep(tmp_path, staged, start, check)


@pytest.mark.sweep
def test_killed_at_any_moment_and_undone_it_is_left_as_it_then_is(tmp_path: Path) -> None:
    """The old file would only make corosync end again: nothing is put back, and nothing more is done."""

    def check(stage: ConfStage, moment: int) -> None:
        before = restarted(stage)
        report = take_up(stage.process("two"), RefreshNode, runs.undo, sweep="undone")
        if report is not None:
            assert report.state is RunState.UNDONE, (moment, report.steps)
            assert restarted(stage) == before, moment
            assert not journal_copies.read_runs(stage.process("three").site()).leases, moment

    branches.sweep(tmp_path, staged, start, check)


def another_version(stage: ConfStage) -> None:
    """Somebody changes the cluster's configuration meanwhile."""
    text = stage.record.read_text().replace("config_version: 4", "config_version: 5")
    for path in (stage.record, stage.own("pve01"), stage.own("pve02")):
        path.write_text(text)
    stage._reloaded(5)


def no_quorum(stage: ConfStage) -> None:
    stage.world["pve02"].corosync = "stopped"
    stage.mirror()


@pytest.mark.parametrize("how", [another_version, no_quorum])
def test_a_cluster_that_changed_between_plan_and_step_is_left_alone(
    tmp_path: Path, how: Callable[[ConfStage], None]
) -> None:
    stage = staged(tmp_path / "stage")
    process = stage.process("one")
    plan = planned(process)
    old = stage.own(SLEEPER).read_text()
    broken: list[int] = []

    def once_begun(moment: int) -> None:
        if not broken and list(stage.root.glob("nodes/*/pvefleet/runs/*/journal")):
            broken.append(moment)
            how(stage)

    process.at_moment = once_begun
    report = runs.start(plan, process.site(), RUN)

    assert broken
    assert report.state is RunState.REFUSED, report.steps
    assert stage.own(SLEEPER).read_text() == old
    assert restarted(stage) == []


@dataclass(frozen=True, slots=True)
class Without(RefreshNode):
    """The procedure with one gate of its last step left out."""

    dropped: str = ""

    def lanes(self, premise: RefreshPremise) -> Iterator[Lane]:
        for lane in RefreshNode(self.node).lanes(premise):
            *first, last = lane.steps
            yield Lane((*first, replace(last, gate=tuple(one for one in last.gate if name_of(one) != self.dropped))))


def old_file(stage: ConfStage) -> None:
    """Somebody puts the node's old file back."""
    own = stage.own(SLEEPER)
    own.write_text(own.read_text().replace("config_version: 4", "config_version: 3"))
    stage.mirror()


BREAKS: dict[str, Callable[[ConfStage], object]] = {
    "reference_conf_unchanged": another_version,
    "has_local_conf": old_file,
    "is_config_valid": lambda stage: stage.world[SLEEPER].overrides.update({"conf-test": (8, "", "parse error")}),
    "has_cluster_authkey": lambda stage: stage.world[SLEEPER].overrides.update(
        {"authkey": (1, "", "sha256sum: /etc/corosync/authkey: No such file or directory")}
    ),
    "has_space_for_corosync": lambda stage: stage.world[SLEEPER].overrides.update({"corosync-room": (0, "4096\n", "")}),
}


def test_every_gate_of_the_start_has_a_world_that_breaks_it(tmp_path: Path) -> None:
    (lane,) = planned(staged(tmp_path / "stage").process("one")).lanes

    assert {name_of(check) for check in lane.steps[-1].gate} == set(BREAKS)


@pytest.mark.sweep
@pytest.mark.parametrize("gate", BREAKS)
def test_without_this_gate_its_corosync_would_have_been_started(tmp_path: Path, gate: str) -> None:
    """The world is well until the node has the file, and broken before its start: only the gate stands in between."""
    for dropped in ("", gate):
        stage = staged(tmp_path / f"without-{dropped or 'nothing'}")
        process = stage.process("one")
        procedure = Without(SLEEPER, dropped)
        plan = planning.plan(procedure, process.site().observe(procedure.reads), ())
        broken: list[int] = []

        def once_written(moment: int, stage: ConfStage = stage, broken: list[int] = broken) -> None:
            journals = [path.read_text() for path in stage.root.glob("nodes/pve01/pvefleet/runs/*/journal")]
            if not broken and any(f'"file/{SLEEPER}","phase":"done"' in text for text in journals):
                broken.append(moment)
                BREAKS[gate](stage)

        process.at_moment = once_written
        runs.start(plan, process.site(), RUN)

        assert broken
        assert bool(restarted(stage)) is bool(dropped), dropped


def test_a_node_that_is_well_has_nothing_done_to_it(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage")
    start(stage.process("one"))

    report = planned(stage.process("two")).report

    assert (report.steps, report.refusals) == ((), ())
    assert [one.code for one in report.findings] == ["CHG-I-0006"]
