"""The cluster model that combines guests, replication jobs and HA."""

from __future__ import annotations

from tests.support.ha_world import HaWorld
from tests.support.replication_world import ReplicationWorld


class ClusterWorld(ReplicationWorld, HaWorld):
    """A healthy cluster, to which ``vm``, ``ct``, ``job`` and ``add`` add guests, jobs and HA resources."""
