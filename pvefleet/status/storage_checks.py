"""Disks that are full, and storages that are not online."""

from __future__ import annotations

from collections.abc import Iterator

from pvefleet.core.finding import Finding
from pvefleet.core.formatting import listed, size
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts
from pvefleet.facts.preflight import PREFLIGHT
from pvefleet.facts.room import ROOM
from pvefleet.findings.storage import DISK_FULL, STORAGE_SILENT
from pvefleet.status.health_check import HealthCheck

_LEAST_FREE = 100 * 2**20
"""Bytes that a node's own disk has left at least."""
_FULL = 0.95


def storage_findings(facts: ClusterFacts) -> Iterator[Finding]:
    """Yield one finding for each node that lacks room, and one for each storage that is offline somewhere."""
    offline: dict[str, list[str]] = {}
    for node in facts.responding_nodes:
        if full := tuple(_full(node)):
            yield DISK_FULL.finding(node.name, f"{node.name}: {full[0]}", full[1:])
        for one in node[ROOM].storages.value or ():
            if one.status == "inactive":
                offline.setdefault(one.name, []).append(node.name)
    for name, nodes in offline.items():
        yield STORAGE_SILENT.finding(name, f"storage {name} is not online on {listed(nodes)}", node=nodes[0])


def _full(node: NodeFacts) -> Iterator[str]:
    free = node.preflight.free.value if node.preflight else None
    if free is not None and free < _LEAST_FREE:
        yield f"the root disk has only {size(free)} free"
    for one in node[ROOM].storages.value or ():
        if one.total and (used := 1 - one.available / one.total) >= _FULL:
            yield f"storage {one.name} is {used:.0%} full"


CHECKS = (HealthCheck(storage_findings, reads=(ROOM,), optional=(PREFLIGHT,)),)
