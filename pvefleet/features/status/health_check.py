"""A check of ``cluster.check``: a function that yields findings, and the sections that it reads."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any

from pvefleet.core.finding import Finding
from pvefleet.facts.section import ParsedSection
from pvefleet.model.cluster import Cluster
from pvefleet.model.unread_sources import findings_until_unread


@dataclass(frozen=True, slots=True)
class HealthCheck:
    """One check. ``cluster.check`` requests the sections of all its checks.

    Attributes:
        find: yields the findings. If it needs an unread source, that becomes a finding.
        reads: the sections without which *find* does not run. It may use any other section of ``cluster.check``.
        area: the first three letters of its finding codes. ``--only AREA`` then keeps the failures of the sources in
            *reads*, so that the area is not reported as OK without them.
    """

    find: Callable[[Cluster], Iterable[Finding]]
    reads: tuple[ParsedSection[Any], ...] = ()
    area: str = ""

    def run(self, cluster: Cluster) -> Iterable[Finding]:
        """Return the findings; none if the caller chose to collect *cluster* without a section in *reads*."""
        if not all(node.sections.issuperset(self.reads) for node in cluster.nodes):
            return ()
        return findings_until_unread(self.find, cluster)
