"""The CPU, memory and storage usage that ``cluster.status`` reports."""

from __future__ import annotations

from pvefleet.cluster.status_report import StorageUsage, UsageRow
from pvefleet.diagnosis.host_health.disk_space import storage_usage
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts
from pvefleet.facts.usage import MEMORY_USAGE, ROOT_DISK, STATISTICS
from pvefleet.status.sections import USAGE_SECTIONS


def usage_rows(facts: ClusterFacts) -> tuple[UsageRow, ...]:
    """Return one row for each responding node; none if the usage was not read, as in an older recording."""
    return tuple(_row(facts, node) for node in facts.responding_nodes if node.sections.issuperset(USAGE_SECTIONS))


def _row(facts: ClusterFacts, node: NodeFacts) -> UsageRow:
    root, memory, statistics = node[ROOT_DISK].value, node[MEMORY_USAGE].value, node[STATISTICS].value
    cpu_share = statistics.cpu_share if statistics else None
    return UsageRow(
        node=node.name,
        cpus=statistics.cpus if statistics else None,
        cpu_percent=None if cpu_share is None else round(100 * cpu_share, 1),
        memory_total_bytes=memory.total if memory else None,
        memory_used_bytes=memory.used if memory else None,
        root_total_bytes=root.space.total if root else None,
        root_used_bytes=root.space.used if root else None,
        storages=tuple(
            StorageUsage(name, usage.total, usage.used) for name, usage in storage_usage(facts, node).items()
        ),
    )
