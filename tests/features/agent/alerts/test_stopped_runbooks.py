"""A runbook run holds no lease, so the agent reads its journal. The journal here was written by release 0.2.0."""

from __future__ import annotations

import json
import os
import shutil
import time
from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.engine.codec import decode
from pvefleet.engine.journal import Entry
from pvefleet.features.agent.alerts import state_on_node
from pvefleet.features.agent.alerts.stopped_runbooks import RunbookCopy, stopped_runbook_findings
from tests.support.alerting import Watcher
from tests.support.in_memory.world import World

STORED = Path(__file__).parents[3] / "fixtures/released/82c1e515/runbook-run"
HOUR = 3600


def read_copy(node: Path, step: str, phase: str, *, age: float = 0, epoch: int = 9) -> list[RunbookCopy]:
    """Return what the agent reads from a node whose journal ends with this entry and a truncated line."""
    run = node / "runs/run1"
    shutil.copytree(STORED, run)
    with (run / "journal").open("a") as journal:
        journal.write(f'\n{Entry(epoch, 1, "2026-11-21T03:21:04Z", step, phase).line}\n{{"epoch":')
    os.utime(run / "journal", (time.time() - age,) * 2)
    (node / "alerts").mkdir()
    (node / "alerts/settings.json").touch()
    response = json.loads(json.dumps(state_on_node.serve(node / "alerts", node / "run", {})))
    return [decode(RunbookCopy, data) for data in response["runbooks"]]


@pytest.mark.parametrize("state", ["stopped", "stuck", "paused"])
def test_stopped_stuck_or_paused_runbook_run_raises_an_alert_that_resolves_when_the_run_is_done(
    tmp_path: Path, state: str
) -> None:
    stopped = read_copy(tmp_path / "pve01", "", state)
    agent = Watcher(World(3), runbooks=stopped)
    assert agent.settle() == [("firing", "RUN-W-0004", "run1")]

    agent.runbooks = [*read_copy(tmp_path / "pve02", "", "done", epoch=10), *stopped]
    assert agent.settle() == [("resolved", "RUN-W-0004", "run1")]


def test_killed_runbook_run_is_reported_an_hour_after_its_step_timeout_unless_another_run_is_open(
    tmp_path: Path,
) -> None:
    (copy,) = read_copy(tmp_path, "1", "intent")
    late = replace(copy, age=copy.step_timeout + HOUR + 1)

    assert not list(stopped_runbook_findings([replace(copy, age=HOUR + 1)], has_open_run=False))
    assert not list(stopped_runbook_findings([late], has_open_run=True))
    assert [finding.code for finding in stopped_runbook_findings([late], has_open_run=False)] == ["RUN-W-0004"]


def test_runbook_journal_older_than_a_week_raises_no_alert(tmp_path: Path) -> None:
    assert read_copy(tmp_path, "", "stuck", age=8 * 24 * HOUR) == []
