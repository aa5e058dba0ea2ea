"""A failback that races with the replication scheduler needs no manual intervention."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.cluster.run import RunReport
from pvefleet.core.errors import ExitCode
from pvefleet.engine import planning, runs
from pvefleet.engine.run_context import RunContext
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.section import Reads
from pvefleet.guests.guest_lanes import TASK_SECONDS
from pvefleet.migration.migrate_and_failback import Failback
from tests.support import interrupted_runs
from tests.support.failover_stage import FailoverStage, apply_failover_command, make_failback_stage
from tests.support.in_memory.node import NOW
from tests.support.stage import Killed, Stage

pytestmark = pytest.mark.slow

GUEST_LOCK = "can't lock file '/var/lock/pve-manager/pve-migrate-101' - got timeout"
CLUSTER_LOCK = "2026-11-21 03:21:04 ERROR: cfs-lock 'file-replication_cfg' error: got lock request timeout"


@pytest.fixture
def stage(tmp_path: Path) -> FailoverStage:
    return make_failback_stage(tmp_path / "stage")


def fail_back(context: RunContext) -> RunReport:
    procedure = Failback("pve02", "101")
    return runs.start(planning.plan(procedure, context.observe(procedure.reads), ()), context, "20261121-032104-0001")


def fail_migrations(stage: FailoverStage, error: str, *, times: int = 1) -> None:
    """Make the first attempts to migrate fail. Each failure is noted as the command ``qm failed``."""
    shim, failures = stage.root / "shims" / "qm", stage.root / "failures"
    failures.touch()
    failure = f"""
if [ "$1" = migrate ] && [ "$(wc -l <{failures})" -lt {times} ]; then
  echo >>{failures}; echo qm failed >>"$STAGE_ASKED"; echo "{error}" >&2; exit 255
fi
"""
    shim.write_text(shim.read_text().replace("\n", failure, 1))


def attempts(stage: FailoverStage) -> int:
    return sum(line.startswith(("qm failed", "qm migrate")) for _, line in stage.commands_run)


@pytest.mark.parametrize("error", [GUEST_LOCK, CLUSTER_LOCK], ids=["guest", "cluster"])
def test_a_migration_is_retried_after_a_lock_timeout(stage: FailoverStage, error: str) -> None:
    fail_migrations(stage, error)

    assert fail_back(stage.process("one").run_context()).exit_code is ExitCode.OK
    assert (attempts(stage), stage.running_on[101]) == (2, "pve02")


@pytest.mark.parametrize(("error", "expected"), [(GUEST_LOCK, 5), ("qmp command 'migrate' failed - got timeout", 1)])
def test_a_migration_is_retried_only_for_lock_timeouts_and_at_most_five_times(
    stage: FailoverStage, error: str, expected: int
) -> None:
    fail_migrations(stage, error, times=99)

    assert fail_back(stage.process("one").run_context()).exit_code is ExitCode.NEEDS_HANDS
    assert (attempts(stage), stage.running_on[101]) == (expected, "pve03")


def test_a_migration_that_has_stopped_its_guest_is_not_retried(stage: FailoverStage) -> None:
    def stop_on_failure(_stage: Stage, node: str, argv: list[str]) -> None:
        apply_failover_command(stage, node, argv)
        if argv == ["qm", "failed"]:
            stage.world[node].vms[101] = "stopped"

    stage.effects = stop_on_failure
    fail_migrations(stage, CLUSTER_LOCK)

    assert fail_back(stage.process("one").run_context()).exit_code is ExitCode.NEEDS_HANDS
    assert attempts(stage) == 1


@pytest.mark.parametrize(("status", "polls"), [(0, 1), (124, 3)], ids=["ends during the poll", "processes unread"])
def test_an_old_error_is_not_taken_for_the_result_of_the_new_replication_run(
    stage: FailoverStage, status: int, polls: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("tests.support.replication_stage.REPLICATION_SECONDS", 60.0)
    old = {"last_try": int(NOW) - 600, "last_sync": 0, "last_iteration": 0, "fail_count": 1, "error": "no route"}
    stage.cluster.states.setdefault("pve03", {})["101"] = {"local/pve02": old}
    context, overrides = stage.process("one").run_context(), stage.world["pve03"].overrides
    answers = [(status, "", "")] * polls

    def observe(reads: Reads) -> ClusterFacts:
        overrides.pop("replication-running", None)
        if stage.cluster.processes and answers:
            overrides["replication-running"] = answers.pop()
        return context.observe(reads)

    assert fail_back(replace(context, observe=observe)).exit_code is ExitCode.OK
    assert answers == []


def test_a_resume_does_not_wait_for_a_finished_migration_whose_guest_was_moved_back(stage: FailoverStage) -> None:
    process = stage.process("one")

    def kill_during_migration(_stage: Stage, node: str, argv: list[str]) -> None:
        apply_failover_command(stage, node, argv)
        if argv[:2] == ["qm", "migrate"]:
            process.kill_at = process.kill_points_passed

    stage.effects = kill_during_migration
    with pytest.raises(Killed):
        fail_back(process.run_context())
    stage.effects = apply_failover_command
    stage.advance_time(5)
    stage.migrated(101, "pve02", "pve03")

    report = interrupted_runs.resume_open_run(stage.process("two"), Failback)

    assert (report.exit_code, stage.running_on[101]) == (ExitCode.OK, "pve02")
    assert report.seconds < TASK_SECONDS
