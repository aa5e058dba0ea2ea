"""``guest.backups``, and reading the restore points with as little work for a backup server as possible."""

from __future__ import annotations

from collections.abc import Collection

from pvefleet.cli.fleet import Fleet
from pvefleet.facts.backup.backups import RESTORE_POINTS, SERVERS_LISTED_ONCE, server_snapshots_of
from pvefleet.facts.section import Section
from pvefleet.features.guests.list_command import sections_for
from pvefleet.features.guests.selector import named_vmids, parse
from pvefleet.features.recovery.guest_restore.archive_command import read_archive_configs
from pvefleet.features.recovery.guest_restore.listing import backup_list, points_to_identify
from pvefleet.features.recovery.guest_restore.listing_report import GuestBackupsReport
from pvefleet.model.cluster import Cluster
from pvefleet.model.copies.listing import COPY_READS
from pvefleet.model.copies.restore_points import has_unlisted_server

_MAX_FILTERS = 8
"""Each VMID costs a call of pvesh on every node, so one complete listing is better for more guests."""


def list_backups(fleet: Fleet, text: str) -> GuestBackupsReport:
    """Return the restore points of the guests that the selector *text* selects.

    A recording has no archives, so a replay takes the names of deleted guests from the notes of their backups.
    """
    selector = parse(text)
    cluster = read_restore_points(fleet, named_vmids(selector), *COPY_READS, *sections_for(selector))
    is_live = fleet.replay is None and fleet.offline is None
    read = read_archive_configs(fleet, points_to_identify(cluster, selector) if is_live else ())
    configs = {point.vmid: config.value for point, config in read.items() if config.or_none}
    return backup_list(cluster, selector, configs, fleet.selected_node_names)


def read_restore_points(fleet: Fleet, vmids: Collection[int], *sections: Section) -> Cluster:
    """Read RESTORE_POINTS and *sections*. With *vmids*, the backups of other guests may be missing."""
    sections = (RESTORE_POINTS, *sections)
    if fleet.record or fleet.replay or fleet.offline:
        return fleet.facts(*sections)
    if 0 < len(vmids) <= _MAX_FILTERS:
        return fleet.facts(*sections, server_snapshots_of(vmids))
    cluster = fleet.facts(*sections, SERVERS_LISTED_ONCE)
    return fleet.facts(*sections) if has_unlisted_server(cluster) else cluster
