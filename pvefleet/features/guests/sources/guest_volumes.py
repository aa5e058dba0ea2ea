"""The volumes on all storages of a node, for the comparison with the guest configurations."""

from __future__ import annotations

from dataclasses import dataclass

from pvefleet.facts.observation import Seen
from pvefleet.facts.section import ParsedSection
from pvefleet.facts.sources import Answers
from pvefleet.facts.storage import zfs
from pvefleet.facts.storage.volumes import StorageVolumes, parse_volumes, volumes_source

_SOURCE = volumes_source("volume-names", names_only=True)


@dataclass(frozen=True, slots=True)
class NodeVolumes:
    """A node's ZFS pools, and the listings of its other storages without the snapshots inside files."""

    pools: zfs.ZfsFacts
    storages: Seen[tuple[StorageVolumes, ...]]


def _parse(answers: Answers) -> NodeVolumes:
    return NodeVolumes(zfs.parse_zfs(answers), parse_volumes(answers, _SOURCE.name))


GUEST_VOLUMES = ParsedSection("guest-volumes", (*zfs.SOURCES, _SOURCE), _parse, notes_only=True)
"""It starts no Perl program, and a storage that hangs does not hide the others."""
