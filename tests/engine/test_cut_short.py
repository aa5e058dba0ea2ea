"""What steps run on a node ends between two of its commands: resumed it ends as undisturbed, undone as it was."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from pvefleet.cluster.run import RunReport, RunState
from pvefleet.corosync.expected_votes.procedure import SetExpectedVotes
from pvefleet.corosync.refresh_node import RefreshNode
from pvefleet.corosync.set_totem import SetTotem
from pvefleet.corosync.test_link import TestLink as LinkTest
from pvefleet.engine import planning, runs
from pvefleet.engine.procedure import Procedure
from pvefleet.migration.ha_migrate import MigrateGuest
from pvefleet.snapshots.delete_and_prune import PruneSnapshots
from pvefleet.snapshots.retention import Keep
from pvefleet.snapshots.rollback import RollbackGuest
from pvefleet.snapshots.unlock import UnlockGuest
from tests.support.conf_stage import ConfStage
from tests.support.cut_short import cut_short
from tests.support.scenarios import corosync_refresh_node as refreshing
from tests.support.scenarios import corosync_set_totem as setting
from tests.support.scenarios import corosync_test_link as testing
from tests.support.scenarios import delete_snapshots as deleting
from tests.support.scenarios import drain_move_guest as moving
from tests.support.scenarios import evidence_expected_votes as expecting
from tests.support.scenarios import snapshots_rollback_guest as returning
from tests.support.snapshot_stage import SnapshotStage, SnapshotWorld, staged
from tests.support.stage import Process, Stage
from tests.support.swept import SWEPT, moments
from tests.support.takeover import take_up


@dataclass(frozen=True)
class Change:
    """A change whose steps run scripts, and the node on which they are cut short.

    Attributes:
        kind: the procedure.
        staged: makes the cluster it is made to.
        start: begins it.
        node: where most of it runs.
        through: is the cluster as it is to be afterwards?
        back: and where it was taken back? None: nothing takes it back.
        resumable: whether a cut can leave the run open. Otherwise the process, which survives the cut, closes the run.
    """

    kind: type[Any]
    staged: Callable[[Path], Any]
    start: Callable[[Process], RunReport]
    node: str
    through: Callable[[Any], bool]
    back: Callable[[Any], bool] | None = None
    resumable: bool = True


def snapshots(folder: Path, world: SnapshotWorld, *, lock: str = "") -> SnapshotStage:
    """A stage with guest 100, and with a lock that a task has left on it."""
    conf = world.conf(100)
    conf.options |= {"lock": lock} if lock else {}
    world.write(100, conf)
    return staged(folder, world)


def begun(procedure: Procedure[Any]) -> Callable[[Process], RunReport]:
    """What plans a procedure and begins it."""

    def start(process: Process) -> RunReport:
        site = process.site()
        plan = planning.plan(procedure, site.observe(procedure.reads), ())
        assert plan.report.refusals == ()
        return runs.start(plan, site, f"20261121-032104-{process.folder.name}")

    return start


CHANGES = {
    change.kind.name: change
    for change in (
        Change(
            SetTotem,
            setting.staged,
            setting.start,
            "pve01",
            lambda stage: (setting.token(stage), setting.versions(stage)) == ("5000", {4}),
            lambda stage: setting.token(stage) is None and len(setting.versions(stage)) == 1,
        ),
        Change(
            RefreshNode,
            refreshing.staged,
            refreshing.start,
            refreshing.SLEEPER,
            lambda stage: (
                stage.own(refreshing.SLEEPER).read_text() == stage.record.read_text()
                and refreshing.files(stage) == ["corosync.conf"] * 3
            ),
        ),
        Change(
            LinkTest,
            testing.staged,
            testing.start,
            testing.NODE,
            lambda stage: not stage.world.cut,
            lambda stage: not stage.world.cut,
        ),
        Change(
            PruneSnapshots,
            # An earlier deletion was killed with its task: its lock is taken off first.
            lambda folder: snapshots(folder, deleting.world(1), lock="snapshot-delete"),
            begun(deleting.prune(Keep(last=3))),
            "pve01",
            lambda stage: len(stage.guests.snapshots(100)) == 4,
            resumable=False,
        ),
        Change(
            RollbackGuest,
            lambda folder: snapshots(folder, returning.world()),
            begun(returning.back()),
            "pve01",
            lambda stage: stage.run == ["qm rollback 100 three"],
        ),
        Change(
            UnlockGuest,
            lambda folder: snapshots(folder, deleting.world(1), lock="snapshot"),
            begun(UnlockGuest("100")),
            "pve01",
            lambda stage: stage.left_behind() == [],
            resumable=False,
        ),
        Change(
            MigrateGuest,
            moving.staged,
            begun(MigrateGuest("100", "pve03")),
            "pve01",
            lambda stage: moving.place(stage) == "pve03",
            resumable=False,
        ),
    )
}


@pytest.mark.sweep
@pytest.mark.parametrize("whole", [False, True], ids=["script", "node"])
@pytest.mark.parametrize("name", CHANGES)
def test_cut_short_between_any_two_commands(tmp_path: Path, name: str, whole: bool) -> None:
    change = CHANGES[name]
    calm: ConfStage = change.staged(tmp_path / "calm")
    count = cut_short(calm, change.node)
    change.start(calm.process("one"))
    assert count.read_text(), "the change runs no command that can be cut"

    resumed = SWEPT.total()
    for number, at in enumerate(moments(len(count.read_text()), 3, anchored=True)):
        stage: ConfStage = change.staged(tmp_path / f"cut-{at}")
        cut_short(stage, change.node, at=at + 1, whole=whole)
        first = change.start(stage.process("one"))
        if first.state is not RunState.DONE:
            # One is gone on with, the next is taken back.
            forth = change.back is None or (number + whole) % 2 == 0
            how, goal = (runs.resume, RunState.DONE) if forth else (runs.undo, RunState.UNDONE)
            if first.state is RunState.PARTLY:
                # It has left nothing, and is over: whoever wants it begins anew.
                report: RunReport | None = change.start(stage.process("two"))
            else:
                report = take_up(stage.process("two"), change.kind, how, sweep=f"{goal} after a script was cut short")
            assert report is not None
            assert report.state is goal, (at, first.steps, report.steps)
            assert (change.through if forth else change.back)(stage), at
        else:
            assert change.through(stage), at
        stage.pass_time(120)
        assert stage.left_behind() == [], at
    assert (SWEPT.total() > resumed) == change.resumable


@pytest.mark.sweep
@pytest.mark.parametrize("whole", [False, True], ids=["script", "node"])
def test_the_lowering_of_the_votes_cut_short_between_any_two_commands(tmp_path: Path, whole: bool) -> None:
    def staged(folder: Path) -> Stage:
        stage = expecting.alone(folder)
        # As a delnode leaves it whose own reload has cost quorum.
        (stage.root / "locks" / "file-corosync_conf").mkdir()
        return stage

    calm = staged(tmp_path / "calm")
    count = cut_short(calm, "pve01")
    assert expecting.start(calm.process("one")).state is RunState.DONE

    resumed = SWEPT.total()
    for at in moments(len(count.read_text()), 3, anchored=True):
        stage = staged(tmp_path / f"cut-{at}")
        cut_short(stage, "pve01", at=at + 1, whole=whole)
        if expecting.start(stage.process("one")).state is not RunState.DONE:
            report = take_up(stage.process("two"), SetExpectedVotes, sweep="done after a script was cut short")
            assert report is not None
            assert report.state is RunState.DONE, (at, report.steps)
        assert stage.world.expected == 1, at
    assert SWEPT.total() > resumed, "no cut left a run to resume"
