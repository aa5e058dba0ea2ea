"""A failback that races with the replication scheduler needs no manual intervention."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.core.errors import ExitCode
from pvefleet.engine import planning, runs
from pvefleet.engine.reports.runs import RunReport
from pvefleet.engine.run_context import RunContext
from pvefleet.engine.transfer_watch import STALL_SECONDS
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.section import Reads
from pvefleet.features.migration.migrate_and_failback import Failback
from tests.support import interrupted_runs
from tests.support.failover_stage import make_failback_stage
from tests.support.in_memory.node import NOW
from tests.support.in_memory.process import Killed
from tests.support.in_memory.stage import Stage
from tests.support.plans import facts_for

pytestmark = pytest.mark.slow

GUEST_LOCK = "can't lock file '/var/lock/pve-manager/pve-migrate-101' - got timeout"
CLUSTER_LOCK = "2026-11-21 03:21:04 ERROR: cfs-lock 'file-replication_cfg' error: got lock request timeout"


@pytest.fixture
def stage(tmp_path: Path) -> Stage:
    return make_failback_stage(tmp_path / "stage")


def fail_back(context: RunContext) -> RunReport:
    procedure = Failback("pve02", "101")
    return runs.start(planning.plan(procedure, facts_for(procedure, context), ()), context, "20261121-032104-0001")


def fail_migrations(stage: Stage, error: str, *, times: int = 1) -> None:
    """Make the first attempts to migrate fail."""
    stage.fail("^qm migrate", error, times=times)


def attempts(stage: Stage) -> int:
    return len(stage.commands("^qm migrate"))


@pytest.mark.parametrize("error", [GUEST_LOCK, CLUSTER_LOCK], ids=["guest", "cluster"])
def test_a_migration_is_retried_after_a_lock_timeout(stage: Stage, error: str) -> None:
    fail_migrations(stage, error)

    assert fail_back(stage.process("one").run_context()).exit_code is ExitCode.OK
    assert (attempts(stage), stage.world.running_on[101]) == (2, "pve02")


@pytest.mark.parametrize(("error", "expected"), [(GUEST_LOCK, 5), ("qmp command 'migrate' failed - got timeout", 1)])
def test_a_migration_is_retried_only_for_lock_timeouts_and_at_most_five_times(
    stage: Stage, error: str, expected: int
) -> None:
    fail_migrations(stage, error, times=99)

    assert fail_back(stage.process("one").run_context()).exit_code is ExitCode.NEEDS_HANDS
    assert (attempts(stage), stage.world.running_on[101]) == (expected, "pve03")


def test_a_migration_that_has_stopped_its_guest_is_not_retried(stage: Stage) -> None:
    fail_migrations(stage, CLUSTER_LOCK)
    stage.before("^qm migrate", lambda call: call.node.vms.update({101: "stopped"}))

    assert fail_back(stage.process("one").run_context()).exit_code is ExitCode.NEEDS_HANDS
    assert attempts(stage) == 1


@pytest.mark.parametrize(("status", "polls"), [(0, 1), (124, 3)], ids=["ends during the poll", "processes unread"])
def test_an_old_error_is_not_taken_for_the_result_of_the_new_replication_run(
    stage: Stage, status: int, polls: int
) -> None:
    stage.seconds["replication"] = 60.0
    old = {"last_try": int(NOW) - 600, "last_sync": 0, "last_iteration": 0, "fail_count": 1, "error": "no route"}
    stage.world.states.setdefault("pve03", {})["101"] = {"local/pve02": old}
    context, overrides = stage.process("one").run_context(), stage.world["pve03"].overrides
    answers = [(status, "", "")] * polls

    def observe(reads: Reads) -> ClusterFacts:
        overrides.pop("replication-running", None)
        if any(stage.world.processes.values()) and answers:
            overrides["replication-running"] = answers.pop()
        return context.observe(reads)

    assert fail_back(replace(context, observe=observe)).exit_code is ExitCode.OK
    assert answers == []


def test_a_resume_does_not_wait_for_a_finished_migration_whose_guest_was_moved_back(stage: Stage) -> None:
    process = stage.process("one")
    stage.before("^qm migrate", lambda _: process.kill(), times=1)
    with pytest.raises(Killed):
        fail_back(process.run_context())
    stage.advance_time(5)
    stage.migrate_at_once(101, "pve03")

    report = interrupted_runs.resume_open_run(stage.process("two"), Failback)

    assert (report.exit_code, stage.world.running_on[101]) == (ExitCode.OK, "pve02")
    assert report.seconds < STALL_SECONDS
