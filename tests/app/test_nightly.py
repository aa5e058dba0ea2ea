"""A change that nobody attends: one node that is ill, renamed or away keeps no other's guests from it."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import NoReturn

import pytest

from pvefleet.app.change import ChangeOptions
from pvefleet.app.unattended_change import change_unattended
from pvefleet.cluster.run import RunReport
from pvefleet.core.errors import ExitCode
from tests.support.scenarios.apply_snapshots import APPLY, DONE, OLD, left, world
from tests.support.snapshot_stage import SnapshotStage, staged
from tests.support.stage import Killed
from tests.support.staged_fleet import fleet_on


def full(stage: SnapshotStage) -> None:
    """The disk of pve02 is full."""
    place = stage.root / "nodes" / "pve02" / "pvefleet"
    place.parent.mkdir(parents=True, exist_ok=True)
    place.write_text("no folder can be made here")


def renamed(stage: SnapshotStage) -> None:
    """Somebody has given pve02 another host name."""
    stage.world["pve02"].hostname = "web"


def away(stage: SnapshotStage) -> None:
    """pve02 has no power."""
    stage.world.kill("pve02")


def hung(stage: SnapshotStage) -> None:
    """Whatever reads /etc/pve on pve02 hangs."""
    stage.world["pve02"].pmxcfs = "hung"


def unlisted(stage: SnapshotStage) -> None:
    """Somebody has taken pve02 out of hosts.toml."""
    stage.world.listed.remove("pve02")


@pytest.mark.slow
@pytest.mark.parametrize("what", [full, renamed, away, hung, unlisted])
def test_the_others_guests_get_their_snapshots(tmp_path: Path, what: Callable[[SnapshotStage], None]) -> None:
    stage = staged(tmp_path / "stage", world())
    what(stage)

    report = change_unattended(fleet_on(stage, tmp_path / "state"), APPLY, ChangeOptions(unattended=True))

    assert isinstance(report, RunReport)
    assert report.exit_code is ExitCode.STOPPED_MIDWAY
    assert left(stage) == DONE | {101: OLD}
    assert [step.id for step in report.steps if step.phase == "refused"] == ["create/101"]


@pytest.mark.slow
def test_a_node_that_went_down_in_one_night_keeps_nothing_from_the_next(tmp_path: Path) -> None:
    """It has missed the end of the run, and comes back with its lease."""
    stage = staged(tmp_path / "stage", world())
    stage.later(1.0, lambda: stage.world.kill("pve02"))
    first = change_unattended(fleet_on(stage, tmp_path / "state"), APPLY, ChangeOptions(unattended=True))
    assert isinstance(first, RunReport)
    assert any("is still held on pve02" in note for note in first.notes), first

    stage.world["pve02"].unreachable, stage.world["pve02"].corosync = None, "running"
    second = change_unattended(fleet_on(stage, tmp_path / "state"), APPLY, ChangeOptions(unattended=True))

    assert isinstance(second, RunReport)
    assert [step.id for step in second.steps if step.phase != "done"] == []


@pytest.mark.slow
def test_a_run_that_was_killed_in_one_night_is_closed_in_the_next_with_a_node_of_it_away(tmp_path: Path) -> None:
    """One power cut took this machine and pve02 along."""

    def dies(_seconds: float) -> NoReturn:
        raise Killed

    stage = staged(tmp_path / "stage", world())
    fleet = fleet_on(stage, tmp_path / "state")
    object.__setattr__(fleet.environment, "pause", dies)
    with pytest.raises(Killed):
        change_unattended(fleet, APPLY, ChangeOptions(unattended=True))
    stage.pass_time(60.0)
    stage.world.kill("pve02")

    for back in (False, True):
        if back:
            stage.world["pve02"].unreachable, stage.world["pve02"].corosync = None, "running"
        report = change_unattended(fleet_on(stage, tmp_path / "state"), APPLY, ChangeOptions(unattended=True))

        assert isinstance(report, RunReport)
        assert {step.id for step in report.steps if step.phase == "refused"} == (set() if back else {"create/101"})
