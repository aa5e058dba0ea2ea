"""Poll the cluster, and reuse a poll that is still fresh, because every poll puts load on every node."""

from __future__ import annotations

from dataclasses import dataclass
from math import inf

from pvefleet.engine.run_context import RunContext
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.section import Reads

FRESH = 1.0
"""Seconds for which a finished poll can be reused if nothing has acted since. A new poll takes about as long."""


@dataclass
class Looks:
    """Performs the polls of a process that plans or executes a run, and caches the latest one."""

    site: RunContext
    _reads: Reads = frozenset()
    _facts: ClusterFacts | None = None
    _began: float = 0.0
    _ended: float = 0.0

    def new(self, reads: Reads) -> ClusterFacts:
        """Poll the cluster and return the facts."""
        self._facts = None
        began = self.site.time.monotonic()
        facts = self.site.observe(reads)
        return self.keep(facts, reads, began, self.site.time.monotonic())

    def keep(self, facts: ClusterFacts, reads: Reads, began: float, ended: float) -> ClusterFacts:
        """Cache and return the facts of a poll that lasted from *began* to *ended*."""
        self._facts, self._reads, self._began, self._ended = facts, reads, began, ended
        return facts

    def last(self, reads: Reads, *, calm: float = inf) -> ClusterFacts | None:
        """Return the cached facts if they include *reads* and are still fresh, else None.

        *calm* is the number of seconds in which no other run can have acted. The poll must have begun within them.
        """
        now = self.site.time.monotonic()
        old = now - self._ended >= FRESH or now - self._began >= calm
        return None if old or not reads <= self._reads else self._facts

    def outdate(self) -> None:
        """Discard the cached facts, because a step is about to act."""
        self._facts = None
