"""Tests for the shared verification of guest states: when it passes, fails immediately, waits or reports unknown."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import ClassVar

import pytest

from pvefleet.core.errors import ExitCode
from pvefleet.core.finding import Finding
from pvefleet.engine import journal_copies, planning, runs
from pvefleet.engine.lanes import Lane
from pvefleet.engine.procedure import Procedure
from pvefleet.engine.reports.runs import RunReport, RunState
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.facts.guests.tasks import GUEST_TASKS
from pvefleet.facts.pve.ha import HA
from pvefleet.features.guests.steps import guest_state
from pvefleet.features.guests.steps.guest_state import guests_as_promised, verification_step
from pvefleet.features.guests.steps.state_deviations import GuestPromise
from pvefleet.model.verdict import Verdict
from tests.support.in_memory.node import NOW
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World
from tests.support.plans import facts_for
from tests.support.task_logs import add_task

RUNNING = GuestPromise(100, "qemu", running=True)
ON_PVE02 = GuestPromise(100, "qemu", running=True, node="pve02")
STOPPED = GuestPromise(100, "qemu", running=False)
TIMED_OUT = (124, "", "")


def verify(world: World, *promises: GuestPromise) -> Verdict:
    return guests_as_promised(world.facts(GUESTS, GUEST_TASKS, HA), promises=promises)


def with_vm(status: str = "running") -> World:
    world = World()
    world.vm(100, "pve02", status=status)
    return world


def with_ha_vm(**options: object) -> World:
    world = World()
    world.add("vm:100", "pve02", **options)  # type: ignore[arg-type]
    return world


@pytest.mark.parametrize(
    ("world", "promise"),
    [
        (with_vm(), RUNNING),
        (with_vm(), ON_PVE02),
        (with_vm("stopped"), STOPPED),
        (with_ha_vm(), ON_PVE02),
        (with_ha_vm(state="freeze"), ON_PVE02),
        (with_ha_vm(state=None, wanted="ignored"), ON_PVE02),
        (with_ha_vm(state="stopped", wanted="disabled", running=False), STOPPED),
    ],
)
def test_verification_passes_for_a_guest_in_its_promised_state(world: World, promise: GuestPromise) -> None:
    assert verify(world, promise).met


@pytest.mark.parametrize("running", [True, False])
def test_an_ha_guest_is_verified_by_its_process_while_no_crm_is_active_to_pick_it_up(running: bool) -> None:
    world = with_ha_vm(state=None, running=running)
    world.ha.manager_age = 3600

    verdict = verify(world, RUNNING)

    assert (verdict.met, verdict.final) == (running, False)


def test_guest_verification_ignores_an_unresponsive_node_that_does_not_own_the_guest() -> None:
    world = with_vm()
    world.kill("pve03")

    assert verify(world, ON_PVE02).met


@pytest.mark.parametrize(
    ("status", "promise", "reason"),
    [
        ("stopped", RUNNING, "VM 100 is stopped on pve02, expected running"),
        ("running", STOPPED, "VM 100 is running on pve02, expected stopped"),
        ("running", GuestPromise(100, "qemu", True, "pve01"), "VM 100 is running on pve02, expected running on pve01"),
    ],
)
def test_a_non_ha_guest_in_the_wrong_state_fails_verification_after_a_second_poll(
    status: str, promise: GuestPromise, reason: str
) -> None:
    assert verify(with_vm(status), promise) == Verdict(False, reason, final=True, needs_second_poll=True)


def test_ha_error_state_fails_verification_immediately_even_while_another_guest_migrates() -> None:
    world = with_ha_vm(state="error", running=False)
    world.add("ct:101", "pve02", state="migrate", service={"target": "pve01"})

    verdict = verify(world, GuestPromise(101, "lxc", running=True), RUNNING)

    assert (verdict.met, verdict.final, verdict.needs_second_poll) == (False, True, False)
    assert verdict.why.startswith(
        "VM 100 is stopped on pve02, expected running (HA state: error). To recover the HA resource: fab ha.recover "
        "100; CT 101"
    )


@pytest.mark.parametrize(
    ("world", "promise", "reason"),
    [
        (with_ha_vm(state="migrate", service={"target": "pve01"}), RUNNING, "HA state: migrate to pve01"),
        (with_ha_vm(running=False), RUNNING, "HA state: starting"),
        (with_ha_vm(state=None), RUNNING, "the CRM has not picked up"),
        (with_ha_vm(on="pve03"), RUNNING, "HA state: started on pve02"),
        (with_ha_vm(wanted="stopped"), RUNNING, "requested state: stopped"),
        (with_ha_vm(state="stopped", running=False), STOPPED, "requested state: started"),
        (with_ha_vm(state="error", wanted="disabled", running=False), STOPPED, "HA state: error"),
    ],
)
def test_verification_waits_for_a_guest_whose_state_ha_is_about_to_change(
    world: World, promise: GuestPromise, reason: str
) -> None:
    verdict = verify(world, promise)

    assert (verdict.met, verdict.final) == (False, False)
    assert reason in verdict.why


@pytest.mark.parametrize(("status", "promise"), [("running", RUNNING), ("stopped", STOPPED)])
@pytest.mark.parametrize("source", ["node", "guest-processes", "ha-files"])
def test_guest_verification_neither_passes_nor_fails_when_a_fact_source_is_unreadable(
    source: str, status: str, promise: GuestPromise
) -> None:
    world = with_vm(status)
    if source == "node":
        world.kill("pve02")
    for node in world.nodes.values():
        node.overrides[source] = TIMED_OUT

    verdict = verify(world, promise)

    assert (verdict.met, verdict.final) == (False, False)
    assert "unknown" in verdict.why or "could not be read" in verdict.why


@pytest.mark.parametrize(("status", "promise"), [("running", RUNNING), ("stopped", STOPPED)])
def test_verification_does_not_pass_while_the_guest_has_a_process_on_another_node(
    status: str, promise: GuestPromise
) -> None:
    world = with_vm(status)
    world["pve03"].unconfigured_vms.add(100)

    verdict = verify(world, promise)

    assert not verdict.met
    assert "a process of the guest is running on pve03" in verdict.why


def test_guest_verification_quotes_the_relevant_failed_task_and_the_node_where_it_ran() -> None:
    world = with_vm("stopped")
    add_task(world["pve01"], "qmshutdown", 100, "got timeout", age=86400)
    add_task(world["pve03"], "qmstart", 100, "start failed", "bridge 'vmbr9' does not exist", age=40)
    add_task(world["pve03"], "qmigrate", 100, "OK", age=20)
    add_task(world["pve02"], "qmstart", 101, "another guest's failure")

    assert verify(world, RUNNING).why == (
        "VM 100 is stopped on pve02, expected running "
        "(task qmstart failed on pve03 at 2026-11-18T11:06:00Z: bridge 'vmbr9' does not exist, start failed)"
    )


@pytest.mark.parametrize(("kind", "vmid"), [("qmstart", 100), ("startall", "")])
def test_verification_waits_for_a_non_ha_guest_while_a_running_task_may_start_it(kind: str, vmid: int | str) -> None:
    world = with_vm("stopped")
    add_task(world["pve02"], kind, vmid, None)

    verdict = verify(world, RUNNING)

    assert (verdict.met, verdict.final) == (False, False)
    assert f"task {kind} is running on pve02" in verdict.why


def test_unreadable_task_logs_let_verification_pass_but_not_fail_early() -> None:
    world = with_vm("stopped")
    world["pve02"].overrides["guest-task-logs"] = TIMED_OUT

    assert verify(world, STOPPED).met
    assert verify(world, RUNNING) == Verdict(
        False, "VM 100 is stopped on pve02, expected running (the task logs of pve02 could not be read)"
    )


def test_verification_names_every_guest_when_many_are_in_the_wrong_state() -> None:
    world = World()
    for vmid in range(100, 108):
        world.vm(vmid, "pve02")

    verdict = verify(world, *(GuestPromise(vmid, "qemu", running=True) for vmid in range(100, 108)))

    assert verdict.why.endswith("also not in the planned state: VM 105, VM 106, VM 107")


def test_no_verification_step_is_created_without_guest_promises() -> None:
    assert verification_step(()) == ()


@dataclass(frozen=True, slots=True)
class Verify(Procedure[GuestPromise]):
    """A procedure that consists of the verification alone."""

    name: ClassVar[str] = "test.verify"

    @property
    def summary(self) -> str:
        return "verify VM 100"

    def findings(self, facts: ClusterFacts) -> Iterator[Finding]:
        return iter(())

    def premise(self, facts: ClusterFacts) -> GuestPromise:
        return GuestPromise(100, "qemu", running=True, node="pve01")

    def lanes(self, premise: GuestPromise) -> Iterator[Lane]:
        yield Lane(verification_step((premise,)))


def run(directory: Path, world: World, *events: tuple[float, Callable[[], None]]) -> tuple[Stage, RunReport]:
    stage = Stage(directory, world)
    stage.ha.is_frozen = True
    for seconds, event in events:
        stage.call_later(seconds, event)
    site = stage.process("one").run_context()
    return stage, runs.start(planning.plan(Verify(), facts_for(Verify(), site), ()), site, "20261121-032104-0001")


def set_service(world: World, **entry: object) -> None:
    world.ha.manager["service_status"]["vm:100"] = {"uid": "uid100", **entry}


@pytest.mark.slow
@pytest.mark.parametrize("begins_after", [0.0, 20.0])
def test_the_verification_step_waits_beyond_its_timeout_while_ha_migrates_the_guest(
    begins_after: float, tmp_path: Path
) -> None:
    world = with_ha_vm()

    def arrive() -> None:
        world["pve01"].vms[100] = world["pve02"].vms.pop(100)
        world.move_config(100, "pve01")
        set_service(world, node="pve01", state="started", running=1)

    begin = (begins_after, lambda: set_service(world, node="pve02", state="migrate", target="pve01"))
    _, report = run(tmp_path, world, begin, (7 * guest_state.TIMEOUT, arrive))

    assert report.state is RunState.DONE


@pytest.mark.slow
def test_the_verification_step_fails_and_releases_the_lease_when_ha_sets_the_error_state(tmp_path: Path) -> None:
    world = with_ha_vm(state="migrate", service={"target": "pve01"})

    stage, report = run(tmp_path, world, (30.0, lambda: set_service(world, node="pve02", state="error")))

    assert report.exit_code is ExitCode.NEEDS_HANDS
    assert "HA state: error" in report.steps[-1].why
    assert stage.now - NOW < guest_state.TIMEOUT
    assert not journal_copies.read_runs(stage.process("two").run_context()).leases


@pytest.mark.slow
def test_the_verification_step_times_out_while_ha_retries_a_failing_migration(tmp_path: Path) -> None:
    world = with_ha_vm(state="migrate", service={"target": "pve01"})
    add_task(world["pve02"], "qmigrate", 100, "migration aborted", "2026-11-21 03:21:04 ERROR: no route to host")

    stage, report = run(tmp_path, world)

    assert report.exit_code is ExitCode.NEEDS_HANDS
    assert "no route to host" in report.steps[-1].why
    assert stage.now - NOW < 2 * guest_state.TIMEOUT


@pytest.mark.slow
def test_the_verification_step_times_out_if_ha_leaves_the_guest_on_another_node(tmp_path: Path) -> None:
    stage, report = run(tmp_path, with_ha_vm())

    assert report.exit_code is ExitCode.NEEDS_HANDS
    assert report.steps[-1].why == "VM 100 is running on pve02, expected running on pve01 (HA state: started)"
    assert guest_state.TIMEOUT <= stage.now - NOW < 2 * guest_state.TIMEOUT
