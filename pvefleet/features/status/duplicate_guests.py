"""The guests that ``cluster.status`` finds running on several nodes, without reading their configurations.

A migrating guest runs on two nodes, and a poll can miss a migration task that has just ended. A second instance is
therefore only a suspect until a second poll shows the same.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from pvefleet.core.finding import Finding
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.inventory import RunningTasks, running_tasks

Duplicate = tuple[int, tuple[str, ...]]
"""A VMID, and the nodes on which that guest runs."""


def suspected_duplicates(cluster: Cluster) -> frozenset[Duplicate]:
    """Return the guests that run on several nodes of the cluster, although none of those nodes has a task for them."""
    several = {vmid: names for vmid, names in cluster.nodes_with_process.items() if len(names) > 1}
    if not several or not cluster.membership.peers:
        return frozenset()
    tasks = RunningTasks({node.name: running_tasks(node) for node in cluster.responding_nodes})
    members = tasks.read_nodes.difference(cluster.outside_hosts)
    instances = ((vmid, tuple(name for name in names if name in members)) for vmid, names in several.items())
    return frozenset((vmid, names) for vmid, names in instances if len(names) > 1 and vmid not in tasks.vmids)


def duplicate_findings(cluster: Cluster, duplicates: Iterable[Duplicate]) -> Iterator[Finding]:
    """Yield a finding for each of the *duplicates*. The main partition's guest list names the owner."""
    from pvefleet.features.guests.findings import running_twice_finding

    for vmid, nodes in sorted(duplicates):
        yield running_twice_finding(cluster, vmid, nodes, cluster.reported_owner(vmid))
