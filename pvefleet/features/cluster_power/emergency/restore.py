"""Convert the nodes' records of an emergency shutdown to what ``cluster.start`` must reverse."""

from __future__ import annotations

from collections.abc import Sequence

from pvefleet.features.cluster_power.emergency.record import DisarmMethod, GuestRecord, NodeRecord
from pvefleet.features.cluster_power.shutdown_cluster import Premise
from pvefleet.features.cluster_power.startup_order import ClusterGuest
from pvefleet.features.guests.startup import Startup
from pvefleet.features.ha.resource_steps import IGNORED, HaSettings
from pvefleet.features.maintenance.ceph_steps import CephBefore


def as_shutdown_premise(cluster: str, records: Sequence[NodeRecord]) -> Premise:
    """Return the premise of a regular shutdown with the same effect. *records* may be of several runs, oldest first."""
    nodes = tuple(sorted({record.node for record in records}))
    guests = {guest.vmid: _guest(guest, record) for record in records for guest in record.guests if guest.was_running}
    kept_off = {guest.vmid: _guest(guest, record) for record in records for guest in record.kept_off}
    monitors = tuple(sorted({record.node for record in records if record.ceph_monitor}))
    ceph_nodes = monitors or tuple(sorted({record.node for record in records if record.ceph}))
    osds = tuple(sorted({osd for record in records for osd in record.osds}))
    had_noout = not any(record.set_noout for record in records)
    return Premise(
        cluster=cluster,
        through=next((record.node for record in records if record.disarmed_by), ""),
        guests=tuple(guests[vmid] for vmid in sorted(guests)),
        boots={record.node: record.boot_id for record in records},
        turns=(nodes,),
        monitors=monitors,
        ceph=CephBefore(had_noout, osds, ceph_nodes[:2]) if ceph_nodes else None,
        services=tuple(sorted({record.node for record in records if record.disarmed_by == DisarmMethod.SERVICES})),
        kept_off=tuple(kept_off.values()),
    )


def _guest(guest: GuestRecord, record: NodeRecord) -> ClusterGuest:
    ha = None if guest.ha_state in ("", IGNORED) else HaSettings(guest.ha_state)
    startup = Startup(guest.order, guest.up, guest.down)
    return ClusterGuest(
        guest.vmid, guest.type, record.node, guest.name, startup, ha, guest.provider_level, guest.serves
    )
