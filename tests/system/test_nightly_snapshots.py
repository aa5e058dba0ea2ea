"""Series of snapshots as cron takes them, while others work on the cluster and after a night that was cut off."""

from __future__ import annotations

import threading
from pathlib import Path

import pytest

from lab.client import Lab
from tests.support.changing import Changing
from tests.support.scenarios.lab_nightly_snapshots import BACKUP
from tests.support.scenarios.lab_snapshots import names, slow, tidy
from tests.system.conftest import Operator, Ran

__all__ = ["slow", "tidy"]

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]

SERIES = '\n[clusters.lab.snapshots.daily]\nguests = "100,101,102"\nkeep_last = 1\n'


@pytest.mark.usefixtures("slow")
def test_cron_is_silent_while_a_backup_runs_and_another_operator_is_at_work(
    operator: Operator, inventory: Path, lab: Lab
) -> None:
    inventory.write_text(inventory.read_text() + SERIES)
    cron = Operator(inventory)
    assert lab.exec("pve01", ["sh", "-c", BACKUP, "sh", "250"])[0] == 0
    ran: list[Ran] = []
    first = threading.Thread(target=lambda: ran.append(cron.fab("snapshot.apply", "daily")))
    first.start()
    while not any(one["procedure"] == "snapshot.apply" for one in operator.runs()):
        assert first.is_alive()

    second = operator.fab("snapshot.create", "105", "beside", "--yes")
    lab.exec("pve01", ["pkill", "-xf", "sleep 250"])
    first.join()

    assert (second.exit, "another change has locked the cluster: run" in second.err) == (3, True)
    assert [(one.exit, one.out, one.err) for one in ran] == [(0, "", "")]
    (taken,) = [name for name in names(operator, 100) if name.startswith("auto-daily-")]
    next_night = cron.fab("snapshot.apply", "daily")
    assert next_night.exit == 0, next_night.out
    (after,) = [name for name in names(operator, 100) if name.startswith("auto-daily-")]
    assert after > taken
    assert (
        operator.fab("snapshot.prune", "@all", "--match", "auto-daily-*", "--older-than", "0h", "--apply", "--yes").exit
        == 0
    )


@pytest.mark.story("snapshot.apply")
@pytest.mark.usefixtures("slow")
def test_a_night_that_was_cut_off_does_not_cost_the_next(operator: Operator, inventory: Path, tmp_path: Path) -> None:
    """Nobody is there to see that the run of a machine that was switched off still holds the cluster."""
    inventory.write_text(inventory.read_text() + SERIES)
    killed = Changing(inventory, tmp_path, "snapshot.apply", "daily")
    killed.until("create/", "intent")
    killed.kill()

    elsewhere = Operator(inventory).fab("snapshot.create", "105", "beside", "--yes")
    ran = Operator(inventory).fab("snapshot.apply", "daily", PVEFLEET_STATE=str(tmp_path))

    assert elsewhere.exit == 3
    assert (ran.exit, ran.out) == (0, ""), ran.err
    (note,) = ran.err.splitlines()
    assert note.startswith("note  closed interrupted run ")
    assert all(sum(name.startswith("auto-daily-") for name in names(operator, vmid)) == 1 for vmid in (100, 101, 102))
