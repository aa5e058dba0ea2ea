"""Tests runs whose script on a node is interrupted between two commands.

A resume must reach the same result as an undisturbed run, and an undo must restore the initial state.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from pvefleet.engine import planning, runs
from pvefleet.engine.procedure import Procedure
from pvefleet.engine.reports.runs import RunReport, RunState
from pvefleet.features.corosync.expected_votes.procedure import SetExpectedVotes
from pvefleet.features.corosync.refresh_node import RefreshNode
from pvefleet.features.corosync.set_totem import SetTotem
from pvefleet.features.corosync.test_link import TestLink as LinkTest
from pvefleet.features.migration.ha_migrate import MigrateGuest
from pvefleet.features.snapshots.prune import PruneSnapshots
from pvefleet.features.snapshots.retention import Keep
from pvefleet.features.snapshots.rollback import RollbackGuest
from pvefleet.features.snapshots.unlock import UnlockGuest
from tests.support.conf_stage import make_conf_stage
from tests.support.in_memory.process import Process
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World
from tests.support.interrupted_runs import resume_open_run
from tests.support.plans import facts_for
from tests.support.scenarios import corosync_refresh_node as refreshing
from tests.support.scenarios import corosync_set_totem as setting
from tests.support.scenarios import corosync_test_link as testing
from tests.support.scenarios import delete_snapshots as deleting
from tests.support.scenarios import drain_move_guest as moving
from tests.support.scenarios import evidence_expected_votes as expecting
from tests.support.scenarios import snapshots_rollback_guest as returning
from tests.support.scenarios.corosync_change_links import RECONNECT, make_dead_link_stage
from tests.support.script_kills import kill_script
from tests.support.sweep_sampling import SWEPT, sample_kill_points


@dataclass(frozen=True)
class Change:
    """A change whose steps run scripts, and the node on which the scripts are interrupted.

    Attributes:
        kind: the procedure class.
        staged: builds the in-memory cluster.
        start: starts the run.
        node: the node that runs most of the commands.
        is_applied: checks that the cluster has reached the goal.
        is_undone: checks that the cluster is back in its initial state. None if the change has no undo.
        resumable: whether an interruption can leave the run open. Otherwise the process, which survives the
            interruption, closes the run.
    """

    kind: type[Any]
    staged: Callable[[Path], Any]
    start: Callable[[Process], RunReport]
    node: str
    is_applied: Callable[[Any], bool]
    is_undone: Callable[[Any], bool] | None = None
    resumable: bool = True


def snapshot_stage(directory: Path, world: World, *, lock: str = "") -> Stage:
    """Return an in-memory cluster with guest 100, which has the *lock* that a task left behind."""
    conf = world.config(100)
    conf.options |= {"lock": lock} if lock else {}
    world.save(100, conf)
    return Stage(directory, world)


def starter_for(procedure: Procedure[Any]) -> Callable[[Process], RunReport]:
    """Return a function that plans *procedure* and starts its run."""

    def start(process: Process) -> RunReport:
        site = process.run_context()
        plan = planning.plan(procedure, facts_for(procedure, site), ())
        assert plan.report.refusals == ()
        return runs.start(plan, site, f"20261121-032104-{process.runs_directory.name}")

    return start


CHANGES = {
    change.kind.name: change
    for change in (
        Change(
            SetTotem,
            make_conf_stage,
            setting.run_set_totem,
            "pve01",
            lambda stage: (setting.configured_token(stage), setting.config_versions(stage)) == ("5000", {4}),
            lambda stage: setting.configured_token(stage) is None and len(setting.config_versions(stage)) == 1,
        ),
        Change(
            type(RECONNECT),
            make_dead_link_stage,
            starter_for(RECONNECT),
            "pve01",
            lambda stage: setting.config_versions(stage) == {4} and stage.world.is_quorate("pve01"),
        ),
        Change(
            RefreshNode,
            refreshing.stage_with_outdated_node,
            refreshing.run_refresh,
            refreshing.OUTDATED_NODE,
            lambda stage: (
                stage.world.local_conf(refreshing.OUTDATED_NODE) == stage.world.shared_conf("pve01")
                and set(refreshing.corosync_files(stage)) == {"corosync.conf"}
            ),
        ),
        Change(
            LinkTest,
            make_conf_stage,
            testing.run_link_test,
            testing.NODE,
            lambda stage: not stage.world.cut,
            lambda stage: not stage.world.cut,
        ),
        Change(
            PruneSnapshots,
            # The task of an earlier deletion was killed, so its lock is removed first.
            lambda directory: snapshot_stage(
                directory, deleting.world_with_snapshot_history(1), lock="snapshot-delete"
            ),
            starter_for(deleting.prune(Keep(last=3))),
            "pve01",
            lambda stage: len(stage.world.snapshots(100)) == 4,
            resumable=False,
        ),
        Change(
            RollbackGuest,
            lambda directory: snapshot_stage(directory, returning.world_with_three_snapshots()),
            starter_for(returning.make_rollback()),
            "pve01",
            lambda stage: stage.guest_commands == ["qm rollback 100 three"],
        ),
        Change(
            UnlockGuest,
            lambda directory: snapshot_stage(directory, deleting.world_with_snapshot_history(1), lock="snapshot"),
            starter_for(UnlockGuest("100")),
            "pve01",
            lambda stage: stage.leftover_files() == [],
            resumable=False,
        ),
        Change(
            MigrateGuest,
            moving.make_ha_migration_stage,
            starter_for(MigrateGuest("100", "pve03")),
            "pve01",
            lambda stage: moving.node_of_ha_resource(stage) == "pve03",
            resumable=False,
        ),
    )
}


@pytest.mark.sweep
@pytest.mark.parametrize("whole_node", [False, True], ids=["script", "node"])
@pytest.mark.parametrize("name", CHANGES)
def test_a_change_recovers_after_its_script_is_interrupted_between_any_two_commands(
    tmp_path: Path, name: str, whole_node: bool
) -> None:
    change = CHANGES[name]
    undisturbed: Stage = change.staged(tmp_path / "calm")
    count = kill_script(undisturbed, change.node)
    change.start(undisturbed.process("one"))
    assert count.read_text(), "the change runs no command that can be cut"

    resumed = SWEPT.total()
    for number, position in enumerate(sample_kill_points(len(count.read_text()), 3, anchored=True)):
        stage: Stage = change.staged(tmp_path / f"cut-{position}")
        kill_script(stage, change.node, at=position + 1, whole=whole_node)
        first = change.start(stage.process("one"))
        if first.state is not RunState.DONE:
            # Alternate between resume and undo.
            resumes = change.is_undone is None or (number + whole_node) % 2 == 0
            action, goal = (runs.resume, RunState.DONE) if resumes else (runs.undo, RunState.UNDONE)
            if first.state is RunState.PARTLY:
                # The run is closed and has left nothing behind, so the operator starts a new run.
                report: RunReport | None = change.start(stage.process("two"))
            else:
                report = resume_open_run(
                    stage.process("two"), change.kind, action, sweep=f"{goal} after a script was cut short"
                )
            assert report is not None
            assert report.state is goal, (position, first.steps, report.steps)
            assert (change.is_applied if resumes else change.is_undone)(stage), position
        else:
            assert change.is_applied(stage), position
        stage.advance_time(120)
        assert stage.leftover_files() == [], position
    assert (SWEPT.total() > resumed) == change.resumable


@pytest.mark.sweep
@pytest.mark.parametrize("whole_node", [False, True], ids=["script", "node"])
def test_lowering_expected_votes_resumes_after_an_interruption_between_any_two_commands(
    tmp_path: Path, whole_node: bool
) -> None:
    def staged(directory: Path) -> Stage:
        stage = expecting.stage_with_one_survivor(directory)
        # pvecm delnode leaves this lock behind if its own reload causes a loss of quorum.
        (stage.root / "locks" / "file-corosync_conf").mkdir()
        return stage

    undisturbed = staged(tmp_path / "calm")
    count = kill_script(undisturbed, "pve01")
    assert expecting.run_expected_votes(undisturbed.process("one")).state is RunState.DONE

    resumed = SWEPT.total()
    # Only the first commands precede the new votes. The script runs more commands while a lab runs pvecm.
    for position in sorted({0, *sample_kill_points(len(count.read_text()), 3, anchored=True)}):
        stage = staged(tmp_path / f"cut-{position}")
        kill_script(stage, "pve01", at=position + 1, whole=whole_node)
        if expecting.run_expected_votes(stage.process("one")).state is not RunState.DONE:
            report = resume_open_run(stage.process("two"), SetExpectedVotes, sweep="done after a script was cut short")
            assert report is not None
            assert report.state is RunState.DONE, (position, report.steps)
        assert stage.world.expected == 1, position
    assert SWEPT.total() > resumed, "no cut left a run to resume"
