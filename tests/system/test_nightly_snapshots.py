"""Tests for snapshot.apply as a cron job: during other work on the cluster, and after an interrupted run."""

from __future__ import annotations

import threading
from pathlib import Path

import pytest

from lab.client import Lab
from tests.support.fab_process import FabProcess
from tests.support.scenarios.lab_nightly_snapshots import SIMULATED_BACKUP_SCRIPT
from tests.support.scenarios.lab_snapshots import clean_up_snapshots, listed_snapshot_names, slow_snapshot_tasks
from tests.system.conftest import CommandResult, Operator

__all__ = ["clean_up_snapshots", "slow_snapshot_tasks"]

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]

SERIES = '\n[clusters.lab.snapshots.daily]\nguests = "100,101,102"\nkeep_last = 1\n'


@pytest.mark.usefixtures("slow_snapshot_tasks")
def test_snapshot_apply_waits_silently_for_a_backup_and_blocks_a_second_operator(
    operator: Operator, inventory: Path, lab: Lab
) -> None:
    inventory.write_text(inventory.read_text() + SERIES)
    cron = Operator(inventory)
    assert lab.exec("pve01", ["sh", "-c", SIMULATED_BACKUP_SCRIPT, "sh", "250"])[0] == 0
    results: list[CommandResult] = []
    first = threading.Thread(target=lambda: results.append(cron.fab("snapshot.apply", "daily")))
    first.start()
    while not any(run["procedure"] == "snapshot.apply" for run in operator.runs()):
        assert first.is_alive()

    second = operator.fab("snapshot.create", "105", "beside", "--yes")
    lab.exec("pve01", ["pkill", "-xf", "sleep 250"])
    first.join()

    assert (second.exit, "another change has locked the cluster: run" in second.err) == (3, True)
    assert [(result.exit, result.out, result.err) for result in results] == [(0, "", "")]
    (taken,) = [name for name in listed_snapshot_names(operator, 100) if name.startswith("auto-daily-")]
    next_night = cron.fab("snapshot.apply", "daily")
    assert next_night.exit == 0, next_night.out
    (after,) = [name for name in listed_snapshot_names(operator, 100) if name.startswith("auto-daily-")]
    assert after > taken
    assert (
        operator.fab("snapshot.prune", "@all", "--match", "auto-daily-*", "--older-than", "0h", "--apply", "--yes").exit
        == 0
    )


@pytest.mark.story("snapshot.apply")
@pytest.mark.usefixtures("slow_snapshot_tasks")
def test_snapshot_apply_closes_its_interrupted_previous_run_and_takes_the_snapshots(
    operator: Operator, inventory: Path, tmp_path: Path
) -> None:
    """Under cron, no operator notices that the run of a powered-off workstation still holds the cluster lease."""
    inventory.write_text(inventory.read_text() + SERIES)
    killed = FabProcess(inventory, tmp_path, "snapshot.apply", "daily")
    killed.until("create/", "intent")
    killed.kill()

    elsewhere = Operator(inventory).fab("snapshot.create", "105", "beside", "--yes")
    result = Operator(inventory).fab("snapshot.apply", "daily", PVEFLEET_STATE=str(tmp_path))

    assert elsewhere.exit == 3
    assert (result.exit, result.out) == (0, ""), result.err
    (note,) = result.err.splitlines()
    assert note.startswith("note  closed interrupted run ")
    assert all(
        sum(name.startswith("auto-daily-") for name in listed_snapshot_names(operator, vmid)) == 1
        for vmid in (100, 101, 102)
    )
