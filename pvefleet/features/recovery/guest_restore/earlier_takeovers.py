"""What earlier takeovers have done, so that a repeated ``guest.restore --from`` continues their work."""

from __future__ import annotations

from pvefleet.core.inventory import Standby
from pvefleet.facts.backup.takeovers import Takeover
from pvefleet.features.guests.backup import other_site
from pvefleet.features.guests.selector import named_vmids, parse
from pvefleet.features.recovery.guest_restore import checks
from pvefleet.features.recovery.guest_restore.choice import ChosenBackup, points_of
from pvefleet.features.recovery.guest_restore.options import RestoreOptions
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import Guest
from pvefleet.model.guests.owed import held_guests


def _is_restored_and_held(cluster: Cluster, guest: Guest, record: Takeover) -> bool:
    """Check that the recorded restore has finished, and that pvefleet has not started the guest since."""
    held = held_guests(cluster).value.get(guest.vmid)
    if not (held and held.complete and held.from_backup):
        return False
    return checks.has_receipt(cluster, node=guest.node, receipts=(f"restored-{guest.vmid}-{record.key}",)).met


def restore_key(cluster: Cluster, backup: ChosenBackup, existing: Guest | None) -> str:
    """Return the key of the restore that has created *existing* from this backup, if the guest is still held."""
    if existing is None or (record := other_site.takeover_of(cluster, existing)) is None:
        return ""
    return record.key if record.backup == backup.volid and _is_restored_and_held(cluster, existing, record) else ""


def current_takeovers(cluster: Cluster, source: Standby | None) -> dict[int, Takeover]:
    """Return the records of the guests that were restored from *source* and not handed back, by their VMIDs there."""
    held, found = held_guests(cluster).or_none, {}
    for guest in cluster.guests:
        record = other_site.takeover_of(cluster, guest)
        if held is None or record is None or source is None or record.source != source.source:
            continue
        if guest.vmid not in held or _is_restored_and_held(cluster, guest, record):
            found[record.source_vmid] = record
    return found


def backups_to_keep(cluster: Cluster, options: RestoreOptions) -> dict[int, str]:
    """Return the backups of earlier takeovers that a newer one must not replace, by their guests' VMIDs at the source.

    A backup that the operator chose is kept until the command names its guest, and that guest has a backup which is
    newer than all those that the operator could choose from. A held guest that has run since its newest backup was
    taken is kept too. A new ``--before`` or ``--archive`` replaces either.
    """
    records = {} if options.chooses_backup else current_takeovers(cluster, options.source)
    named, guests = named_vmids(parse(options.guests)), other_site.SiteGuests(cluster).by_vmid if records else {}

    def is_kept(vmid: int, record: Takeover) -> bool:
        newest = max((point.taken for point in points_of(cluster, options, vmid)), default=0)
        guest = guests.get(record.vmid)
        if guest and guest.is_used_copy and (guest.running_on or guest.started > newest):
            return True
        return bool(record.newest_offered) and not (vmid in named and newest > record.newest_offered)

    return {
        vmid: record.backup
        for vmid, record in records.items()
        if options.as_id in (None, record.vmid) and is_kept(vmid, record)
    }
