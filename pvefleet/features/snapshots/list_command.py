"""``snapshot.list`` and ``snapshot.orphans``: read the facts and build the reports."""

from __future__ import annotations

from pvefleet.cli.fleet import Fleet
from pvefleet.facts.guests.configs import GUEST_CONFIGS, SNAPSHOT_DESCRIPTIONS
from pvefleet.facts.guests.replication import REPLICATION
from pvefleet.facts.storage.volumes import VOLUMES
from pvefleet.facts.storage.zfs import SNAPSHOT_SIZES, ZFS
from pvefleet.features.guests.list_command import read_for_selector
from pvefleet.features.guests.selector import parse
from pvefleet.features.snapshots.listing import snapshot_list
from pvefleet.features.snapshots.orphans import find_orphans
from pvefleet.features.snapshots.report import OrphansReport, SnapshotListReport
from pvefleet.model.nodes.outside_hosts import without_outside_disks


def list_snapshots(fleet: Fleet, text: str) -> SnapshotListReport:
    """Return the snapshots of the guests that the selector *text* selects."""
    selector = parse(text)
    cluster = read_for_selector(fleet, selector, GUEST_CONFIGS, SNAPSHOT_DESCRIPTIONS, SNAPSHOT_SIZES)
    return snapshot_list(cluster, selector, fleet.selected_node_names)


def list_orphans(fleet: Fleet, text: str) -> OrphansReport:
    """Return the snapshots that exist only on a disk or only in a guest configuration."""
    selector = parse(text)
    disks = (ZFS, SNAPSHOT_SIZES, VOLUMES)
    cluster = read_for_selector(fleet, selector, GUEST_CONFIGS, REPLICATION, *disks)
    return find_orphans(without_outside_disks(cluster, fleet.selected_node_names), selector, fleet.selected_node_names)
