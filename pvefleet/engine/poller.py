"""Poll the cluster, and reuse a poll that is still fresh, because every poll puts load on every node."""

from __future__ import annotations

from dataclasses import dataclass
from math import inf

from pvefleet.engine.demands import missing_from
from pvefleet.engine.run_context import RunContext
from pvefleet.facts.section import Reads
from pvefleet.model.cluster import Cluster

MAX_CACHE_AGE = 1.0
"""Seconds for which a finished poll can be reused if nothing has acted since. A new poll takes about as long."""


@dataclass
class Poller:
    """Performs the polls of a process that plans or executes a run, and caches the latest one, of *reads*."""

    context: RunContext
    reads: Reads = frozenset()
    latest: Cluster | None = None
    """The facts of the latest poll, unless a step has acted since."""
    _began: float = 0.0
    _ended: float = 0.0

    def poll(self, reads: Reads) -> Cluster:
        """Poll the cluster and return the facts."""
        self.latest = None
        began = self.context.time.monotonic()
        cluster = self.context.observe(reads)
        return self.store(cluster, reads, began, self.context.time.monotonic())

    def store(self, cluster: Cluster, reads: Reads, began: float, ended: float) -> Cluster:
        """Cache and return the facts of a poll that lasted from *began* to *ended*."""
        self.latest, self.reads, self._began, self._ended = cluster, reads, began, ended
        return cluster

    def cached(self, reads: Reads, *, idle_seconds: float = inf) -> Cluster | None:
        """Return the cached facts if they include *reads* and are still fresh, else None.

        *idle_seconds* is the number of seconds in which no other run can have acted. The poll must have begun within
        them.
        """
        now = self.context.time.monotonic()
        old = now - self._ended >= MAX_CACHE_AGE or now - self._began >= idle_seconds
        return None if old or missing_from(self.reads, reads) else self.latest

    def invalidate(self) -> None:
        """Discard the cached facts, because a step is about to act."""
        self.latest = None
