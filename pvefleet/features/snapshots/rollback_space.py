"""The free space that a rollback needs."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from shlex import join

from parsers.guest_conf import GuestSnapshot
from parsers.storage_cfg import Storage
from pvefleet.core.advice import accept_step, manual_step, native_step
from pvefleet.core.finding import Finding
from pvefleet.core.findings.snapshots import FREE_SPACE_UNKNOWN, ROLLBACK_IMPOSSIBLE
from pvefleet.core.storage.operations import rollback_bytes
from pvefleet.features.guests.replicas.state import bytes_of
from pvefleet.features.guests.steps.guest_marks import TYPE_LABELS
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import Guest
from pvefleet.model.replicas.volumes import first_volume, is_volume, split_properties

_GIB = 2**30


def rollback_space_findings(
    cluster: Cluster, guest: Guest, snapshot: GuestSnapshot, *, deleted_first: Collection[str]
) -> Iterator[Finding]:
    """Yield a finding for each storage that lacks the space for the rollback, or whose free space is unknown.

    The snapshots in *deleted_first* release their volumes before the rollback.
    """
    storages, name = cluster.storages.value, f"{TYPE_LABELS[guest.type]} {guest.vmid}"
    free = {listing.storage: listing.free_bytes for listing in cluster.node(guest.node).volume_listings.or_else(())}
    deleted = [other for other in (guest.conf.snapshots if guest.conf else ()) if other.name in deleted_first]
    for storage in storages.values():
        # qm waits until each old volume is wiped and removed, so only one disk needs the space at a time.
        largest = max(_bytes_by_disk(storage, snapshot), default=0)
        needed = largest - sum(size for other in deleted for size in _bytes_by_disk(storage, other))
        if needed <= 0:
            continue
        why = f"storage {storage.id} has saferemove, so the rollback needs {needed / _GIB:.1f} GiB of free space"
        command = join(("vgs", storage.get("vgname") or ""))
        show = native_step(f"Show the volume group on {guest.node}", command, node=guest.node)
        available = free.get(storage.id)
        if available is None:
            accept = accept_step("SNT-W-0025:{subject}", condition="If the volume group has that much free space")
            yield FREE_SPACE_UNKNOWN.finding(storage.id, f"{why}, which could not be read", fix=(accept, show))
        elif available < needed:
            extend = manual_step("Extend the volume group, or turn off saferemove until the rollback has finished")
            message = f"cannot roll back {name}: {why}, but only {available / _GIB:.1f} GiB is free"
            yield ROLLBACK_IMPOSSIBLE.finding(str(guest.vmid), message, fix=(extend, show))


def _bytes_by_disk(storage: Storage, snapshot: GuestSnapshot) -> Iterator[int]:
    """Yield the space that each disk of *snapshot* on *storage* needs for a rollback, and frees if it is deleted."""
    for key, value in snapshot.options:
        storage_id, _, volume = first_volume(value).partition(":")
        if storage_id == storage.id and is_volume(key) and not key.startswith("unused") and "media=cdrom" not in value:
            yield rollback_bytes(storage, volume, bytes_of(split_properties(value)[1].get("size", "")) or 0)
