"""Resolve and validate the cluster and the target nodes of a command line."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from dataclasses import replace
from enum import StrEnum
from typing import TYPE_CHECKING, TypeAlias

from pvefleet.core.advice import usage_step
from pvefleet.core.errors import UsageError

if TYPE_CHECKING:  # Every --list imports Targets from here, and needs no inventory.
    from pvefleet.core.inventory import ClusterEntry, Inventory, NodeEntry

LOCAL_SETTING = "pvefleet_local"
"""The Invoke setting that makes tasks act on the local node. tasks.py sets it for ``inv``."""
CLUSTER_VARIABLE = "PVEFLEET_CLUSTER"
"""The environment variable that selects the cluster if a command names no node."""
_HOST = re.compile(r"[A-Za-z0-9](?:[A-Za-z0-9-]*[A-Za-z0-9])?\Z")


class Targets(StrEnum):
    """How many nodes a task acts on."""

    ANY = "any"
    """The named nodes; by default, the whole cluster."""
    NAMED = "named"
    """The named nodes; there is no default."""
    ONE = "one"
    """Exactly one node, which must be named."""
    CLUSTERS = "clusters"
    """Every node of every cluster."""
    NONE = "none"
    """No node: the task runs locally and needs neither hosts.toml nor a cluster."""


Select: TypeAlias = "Callable[[Inventory, Sequence[str]], tuple[NodeEntry, ...]]"


def choose_targets(
    inventory: Inventory, hosts: str | None, targets: Targets, task: str, select: Select
) -> tuple[ClusterEntry, tuple[NodeEntry, ...]]:
    """Return the cluster and the targets that *hosts* selects; *hosts* is ``-H`` or the task's node arguments.

    *task* is the task's usage line, such as ``cluster.join NODE...``.

    Raises:
        UsageError: no node is selected, or the selection is not valid for the task.
    """
    task, _, arguments = task.partition(" ")
    if hosts is None or not hosts.strip():
        if hosts is not None or targets is not Targets.ANY:
            count = "exactly one node" if targets is Targets.ONE else "at least one node"
            # A real name would make the last line act on a node that the operator has not chosen.
            hint = usage_step(f"{task} {arguments}")
            raise UsageError(f"{task} requires {count}, as an argument or with -H", hint=hint)
        cluster = default_cluster(inventory)
        return cluster, cluster.nodes
    chosen = select(inventory, hosts.split(","))
    names = sorted({entry.cluster for entry in chosen})
    if len(names) != 1:
        raise UsageError(
            f"the selected nodes belong to {len(names)} clusters: {', '.join(names)}",
            hint="run the command once for each cluster",
        )
    if targets is Targets.ONE and len(chosen) != 1:
        raise UsageError(f"{task} requires exactly one node, not {len(chosen)}: {', '.join(e.name for e in chosen)}")
    return next(cluster for cluster in inventory.clusters if cluster.name == names[0]), chosen


def with_unlisted_nodes(inventory: Inventory, hosts: str, selected: str = "") -> tuple[Inventory, tuple[str, ...]]:
    """Return the inventory plus the nodes in *hosts* that it does not list, and the names of those nodes.

    They are added to the cluster of the other named nodes, or else to the *selected* or the default cluster. They have
    no address, so no connection to them may be attempted.
    """
    from pvefleet.core.inventory import Endpoint, NodeEntry, matching_nodes

    names = [name for given in hosts.split(",") if (name := given.strip())]
    groups = {group for group, _ in inventory.groups}
    unlisted = [
        name for name in names if _HOST.match(name) and name not in groups and not matching_nodes(name, inventory.nodes)
    ]
    if not unlisted:
        return inventory, ()
    known = [entry.cluster for name in names for entry in matching_nodes(name, inventory.nodes)]
    cluster = known[0] if known else selected or default_cluster(inventory).name
    added = tuple(NodeEntry(name, name, cluster, Endpoint("", 0)) for name in dict.fromkeys(unlisted))
    clusters = (
        replace(listed, nodes=(*listed.nodes, *added)) if listed.name == cluster else listed
        for listed in inventory.clusters
    )
    return replace(inventory, clusters=tuple(clusters)), tuple(entry.name for entry in added)


def with_default_cluster(inventory: Inventory, name: str) -> Inventory:
    """Return the inventory with the cluster *name* as its default, or unchanged if *name* is empty."""
    names = [cluster.name for cluster in inventory.clusters]
    if name and name not in names:
        raise UsageError(
            f"{CLUSTER_VARIABLE}={name}: no such cluster in hosts.toml", hint=f"known clusters: {', '.join(names)}"
        )
    clusters = tuple(replace(cluster, default=cluster.name == name) for cluster in inventory.clusters)
    return replace(inventory, clusters=clusters) if name else inventory


def default_cluster(inventory: Inventory) -> ClusterEntry:
    """Return the only cluster or the default cluster. Raise UsageError if there is neither."""
    if len(inventory.clusters) == 1:
        return inventory.clusters[0]
    for cluster in inventory.clusters:
        if cluster.default:
            return cluster
    raise UsageError(
        f"{inventory.path.name} lists {len(inventory.clusters)} clusters and none is marked default = true",
        hint="select a cluster with -H @" + " or -H @".join(cluster.name for cluster in inventory.clusters),
    )
