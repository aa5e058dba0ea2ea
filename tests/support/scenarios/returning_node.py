"""A cluster model with replication and HA, for tests of a node that returns after an outage."""

from __future__ import annotations

from tests.support.ha_world import HaWorld
from tests.support.replication_world import ReplicationWorld


class ReplicationHaWorld(ReplicationWorld, HaWorld):
    """A cluster model with guests, replication jobs and HA."""
