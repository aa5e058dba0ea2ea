"""What would hinder a recovery, beyond the risks that the decision of a failover reports."""

from __future__ import annotations

from collections.abc import Iterator

from pvefleet.cluster.replicas.volumes import local_disks
from pvefleet.facts.backup.backups import RestorePoint, Verification
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.failover.forecast import start_obstacles
from pvefleet.guests.backup.backups import disks_outside_backup
from pvefleet.guests.inventory import Guest
from pvefleet.guests.placement.fit import Need


def restore_obstacles(facts: ClusterFacts, guest: Guest, backup: RestorePoint) -> Iterator[str]:
    """Yield what a restore would lack after the loss of the guest's node, judged by its present configuration."""
    skipped = disks_outside_backup(guest)
    if skipped:
        yield f"not in the backup: {', '.join(skipped)}"
    for disk in local_disks(guest.conf, {}) if guest.conf else ():
        if disk.name.startswith("/") and disk.key not in skipped:
            yield f"{disk.key} is a disk of {guest.node} ({disk.name})"
    if backup.verification is Verification.FAILED:
        yield "the newest backup has failed its verification"
    # A restore can choose other storages.
    readers = (node for node in backup.nodes if node != guest.node)
    yield from start_obstacles(facts, guest, readers, Need.STORAGE, Need.KEY)
