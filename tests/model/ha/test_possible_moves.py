"""The migrations that HA may start include every migration that the real CRM has made."""

from __future__ import annotations

import json
from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.model.ha.possible_moves import MoveCause, possible_moves
from pvefleet.model.ha.state import build_ha_model
from tests.support.in_memory.world import World
from tests.support.random_ha_clusters import Case, ha_model_of

GENUINE = Path(__file__).parents[2] / "features/ha/genuine_placements.json"


def due_moves(case: Case) -> set[tuple[int, str]]:
    ha = ha_model_of(case)
    states = {node: "maintenance" if node in case["drained"] else "online" for node in case["nodes"]}
    guests = {int(sid[3:]): (resource["node"], "qemu") for sid, resource in case["resources"].items()}
    moves = possible_moves(replace(ha, node_states=states, guests=ha.guests.with_value(guests), manager_age=0.0))
    return {(move.vmid, move.node) for move in moves if move.is_due}


def real_moves(case: Case) -> set[tuple[int, str]]:
    return {(int(sid[3:]), node) for sid, node in case["places"].items() if node != case["resources"][sid]["node"]}


@pytest.mark.slow
def test_possible_moves_include_the_migrations_of_the_real_crm() -> None:
    cases = [case for case in json.loads(GENUINE.read_text()) if not case["lost"]]

    assert sum(len(real_moves(case)) for case in cases) > 20
    assert [(case, missed) for case in cases if (missed := real_moves(case) - due_moves(case))] == []
    assert [case for case in cases if due_moves(case) and not real_moves(case)] == []


def moves_in(world: World) -> set[tuple[int, str, MoveCause, bool]]:
    return {
        (move.vmid, move.node, move.cause, move.is_due) for move in possible_moves(build_ha_model(world.ha_facts()))
    }


def test_the_failback_to_an_offline_node_is_possible_but_not_due() -> None:
    world = World(3)
    world.add("vm:100", "pve03")
    world.node_affinity("home", "vm:100", "pve02:2,pve03:1")
    world.die("pve02")

    assert moves_in(world) == {(100, "pve02", MoveCause.RULES, False)}


@pytest.mark.parametrize(("state", "nodes"), [("stopped", {"pve01", "pve02"}), ("started", set())])
def test_rebalancing_on_start_may_move_a_stopped_guest_without_failback(state: str, nodes: set[str]) -> None:
    world = World(3)
    world.add("vm:100", "pve03", state=state, failback=0)
    world.ha.datacenter = "crs: ha-rebalance-on-start=1\n"

    assert {node for _, node, _, _ in moves_in(world)} == nodes


def test_a_queued_migration_also_moves_the_guests_that_are_kept_together() -> None:
    world = World(3)
    for sid in ("vm:100", "vm:101"):
        world.add(sid, "pve03", failback=0)
    world.resource_affinity("pair", "positive", "vm:100,vm:101")
    world.ha.commands = "migrate vm:101 pve02\n"

    assert moves_in(world) == {(vmid, "pve02", MoveCause.COMMAND, True) for vmid in (100, 101)}
