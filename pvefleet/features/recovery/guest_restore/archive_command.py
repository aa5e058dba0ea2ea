"""Read the guest configurations inside backups, with one round trip to each node that is needed."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator

from pvefleet.cli.fleet import Fleet
from pvefleet.facts.backup.backups import RestorePoint
from pvefleet.facts.cluster import facts_script
from pvefleet.facts.observation import Seen
from pvefleet.facts.sources import Answers
from pvefleet.features.guests.sources.archive_configs import (
    ArchiveConfig,
    archive_configs_source,
    parse_archive_configs,
)

_MAX_PER_ROUND = 500
"""Keeps the script of a node below the kernel's limit for one argument."""


def read_archive_configs(fleet: Fleet, points: Iterable[RestorePoint]) -> dict[RestorePoint, Seen[ArchiveConfig]]:
    """Return the configuration in each of *points*. The nodes that can read a backup share the work."""
    by_node: dict[str, list[RestorePoint]] = {}
    assigned: Counter[str] = Counter()
    for point in dict.fromkeys(points):
        node = min(point.nodes, key=lambda name: assigned[name])
        assigned[node] += 1
        by_node.setdefault(node, []).append(point)
    configs: dict[RestorePoint, Seen[ArchiveConfig]] = {}
    for start in range(0, max(assigned.values(), default=0), _MAX_PER_ROUND):
        batches = {node: batch for node, queue in by_node.items() if (batch := queue[start : start + _MAX_PER_ROUND])}
        configs.update(_read_batches(fleet, batches))
    return configs


def _read_batches(
    fleet: Fleet, batches: dict[str, list[RestorePoint]]
) -> Iterator[tuple[RestorePoint, Seen[ArchiveConfig]]]:
    types = {node: {point.volid: point.type for point in batch} for node, batch in batches.items()}
    scripts = {node: facts_script([archive_configs_source(list(types[node]))]) for node in batches}
    for outcome in fleet.read_each(scripts, fleet.nodes):
        answers = outcome.value.answers if outcome.value else Answers({}, 0.0, 0.0, missing=str(outcome.error))
        configs = parse_archive_configs(answers, types[outcome.node])
        yield from ((point, configs[point.volid]) for point in batches[outcome.node])
