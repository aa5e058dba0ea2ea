"""Tests that an unhealthy, renamed or offline node does not block an unattended change on the other nodes."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import NoReturn

import pytest

from pvefleet.cli.change import ChangeOptions
from pvefleet.cli.unattended_change import change_unattended
from pvefleet.core.errors import ExitCode
from pvefleet.engine.reports.runs import RunReport
from tests.support.in_memory.process import Killed
from tests.support.in_memory.stage import Stage
from tests.support.scenarios.apply_snapshots import (
    APPLY,
    EXPECTED_SNAPSHOTS,
    OLD_SNAPSHOTS,
    snapshots_by_guest,
    world_with_daily_snapshots,
)
from tests.support.staged_fleet import fleet_for_stage


def full(stage: Stage) -> None:
    """Simulate a full disk on pve02."""
    state_directory = stage.root / "nodes" / "pve02" / "pvefleet"
    state_directory.parent.mkdir(parents=True, exist_ok=True)
    state_directory.write_text("no folder can be made here")


def renamed(stage: Stage) -> None:
    """Give pve02 another host name."""
    stage.world["pve02"].hostname = "web"


def away(stage: Stage) -> None:
    """Power off pve02."""
    stage.world.kill("pve02")


def hung(stage: Stage) -> None:
    """Make every read of /etc/pve on pve02 hang."""
    stage.world["pve02"].pmxcfs = "hung"


def unlisted(stage: Stage) -> None:
    """Remove pve02 from hosts.toml."""
    stage.world.listed.remove("pve02")


@pytest.mark.slow
@pytest.mark.parametrize("inject_fault", [full, renamed, away, hung, unlisted])
def test_unattended_snapshots_are_taken_on_healthy_nodes_when_one_node_is_faulty(
    tmp_path: Path, inject_fault: Callable[[Stage], None]
) -> None:
    stage = Stage(tmp_path / "stage", world_with_daily_snapshots())
    inject_fault(stage)

    report = change_unattended(fleet_for_stage(stage, tmp_path / "state"), APPLY, ChangeOptions(unattended=True))

    assert isinstance(report, RunReport)
    assert report.exit_code is ExitCode.STOPPED_MIDWAY
    assert snapshots_by_guest(stage) == EXPECTED_SNAPSHOTS | {101: OLD_SNAPSHOTS}
    assert [step.id for step in report.steps if step.phase == "refused"] == ["create/101"]


@pytest.mark.slow
def test_node_that_failed_during_an_unattended_run_does_not_block_the_next_run(tmp_path: Path) -> None:
    """The node missed the end of the first run, so it still holds that run's lease when it returns."""
    stage = Stage(tmp_path / "stage", world_with_daily_snapshots())
    stage.after(
        "^qm snapshot", lambda _: stage.call_later(0, partial(stage.world.kill, "pve02")), node="pve02", times=1
    )
    first = change_unattended(fleet_for_stage(stage, tmp_path / "state"), APPLY, ChangeOptions(unattended=True))
    assert isinstance(first, RunReport)
    assert any("is still held on pve02" in line for line in first.next), first

    stage.world["pve02"].unreachable, stage.world["pve02"].corosync = None, "running"
    second = change_unattended(fleet_for_stage(stage, tmp_path / "state"), APPLY, ChangeOptions(unattended=True))

    assert isinstance(second, RunReport)
    assert [step.id for step in second.steps if step.phase != "done"] == []


@pytest.mark.slow
def test_unattended_run_closes_a_killed_earlier_run_although_one_node_is_offline(tmp_path: Path) -> None:
    """One power failure has stopped both the workstation and pve02."""

    def raise_killed(_seconds: float) -> NoReturn:
        raise Killed

    stage = Stage(tmp_path / "stage", world_with_daily_snapshots())
    fleet = fleet_for_stage(stage, tmp_path / "state")
    object.__setattr__(fleet.environment, "pause", raise_killed)
    with pytest.raises(Killed):
        change_unattended(fleet, APPLY, ChangeOptions(unattended=True))
    stage.advance_time(60.0)
    stage.world.kill("pve02")

    for is_online in (False, True):
        if is_online:
            stage.world["pve02"].unreachable, stage.world["pve02"].corosync = None, "running"
        report = change_unattended(fleet_for_stage(stage, tmp_path / "state"), APPLY, ChangeOptions(unattended=True))

        assert isinstance(report, RunReport)
        assert {step.id for step in report.steps if step.phase == "refused"} == (set() if is_online else {"create/101"})
