"""Recognize that the whole cluster has restarted without a shutdown."""

from __future__ import annotations

from collections.abc import Iterator

from pvefleet.core.finding import Finding
from pvefleet.core.findings.node import RESTARTED_WITHOUT_SHUTDOWN
from pvefleet.core.formatting import listed, span
from pvefleet.features.status.health_check import HealthCheck
from pvefleet.features.status.sources.recent_boot_tasks import TASKS_AFTER_RECENT_BOOT
from pvefleet.model.cluster import Cluster
from pvefleet.model.node import ClusterNode

_SAME_OUTAGE_SECONDS = 3600
"""Nodes that have booted within this time of each other are taken to have failed together."""


def power_loss_findings(cluster: Cluster) -> Iterator[Finding]:
    """Yield a finding if all responding nodes have crashed recently. One node of several proves no power loss."""
    nodes = cluster.responding_nodes
    uptimes = {node.name: node.machine.value.uptime for node in nodes if node.machine.or_none and _has_crashed(node)}
    if len(uptimes) < max(len(nodes), min(2, len(cluster.nodes)), 1):
        return
    if max(uptimes.values()) - min(uptimes.values()) <= _SAME_OUTAGE_SECONDS:
        message = f"{listed(list(uptimes))} booted {span(min(uptimes.values()))} ago without a clean shutdown"
        yield RESTARTED_WITHOUT_SHUTDOWN.finding(cluster.subject, message, node=min(uptimes))


def _has_crashed(node: ClusterNode) -> bool:
    """Check that the previous boot ran tasks, but did not end with the ``stopall`` task that every shutdown runs."""
    machine, history = node.machine.or_none, node[TASKS_AFTER_RECENT_BOOT].or_none
    if machine is None or history is None:
        return False
    # Task times are whole seconds.
    booted = int(machine.clock - machine.uptime)
    earlier = [task.upid.type for task in history.tasks if task.upid.starttime < booted]
    return bool(earlier) and [kind for kind in earlier if kind in ("startall", "stopall")][-1:] != ["stopall"]


CHECKS = (HealthCheck(power_loss_findings, reads=(TASKS_AFTER_RECENT_BOOT,)),)
