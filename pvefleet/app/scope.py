"""From a command line to a fleet: which cluster is meant, which of its nodes, and is that allowed?"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from dataclasses import replace
from enum import StrEnum
from typing import TYPE_CHECKING, TypeAlias

from pvefleet.core.errors import UsageError
from pvefleet.core.program import PROGRAM

if TYPE_CHECKING:  # every --list comes here for Targets, and needs no inventory
    from pvefleet.core.inventory import ClusterEntry, Inventory, NodeEntry

LOCAL = "pvefleet_local"
"""The Invoke setting that makes tasks act on the local node. tasks.py sets it for ``inv``."""
CLUSTER = "PVEFLEET_CLUSTER"
"""The variable that names the cluster which is meant where a command names no node."""
_NODE = re.compile(r"\[?NODE(\.\.\.)?\]?")
_HOST = re.compile(r"[A-Za-z0-9](?:[A-Za-z0-9-]*[A-Za-z0-9])?\Z")


class Targets(StrEnum):
    """How many nodes a task acts on."""

    ANY = "any"
    """Those that are named, else the whole cluster."""
    NAMED = "named"
    """Those that are named; there is no default."""
    ONE = "one"
    """Exactly one node, and it has to be named."""
    CLUSTERS = "clusters"
    """Every node of every cluster."""
    NONE = "none"
    """No node at all: it runs here, and needs neither hosts.toml nor a cluster."""


Select: TypeAlias = "Callable[[Inventory, Sequence[str]], tuple[NodeEntry, ...]]"


def choose(
    inventory: Inventory, hosts: str | None, targets: Targets, task: str, select: Select
) -> tuple[ClusterEntry, tuple[NodeEntry, ...]]:
    """Return the cluster and the targets that *hosts* names, by ``-H`` or by words behind the task.

    Raises:
        UsageError: they are none, or the task takes others; *task* is what there is to type: ``cluster.join NODE...``.
    """
    task, _, words = task.partition(" ")
    if hosts is None or not hosts.strip():
        if hosts is not None or targets is not Targets.ANY:
            count = "exactly one node" if targets is Targets.ONE else "at least one node"
            example = _NODE.sub(inventory.nodes[0].name, words) if inventory.nodes else words
            hint = f"for example: {PROGRAM} {task} {example}"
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


def with_unlisted(inventory: Inventory, hosts: str) -> tuple[Inventory, tuple[str, ...]]:
    """Return hosts.toml with every node that *hosts* names beside those it lists, and their names.

    They are taken for nodes of the cluster that the other names belong to, or that is meant without any, and lead
    nowhere: no connection may be tried.
    """
    from pvefleet.core.inventory import Endpoint, NodeEntry, meant

    names = [name for given in hosts.split(",") if (name := given.strip())]
    groups = {group for group, _ in inventory.groups}
    strange = [name for name in names if _HOST.match(name) and name not in groups and not meant(name, inventory.nodes)]
    if not strange:
        return inventory, ()
    known = [entry.cluster for name in names for entry in meant(name, inventory.nodes)]
    cluster = known[0] if known else default_cluster(inventory).name
    new = tuple(NodeEntry(name, name, cluster, Endpoint("", 0)) for name in dict.fromkeys(strange))
    clusters = (replace(one, nodes=(*one.nodes, *new)) if one.name == cluster else one for one in inventory.clusters)
    return replace(inventory, clusters=tuple(clusters)), tuple(entry.name for entry in new)


def with_default(inventory: Inventory, name: str) -> Inventory:
    """Return hosts.toml with the cluster called *name* as the default one; as it is, without a name."""
    names = [one.name for one in inventory.clusters]
    if name and name not in names:
        raise UsageError(f"{CLUSTER}={name}: no such cluster in hosts.toml", hint=f"known clusters: {', '.join(names)}")
    clusters = tuple(replace(one, default=one.name == name) for one in inventory.clusters)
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
