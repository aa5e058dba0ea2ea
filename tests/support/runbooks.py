"""Parse runbooks that a test writes, and fill them in for a cluster model."""

from __future__ import annotations

from collections.abc import Mapping
from functools import cache
from pathlib import Path
from typing import Any

from pvefleet.features.runbooks import grammar
from pvefleet.features.runbooks.filled import FilledRunbook
from pvefleet.features.runbooks.filling import fill_runbook, templates_for
from pvefleet.features.runbooks.library_command import RunbookFile
from pvefleet.features.runbooks.parameters import resolve_parameters
from pvefleet.features.runbooks.runbook import Runbook
from pvefleet.features.runbooks.values import cluster_values
from tests.support.failover_world import failover_facts, make_failover_world
from tests.support.fleets import fleet_of
from tests.support.in_memory.world import World

SHIPPED_DIRECTORY = Path(__file__).parents[2] / "runbooks"
FRONT_MATTER = '+++\nwhen = "now"\ntouches = "nothing"\ntakes = "1 minute"\n{}+++\n# Title\n'
"""The front matter and title. They take six lines if no further keys are inserted."""


def parse_test_runbook(body: str, front: str = "") -> Runbook:
    return grammar.parse_runbook(FRONT_MATTER.format(front) + body, name="own", language="en", file="own.md")


@cache
def shipped_runbook(name: str, language: str = "en") -> Runbook:
    file = f"{name}.md" if language == "en" else f"{name}.{language}.md"
    return RunbookFile(name, language, SHIPPED_DIRECTORY / file, own=False).read()


def with_a_dead_node() -> World:
    """Return a cluster in which pve02 is down. Its VM 200 has a replica on pve03, and its VM 201 has none."""
    world = make_failover_world()
    world.guest(200, {"pve03": 60})
    world.guest(201, {})
    return world


def with_a_recovered_guest(
    *, prefers_dead_node: bool = True, job_disabled: bool = False, job_running: bool = False, **ha: Any
) -> World:
    """Return a cluster in which HA has recovered VM 300 from the dead pve02 on pve03, which has reversed its job."""
    world = make_failover_world()
    world.vm(300, "pve03", "scsi0: local-zfs:vm-300-disk-0,size=4G\n", status="running")
    flags: dict[str, Any] = {"disable": 1} if job_disabled else {}
    if job_running:
        flags["pid"], world.processes["pve03"] = 77, [(77, 770)]
    world.job("300-0", "pve02", on="pve03", synced=None, tried=60, fails=1, error="no route to host", **flags)
    world.replicated(300, 0, 60, "pve02", "pve03")
    world.add("vm:300", "pve03", **ha)
    world.die("pve02", seconds=600)
    if prefers_dead_node:
        world.node_affinity("home", "vm:300", "pve02:2,pve03:1")
    return world


def fill_test_runbook(
    runbook: Runbook, given: Mapping[str, str] | None = None, world: World | None = None
) -> FilledRunbook:
    world = world or with_a_dead_node()
    values = cluster_values(failover_facts(world), fleet_of(world).entries)
    return fill_runbook(runbook, resolve_parameters(runbook, templates_for(runbook, values, str), given or {}))
