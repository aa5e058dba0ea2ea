"""``node.undrain`` exits 0 only when every guest is back, and another undrain finishes the remaining work."""

from __future__ import annotations

from pathlib import Path

import pytest

from pvefleet.core.errors import UnreachableReason
from pvefleet.engine import journal_copies
from pvefleet.engine.planning import plan_reads
from pvefleet.engine.reports.runs import RunState
from pvefleet.features.maintenance.command import undrain_from_journals
from pvefleet.features.maintenance.drain_node import Drain
from pvefleet.features.maintenance.undrain_node import Undrain
from tests.support.drain_stage import make_drain_stage
from tests.support.in_memory.stage import Stage
from tests.support.scenarios.drain import plan, run, running_guests
from tests.support.scenarios.step_failures import failure_reasons

pytestmark = pytest.mark.slow

HOME = {100: "pve02", 102: "pve02", 103: "pve02", 110: "pve01"}


@pytest.fixture
def stage(tmp_path: Path) -> Stage:
    return make_drain_stage(tmp_path / "stage")


def undrain(stage: Stage) -> Undrain:
    return undrain_from_journals(journal_copies.read_runs(stage.process("later").run_context()).runs, "pve02")


def test_undrain_waits_until_ha_has_migrated_its_guests_back(stage: Stage) -> None:
    run(stage, Drain("pve02"))
    stage.seconds["migrate"] = 300.0

    report = run(stage, undrain(stage), 2)

    assert report.state is RunState.DONE, report.steps
    assert running_guests(stage) == HOME


def test_second_undrain_returns_the_guests_from_a_node_that_was_unreachable(stage: Stage) -> None:
    run(stage, Drain("pve02"))
    stage.world["pve01"].unreachable = UnreachableReason.TIMEOUT

    report = run(stage, undrain(stage), 2)

    assert report.exit_code == 20
    assert "pve01" in {step.id: step.why for step in report.steps}["return/100"]
    assert plan(stage, undrain(stage)).exit_code == 3

    stage.world["pve01"].unreachable = None
    assert run(stage, undrain(stage), 3).state is RunState.DONE
    assert running_guests(stage) == HOME


def test_undrain_leaves_an_ha_guest_without_failback_and_explains_why_in_the_plan(stage: Stage) -> None:
    stage.world.set_ha_options("vm:103", failback="0")
    run(stage, Drain("pve02"))

    assert "failback" in {row.guest: row.why for row in plan(stage, undrain(stage)).guests}[103]
    assert run(stage, undrain(stage), 2).state is RunState.DONE
    assert running_guests(stage)[103] != "pve02"


def test_a_guest_that_the_drain_left_in_ha_error_fails_the_undrain(stage: Stage) -> None:
    stage.world.add("ct:102", "pve02")
    stage.world.obstacles["start", 102] = "no such bridge"
    run(stage, Drain("pve02"))

    report = run(stage, undrain(stage), 2)

    assert report.exit_code != 0
    assert "fab ha.recover 102" in failure_reasons(report)
    assert running_guests(stage)[100] == "pve02"


def test_the_next_undrain_orders_ha_to_repeat_a_failed_migration(stage: Stage) -> None:
    """HA forgets the maintenance node when it begins the migration, and does not try again."""
    run(stage, Drain("pve02"))
    service = stage.world.ha.manager["service_status"]["vm:103"]
    stage.call_later(5.0, lambda: service.pop("maintenance_node"))  # type: ignore[attr-defined]

    report = run(stage, undrain(stage), 2)

    assert report.exit_code != 0
    assert "VM 103" in failure_reasons(report)
    commands = [command for step in plan(stage, undrain(stage)).steps for command in step.commands]
    assert commands == ["pve01: ha-manager crm-command migrate vm:103 pve02"]


def test_undrain_verification_fails_at_once_while_the_node_is_still_in_maintenance(stage: Stage) -> None:
    run(stage, Drain("pve02"))
    procedure = undrain(stage)
    facts = stage.process("plan").run_context().observe(plan_reads(procedure))
    *_, last = procedure.lanes(procedure.premise(facts))
    (verify,) = last.steps

    verdict = verify.done[0](facts)

    assert verdict.final
    assert "VM 103" in verdict.why
