"""Check that the JSON output of the HA reports matches the schemas, also if HA is unused or no node responds."""

from __future__ import annotations

import io
import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import jsonschema
import pytest

from pvefleet.features.ha.checks import ha_groups_report, ha_report, ha_rules_report
from tests.support.in_memory.world import World
from tests.support.report_output import present

DOCS = Path(__file__).resolve().parents[2] / "docs"


def cluster_with_ha() -> World:
    world = World(3)
    world.add("vm:100", "pve01", group="g")
    world.add("vm:101", "pve02", state="migrate", service={"target": "pve03"})
    world.group("g", "pve01:2,pve02")
    world.node_affinity("rule", "vm:101", "pve03:1")
    world.journal["pve01"] = (
        "1794990000.5 pve01 pve-ha-crm[9]: recover service 'vm:100' from fenced node 'pve02' to node 'pve01'\n"
    )
    return world


def unreachable_cluster() -> World:
    world = cluster_with_ha()
    for name in world.nodes:
        world.kill(name)
    return world


@pytest.mark.parametrize(
    ("command", "build"), [("ha.status", ha_report), ("ha.rules", ha_rules_report), ("ha.groups", ha_groups_report)]
)
@pytest.mark.parametrize("world", [cluster_with_ha, unreachable_cluster, World], ids=["used", "unread", "never-used"])
def test_ha_report_json_matches_its_schema_when_ha_is_in_use_unreadable_or_unused(
    command: str, build: Callable[[Any], Any], world: Callable[[], World]
) -> None:
    out = io.StringIO()
    present(build(world().ha_facts()), as_json=True, out=out)

    schema = json.loads((DOCS / "schemas" / f"{command}.json").read_text())
    jsonschema.Draft202012Validator(schema).validate(json.loads(out.getvalue()))
