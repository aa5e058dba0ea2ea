"""The plan of ``cluster.expected`` names the guests that start as soon as quorum is forced."""

from __future__ import annotations

from pvefleet.engine.planning import plan_reads
from pvefleet.features.corosync.expected_votes.procedure import SetExpectedVotes
from pvefleet.features.guests.steps.released_starts import ReleasedStarts
from tests.support.in_memory.state.machine_states import machine_states_answer
from tests.support.in_memory.world import World


def describe_starts_on_survivor(world: World) -> list[str]:
    world.kill("pve02")
    world.kill("pve03")
    return list(ReleasedStarts(("pve01",)).describe(world.facts(*plan_reads(SetExpectedVotes))))


def test_forced_quorum_plan_names_waiting_onboot_guests_and_guests_that_ha_starts_or_recovers() -> None:
    world = World(3)
    world.vm(100, "pve01")
    world.vm(101, "pve01", status="running")
    world.add("vm:102", "pve01", running=False)
    world.add("vm:103", "pve01")
    world.add("vm:104", "pve02")
    world.add("vm:105", "pve02", state="stopped", wanted="stopped", running=False)
    world.add("vm:106", "pve02", state="error", running=False)
    world.add("vm:107", "pve03", state="freeze")
    world["pve01"].overrides["machine-states"] = machine_states_answer({}, startall="waiting", waiting=[100, 101, 102])

    assert describe_starts_on_survivor(world) == [
        "onboot guests that will start on pve01 as soon as it has quorum: 100",
        "HA will start on pve01: 102",
        "HA will fence pve02 and recover its guests on a node that their rules allow: 104",
    ]


def test_forced_quorum_plan_reports_onboot_starts_as_unknown_if_the_tasks_cannot_be_read() -> None:
    world = World(3)
    world["pve01"].overrides["machine-states"] = (124, "", "")

    assert describe_starts_on_survivor(world) == [
        "unknown which onboot guests will start on pve01: its tasks or guests could not be read"
    ]
