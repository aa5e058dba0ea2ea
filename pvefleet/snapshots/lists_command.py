"""``snapshot.list`` and ``snapshot.orphans``: read the facts and build the reports."""

from __future__ import annotations

from pvefleet.cluster.outside import with_the_clusters_disks
from pvefleet.facts.guest_configs import GUEST_CONFIGS
from pvefleet.facts.replication import REPLICATION
from pvefleet.facts.volumes import VOLUMES
from pvefleet.facts.zfs import SNAPSHOT_SIZES, ZFS
from pvefleet.fleet.fleet import Fleet
from pvefleet.guests.list_command import read_for_selector
from pvefleet.guests.selector import parse
from pvefleet.snapshots.checks import snapshot_list
from pvefleet.snapshots.orphans import orphans
from pvefleet.snapshots.report import OrphansReport, SnapshotListReport


def list_snapshots(fleet: Fleet, text: str) -> SnapshotListReport:
    """Return the snapshots of the guests that the selector *text* selects."""
    selector = parse(text)
    facts = read_for_selector(fleet, selector, GUEST_CONFIGS, SNAPSHOT_SIZES)
    return snapshot_list(facts, selector, fleet.nodes_named)


def list_orphans(fleet: Fleet, text: str) -> OrphansReport:
    """Return the snapshots that exist only on a disk or only in a guest configuration."""
    selector = parse(text)
    disks = (ZFS, SNAPSHOT_SIZES, VOLUMES)
    facts = read_for_selector(fleet, selector, GUEST_CONFIGS, REPLICATION, *disks)
    return orphans(with_the_clusters_disks(facts, fleet.nodes_named), selector, fleet.nodes_named)
