"""Tests that snapshot tasks leave nothing half done when pvefleet is killed or a backup is running."""

from __future__ import annotations

from pathlib import Path

import pytest

from lab.client import Lab
from tests.support.fab_process import FabProcess, resume
from tests.support.scenarios.lab_nightly_snapshots import SIMULATED_BACKUP_SCRIPT
from tests.support.scenarios.lab_snapshots import (
    KILL_SNAPSHOT_TASK,
    clean_up_snapshots,
    guest_rows,
    listed_snapshot_names,
    slow_snapshot_tasks,
)
from tests.system.conftest import Operator

__all__ = ["clean_up_snapshots", "slow_snapshot_tasks"]

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]


@pytest.mark.usefixtures("slow_snapshot_tasks")
@pytest.mark.parametrize(
    ("argv", "step", "left"),
    [
        (("snapshot.delete", "100-102", "one"), "delete/101", ["two"]),
        (
            ("snapshot.prune", "100-102", "--match", "[ot]*", "--keep-last", "1", "--apply"),
            "delete/101",
            ["two"],
        ),
        (("snapshot.rollback", "100", "two", "--start", "--confirm", "100 two"), "rollback/100", ["one", "two"]),
    ],
    ids=["delete", "prune", "rollback"],
)
def test_killed_snapshot_delete_prune_or_rollback_completes_on_resume(
    operator: Operator, tmp_path: Path, argv: tuple[str, ...], step: str, left: list[str]
) -> None:
    for name in ("one", "two"):
        assert operator.fab("snapshot.create", "100-102", name, "--yes").exit == 0
    agreed = () if "--confirm" in argv else ("--yes",)
    killed = FabProcess(operator.hosts, tmp_path / "one", *argv, *agreed)
    killed.until(step, "intent")
    killed.kill()

    (run,) = [row for row in operator.runs() if row["state"] == "running"]
    code, report, err = resume(operator.hosts, tmp_path / "two", run["id"])

    assert code == 0, (report, err)
    rows = guest_rows(operator.fab("snapshot.list", "--guests", "100-102", "--json"))
    remaining = [snapshot for snapshot in rows[100]["snapshots"] if snapshot["name"] in ("one", "two")]
    assert [(snapshot["name"], snapshot["snapstate"]) for snapshot in remaining] == [(name, "") for name in left]
    assert not any(row["lock"] for row in rows.values())


def test_snapshot_unlock_is_refused_until_the_killed_run_that_owns_the_lock_is_cleaned(
    operator: Operator, lab: Lab, tmp_path: Path
) -> None:
    lab.exec("pve01", ["sh", "-c", "echo '{\"qmsnapshot\": 60}' >/etc/pvelab/durations.json"])
    killed = FabProcess(operator.hosts, tmp_path / "one", "snapshot.create", "100", "half", "--yes")
    killed.until_waiting("create/100")
    killed.kill()
    assert lab.exec("pve01", ["sh", "-c", KILL_SNAPSHOT_TASK])[0] == 0

    # The run is still open and could be resumed, so it still owns its guests.
    refused = operator.fab("snapshot.unlock", "100", "--yes")
    assert (refused.exit, "run.clean" in refused.err) == (3, True), refused.err
    assert operator.fab("run.clean", "--yes").exit == 0
    assert operator.fab("snapshot.unlock", "100", "--yes").exit == 0

    listed = operator.fab("snapshot.list", "--guests", "100", "--json")
    assert [row["lock"] for row in listed.document["guests"]] == [""]
    assert ("SNP-W-0001", "100/half") in listed.findings


def test_snapshot_delete_waits_for_a_running_backup(operator: Operator, lab: Lab) -> None:
    assert operator.fab("snapshot.create", "100-102", "during", "--yes").exit == 0
    assert lab.exec("pve01", ["sh", "-c", SIMULATED_BACKUP_SCRIPT, "sh", "4"])[0] == 0

    assert operator.fab("snapshot.delete", "100-102", "during", "--yes").exit == 0

    assert "during" not in listed_snapshot_names(operator, 100)


def test_snapshot_config_shows_the_difference_from_the_current_configuration(operator: Operator, lab: Lab) -> None:
    assert lab.exec("pve01", ["sh", "-c", "qm snapshot 100 smaller && qm set 100 --memory 4096"])[0] == 0

    shown = operator.fab("snapshot.config", "100", "smaller", "--diff", "--json")

    assert (shown.exit, "-memory: 4096" in shown.document["diff"]) == (0, True), shown.out
    assert operator.fab("snapshot.config", "100", "missing").exit == 2
