"""Members that were reinstalled: the cluster still lists them, but they have no cluster configuration.

An interrupted join looks the same, except that the cluster has neither guests nor replication jobs for the node yet.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence

from pvefleet.core.finding import Finding
from pvefleet.core.findings.config import NODE_WITHOUT_CLUSTER
from pvefleet.core.findings.joining import NODE_REINSTALLED
from pvefleet.core.formatting import count, listed
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts
from pvefleet.facts.guests.replication import REPLICATION
from pvefleet.model.authority import nodes_by_authority
from pvefleet.model.cached_per_facts import cached_per_facts
from pvefleet.model.guests.ownership import reported_on
from pvefleet.model.membership import membership
from pvefleet.model.nodes.outside_hosts import STANDING_DESCRIPTIONS, hosts_outside_cluster
from pvefleet.model.nodes.separated import separated_nodes, separation_finding
from pvefleet.model.nodes.standing import Standing

_DISK_OWNER = re.compile(r"/(?:vm|base|subvol|basevol)-([0-9]+)-disk-[^/]*$")


@cached_per_facts
def reinstalled_nodes(facts: ClusterFacts) -> Mapping[str, tuple[int, ...]]:
    """Map each reinstalled member to the VMIDs that the cluster still assigns to it."""
    outside = hosts_outside_cluster(facts)
    files = (node[REPLICATION].jobs.or_none for node in nodes_by_authority(facts) if node.has(REPLICATION))
    jobs = next((file.jobs for file in files if file), ())
    found = {}
    for node in facts.responding_nodes:
        if outside.get(node.name) is Standing.HALF_JOINED and node.name not in separated_nodes(facts):
            vmids = tuple(reported_on(facts, node.name))
            if vmids or any(node.pve_name in (job.source, job.target) for job in jobs):
                found[node.name] = vmids
    return found


def no_cluster_finding(facts: ClusterFacts, node: NodeFacts) -> Finding:
    """Return the finding for a *node* that has no cluster configuration."""
    if node.name in separated_nodes(facts):
        return separation_finding(node)
    vmids = reinstalled_nodes(facts).get(node.name)
    if vmids is None:
        standing = hosts_outside_cluster(facts).get(node.name, Standing.ALONE)
        return NODE_WITHOUT_CLUSTER.finding(node.name, f"{node.name} {STANDING_DESCRIPTIONS[standing]}")
    message = f"{node.name} was reinstalled and has not rejoined the cluster"
    evidence = [f"{node.name} is in the corosync nodelist, but has no cluster configuration"]
    if vmids:
        message += f": {count(len(vmids), 'guest')} cannot run"
        evidence += [f"guests of {node.name}: {listed(vmids)}", *_disk_evidence(node, vmids)]
    return NODE_REINSTALLED.finding(node.name, message, evidence, affected=vmids)


def with_rejoin_as_fix(facts: ClusterFacts, finding: Finding) -> Finding:
    """Return a finding about lost quorum with the fix of a reinstalled or separated node, if no other is missing.

    That fix restores quorum by itself.
    """
    members = membership(facts)
    present = members.main.members if members.main else frozenset()
    missing = [peer.name for peer in members.peers if peer.nodeid not in present]
    if len(missing) != 1 or missing[0] not in {*reinstalled_nodes(facts), *separated_nodes(facts)}:
        return finding
    cause = no_cluster_finding(facts, facts.node(missing[0]))
    return finding.with_advice(cause.advice)


def _disk_evidence(node: NodeFacts, vmids: Sequence[int]) -> Iterator[str]:
    """Yield which guests have ZFS volumes on *node*, by the volumes' names. The preflight checks each disk."""
    names = node[REPLICATION].disks.or_none
    if names is None:
        return
    owners = {int(match[1]) for name in names if (match := _DISK_OWNER.search(name))}
    if found := [vmid for vmid in vmids if vmid in owners]:
        yield f"ZFS disks exist on {node.name} for: {listed(found)}"
    if others := [vmid for vmid in vmids if vmid not in owners]:
        pools = listed(sorted(name for name in names if "/" not in name)) or "none"
        yield f"no ZFS disk on {node.name} for: {listed(others)} (imported pools: {pools})"
