"""The removal of a disabled job keeps the unreplicated data on its target, even if a command of the removal fails."""

from __future__ import annotations

from pathlib import Path

import pytest

from pvefleet.engine.reports.runs import RunState
from pvefleet.features.replication.apply import ApplyJobs
from tests.support.returned_stage import bring_back_pve02, lose_pve02, make_replicating_stage
from tests.support.stage_operator import StageOperator

pytestmark = pytest.mark.slow

DISK = "rpool/data/vm-100-disk-0"
DELETE = "fab replication.delete 100-0 --keep"
LOCK_TIMEOUT = "cfs-lock 'file-replication_cfg' error: got lock request timeout"


@pytest.fixture
def operator(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> StageOperator:
    """Return the operator of a cluster in which the disabled job 100-0 would overwrite unreplicated data."""
    monkeypatch.setattr("pvefleet.features.replication.steps.REMOVAL_TIMEOUT", 120.0)
    operator = StageOperator(stage := make_replicating_stage(tmp_path), monkeypatch)
    lose_pve02(stage)
    operator.type("fab guest.failover pve02")
    bring_back_pve02(stage)
    return operator


@pytest.mark.parametrize("exits_with_0", [False, True])
def test_a_job_stays_disabled_if_its_mark_was_not_written(operator: StageOperator, exits_with_0: bool) -> None:
    stage = operator.stage
    if exits_with_0:
        stage.ignore("^pvesr delete")
    else:
        stage.fail("^pvesr delete", LOCK_TIMEOUT)

    operator.type(DELETE)
    stage.advance_time(1000)

    assert stage.commands("^pvesr delete")
    assert stage.world.replication_jobs["100-0"].is_disabled


def test_a_repeated_removal_enables_a_marked_job_that_is_still_disabled(operator: StageOperator) -> None:
    operator.stage.fail("^pvesr enable", LOCK_TIMEOUT, times=1)
    operator.type(DELETE)
    assert "100-0" in operator.stage.world.replication_jobs

    operator.type(DELETE)

    assert operator.last.state is RunState.DONE
    assert operator.stage.world.replication_jobs == {}


def test_a_replica_with_unreplicated_data_is_deleted_only_if_the_loss_is_accepted(operator: StageOperator) -> None:
    stage = operator.stage

    operator.type("fab replication.delete 100-0")
    assert "blocked by FOV-W-0020" in operator.last.message

    stage.may_lose_data.add(100)
    operator.type("fab replication.delete 100-0 --accept FOV-W-0020:100=obsolete")
    assert DISK not in stage.world.pools.volumes["pve02"]


def test_a_job_and_its_replica_can_be_deleted_after_the_salvage(operator: StageOperator) -> None:
    operator.type("fab guest.salvage pve02")

    operator.type("fab replication.delete 100-0")

    assert operator.stage.world.replication_jobs == {}, operator.transcript


def test_pruning_does_not_delete_a_replica_with_unreplicated_data(operator: StageOperator) -> None:
    operator.change(ApplyJobs(entries=(), prune=True))

    assert "blocked by FOV-W-0020" in operator.last.message
