"""Would every running guest survive the loss of its node? ``cluster.check`` asks the drill, for each node in turn."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace

from pvefleet.core.finding import Finding
from pvefleet.core.findings import drill as kinds
from pvefleet.core.findings.backups import BACKUP_EXEMPTION_IGNORED
from pvefleet.core.findings.ha import HA_CANNOT_RECOVER
from pvefleet.core.findings.kind import Kind
from pvefleet.core.objectives import GuestObjectives
from pvefleet.facts.demand import if_polled
from pvefleet.features.drill.fixes import protection_fix
from pvefleet.features.drill.predict import drill_guests, outage_findings
from pvefleet.features.drill.report import DrillMethod, GuestDrill
from pvefleet.features.guests.placement.fit import Doubt
from pvefleet.features.guests.replicas.coverage import ha_replica_findings
from pvefleet.features.ha.best_practices import best_practice_findings
from pvefleet.features.status.guest_objectives import IsWaived, Violation, checked_guests, grouped_findings
from pvefleet.model.advice.prerequisites import missing_nodes
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import GuestState
from pvefleet.model.ha.rules import allowed_nodes_by_sid
from pvefleet.model.ha.state import is_wanted_by_ha

_MESSAGES = {
    kinds.NO_COPY_ELSEWHERE: "no other node could start or restore {guests}",
    HA_CANNOT_RECOVER: "HA would not recover {guests} from a node failure",
    kinds.SURVIVAL_UNKNOWN: "it is unknown whether {guests} would survive a node failure",
}


def survival_findings(cluster: Cluster, objectives: GuestObjectives, is_waived: IsWaived) -> Iterator[Finding]:
    """Yield what the loss of any one node would cost. Without quorum, other findings come first."""
    if len(cluster.membership.peers) < 2 or not cluster.quorate_nodes:
        return
    is_complete, rows, ha_guests = not missing_nodes(cluster), list[GuestDrill](), _ha_guests_without_finding(cluster)
    doubts: dict[int, Sequence[Doubt]] = {}
    for node in (node for node in cluster.quorate_nodes if cluster.membership.by_name(node.name)):
        found = list(outage_findings(cluster, node.name, kinds.NODE_IS_NEEDED_FOR_QUORUM))
        if any(finding.code == kinds.NODE_IS_NEEDED_FOR_QUORUM for finding in found):
            # The votes are the cause, and not these guests.
            ha_guests -= {guest.vmid for guest in cluster.guests if guest.node == node.name}
        # A missing node has its own finding, and explains why the next failure would cost quorum.
        yield from (finding for finding in found if is_complete or finding.code != kinds.NODE_IS_NEEDED_FOR_QUORUM)
        # The guests' last samples only decide which of them a failover would start.
        with if_polled():
            rows += drill_guests(cluster, node.name, doubts)
    needed = checked_guests(cluster, objectives.backup_exempt, "backup_exempt", BACKUP_EXEMPTION_IGNORED)[0]
    needing_copy = {guest.vmid for guest in needed}
    violations: dict[Kind, list[Violation]] = {kind: [] for kind in _MESSAGES}
    for row in rows:
        guest = cluster.guests_by_vmid[row.vmid]
        if guest.state is GuestState.STOPPED or (kind := _kind_of(row, needing_copy, ha_guests)) is None:
            continue
        reasons = "; ".join(row.obstacles) or "it would have to be restored from a backup"
        violation = Violation(guest, (f"{guest.label} on {row.node}: {reasons}",))
        if kind is kinds.NO_COPY_ELSEWHERE:
            steps, where = protection_fix(cluster, row)
            violation = replace(violation, fix={"node": where}, steps=steps)
        violations[kind].append(violation)
    for kind, message in _MESSAGES.items():
        yield from grouped_findings(cluster, kind, message, violations[kind], is_waived)


def _kind_of(row: GuestDrill, needing_copy: Collection[int], ha_guests: Collection[int]) -> Kind | None:
    if row.way is DrillMethod.NONE and row.vmid in needing_copy:
        return kinds.NO_COPY_ELSEWHERE
    if row.way is DrillMethod.UNKNOWN:
        return kinds.SURVIVAL_UNKNOWN if row.vmid in needing_copy or row.vmid in ha_guests else None
    is_recovered = row.way is DrillMethod.HA and not row.obstacles
    return HA_CANNOT_RECOVER if row.vmid in ha_guests and not is_recovered else None


def _ha_guests_without_finding(cluster: Cluster) -> set[int]:
    """Return the guests that HA keeps running, unless ``ha.status`` already reports what is wrong with them."""
    ha = cluster.ha
    resources = [resource for resource in ha.resources.or_else({}).values() if is_wanted_by_ha(resource)]
    if not resources or ha.known_disarm:
        return set()
    reported = {name for finding in best_practice_findings(cluster) for name in finding.affected}
    without_replica = ha_replica_findings(cluster.replication, resources, allowed_nodes_by_sid(ha))
    reported |= {finding.subject for finding in without_replica}
    reported |= {sid for sid, service in ha.services.items() if service.state in ("freeze", "error")}
    return {resource.vmid for resource in resources if reported.isdisjoint((resource.sid, str(resource.vmid)))}
