"""A cluster model with replicated guests whose node has failed."""

from __future__ import annotations

from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.facts.guests.replica_files import REPLICA_FILES
from pvefleet.facts.guests.replication import REPLICATION
from pvefleet.facts.guests.room import ROOM
from pvefleet.facts.pve.ha import HA
from pvefleet.facts.pve.mentions import MENTIONS
from pvefleet.facts.quorum.memberships import EVIDENCE
from pvefleet.facts.storage.zfs import ZFS
from tests.support.in_memory.node import NOW
from tests.support.in_memory.world import World, make_storage_world

SECTIONS = frozenset(
    {
        GUESTS,
        GUEST_CONFIGS,
        REPLICATION,
        HA,
        ZFS,
        REPLICA_FILES,
        ROOM,
        MENTIONS,
        EVIDENCE,
    }
)
"""The fact sections that a failover reads."""
SECONDS_SINCE_FAILURE = 600
"""The time since pve02 was last a member."""


def make_failover_world(count: int = 3) -> World:
    """Return a cluster in which pve02 failed ten minutes ago. ``World.guest`` adds guests to that node."""
    world = make_storage_world(count)
    world.changed_at = int(NOW) - SECONDS_SINCE_FAILURE
    world.kill("pve02")
    world.ha.lrm_ages["pve02"] = SECONDS_SINCE_FAILURE
    return world


def failover_facts(world: World) -> ClusterFacts:
    """Collect the facts that a failover reads."""
    return world.facts(*SECTIONS)
