"""Tests for cluster.refresh-node on an in-memory cluster.

A node that was offline during a change receives the cluster's corosync.conf and rejoins.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from pvefleet.engine import journal_copies, planning, runs
from pvefleet.engine.lanes import Lane
from pvefleet.engine.reports.runs import RunState
from pvefleet.features.corosync.refresh_node import RefreshNode, RefreshPremise
from tests.support import kill_sweep
from tests.support.gates import check_name
from tests.support.in_memory.programs.corosync import publish_conf
from tests.support.in_memory.stage import Stage
from tests.support.interrupted_runs import resume_open_run
from tests.support.plans import facts_for
from tests.support.scenarios.corosync_refresh_node import (
    OUTDATED_NODE,
    RUN,
    corosync_files,
    plan_refresh,
    run_refresh,
    stage_with_outdated_node,
)


def restarted_nodes(stage: Stage) -> list[str]:
    return [name for name, line in stage.commands_run if line == "systemctl restart corosync"]


@pytest.mark.slow
def test_refresh_node_installs_the_cluster_corosync_conf_and_restarts_corosync(tmp_path: Path) -> None:
    stage = stage_with_outdated_node(tmp_path / "stage")

    report = run_refresh(stage.process("one"))

    assert report.state is RunState.DONE, report.steps
    assert stage.world.local_conf(OUTDATED_NODE) == stage.world.shared_conf("pve01")
    assert restarted_nodes(stage) == [OUTDATED_NODE]
    assert set(corosync_files(stage)) == {"corosync.conf"}


@pytest.mark.slow
def test_refresh_node_stops_and_quotes_the_error_if_corosync_rejects_the_file(tmp_path: Path) -> None:
    stage = stage_with_outdated_node(tmp_path / "stage", broken=(OUTDATED_NODE,))

    report = run_refresh(stage.process("one"))

    assert report.state is RunState.STUCK
    assert report.steps[0].why.endswith(f"{OUTDATED_NODE} reported: parse error (exit status 1)")
    assert set(corosync_files(stage)) == {"corosync.conf"}
    assert restarted_nodes(stage) == []


def test_refresh_node_refuses_a_node_that_was_removed_from_the_cluster(tmp_path: Path) -> None:
    stage = stage_with_outdated_node(tmp_path / "stage")
    text = stage.world.shared_conf("pve01").replace(f"name: {OUTDATED_NODE}", "name: pve09")
    for name in ("pve01", "pve02"):
        stage.world[name].shared_conf = stage.world[name].local_conf = text

    assert f"CHG-E-0003:{OUTDATED_NODE}" in plan_refresh(stage.process("one")).report.refusals


@pytest.mark.sweep
def test_refresh_node_killed_at_any_point_completes_with_one_restart_when_resumed(tmp_path: Path) -> None:
    def check(stage: Stage, kill_point: int) -> None:
        report = resume_open_run(stage.process("two"), RefreshNode)
        if report is not None:
            assert report.state is RunState.DONE, (kill_point, report.steps)
            assert restarted_nodes(stage) == [OUTDATED_NODE], kill_point
            assert stage.world[OUTDATED_NODE].corosync == "running", kill_point
            assert set(corosync_files(stage)) == {"corosync.conf"}, kill_point
            assert not journal_copies.read_runs(stage.process("three").run_context()).leases, kill_point

    kill_sweep.sweep(tmp_path, stage_with_outdated_node, run_refresh, check)


@pytest.mark.sweep
def test_undoing_a_killed_refresh_node_releases_the_lease_without_restarting_corosync(tmp_path: Path) -> None:
    """The old file would only make corosync exit again, so the undo restores nothing and runs no further step."""

    def check(stage: Stage, kill_point: int) -> None:
        before = restarted_nodes(stage)
        report = resume_open_run(stage.process("two"), RefreshNode, runs.undo, sweep="undone")
        if report is not None:
            assert report.state is RunState.UNDONE, (kill_point, report.steps)
            assert restarted_nodes(stage) == before, kill_point
            assert not journal_copies.read_runs(stage.process("three").run_context()).leases, kill_point

    kill_sweep.sweep(tmp_path, stage_with_outdated_node, run_refresh, check)


def another_version(stage: Stage) -> None:
    """Simulate another change of the cluster's corosync.conf."""
    text = stage.world.shared_conf("pve01").replace("config_version: 4", "config_version: 5")
    publish_conf(stage, "pve01", text, delay=0)


