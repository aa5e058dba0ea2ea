"""What is known of guests on their way from a dead node to others: begun, failed, not begun any more, through."""

from __future__ import annotations

from collections.abc import Sequence

import pytest

from pvefleet.engine.procedure import REFUSED
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.detached import TASKS
from pvefleet.facts.guests import GUESTS
from pvefleet.failover.decide import FailoverOptions, decide_failover
from pvefleet.failover.decision import Relocated
from pvefleet.failover.takeover_checks import all_failed_over, starts_have_ended
from pvefleet.guests.gates import runs_nowhere_else
from tests.support.failover_world import FailoverWorld

KEY = "7"


@pytest.fixture
def world() -> FailoverWorld:
    """100 and 101 go to pve03, and are there already."""
    world = FailoverWorld()
    for vmid in (100, 101):
        world.guest(vmid, {"pve03": 60})
    return world


def going(world: FailoverWorld) -> Sequence[Relocated]:
    guests = decide_failover(world.failover(), FailoverOptions("pve02")).going
    for vmid in (100, 101):
        world.shared.confs[("pve03", "qemu", vmid)] = world.shared.confs.pop(("pve02", "qemu", vmid))
    return guests


def look(world: FailoverWorld, **tasks: str) -> ClusterFacts:
    """Read the cluster, where these tasks have ended on pve03: their names, with how they did."""
    lines = [f"task {name.replace('_', '-')}-{KEY}\nunit inactive\n{how}\n" for name, how in tasks.items()]
    world["pve03"].overrides["detached-tasks"] = (0, "".join(lines), "")
    return world.facts(GUESTS, TASKS)


def test_who_was_not_started_any_more_still_has_to_be_and_that_is_no_use_to_wait_for(world: FailoverWorld) -> None:
    guests = going(world)
    world["pve03"].vms[100] = "running"
    facts = look(world, start_101=f"exit {REFUSED}\nsaid pve02 has rejoined the cluster")

    verdict = starts_have_ended(facts, guests=guests, key=KEY)

    assert (verdict.met, verdict.final) == (False, True)
    assert verdict.why == "did not start guest 101: pve02 has rejoined the cluster"


def test_whose_start_has_failed_has_been_tried(world: FailoverWorld) -> None:
    guests = going(world)
    world["pve03"].vms[100] = "running"

    assert starts_have_ended(look(world, start_101="exit 255\nsaid no such bridge"), guests=guests, key=KEY).met
    assert starts_have_ended(look(world), guests=guests, key=KEY).final, (
        "its node knows of no start: nobody waits for one"
    )
    world["pve03"].overrides["detached-tasks"] = (124, "", "")
    assert not starts_have_ended(world.facts(GUESTS, TASKS), guests=guests, key=KEY).final, "it was not asked"


def test_all_are_waited_for_until_it_is_known_why_the_others_cannot(world: FailoverWorld) -> None:
    guests = going(world)
    world.shared.confs[("pve02", "qemu", 100)] = world.shared.confs.pop(("pve03", "qemu", 100))
    busy = "exit 1\nsaid dataset is busy"

    def verdict(**tasks: str) -> tuple[bool, str]:
        found = all_failed_over(look(world, **tasks), guests=guests, lost="pve02", key=KEY)
        return found.final, found.why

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


def test_what_stays_may_run_where_it_belongs(world: FailoverWorld) -> None:
    guests = going(world)
    world.shared.confs[("pve01", "qemu", 100)] = world.shared.confs.pop(("pve03", "qemu", 100))
    world["pve01"].vms[100] = "running"

    assert runs_nowhere_else(look(world), guests=guests, previous_owner="pve01").met
    assert not runs_nowhere_else(look(world), guests=guests).met
