"""A takeover is repeated after the operator has followed its advice, as when the runbook site-lost is resumed."""

from __future__ import annotations

import shlex
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from pvefleet.engine.reports.runs import RunState
from pvefleet.engine.state_machine import Phase
from pvefleet.features.runbooks.execution import StepOutcome
from pvefleet.features.runbooks.filled import FilledStep
from pvefleet.features.runbooks.list_show_print_command import show_runbook
from tests.support.fleets import fleet_of
from tests.support.in_memory.node import NOW
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.state.backups import HOUR
from tests.support.scenarios.runbook_environment import FakeRunbookEnvironment
from tests.support.standby import (
    CONFIGS,
    OTHER_UUID,
    SiteWorld,
    command_report,
    problem_codes,
    procedure_of,
    run_standby_command,
    site_lost,
    vm_config_with_identity,
    with_other_cluster,
)

pytestmark = pytest.mark.slow

TAKEOVER = "guest.restore @all --from prod"
STARTED, STAYS_HELD = 100, 101
"""Once prod is lost, the standby does not know that HA started VM 101."""


@dataclass(kw_only=True)
class Operator(FakeRunbookEnvironment):
    """Runs commands on the standby, and collects the restores that they advise."""

    stage: Stage
    advised: list[str] = field(default_factory=list)

    def run(self, arguments: str) -> bool:
        """Run a command, and return whether it has succeeded."""
        plan = command_report(self.stage.world, arguments)
        advice = [command for finding in plan.findings if "-E-" in finding.code for command in finding.commands]
        exit_code = plan.exit_code
        if plan.steps and not plan.refusals:
            report = run_standby_command(self.stage.process("operator"), arguments)
            exit_code = report.exit_code
            advice.append(report.next_command)
        self.advised = [command.partition(" ")[2] for command in advice if " guest.restore " in command]
        return exit_code == 0

    def run_command(self, step: FilledStep, number: int, confirm: str) -> StepOutcome:
        return StepOutcome(Phase.DONE if self.run(shlex.join(step.pvefleet[number])) else Phase.STUCK)


def restore_steps(standby: SiteWorld, *settings: str) -> list[FilledStep]:
    fleet = with_other_cluster(fleet_of(standby), standby)
    steps = show_runbook(fleet, "site-lost", settings=settings, language="en").runbook.steps
    return [step for step in steps if step.pvefleet and step.pvefleet[0][0] == "guest.restore"]