def no_quorum(stage: Stage) -> None:
    stage.world["pve02"].corosync = "stopped"


@pytest.mark.parametrize("fault", [another_version, no_quorum])
def test_refresh_node_is_refused_if_the_config_version_or_quorum_changes_after_the_plan(
    tmp_path: Path, fault: Callable[[Stage], None]
) -> None:
    stage = stage_with_outdated_node(tmp_path / "stage")
    process = stage.process("one")
    plan = plan_refresh(process)
    old = stage.world.local_conf(OUTDATED_NODE)
    broken: list[int] = []

    def inject_fault_after_start(moment: int) -> None:
        if not broken and list(stage.root.glob("nodes/*/pvefleet/runs/*/journal")):
            broken.append(moment)
            fault(stage)

    process.on_kill_point = inject_fault_after_start
    report = runs.start(plan, process.run_context(), RUN)

    assert broken
    assert report.state is RunState.REFUSED, report.steps
    assert stage.world.local_conf(OUTDATED_NODE) == old
    assert restarted_nodes(stage) == []


@dataclass(frozen=True, slots=True)
class RefreshNodeWithoutGate(RefreshNode):
    """The refresh procedure, without the gate of its last step that *dropped* names."""

    dropped: str = ""

    def lanes(self, premise: RefreshPremise) -> Iterator[Lane]:
        for lane in RefreshNode(self.node).lanes(premise):
            *first, last = lane.steps
            yield Lane(
                (*first, replace(last, gate=tuple(check for check in last.gate if check_name(check) != self.dropped)))
            )


def restore_old_file(stage: Stage) -> None:
    """Restore the node's old corosync.conf."""
    stage.world[OUTDATED_NODE].local_conf = stage.world.generate_conf(3)


GATE_FAULTS: dict[str, Callable[[Stage], object]] = {
    "reference_conf_unchanged": another_version,
    "has_local_conf": restore_old_file,
    "is_config_valid": lambda stage: stage.world[OUTDATED_NODE].overrides.update({"conf-test": (8, "", "parse error")}),
    "has_cluster_authkey": lambda stage: stage.world[OUTDATED_NODE].overrides.update(
        {"authkey": (1, "", "sha256sum: /etc/corosync/authkey: No such file or directory")}
    ),
    "has_space_for_corosync": lambda stage: stage.world[OUTDATED_NODE].overrides.update(
        {"corosync-room": (0, "4096\n", "")}
    ),
}


def test_every_gate_of_the_refresh_node_restart_has_a_fault_in_the_fault_table(tmp_path: Path) -> None:
    (lane,) = plan_refresh(stage_with_outdated_node(tmp_path / "stage").process("one")).lanes

    assert {check_name(check) for check in lane.steps[-1].gate} == set(GATE_FAULTS)


@pytest.mark.sweep
@pytest.mark.parametrize("gate", GATE_FAULTS)
def test_refresh_node_restarts_corosync_despite_a_fault_only_if_its_gate_is_removed(tmp_path: Path, gate: str) -> None:
    """The fault appears between the file copy and the restart, so only the gate can stop the restart."""
    for dropped in ("", gate):
        stage = stage_with_outdated_node(tmp_path / f"without-{dropped or 'nothing'}")
        process = stage.process("one")
        procedure = RefreshNodeWithoutGate(OUTDATED_NODE, dropped)
        plan = planning.plan(procedure, facts_for(procedure, process.run_context()), ())
        broken: list[int] = []

        def inject_fault_after_write(moment: int, stage: Stage = stage, broken: list[int] = broken) -> None:
            journals = [path.read_text() for path in stage.root.glob("nodes/pve01/pvefleet/runs/*/journal")]
            if not broken and any(f'"file/{OUTDATED_NODE}","phase":"done"' in text for text in journals):
                broken.append(moment)
                GATE_FAULTS[gate](stage)

        process.on_kill_point = inject_fault_after_write
        runs.start(plan, process.run_context(), RUN)

        assert broken
        assert bool(restarted_nodes(stage)) is bool(dropped), dropped


def test_refresh_node_plans_no_steps_for_a_node_that_is_already_up_to_date(tmp_path: Path) -> None:
    stage = stage_with_outdated_node(tmp_path / "stage")
    run_refresh(stage.process("one"))

    report = plan_refresh(stage.process("two")).report

    assert (report.steps, report.refusals) == ((), ())
    assert [finding.code for finding in report.findings] == ["CHG-I-0006"]
