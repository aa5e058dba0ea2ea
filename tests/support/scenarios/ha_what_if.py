"""A cluster model for predicting what HA does after a node failure, and a helper that reads the predictions."""

from __future__ import annotations

from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.facts.guests.replication import REPLICATION
from pvefleet.facts.guests.room import ROOM
from pvefleet.facts.pve.ha import HA
from pvefleet.facts.storage.zfs import ZFS
from pvefleet.features.ha.forecast import OutcomeKind
from pvefleet.features.ha.what_if_report import WhatIfReport
from tests.support.in_memory.world import World, make_storage_world

SHARED_DISK = "scsi0: ceph:vm-{}-disk-0,size=4G\n"


def make_what_if_world(nodes: int = 3) -> World:
    """Return a cluster with HA guests 100 and 101 and non-HA guest 102 on pve01, and HA guest 103 on pve02."""
    world = make_storage_world(nodes)
    for vmid, node in ((100, "pve01"), (101, "pve01"), (102, "pve01"), (103, "pve02")):
        world.vm(vmid, node, "memory: 2048\n" + SHARED_DISK.format(vmid), status="running")
        if vmid != 102:
            world.add(f"vm:{vmid}", node)
    return world


def what_if_facts(world: World) -> ClusterFacts:
    sections = (HA, GUESTS, GUEST_CONFIGS, REPLICATION, ROOM, ZFS)
    return world.facts(*sections)


def predicted_outcomes(report: WhatIfReport) -> dict[int, tuple[OutcomeKind, str | None]]:
    return {guest.vmid: (guest.fate, guest.target) for guest in report.guests}
