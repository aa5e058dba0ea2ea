"""Which evidence of another instance stops a takeover, a power change and a restore of VM 100 on pve01."""

from __future__ import annotations

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import pytest

from pvefleet.facts.guests.listing import GUESTS
from pvefleet.features.guest_power.checks import no_other_node_runs
from pvefleet.features.guests.steps.gates import runs_nowhere_else
from pvefleet.features.recovery.guest_restore.checks import runs_nowhere
from pvefleet.model.verdict import Verdict
from tests.support.in_memory.world import World

GUEST: Any = SimpleNamespace(vmid=100, type="qemu", target="pve01", node="pve01", short_label="VM 100")


def runs_on_a_member(world: World) -> None:
    world["pve03"].unconfigured_vms.add(100)


def runs_on_its_own_node(world: World) -> None:
    world["pve01"].vms[100] = "running"


def runs_on_an_isolated_member(world: World) -> None:
    runs_on_a_member(world)
    world["pve03"].partition = 1


def runs_on_an_unresponsive_member(world: World) -> None:
    runs_on_a_member(world)
    world.kill("pve03")


def runs_outside_the_cluster(world: World) -> None:
    world.add_standalone_node("pve04").unconfigured_vms.add(100)


def container_with_its_vmid_runs(world: World) -> None:
    world["pve03"].containers[100] = "running"


def process_list_is_unread(world: World) -> None:
    world["pve02"].overrides["guest-processes"] = (124, "", "")


def runs_on_a_member_while_another_is_unread(world: World) -> None:
    runs_on_a_member(world)
    process_list_is_unread(world)


def outcome(verdict: Verdict) -> str:
    return "met" if verdict.met else "final" if verdict.final else "unmet"


@pytest.mark.parametrize(
    ("situation", "takeover", "power", "restore"),
    [
        (runs_on_a_member, "unmet", "final", "final"),
        (runs_on_its_own_node, "met", "met", "final"),
        (runs_on_an_isolated_member, "unmet", "final", "final"),
        (runs_on_an_unresponsive_member, "met", "met", "met"),
        (runs_outside_the_cluster, "unmet", "met", "met"),
        (container_with_its_vmid_runs, "met", "met", "final"),
        (process_list_is_unread, "unmet", "met", "unmet"),
        (runs_on_a_member_while_another_is_unread, "unmet", "final", "final"),
    ],
)
def test_each_gate_weighs_the_evidence_for_its_procedure(
    situation: Callable[[World], None], takeover: str, power: str, restore: str
) -> None:
    world = World(3)
    world.vm(100, "pve01")
    situation(world)

    facts = world.facts(GUESTS)

    assert outcome(runs_nowhere_else(facts, guests=(GUEST,))) == takeover
    assert outcome(no_other_node_runs(facts, guest=GUEST)) == power
    assert outcome(runs_nowhere(facts, vmid=100)) == restore
