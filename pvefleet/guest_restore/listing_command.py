"""``guest.backups``."""

from __future__ import annotations

from pvefleet.facts.guest_configs import GUEST_CONFIGS
from pvefleet.facts.restore_points import RESTORE_POINTS
from pvefleet.fleet.fleet import Fleet
from pvefleet.guest_restore.archive_command import read_archive_configs
from pvefleet.guest_restore.listing import backup_list, points_to_identify
from pvefleet.guest_restore.listing_report import GuestBackupsReport
from pvefleet.guests.list_command import read_for_selector
from pvefleet.guests.selector import parse


def list_backups(fleet: Fleet, text: str) -> GuestBackupsReport:
    """Return the restore points of the guests that the selector *text* selects.

    A recording has no archives, so a replay takes the names of deleted guests from the notes of their backups.
    """
    selector = parse(text)
    facts = read_for_selector(fleet, selector, GUEST_CONFIGS, RESTORE_POINTS)
    is_live = fleet.replay is None and fleet.offline is None
    read = read_archive_configs(fleet, points_to_identify(facts, selector) if is_live else ())
    configs = {point.vmid: config.value for point, config in read.items() if config.value}
    return backup_list(facts, selector, configs, fleet.selected_node_names)
