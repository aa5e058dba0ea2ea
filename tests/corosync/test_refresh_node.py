"""Tests for cluster.refresh-node on an in-memory cluster.

A node that was offline during a change receives the cluster's corosync.conf and rejoins.
"""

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


def restarted_nodes(stage: ConfStage) -> list[str]:
    return [name for name, line in stage.commands_run if line.split() == RESTART]


def test_refresh_node_installs_the_cluster_corosync_conf_and_restarts_corosync(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage")

    report = start(stage.process("one"))

    assert report.state is RunState.DONE, report.steps
    assert stage.own(SLEEPER).read_text() == stage.record.read_text()
    assert restarted_nodes(stage) == [SLEEPER]
    assert files(stage) == ["corosync.conf"] * 3


def test_refresh_node_stops_and_quotes_the_error_if_corosync_rejects_the_file(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage", broken=(SLEEPER,))

    report = start(stage.process("one"))

    assert report.state is RunState.STUCK
    assert report.steps[0].why.endswith(f"{SLEEPER} reported: parse error (exit status 1)")
    assert files(stage) == ["corosync.conf"] * 3
    assert restarted_nodes(stage) == []


def test_refresh_node_refuses_a_node_that_was_removed_from_the_cluster(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage")
    text = stage.record.read_text().replace(f"name: {SLEEPER}", "name: pve09")
    for path in (stage.record, stage.own("pve01"), stage.own("pve02")):
        path.write_text(text)
    stage.update_world()

    assert f"CHG-E-0003:{SLEEPER}" in planned(stage.process("one")).report.refusals


@pytest.mark.sweep
def test_refresh_node_killed_at_any_point_completes_with_one_restart_when_resumed(tmp_path: Path) -> None:
    def check(stage: ConfStage, kill_point: int) -> None:
        report = take_up(stage.process("two"), RefreshNode)
        if report is not None:
            assert report.state is RunState.DONE, (kill_point, report.steps)
            assert restarted_nodes(stage) == [SLEEPER], kill_point
            assert stage.world[SLEEPER].corosync == "running", kill_point
            assert files(stage) == ["corosync.conf"] * 3, kill_point
            assert not journal_copies.read_runs(stage.process("three").run_context()).leases, kill_point

    branches.sweep(tmp_path, staged, start, check)


@pytest.mark.sweep
def test_undoing_a_killed_refresh_node_releases_the_lease_without_restarting_corosync(tmp_path: Path) -> None:
    """The old file would only make corosync exit again, so the undo restores nothing and runs no further step."""

    def check(stage: ConfStage, kill_point: int) -> None:
        before = restarted_nodes(stage)
        report = take_up(stage.process("two"), RefreshNode, runs.undo, sweep="undone")
        if report is not None:
            assert report.state is RunState.UNDONE, (kill_point, report.steps)
            assert restarted_nodes(stage) == before, kill_point
            assert not journal_copies.read_runs(stage.process("three").run_context()).leases, kill_point

    branches.sweep(tmp_path, staged, start, check)


def another_version(stage: ConfStage) -> None:
    """Simulate another change of the cluster's corosync.conf."""
    text = stage.record.read_text().replace("config_version: 4", "config_version: 5")
    for path in (stage.record, stage.own("pve01"), stage.own("pve02")):
        path.write_text(text)
    stage._reloaded(5)


def no_quorum(stage: ConfStage) -> None:
    stage.world["pve02"].corosync = "stopped"
    stage.update_world()


@pytest.mark.parametrize("fault", [another_version, no_quorum])
def test_refresh_node_is_refused_if_the_config_version_or_quorum_changes_after_the_plan(
    tmp_path: Path, fault: Callable[[ConfStage], None]
) -> None:
    stage = staged(tmp_path / "stage")
    process = stage.process("one")
    plan = planned(process)
    old = stage.own(SLEEPER).read_text()
    broken: list[int] = []

    def inject_fault_after_start(moment: int) -> None:
        if not broken and list(stage.root.glob("nodes/*/pvefleet/runs/*/journal")):
            broken.append(moment)
            fault(stage)

    process.at_moment = inject_fault_after_start
    report = runs.start(plan, process.run_context(), RUN)

    assert broken
    assert report.state is RunState.REFUSED, report.steps
    assert stage.own(SLEEPER).read_text() == old
    assert restarted_nodes(stage) == []


@dataclass(frozen=True, slots=True)
class RefreshNodeWithoutGate(RefreshNode):
    """The refresh procedure, without the gate of its last step that *dropped* names."""

    dropped: str = ""

    def lanes(self, premise: RefreshPremise) -> Iterator[Lane]:
        for lane in RefreshNode(self.node).lanes(premise):
            *first, last = lane.steps
            yield Lane(
                (*first, replace(last, gate=tuple(check for check in last.gate if name_of(check) != self.dropped)))
            )


def restore_old_file(stage: ConfStage) -> None:
    """Restore the node's old corosync.conf."""
    own = stage.own(SLEEPER)
    own.write_text(own.read_text().replace("config_version: 4", "config_version: 3"))
    stage.update_world()


GATE_FAULTS: dict[str, Callable[[ConfStage], object]] = {
    "reference_conf_unchanged": another_version,
    "has_local_conf": restore_old_file,
    "is_config_valid": lambda stage: stage.world[SLEEPER].overrides.update({"conf-test": (8, "", "parse error")}),
    "has_cluster_authkey": lambda stage: stage.world[SLEEPER].overrides.update(
        {"authkey": (1, "", "sha256sum: /etc/corosync/authkey: No such file or directory")}
    ),
    "has_space_for_corosync": lambda stage: stage.world[SLEEPER].overrides.update({"corosync-room": (0, "4096\n", "")}),
}


def test_every_gate_of_the_refresh_node_restart_has_a_fault_in_the_fault_table(tmp_path: Path) -> None:
    (lane,) = planned(staged(tmp_path / "stage").process("one")).lanes

    assert {name_of(check) for check in lane.steps[-1].gate} == set(GATE_FAULTS)


@pytest.mark.sweep
@pytest.mark.parametrize("gate", GATE_FAULTS)
def test_refresh_node_restarts_corosync_despite_a_fault_only_if_its_gate_is_removed(tmp_path: Path, gate: str) -> None:
    """The fault appears between the file copy and the restart, so only the gate can stop the restart."""
    for dropped in ("", gate):
        stage = staged(tmp_path / f"without-{dropped or 'nothing'}")
        process = stage.process("one")
        procedure = RefreshNodeWithoutGate(SLEEPER, dropped)
        plan = planning.plan(procedure, process.run_context().observe(procedure.reads), ())
        broken: list[int] = []

        def inject_fault_after_write(moment: int, stage: ConfStage = stage, broken: list[int] = broken) -> None:
            journals = [path.read_text() for path in stage.root.glob("nodes/pve01/pvefleet/runs/*/journal")]
            if not broken and any(f'"file/{SLEEPER}","phase":"done"' in text for text in journals):
                broken.append(moment)
                GATE_FAULTS[gate](stage)

        process.at_moment = inject_fault_after_write
        runs.start(plan, process.run_context(), RUN)

        assert broken
        assert bool(restarted_nodes(stage)) is bool(dropped), dropped


def test_refresh_node_plans_no_steps_for_a_node_that_is_already_up_to_date(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage")
    start(stage.process("one"))

    report = planned(stage.process("two")).report

    assert (report.steps, report.refusals) == ((), ())
    assert [finding.code for finding in report.findings] == ["CHG-I-0006"]
