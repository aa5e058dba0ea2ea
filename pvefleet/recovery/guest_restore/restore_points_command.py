"""Read the restore points with as little work for a backup server as the selected guests allow."""

from __future__ import annotations

from collections.abc import Collection

from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.restore_points import RESTORE_POINTS, SERVERS_LISTED_ONCE, server_snapshots_of
from pvefleet.facts.section import Section
from pvefleet.fleet.fleet import Fleet
from pvefleet.guests.restore_points import has_unlisted_server

_MAX_FILTERS = 8
"""Each VMID costs a call of pvesh on every node, so one complete listing is better for more guests."""


def read_restore_points(fleet: Fleet, vmids: Collection[int], *sections: Section) -> ClusterFacts:
    """Read RESTORE_POINTS and *sections*. With *vmids*, the backups of other guests may be missing."""
    sections = (RESTORE_POINTS, *sections)
    if fleet.record or fleet.replay or fleet.offline:
        return fleet.facts(*sections)
    if 0 < len(vmids) <= _MAX_FILTERS:
        return fleet.facts(*sections, server_snapshots_of(vmids))
    facts = fleet.facts(*sections, SERVERS_LISTED_ONCE)
    return fleet.facts(*sections) if has_unlisted_server(facts) else facts
