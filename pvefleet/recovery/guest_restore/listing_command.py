"""``guest.backups``."""

from __future__ import annotations

from pvefleet.facts.guest_configs import GUEST_CONFIGS
from pvefleet.fleet.fleet import Fleet
from pvefleet.guests.list_command import sections_for
from pvefleet.guests.selector import named_vmids, parse
from pvefleet.recovery.guest_restore.archive_command import read_archive_configs
from pvefleet.recovery.guest_restore.listing import backup_list, points_to_identify
from pvefleet.recovery.guest_restore.listing_report import GuestBackupsReport
from pvefleet.recovery.guest_restore.restore_points_command import read_restore_points


def list_backups(fleet: Fleet, text: str) -> GuestBackupsReport:
    """Return the restore points of the guests that the selector *text* selects.

    A recording has no archives, so a replay takes the names of deleted guests from the notes of their backups.
    """
    selector = parse(text)
    facts = read_restore_points(fleet, named_vmids(selector), GUEST_CONFIGS, *sections_for(selector))
    is_live = fleet.replay is None and fleet.offline is None
    read = read_archive_configs(fleet, points_to_identify(facts, selector) if is_live else ())
    configs = {point.vmid: config.value for point, config in read.items() if config.value}
    return backup_list(facts, selector, configs, fleet.selected_node_names)
