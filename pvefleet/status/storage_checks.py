"""Checks for full disks and offline storages."""

from __future__ import annotations

from collections.abc import Iterator

from pvefleet.core.finding import Finding
from pvefleet.core.formatting import listed, size
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts
from pvefleet.facts.preflight import PREFLIGHT
from pvefleet.facts.room import ROOM
from pvefleet.findings.storage import DISK_FULL, STORAGE_NOT_ONLINE
from pvefleet.status.health_check import HealthCheck

_MIN_FREE_BYTES = 100 * 2**20
"""The minimum free space on a node's root disk, in bytes."""
_FULL = 0.95


def storage_findings(facts: ClusterFacts) -> Iterator[Finding]:
    """Yield one finding for each node that lacks disk space, and one for each storage that is offline on any node."""
    offline: dict[str, list[str]] = {}
    for node in facts.responding_nodes:
        if full := tuple(_full(node)):
            yield DISK_FULL.finding(node.name, f"{node.name}: {full[0]}", full[1:])
        for storage in node[ROOM].storages.value or ():
            if storage.status == "inactive":
                offline.setdefault(storage.name, []).append(node.name)
    for name, nodes in offline.items():
        yield STORAGE_NOT_ONLINE.finding(name, f"storage {name} is not online on {listed(nodes)}", node=nodes[0])


def _full(node: NodeFacts) -> Iterator[str]:
    free = node.preflight.free.value if node.preflight else None
    if free is not None and free < _MIN_FREE_BYTES:
        yield f"the root disk has only {size(free)} free"
    for storage in node[ROOM].storages.value or ():
        if storage.total and (used := 1 - storage.available / storage.total) >= _FULL:
            yield f"storage {storage.name} is {used:.0%} full"


CHECKS = (HealthCheck(storage_findings, reads=(ROOM,), optional=(PREFLIGHT,)),)
