"""Looks at the cluster. Each costs every node something: one that is as good as new serves again."""

from __future__ import annotations

from dataclasses import dataclass
from math import inf

from pvefleet.engine.run_context import RunContext
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.section import Reads

FRESH = 1.0
"""Seconds after its end for which a look is as good as a new one, which takes as long, unless something was done."""


@dataclass
class Looks:
    """Every look of one process that plans a run, or holds its lease."""

    site: RunContext
    _reads: Reads = frozenset()
    _facts: ClusterFacts | None = None
    _began: float = 0.0
    _ended: float = 0.0

    def new(self, reads: Reads) -> ClusterFacts:
        """Look, and return what is seen."""
        self._facts = None
        began = self.site.time.monotonic()
        facts = self.site.observe(reads)
        return self.keep(facts, reads, began, self.site.time.monotonic())

    def keep(self, facts: ClusterFacts, reads: Reads, began: float, ended: float) -> ClusterFacts:
        """Remember a look that was from *began* to *ended*, and return what was seen."""
        self._facts, self._reads, self._began, self._ended = facts, reads, began, ended
        return facts

    def last(self, reads: Reads, *, calm: float = inf) -> ClusterFacts | None:
        """Return what the last look saw, if it has all of *reads* and is as good as a new one; else None.

        For *calm* seconds nobody else can have done anything: the look has to have begun since.
        """
        now = self.site.time.monotonic()
        old = now - self._ended >= FRESH or now - self._began >= calm
        return None if old or not reads <= self._reads else self._facts

    def outdate(self) -> None:
        """Something is done: what was seen before says nothing any more."""
        self._facts = None
