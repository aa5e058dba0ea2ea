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


def storage_findings(facts: Cluster, node: str) -> Iterator[Finding]:
    """Yield a finding for each storage that the running guests of other nodes lose."""
    outage = outage_of(facts, nodes=(node,))
    dependents = [guest for guest in running_dependents(facts, outage) if guest.node != node]
    yield from planned_storage_findings(outage, dependents)


def qdevice_loss_reason(facts: Cluster, node: str) -> str:
    """Return why the other nodes lose quorum if the QNetd server goes down with *node*; empty if they do not."""
    findings = planned_quorum_findings(facts, outage_of(facts, nodes=(node,)), (node,))
    return next((finding.message for finding in findings), "")
