"""What HA would make of its guests on a node that is lost, or emptied."""

from __future__ import annotations

from collections.abc import Mapping

from pvefleet.core.errors import Refused
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.ha.what_if import Supposition, what_if
from pvefleet.ha.what_if_report import GuestFate


def ha_fates(facts: ClusterFacts, node: str, *, drained: bool = False) -> Mapping[int, GuestFate]:
    """Return them by their numbers; none where that cannot be told."""
    try:
        report = what_if(facts, Supposition(drained=(node,)) if drained else Supposition(lost=(node,)))
    except Refused:
        return {}
    return {one.vmid: one for one in report.guests if one.under_ha and one.source == node}
