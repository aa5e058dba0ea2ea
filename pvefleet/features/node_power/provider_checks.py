"""What a power-off takes from the other nodes: the storages and the QDevice that the node or its guests provide."""

from __future__ import annotations

from collections.abc import Iterator

from pvefleet.core.finding import Finding
from pvefleet.features.guests.provider_findings import (
    planned_quorum_findings,
    planned_storage_findings,
    running_dependents,
)
from pvefleet.features.guests.providers import outage_of
from pvefleet.model.cluster import Cluster


def storage_findings(cluster: Cluster, node: str) -> Iterator[Finding]:
    """Yield a finding for each storage that the running guests of other nodes lose."""
    outage = outage_of(cluster, nodes=(node,))
    dependents = [guest for guest in running_dependents(cluster, outage) if guest.node != node]
    yield from planned_storage_findings(outage, dependents)


def qdevice_loss_reason(cluster: Cluster, node: str) -> str:
    """Return why the other nodes lose quorum if the QNetd server goes down with *node*; empty if they do not."""
    findings = planned_quorum_findings(cluster, outage_of(cluster, nodes=(node,)), (node,))
    return next((finding.message for finding in findings), "")