def add_backup(stage: Stage, vmid: int, *, age: int = HOUR // 2) -> str:
    return stage.world.backup(vmid, CONFIGS[vmid], age=age)


def add_truncated_backup(stage: Stage, vmid: int) -> None:
    stage.world.truncated_archives.add(add_backup(stage, vmid))


def add_backup_that_failed_verification(stage: Stage, vmid: int) -> None:
    stage.world.backup(vmid, CONFIGS[vmid], age=HOUR // 2, verification={"state": "failed", "upid": ""})


def oldest_backup(standby: SiteWorld, vmid: int) -> str:
    return next(volid for volid in standby.archives if f"-{vmid}-" in volid)


def origin_of_disk(stage: Stage, vmid: int) -> str:
    (origin,) = filter(None, (stage.world.pools.origins(node).get(f"vm-{vmid}-disk-0") for node in stage.world.nodes))
    return f"nas:backup/{origin}"


def follow_advice_and_resume(stage: Stage, steps: list[FilledStep], *, option: str) -> None:
    """Run the steps, run the advised restore that has *option*, and assert that one resume finishes the steps."""
    operator = Operator(stage=stage)
    assert operator.follow(steps) is RunState.STUCK
    (advised,) = {command for command in operator.advised if option in command.split()}
    assert operator.run(advised)
    commands = list(stage.commands_run)

    assert operator.follow(steps) is RunState.DONE, operator.advised
    assert stage.commands_run == commands


@pytest.mark.parametrize("damage", [add_truncated_backup, add_backup_that_failed_verification])
@pytest.mark.parametrize("vmid", [STARTED, STAYS_HELD])
@pytest.mark.parametrize("offset", [0, 800], ids=["same VMID", "new VMID"])
def test_site_lost_continues_after_the_advised_restore_of_an_older_backup(
    tmp_path: Path, damage: Callable[[Stage, int], None], vmid: int, offset: int
) -> None:
    stage = Stage(tmp_path, standby := site_lost())
    damage(stage, vmid)
    settings = [f"new_vmids={vmid}={vmid + offset}"] if offset else []

    follow_advice_and_resume(stage, restore_steps(standby, *settings), option="--before")

    assert origin_of_disk(stage, vmid + offset) == oldest_backup(standby, vmid)
    assert (vmid + offset in standby.running) == (vmid == STARTED)


@pytest.mark.parametrize("vmid", [STARTED, STAYS_HELD])
def test_site_lost_continues_after_the_advised_restore_under_another_vmid(tmp_path: Path, vmid: int) -> None:
    standby = site_lost()
    standby.add_guest(vmid, vm_config_with_identity(vmid, bridge="vmbr0", uuid=OTHER_UUID))
    stage = Stage(tmp_path, standby)

    follow_advice_and_resume(stage, restore_steps(standby), option="--as")

    assert origin_of_disk(stage, vmid + 10000) == oldest_backup(standby, vmid)


def test_site_lost_continues_after_the_advised_restore_without_verification(tmp_path: Path) -> None:
    stage = Stage(tmp_path, standby := site_lost())
    add_backup_that_failed_verification(stage, STAYS_HELD)

    follow_advice_and_resume(stage, restore_steps(standby), option="--no-verify")

    assert origin_of_disk(stage, STAYS_HELD) != oldest_backup(standby, STAYS_HELD)


def test_site_lost_continues_if_the_advised_backup_was_restored_in_advance(tmp_path: Path) -> None:
    stage = Stage(tmp_path, standby := site_lost())
    assert Operator(stage=stage).run(f"guest.restore {STAYS_HELD} --from prod --start none")
    add_truncated_backup(stage, STAYS_HELD)

    follow_advice_and_resume(stage, restore_steps(standby), option="--before")

    assert origin_of_disk(stage, STAYS_HELD) == oldest_backup(standby, STAYS_HELD)


def with_chosen_backup(directory: Path) -> tuple[Stage, SiteWorld, str]:
    """Restore VM 100 from the older of two intact backups, without a start. Also return the newer backup."""
    stage = Stage(directory, standby := site_lost())
    newer = add_backup(stage, 100)
    command = f"guest.restore 100 --from prod --archive {oldest_backup(standby, 100)} --start none"
    assert Operator(stage=stage).run(command)
    return stage, standby, newer


def replacements(standby: SiteWorld, arguments: str) -> list[str]:
    """Return the backups with which a command would replace a guest."""
    plan = command_report(standby, arguments)
    assert plan.refusals == ()
    steps = {step.id for step in plan.steps}
    return [row.backup for row in plan.guests if f"aside/{row.guest}" in steps]


@pytest.mark.parametrize("command", [TAKEOVER, "guest.restore 100 --from prod"])
def test_repeated_takeover_starts_the_guest_with_the_backup_that_the_operator_chose(
    tmp_path: Path, command: str
) -> None:
    stage, standby, _ = with_chosen_backup(tmp_path)

    assert replacements(standby, command) == []
    assert Operator(stage=stage).run(command)

    assert (origin_of_disk(stage, 100), 100 in standby.running) == (oldest_backup(standby, 100), True)


def test_chosen_backup_is_replaced_only_on_request(tmp_path: Path) -> None:
    stage, standby, newer = with_chosen_backup(tmp_path)
    assert replacements(standby, f"guest.restore 100 --from prod --archive {newer}") == [newer]

    latest = add_backup(stage, 100, age=60)

    assert replacements(standby, TAKEOVER) == []
    assert replacements(standby, "guest.restore 100 --from prod") == [latest]


def test_chosen_backup_is_not_replaced_after_it_was_pruned(tmp_path: Path) -> None:
    _, standby, _ = with_chosen_backup(tmp_path)
    for listing in standby.listings.values():
        listing[:] = [item for item in listing if item["volid"] != oldest_backup(standby, 100)]

    assert replacements(standby, TAKEOVER) == []
    idle = command_report(standby, "guest.restore 100 --from prod").idle
    assert "--archive" in idle
    assert "guest.start 100" in idle


def test_guest_with_a_chosen_backup_is_replaced_if_it_has_since_been_returned(tmp_path: Path) -> None:
    stage, standby, newer = with_chosen_backup(tmp_path)
    for command in ("guest.start 100", "guest.shutdown 100 --hold-for prod"):
        assert Operator(stage=stage).run(command)

    assert replacements(standby, TAKEOVER) == [newer]


def test_restore_test_uses_the_newest_backup_although_an_older_one_was_chosen(tmp_path: Path) -> None:
    _, standby, newer = with_chosen_backup(tmp_path)

    tested = procedure_of(standby, "guest.restore 100 --from prod --test").request.choice.backups

    assert [backup.volid for backup in tested] == [newer]


def test_guest_that_was_restored_in_advance_gets_a_backup_that_has_arrived_since(tmp_path: Path) -> None:
    stage = Stage(tmp_path, standby := site_lost())
    assert Operator(stage=stage).run("guest.restore 100 --from prod --start none")

    newer = add_backup(stage, 100)

    assert replacements(standby, TAKEOVER) == [newer]


def test_unusable_backup_does_not_block_a_guest_that_was_already_taken_over(tmp_path: Path) -> None:
    (standby := site_lost()).take_over(100)
    add_backup_that_failed_verification(Stage(tmp_path, standby), 100)

    assert problem_codes(command_report(standby, TAKEOVER)) == set()
    assert command_report(standby, "guest.restore 100 --from prod").refusals


@pytest.mark.parametrize(("started", "is_kept"), [(120, True), (30, False)], ids=["after", "before"])
def test_repeated_takeover_keeps_a_held_guest_that_has_run_after_its_newest_backup(
    tmp_path: Path, started: int, is_kept: bool
) -> None:
    stage = Stage(tmp_path, standby := site_lost())
    operator, first = Operator(stage=stage), oldest_backup(standby, STAYS_HELD)
    assert operator.run(f"guest.restore {STAYS_HELD} --from prod")
    standby.finished_task(standby.owner(STAYS_HELD), "qmstart", STAYS_HELD, at=stage.now + started)
    newest = add_backup(stage, STAYS_HELD, age=int(NOW - stage.now) - 60)
    stage.advance_time(180)

    assert operator.run(TAKEOVER)

    assert origin_of_disk(stage, STAYS_HELD) == (first if is_kept else newest)
