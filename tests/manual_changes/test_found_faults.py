"""Cases of the sweep that have failed, and that no other test covers. They are played in every run."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.manual_changes import actions
from tests.manual_changes.scenarios import SCENARIOS
from tests.manual_changes.sweep import Ending, Stop, Sweep

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    ("name", "stop", "action", "ending"),
    [
        ("guest.restore", Stop("hold/101", killed=True), actions.start_tasks, Ending.RESUME),
        ("ha.recover", Stop("recover/back", killed=True), actions.use_guests_for_an_hour, Ending.CLEAN),
        ("ha.arm, unreplicated data", Stop("keep/vm:100", killed=False), actions.retarget_jobs, Ending.RESUME),
        ("node.restore, rejoin", Stop("stage", killed=False), actions.do_nothing, Ending.RESUME),
        ("cluster.renew-certs", Stop("renew/pve01", killed=False, command=1), actions.do_nothing, Ending.RESUME),
        ("cluster.shutdown --emergency", Stop("hand-over", killed=False), actions.do_nothing, Ending.RESUME),
        ("snapshot.rollback, volume chain", Stop("rollback/100", killed=True), actions.migrate_guests, Ending.RESUME),
        ("guest.failback", Stop("enable/101-0", killed=True), actions.migrate_guests, Ending.RESUME),
        ("snapshot.rollback", Stop("rollback/100", killed=True), actions.recreate_snapshots, Ending.RESUME),
        ("snapshot.rollback", Stop("ha/ignore/vm:100", killed=False), actions.use_guests_for_an_hour, Ending.RESUME),
        ("cluster.remove --drain", Stop("delete/105-0", killed=True), actions.retarget_jobs, Ending.RESUME),
        ("cluster.shutdown", Stop("off/1", killed=False, command=1), actions.do_nothing, Ending.RESUME),
        (
            "node.reboot --update --if-needed",
            Stop("maintenance/pve02", killed=True),
            actions.finish_the_job,
            Ending.RESUME,
        ),
    ],
)
def test_a_stopped_run_does_no_harm(
    tmp_path: Path, name: str, stop: Stop, action: actions.Action, ending: Ending
) -> None:
    sweep = Sweep(SCENARIOS[name], tmp_path)
    cluster = sweep.changed(sweep.stopped(stop), action)
    assert cluster is not None

    outcome = cluster.play(ending)

    assert outcome.faults == [], outcome.transcript


def test_an_undo_names_the_removed_node_to_which_a_guest_cannot_return(tmp_path: Path) -> None:
    sweep = Sweep(SCENARIOS["cluster.remove --drain"], tmp_path)
    cluster = sweep.changed(sweep.stopped(Stop("delnode/pve02", killed=True)), actions.do_nothing)

    outcome = cluster.play(Ending.UNDO)

    assert outcome.faults == [], outcome.transcript
    assert "cannot migrate guest 105 to pve02: the node has been removed from the cluster" in outcome.transcript


def test_an_abort_does_not_report_the_guests_of_a_powered_off_node_as_deleted(tmp_path: Path) -> None:
    sweep = Sweep(SCENARIOS["cluster.shutdown"], tmp_path)
    cluster = sweep.changed(sweep.stopped(Stop("off/1", killed=False, command=1)), actions.do_nothing)

    outcome = cluster.play(Ending.CLEAN)

    assert "guest 100 was not found, and pve02 is unreachable" in outcome.transcript
    assert "no longer exists" not in outcome.transcript
