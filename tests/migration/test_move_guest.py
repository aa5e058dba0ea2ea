"""HA is told to move a guest, in memory: what it loses is sent again, and what it refuses is told."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from pvefleet.cluster.run import PlanReport, RunReport, RunState
from pvefleet.cluster.verdict import Verdict
from pvefleet.core.errors import UsageError
from pvefleet.engine import journal_copies, planning, runs
from pvefleet.engine.acceptance import Accept
from pvefleet.facts.ha import HA
from pvefleet.ha import crm_commands
from pvefleet.migration.ha_migrate import MigrateGuest, RelocateGuest
from tests.support import branches
from tests.support.drain_stage import CONF
from tests.support.ha_world import HaWorld
from tests.support.scenarios.drain_move_guest import place, staged
from tests.support.stage import Process, Stage
from tests.support.takeover import take_up

RUN = "20261121-032104-0001"


def plan(stage: Stage, procedure: Any, *accepts: Accept) -> PlanReport:
    return planning.plan(procedure, stage.process("plan").site().observe(procedure.reads), accepts).report


def run(stage: Stage, procedure: Any) -> RunReport:
    process = stage.process("one")
    planned = planning.plan(procedure, process.site().observe(procedure.reads), ())
    assert planned.report.refusals == (), planned.report
    return runs.start(planned, process.site(), RUN)


@pytest.mark.slow
@pytest.mark.parametrize("guest", ["100", "vm:100", "vm100"])
@pytest.mark.parametrize("kind", [MigrateGuest, RelocateGuest])
def test_it_goes_where_it_is_told(tmp_path: Path, kind: Any, guest: str) -> None:
    stage = staged(tmp_path)

    report = run(stage, kind(guest, "pve03"))

    assert report.state is RunState.DONE, report.steps
    assert place(stage) == "pve03"
    assert stage.asked == [("pve01", f"ha-manager crm-command {kind.verb} vm:100 pve03")]


def test_an_order_that_ha_loses_is_sent_again(tmp_path: Path) -> None:
    stage = staged(tmp_path, loses=2)

    assert run(stage, MigrateGuest("100", "pve03")).state is RunState.DONE
    assert len(stage.asked) == 3


def test_a_refusal_is_told_in_the_managers_own_words(tmp_path: Path) -> None:
    said = "crm command error - node not online: migrate vm:100 pve03"

    report = run(staged(tmp_path, refuses=f"{said}\n"), MigrateGuest("100", "pve03"))

    assert report.state is RunState.REFUSED
    assert report.steps[0].why == f"pve01 reported: {said}"


def test_a_guest_that_ha_puts_back_has_failed_to_go(tmp_path: Path) -> None:
    stage = staged(tmp_path)
    (stage.root / "fails").touch()

    report = run(stage, MigrateGuest("100", "pve03"))

    assert report.state is RunState.PARTLY
    assert report.steps[0].why == "VM 100 is running on pve02, expected running on pve03 (HA state: started)"
    assert len(stage.asked) == 1


@pytest.mark.parametrize(("waiting", "age"), [("migrate vm:100 pve03\n", 20), ("\n", 2)])
def test_an_order_that_the_manager_is_just_taking_up_has_not_failed(tmp_path: Path, waiting: str, age: int) -> None:
    world = staged(tmp_path).world
    assert isinstance(world, HaWorld)

    def verdict() -> Verdict:
        return crm_commands.is_resource_on_node(world.facts(HA), sid="vm:100", node="pve03")

    assert verdict().final
    world.ha.commands, world.ha.commands_age = waiting, age
    assert (verdict().met, verdict().final) == (False, False)


def test_no_order_is_sent_while_it_would_be_lost(tmp_path: Path) -> None:
    stage = staged(tmp_path)
    assert isinstance(stage.world, HaWorld)
    service = stage.world.ha.manager["service_status"]["vm:100"]
    service["state"] = "request_start"
    stage.later(30.0, lambda: service.update(state="started"))
    moments = []

    def watch(_moment: int) -> None:
        if stage.asked:
            moments.append(service["state"])

    process = stage.process("one", at_moment=watch)
    procedure = MigrateGuest("100", "pve03")
    planned = planning.plan(procedure, process.site().observe(procedure.reads), ())
    assert runs.start(planned, process.site(), RUN).state is RunState.DONE
    assert "request_start" not in moments


def test_who_goes_along_is_said_before(tmp_path: Path) -> None:
    stage = staged(tmp_path)
    assert isinstance(stage.world, HaWorld)
    stage.world.resource_affinity("pair", "positive", "vm:100,vm:101")

    (found,) = plan(stage, MigrateGuest("100", "pve03")).findings
    assert (found.code, found.message) == (
        "DRN-I-0006",
        "HA also moves vm:101, which a resource affinity rule keeps together with vm:100",
    )


def test_who_is_in_the_way_is_said_before(tmp_path: Path) -> None:
    stage = staged(tmp_path)
    assert isinstance(stage.world, HaWorld)
    stage.world.add("vm:110", "pve03")
    stage.world.resource_affinity("apart", "negative", "vm:100,vm:110")

    refused = plan(stage, MigrateGuest("100", "pve03"))
    assert refused.refusals == ("DRN-E-0007:vm:110",)
    assert refused.findings[0].message == "HA rule apart keeps vm:100 apart from vm:110, which is on pve03"


def test_a_guest_that_ha_would_move_back_goes_only_if_that_is_accepted(tmp_path: Path) -> None:
    stage = staged(tmp_path)
    assert isinstance(stage.world, HaWorld)
    stage.world.node_affinity("home", "vm:100", "pve02:2,pve03:1")

    assert plan(stage, MigrateGuest("100", "pve03")).refusals == ("DRN-W-0008:vm:100",)
    assert plan(stage, MigrateGuest("100", "pve03"), Accept("DRN-W-0008", "vm:100", "for a minute")).refusals == ()


def test_what_keeps_a_machine_from_going_live_is_said_before_with_the_way_that_works(tmp_path: Path) -> None:
    stage = staged(tmp_path)
    stage.world.vm(100, "pve02", f"cpu: host\n{CONF.format(100)}", status="running")
    stage.world.models["pve03"] = "EPYC 2"

    refused = plan(stage, MigrateGuest("100", "pve03"))

    assert refused.refusals == ("DRN-W-0009:vm:100",)
    assert refused.findings[0].fix.endswith("fab ha.relocate 100 pve03 --plan")
    assert plan(stage, RelocateGuest("100", "pve03")).refusals == ()


@pytest.mark.parametrize("kind", [MigrateGuest, RelocateGuest])
@pytest.mark.parametrize("conf", ["hostpci0: 0000:01:00.0\n", "memory: 9999999\n"])
def test_one_that_has_to_go_along_and_cannot_keeps_both(tmp_path: Path, kind: Any, conf: str) -> None:
    stage = staged(tmp_path)
    stage.world.vm(101, "pve02", conf, status="running")
    stage.world.resource_affinity("pair", "positive", "vm:100,vm:101")

    assert plan(stage, kind("100", "pve03")).refusals == ("DRN-W-0009:vm:101",)


def test_where_it_is_already_nothing_is_done(tmp_path: Path) -> None:
    assert plan(staged(tmp_path), MigrateGuest("100", "pve02")).steps == ()


@pytest.mark.parametrize(("guest", "why"), [("102", "102 is not an HA resource"), ("109", "109 is not an HA resource")])
def test_only_has_own_guests_are_moved_so(tmp_path: Path, guest: str, why: str) -> None:
    with pytest.raises(UsageError, match=why):
        plan(staged(tmp_path), MigrateGuest(guest, "pve03"))


def test_a_node_in_maintenance_takes_none(tmp_path: Path) -> None:
    stage = staged(tmp_path)
    assert isinstance(stage.world, HaWorld)
    stage.world.maintenance("pve03")

    assert plan(stage, MigrateGuest("100", "pve03")).refusals == (
        "cannot move vm:100 to pve03: the node's HA state is maintenance",
    )


@pytest.mark.sweep
@pytest.mark.parametrize(
    ("how", "state", "node"), [(runs.resume, RunState.DONE, "pve03"), (runs.undo, RunState.UNDONE, "pve02")]
)
def test_killed_at_any_moment_it_gets_there_or_home(tmp_path: Path, how: Any, state: RunState, node: str) -> None:
    def begin(process: Process) -> None:
        procedure = MigrateGuest("100", "pve03")
        planned = planning.plan(procedure, process.site().observe(procedure.reads), ())
        runs.start(planned, process.site(), RUN)

    def check(stage: Stage, moment: int) -> None:
        report = take_up(stage.process("two"), MigrateGuest, how)
        if report is not None:
            assert report.state is state, (moment, report.steps)
            assert place(stage) == node, moment
            assert not journal_copies.read_runs(stage.process("three").site()).leases, moment

    branches.sweep(tmp_path, staged, begin, check)
