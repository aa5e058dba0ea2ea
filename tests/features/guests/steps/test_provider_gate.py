"""A step that stops a provider checks again which running guests need it."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from pvefleet.engine import journal_copies, planning, runs
from pvefleet.engine.acceptance import Accept
from pvefleet.engine.reports.runs import RunReport, RunState
from pvefleet.engine.steps import actions_in
from pvefleet.engine.targets import Access
from pvefleet.features.guest_power.procedures import ShutDownGuests
from pvefleet.features.guests.steps.provider_gate import with_provider_gate
from pvefleet.features.maintenance.reboot_nodes import Reboot
from pvefleet.features.maintenance.shutdown_node import Shutdown
from tests.released.changes import CHANGES
from tests.support.drain_stage import SHARED_DISK_CONF, make_empty_world
from tests.support.in_memory.stage import Stage
from tests.support.plans import facts_for
from tests.support.providers import add_server_vm, serve_nas_from_pve02

RUN = "20261121-032104-0001"
ORDERED_BY_PROVIDER = {"cluster.shutdown"}


def start(stage: Stage, procedure: Any, *accepts: Accept) -> RunReport:
    context = stage.process("one").run_context()
    planned = planning.plan(procedure, facts_for(procedure, context, accepts), accepts)
    assert planned.report.refusals == ()
    return runs.start(planned, context, RUN)


def resume(stage: Stage, procedure: Any, epoch: int) -> RunReport:
    context = stage.process(f"resume{epoch}").run_context()
    (known,) = journal_copies.read_runs(context).runs
    return runs.resume(known, procedure, context, epoch, list(context.nodes.values()))


def refusals(report: RunReport) -> list[str]:
    return [step.why for step in report.steps if step.phase == "refused"]


def stage_with_server_vm(directory: Path) -> Stage:
    world = add_server_vm(make_empty_world(), more="startup: order=0\n")
    world.vm(100, "pve01", SHARED_DISK_CONF.format(100), status="running")
    return Stage(directory, world)


@pytest.mark.slow
def test_a_storage_guest_keeps_running_if_its_client_fails_to_shut_down(tmp_path: Path) -> None:
    stage = stage_with_server_vm(tmp_path)
    stage.fail("^qm shutdown 100")

    report = start(stage, ShutDownGuests("100,150"))

    assert stage.world.running_on == {100: "pve01", 150: "pve03"}
    (why,) = refusals(report)
    assert "interrupts the disk I/O of guest 100 (DRN-W-0011)" in why


@pytest.mark.slow
@pytest.mark.parametrize(("guests", "accepts"), [("100,150", ()), ("150", (Accept("DRN-W-0011", "nas", "planned"),))])
def test_a_storage_guest_stops_after_its_client_or_with_acceptance(
    tmp_path: Path, guests: str, accepts: tuple[Accept, ...]
) -> None:
    stage = stage_with_server_vm(tmp_path)

    assert start(stage, ShutDownGuests(guests), *accepts).state is RunState.DONE
    assert 150 not in stage.world.running_on


@pytest.mark.slow
@pytest.mark.parametrize("procedure", [Reboot(nodes=("pve02",)), Shutdown("pve02")])
def test_the_nfs_server_stays_up_while_a_client_runs_that_was_started_after_the_plan(
    tmp_path: Path, procedure: Any
) -> None:
    stage = Stage(tmp_path, serve_nas_from_pve02(make_empty_world()))
    stage.world.vm(100, "pve01", SHARED_DISK_CONF.format(100))
    stage.after("node-maintenance enable", lambda _: stage.run("pve01", "qm start 100"), times=1)

    for report in (start(stage, procedure), resume(stage, procedure, 2)):
        (why,) = refusals(report)
        assert "storage nas is provided by pve02" in why
    assert not stage.commands("systemctl reboot") + stage.commands("systemctl poweroff")

    stage.run("pve01", "qm stop 100")
    assert resume(stage, procedure, 3).state is RunState.DONE


@pytest.mark.slow
@pytest.mark.parametrize("name", sorted(CHANGES.keys() - ORDERED_BY_PROVIDER))
def test_every_procedure_that_stops_a_guest_or_a_node_has_the_gate(name: str, tmp_path: Path) -> None:
    procedure = CHANGES[name].procedure
    facts = facts_for(procedure, CHANGES[name].stage(tmp_path).process("plan").run_context())
    steps = actions_in(step for lane in planning.plan(procedure, facts, ()).lanes for step in lane.steps)

    accesses = {target.access for step in steps for target in step.targets}
    stops = Access.INTERRUPTS in accesses or any(step.stops_node for step in steps)

    assert not stops or procedure.traits.step_guard is with_provider_gate
