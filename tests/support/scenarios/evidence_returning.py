"""Setup and helpers that tests/evidence/test_returning.py shares with other tests."""

from __future__ import annotations

from tests.support.ha_world import HaWorld
from tests.support.replication_world import ReplicationWorld


class Cluster(ReplicationWorld, HaWorld):
    """Guests, jobs and HA in one cluster."""
