"""Releases that are out of support or untested get a note, and migrations use what both nodes support."""

from __future__ import annotations

import pytest

from pvefleet.core.errors import Refused
from pvefleet.engine import planning
from pvefleet.features.migration.migrate_and_failback import Migrate
from pvefleet.model.nodes.releases import release_findings
from tests.support.drain_stage import make_empty_world, with_storages
from tests.support.in_memory.world import World
from tests.support.plans import facts_for


@pytest.mark.parametrize(
    ("version", "codes"),
    [("8.4.14", ["VER-I-0003"]), ("9.0.10", []), ("9.3.9", []), ("9.4.0", ["VER-I-0004"]), ("10.0.1", ["VER-I-0004"])],
)
def test_a_release_outside_the_tested_range_gets_one_note(version: str, codes: list[str]) -> None:
    world = World()
    for node in world.nodes.values():
        node.version = version

    assert [finding.code for finding in release_findings(world.facts())] == codes


@pytest.mark.parametrize(
    ("source", "target", "is_passed"),
    [("9.2.11", "9.3.1", True), ("8.4.14", "9.2.11", False), ("9.2.11", "9.0.10", False)],
)
def test_live_migration_passes_the_conntrack_state_only_if_both_nodes_support_it(
    source: str, target: str, is_passed: bool
) -> None:
    world = with_storages(make_empty_world())
    world.vm(100, "pve02", "memory: 512\n", status="running")
    world["pve02"].version, world["pve01"].version = source, target
    procedure = Migrate("pve01", "100")

    (step, *_) = planning.plan(procedure, facts_for(procedure, world), ()).report.steps

    assert ("--with-conntrack-state 1" in step.commands[0]) == is_passed


def test_a_refused_migration_to_an_older_node_advises_its_update() -> None:
    world = with_storages(make_empty_world())
    world.ct(100, "pve02", "memory: 512\n\n[pve:pending]\nmemory: 1024\n", status="running")
    world["pve02"].version = "9.3.1"
    procedure = Migrate("pve01", "100")

    with pytest.raises(Refused) as refused:
        procedure.premise(facts_for(procedure, world))

    assert refused.value.hint == "Upgrade Proxmox VE on pve01 for CT 100: fab node.update pve01 --plan"
