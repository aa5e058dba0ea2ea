"""Tests the checks that track guests during a failover: started, failed, refused and completed tasks."""

from __future__ import annotations

from collections.abc import Sequence

import pytest

from pvefleet.engine.commands import REFUSED
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.facts.runs.detached import TASKS
from pvefleet.features.failover.decide import FailoverOptions, decide_failover
from pvefleet.features.failover.decision import Relocated
from pvefleet.features.failover.takeover_checks import all_failed_over, starts_have_ended
from pvefleet.features.guests.steps.gates import runs_nowhere_else
from tests.support.failover_world import failover_facts, make_failover_world
from tests.support.in_memory.world import World

KEY = "7"


@pytest.fixture
def world() -> World:
    """Return a cluster in which guests 100 and 101 of the dead node have replicas on pve03."""
    world = make_failover_world()
    for vmid in (100, 101):
        world.guest(vmid, {"pve03": 60})
    return world


def move_guests(world: World) -> Sequence[Relocated]:
    guests = decide_failover(failover_facts(world), FailoverOptions("pve02")).going
    for vmid in (100, 101):
        world.shared.confs[("pve03", "qemu", vmid)] = world.shared.confs.pop(("pve02", "qemu", vmid))
    return guests


def facts_with_tasks(world: World, **tasks: str) -> ClusterFacts:
    """Return the facts after *tasks* have ended on pve03. Each keyword gives a task's name and its result lines."""
    lines = [f"task {name.replace('_', '-')}-{KEY}\nunit inactive\n{result}\n" for name, result in tasks.items()]
    world["pve03"].overrides["detached-tasks"] = (0, "".join(lines), "")
    return world.facts(GUESTS, TASKS)


def test_a_refused_guest_start_fails_the_start_check_permanently(world: World) -> None:
    guests = move_guests(world)
    world["pve03"].vms[100] = "running"
    facts = facts_with_tasks(world, start_101=f"exit {REFUSED}\nsaid pve02 has rejoined the cluster")

    verdict = starts_have_ended(facts, guests=guests, key=KEY)

    assert (verdict.met, verdict.final) == (False, True)
    assert verdict.why == "did not start guest 101: pve02 has rejoined the cluster"


def test_a_failed_guest_start_counts_as_ended_but_a_missing_start_task_does_not(world: World) -> None:
    guests = move_guests(world)
    world["pve03"].vms[100] = "running"

    assert starts_have_ended(
        facts_with_tasks(world, start_101="exit 255\nsaid no such bridge"), guests=guests, key=KEY
    ).met
    assert starts_have_ended(facts_with_tasks(world), guests=guests, key=KEY).final, (
        "a start without a task record is not awaited"
    )
    world["pve03"].overrides["detached-tasks"] = (124, "", "")
    assert not starts_have_ended(world.facts(GUESTS, TASKS), guests=guests, key=KEY).final, (
        "the task list could not be read"
    )


def test_the_failover_check_waits_until_every_guest_runs_or_has_a_known_failure(world: World) -> None:
    guests = move_guests(world)
    world.shared.confs[("pve02", "qemu", 100)] = world.shared.confs.pop(("pve03", "qemu", 100))
    busy = "exit 1\nsaid dataset is busy"

    def verdict(**tasks: str) -> tuple[bool, str]:
        result = all_failed_over(facts_with_tasks(world, **tasks), guests=guests, lost="pve02", key=KEY)
        return result.final, result.why

    assert verdict(back_100=busy) == (False, "not running yet: guest 101")
    assert verdict(back_100=busy, start_101="exit 0") == (
        True,
        "guest 100 was not moved from pve02: dataset is busy (exit status 1); guest 101 started and then stopped: "
        "check its "
        "console for the cause",
    )
    world["pve03"].vms[101] = "running"
    assert verdict(back_100=busy) == (True, "guest 100 was not moved from pve02: dataset is busy (exit status 1)")
    assert verdict(take_100=busy) == (True, "guest 100 was not moved from pve02: dataset is busy (exit status 1)")


def test_the_failover_check_does_not_report_a_crash_for_a_guest_that_has_moved_on(world: World) -> None:
    guests = move_guests(world)
    world.shared.confs[("pve01", "qemu", 100)] = world.shared.confs.pop(("pve03", "qemu", 100))
    world["pve01"].vms[100] = world["pve03"].vms[101] = "running"

    result = all_failed_over(facts_with_tasks(world, start_100="exit 0"), guests=guests, lost="pve02", key=KEY)

    assert (result.final, result.why) == (True, "guest 100 is not on pve03: it has been moved to pve01")


def test_a_guest_that_was_not_moved_may_keep_running_on_its_previous_owner(world: World) -> None:
    guests = move_guests(world)
    world.shared.confs[("pve01", "qemu", 100)] = world.shared.confs.pop(("pve03", "qemu", 100))
    world["pve01"].vms[100] = "running"

    assert runs_nowhere_else(facts_with_tasks(world), guests=guests, previous_owner="pve01").met
    assert not runs_nowhere_else(facts_with_tasks(world), guests=guests).met
