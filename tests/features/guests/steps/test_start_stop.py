"""The shared start and stop steps, with the gates and checks that a caller gets by default."""

from __future__ import annotations

from pvefleet.facts.guests.listing import GUESTS
from pvefleet.facts.runs.detached import TASKS
from pvefleet.features.guests.steps import start_stop
from pvefleet.features.guests.steps.guest_lanes import PlacedGuest
from pvefleet.model.verdict import first_unmet
from tests.support.in_memory.world import World

VM = PlacedGuest(100, "qemu", "pve02")
START = start_stop.start_step([start_stop.plain_start(VM)], id="start/100", title="start", gate=())
STOP = start_stop.stop_step({VM: 30}, id="stop/100", title="stop")


def with_vm(status: str) -> World:
    world = World()
    world.vm(100, "pve02", status=status)
    return world


def test_start_is_refused_while_another_node_runs_the_guest() -> None:
    world = with_vm("stopped")
    assert first_unmet(START.gate, world.facts(GUESTS, TASKS)).met
    world["pve03"].vms[100] = "running"
    assert first_unmet(START.gate, world.facts(GUESTS, TASKS)).why == "guest 100 is running on pve03"


def test_start_and_stop_steps_are_refused_while_an_earlier_task_is_running() -> None:
    world = with_vm("stopped")
    world["pve02"].overrides["detached-tasks"] = (0, "task guest-100\nunit active\nsaid\n", "")
    for step in (START, STOP):
        assert "an earlier attempt is still running" in first_unmet(step.gate, world.facts(GUESTS, TASKS)).why


def test_the_guest_state_decides_whether_the_start_or_the_stop_step_is_done() -> None:
    for status in ("running", "stopped"):
        facts = with_vm(status).facts(GUESTS, TASKS)
        assert first_unmet(START.done, facts).met is (status == "running")
        assert first_unmet(STOP.done, facts).met is (status == "stopped")


def test_the_stop_step_forces_only_on_request_and_extends_its_timeout_for_queued_guests() -> None:
    guests = {PlacedGuest(vmid, "lxc", "pve02"): 30 for vmid in range(200, 205)}
    forced = start_stop.stop_step(guests, id="stop", title="stop", force=True)
    assert STOP.act[0].shown == "qm shutdown 100 --timeout 30"
    assert forced.act[0].shown == "pct shutdown 200 --timeout 30 --forceStop 1"
    assert forced.timeout == STOP.timeout + 30
