"""The findings for what the guest configurations do not explain, and for what could not be compared."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator

from pvefleet.core.finding import Finding
from pvefleet.core.findings.guests import GUEST_RUNS_OUTSIDE_CLUSTER, RUNS_ON_SEVERAL_NODES, RUNS_WITHOUT_CONF
from pvefleet.core.findings.unexplained_data import (
    DATA_NOT_COMPARED,
    DATA_WITHOUT_CONFIG,
    LEFTOVER_DATA,
    LEFTOVERS_UNKNOWN,
    UNEXPLAINED_DISKS,
)
from pvefleet.core.formatting import listed
from pvefleet.core.grouping import grouped
from pvefleet.features.guests.comparison.advice import fix_for
from pvefleet.features.guests.comparison.compare import compare_with_config
from pvefleet.features.guests.comparison.model import Comparison, Difference, Doubt
from pvefleet.features.guests.comparison.staleness import recent_rebuild
from pvefleet.features.guests.copy_advice import recovery_from_copy
from pvefleet.features.guests.findings import guest_findings
from pvefleet.features.reporting.fields import cluster_name
from pvefleet.model.cluster import Cluster

_INSTANCE_CODES = (RUNS_ON_SEVERAL_NODES, GUEST_RUNS_OUTSIDE_CLUSTER, RUNS_WITHOUT_CONF)
_MAX_EVIDENCE = 20


def discrepancy_findings(
    cluster: Cluster, comparison: Comparison, vmids: Collection[int] | None = None
) -> Iterator[Finding]:
    """Yield the findings about these VMIDs, or about all. Other clusters have findings of their own."""
    selected = [vmid for vmid in comparison.by_vmid if vmids is None or vmid in vmids]
    twice = {
        str(vmid)
        for vmid in selected
        if any(found.kind is Difference.SECOND_INSTANCE and not found.cluster for found in comparison.of(vmid))
    }
    if twice:
        inventory = cluster.guest_inventory
        findings = guest_findings(cluster, cluster.membership, inventory, inventory.guests)
        yield from (finding for finding in findings if finding.code in _INSTANCE_CODES and finding.subject in twice)
    yield from filter(None, (data_finding(cluster, comparison, vmid) for vmid in selected))


def data_finding(cluster: Cluster, comparison: Comparison, vmid: int) -> Finding | None:
    """Return the finding for the unexplained volumes and backups of a VMID, if it has any."""
    found = [discrepancy for discrepancy in comparison.of(vmid) if discrepancy.volume]
    if not found:
        return None
    fix = fix_for(cluster, comparison, vmid)
    if guest := cluster.guests_by_vmid.get(vmid):
        fix = recovery_from_copy(cluster, guest) or fix
        kind, message = UNEXPLAINED_DISKS, f"the configuration of guest {vmid} does not match its disks"
    else:
        data = "backups" if found[0].kind is Difference.ONLY_BACKUPS else "volumes"
        kind, message = DATA_WITHOUT_CONFIG, f"guest {vmid} has {data}, but no configuration"
    evidence = [discrepancy.description for discrepancy in found]
    return kind.finding(str(vmid), message, evidence, affected=(vmid,)).with_advice(fix)


def doubt_findings(doubts: Iterable[Doubt]) -> Iterator[Finding]:
    """Yield an acceptable finding for each node or storage that could not be read."""
    reasons = grouped((doubt.subject, doubt.reason) for doubt in doubts if not doubt.cluster)
    for subject, evidence in reasons.items():
        yield DATA_NOT_COMPARED.finding(subject, f"{subject} may have newer data of the guests", evidence)


def unexplained_data_findings(facts: Cluster) -> Iterator[Finding]:
    """Yield the findings of ``cluster.check``. Other checks report second instances and unreachable nodes."""
    comparison, cluster = compare_with_config(facts), cluster_name(facts) or "cluster"
    yield from filter(None, (data_finding(facts, comparison, vmid) for vmid in comparison.by_vmid))
    if leftovers := [discrepancy for discrepancy in comparison.discrepancies if discrepancy.is_leftover]:
        vmids, first = sorted({leftover.vmid for leftover in leftovers}), leftovers[0]
        yield LEFTOVER_DATA.finding(
            cluster,
            f"no configuration refers to some volumes or backups of VMID {listed(vmids)}",
            [leftover.description for leftover in leftovers[:_MAX_EVIDENCE]],
            affected=vmids,
            node=first.node,
            storage=first.volume.partition(":")[0],
        )
    storages = [doubt for doubt in comparison.doubts if doubt.node and doubt.subject != doubt.node]
    if recent_rebuild(facts):
        yield from doubt_findings(storages)
    elif storages:
        names = listed(sorted({doubt.subject for doubt in storages}))
        message = f"storage {names} could not be searched for volumes without a guest"
        yield LEFTOVERS_UNKNOWN.finding(cluster, message, [doubt.reason for doubt in storages], node=storages[0].node)
