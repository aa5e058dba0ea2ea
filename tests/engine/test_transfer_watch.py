"""A step that waits for a transfer times out on a stall, and never while the transfer makes progress."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from pvefleet.engine import planning, runs
from pvefleet.engine.commands import UNLIMITED
from pvefleet.engine.planning import plan_reads
from pvefleet.engine.reports.runs import RunState
from pvefleet.engine.settling import wait_state
from pvefleet.engine.state_machine import Settle
from pvefleet.engine.steps import VerificationStep
from pvefleet.engine.transfer_watch import STALL_SECONDS, Transfers, TransferWatch, migrations_from
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.guests.transfers import TRANSFERS, TransferKind
from pvefleet.facts.section import Reads
from pvefleet.features.maintenance.drain_node import Drain
from pvefleet.features.maintenance.shutdown_node import Shutdown
from pvefleet.features.migration.ha_migrate import MigrateGuest
from pvefleet.features.migration.migrate_and_failback import Migrate
from pvefleet.features.snapshots.delete import DeleteSnapshots
from pvefleet.features.snapshots.rollback import RollbackGuest
from pvefleet.model.verdict import unmet
from tests.support.drain_stage import make_drain_world
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World
from tests.support.plans import facts_for
from tests.support.real_kernel import default_installation
from tests.support.transfers import migration_answer


def wait(answer: Callable[[int], tuple[int, str, str]]) -> tuple[int | None, str]:
    """Poll every ten minutes for five hours. Return the minute of the timeout, if any, and the last message."""
    step = VerificationStep(
        id="a",
        title="",
        done=(lambda _: unmet("waiting"),),
        timeout=STALL_SECONDS,
        transfers=migrations_from("pve02", 100),
    )
    world, settling = World(2), wait_state(Settle(step, step.timeout), 0.0)
    assert settling is not None
    for minute in range(0, 301, 10):
        world["pve02"].overrides["transfers"] = answer(minute)
        if verdict := settling.evaluate(world.facts(TRANSFERS), began=60.0 * minute, now=60.0 * minute):
            return minute, verdict.why
    return None, settling.why


def test_a_step_waits_for_an_advancing_migration_and_shows_its_progress() -> None:
    shown = "29%, 300.0 GiB at 102.4 MiB/s, about 2h left"

    assert wait(lambda minute: migration_answer((100, minute))) == (None, shown)


def test_a_queued_step_waits_for_the_migrations_before_it() -> None:
    assert wait(lambda minute: migration_answer((101, minute))) == (None, "waiting")


def test_a_stalled_migration_times_out_although_another_one_advances() -> None:
    minute, why = wait(lambda minute: migration_answer((100, min(minute, 60)), (101, minute)))

    assert minute == 90
    assert "the migration of guest 100 has made no progress for 30m, and was left running" in why
    assert why.endswith("pvesh delete /nodes/pve02/tasks/UPID:pve02:00000001:00000001:00000000:qmigrate:100:root@pam:")


def test_endless_retries_of_a_migration_are_not_progress() -> None:
    assert wait(lambda minute: migration_answer((100, 1), attempt=minute))[0] == 50


def test_unread_progress_is_not_reported_as_a_stall() -> None:
    why = "waiting; the progress of the migration could not be read, and it may still be running"

    assert wait(lambda _: (1, "", "")) == (30, why)


@pytest.mark.slow
@pytest.mark.parametrize("advances", [True, False])
@pytest.mark.parametrize(
    "procedure",
    [Migrate("pve03", "100"), MigrateGuest("103", "pve03"), Drain("pve02"), Shutdown("pve02")],
    ids=lambda procedure: procedure.name,
)
def test_a_run_outlasts_its_timeout_only_while_migrations_advance(
    tmp_path: Path, procedure: Any, advances: bool
) -> None:
    stage = Stage(tmp_path, make_drain_world())
    stage.seconds["migrate"] = 2 * STALL_SECONDS
    context = stage.process("one").run_context()

    def observe(reads: Reads) -> ClusterFacts:
        if TRANSFERS in reads:
            stage.advance_time(300)
            copied = int(context.time.monotonic()) if advances else 1
            stage.world["pve02"].overrides["transfers"] = migration_answer((100, copied), (103, copied))
        return context.observe(reads)

    planned = planning.plan(procedure, observe(plan_reads(procedure)), ())
    report = runs.start(planned, replace(context, observe=observe), "20261121-032104-0001")

    assert (report.state is RunState.DONE) == advances, report.steps
    assert any("has made no progress" in step.why for step in report.steps) != advances
    moves = [step for lane in procedure.lanes(planned.premise) for step in lane.steps if step.id.startswith("move/")]
    assert all(step.act[0].queued.seconds == UNLIMITED for step in moves)


@pytest.mark.parametrize(
    ("kind", "task", "advice"),
    [
        (TransferKind.RESTORE, "vzrestore", "pvesh delete /nodes/pve02/tasks/UPID:pve02:"),
        (TransferKind.ROLLBACK, "qmrollback", "Do not cancel the rollback"),
        (TransferKind.DELETION, "qmdelsnapshot", "Do not cancel the snapshot deletion"),
    ],
)
def test_a_stalled_native_task_is_never_ended_with_a_signal(kind: TransferKind, task: str, advice: str) -> None:
    world, watch = World(2), TransferWatch(Transfers(kind, "pve02", (100,)))
    answer = migration_answer((100, 1))[1].replace("migration", kind).replace("qmigrate", task)
    world["pve02"].overrides["transfers"] = (0, answer, "")
    watch.update(world.facts(TRANSFERS))

    why = watch.explain_timeout("waiting", STALL_SECONDS)

    assert advice in why
    assert "kill" not in why


def test_a_rollback_and_a_deletion_have_no_time_limit_on_the_node() -> None:
    world = default_installation()
    rollback, deletion = (
        next(
            step
            for lane in planning.plan(procedure, facts_for(procedure, world), ()).lanes
            for step in lane.steps
            if step.transfers
        )
        for procedure in (RollbackGuest("101", "one", now=1), DeleteSnapshots(guests="101", snapshot="one"))
    )

    assert "infinity" in rollback.act[-1].argv
    assert [command.queued.seconds for command in deletion.act if command.queued] == [UNLIMITED]
