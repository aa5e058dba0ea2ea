"""Read-only mode: the one check that decides which calls of a task may run.

A task is refused unless it declares that it changes no node, so a new task is refused by default.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from pvefleet.cli.fleet import Fleet
from pvefleet.cli.scope import Targets
from pvefleet.cli.task_definition import TaskDefinition
from pvefleet.core.errors import InventoryError, Refused
from pvefleet.core.inventory import Inventory
from pvefleet.transport.environment import Environment
from pvefleet.transport.paths import hosts_toml_in_use

READ_ONLY_VARIABLE = "PVEFLEET_READ_ONLY"
_OFF = ("", "0", "false", "no", "off")
"""Every other value turns the mode on, so that a misspelled value does not allow changes."""


def require_allowed(task: TaskDefinition, fleet: Fleet, arguments: Mapping[str, Any], *, plan: bool) -> None:
    """Raise Refused if the cluster is read-only and the call is neither a report nor a plan."""
    if plan or task.read_only or task.targets is Targets.NONE or task.is_harmless(arguments):
        return
    inventory, clusters = (fleet.inventory, [fleet.cluster]) if fleet.inventory else _listed_clusters(fleet)
    if remedy := how_to_allow_changes(fleet.environment, inventory, *clusters):
        has_plan = task.changes or "plan" in task.argspec(task.body).parameters
        raise Refused(
            f"{task.path} is not allowed in read-only mode; no changes were made",
            hint=f"{'add --plan to preview the change; ' if has_plan else ''}to allow changes, {remedy}",
        )


def how_to_allow_changes(environment: Environment, inventory: Inventory | None, *clusters: str) -> str:
    """Return what ends read-only mode for the *clusters*, or an empty text if they may be changed."""
    remedies = []
    if environment.variables.get(READ_ONLY_VARIABLE, "").strip().lower() not in _OFF:
        remedies.append(f"unset {READ_ONLY_VARIABLE}")
    if inventory:
        remedies += [
            f"remove read_only from [clusters.{cluster.name}] in {inventory.path}"
            for cluster in inventory.clusters
            if cluster.read_only and cluster.name in clusters
        ]
    return " and ".join(remedies)


def _listed_clusters(fleet: Fleet) -> tuple[Inventory | None, list[str]]:
    """Return hosts.toml and the local node's clusters in that file, for a fleet that was built without the file."""
    from pvefleet.transport.inventory import load_inventory

    # --alone must keep working when hosts.toml is invalid.
    with suppress(InventoryError):
        if path := hosts_toml_in_use(fleet.environment):
            inventory, local = load_inventory(path), {entry.pve_name for entry in fleet.entries}
            by_node_name = [entry.cluster for entry in inventory.nodes if entry.pve_name in local]
            return inventory, [fleet.cluster] if fleet.cluster else by_node_name
    return None, []
