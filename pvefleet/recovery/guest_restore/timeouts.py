"""Refuse a restore if the ZFS volumes of a node that it involves could not be listed in time."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from pvefleet.cluster.unread_sources import plan_timeout_findings
from pvefleet.core.finding import Finding
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.guests.inventory import guest_inventory
from pvefleet.guests.snapshot_disks import cached_replication_view
from pvefleet.recovery.guest_restore.premise import RestoredGuest

_SOURCES = ("zfs.datasets", "zfs.snapshots")


def timeout_findings(facts: ClusterFacts, vmids: Sequence[int], planned: Sequence[RestoredGuest]) -> Iterator[Finding]:
    """Yield a finding for each ZFS listing that timed out on an owner, a target or a replication peer of *vmids*.

    A VMID without a configuration may have volumes anywhere, so it involves every node.
    """
    owners = {guest.vmid: guest.node for guest in guest_inventory(facts).guests}
    if owners.keys() >= (selected := set(vmids)):
        jobs = (job for job in cached_replication_view(facts).jobs if job.guest in selected)
        involved = {owners[vmid] for vmid in selected} | {guest.node for guest in planned}
        involved |= {node for job in jobs for node in (job.source, job.target) if node}
        facts = replace(facts, nodes=tuple(node for node in facts.nodes if node.name in involved))
    findings = plan_timeout_findings(facts, (), required=_SOURCES, for_safety=())
    return (finding for finding in findings if finding.subject in _SOURCES)
