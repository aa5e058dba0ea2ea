"""Nodes that were separated from their cluster by hand: they have lost corosync.conf, but kept the rest of /etc/pve.

Such a node still runs its guests, and has stale copies of the other guests' configurations. Destroying one of those
guests on the node would delete its disks on shared storage.
"""

from __future__ import annotations

from pvefleet.core.finding import Finding
from pvefleet.core.findings.joining import NODE_SEPARATED
from pvefleet.core.formatting import listed
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts
from pvefleet.model.cached_per_facts import cached_per_facts
from pvefleet.model.membership import in_no_cluster, newest_corosync_conf
from pvefleet.model.nodes.outside_hosts import hosts_outside_cluster
from pvefleet.model.nodes.standing import Standing


def has_kept_cluster_files(facts: ClusterFacts, node: NodeFacts) -> bool:
    """Return whether a standalone *node* has a member's directory, or the cluster's CA and one of its guests."""
    record = newest_corosync_conf(facts)
    if record is None or not in_no_cluster(node):
        return False
    guests = node.guests_owned.value.guests if node.guests_owned.or_none else ()
    directories = {*(node.folders.or_else(()) if node.folders else ()), *(guest.node for guest in guests)}
    if any(entry.name in directories for entry in record.conf.nodes if entry.name != node.pve_name):
        return True
    vmids, outside = {guest.vmid for guest in guests}, hosts_outside_cluster(facts)
    return any(
        set(node.fingerprint.authorities) & set(member.fingerprint.authorities)
        and any(guest.vmid in vmids for guest in member.guests_owned.value.guests)
        for member in facts.responding_nodes
        if member.name not in outside and member.guests_owned.or_none
    )


@cached_per_facts
def separated_nodes(facts: ClusterFacts) -> frozenset[str]:
    """Return the separated nodes that are still in the nodelist."""
    return frozenset(
        name
        for name, standing in hosts_outside_cluster(facts).items()
        if standing is Standing.HALF_JOINED and has_kept_cluster_files(facts, facts.node(name))
    )


def separation_finding(node: NodeFacts) -> Finding:
    """Return the finding for one of the :func:`separated_nodes`."""
    guests = node.guests_owned.value.guests if node.guests_owned.or_none else ()
    evidence = [f"{node.name} has no corosync.conf, but has kept the cluster's other files in /etc/pve"]
    if own := sorted(guest.vmid for guest in guests if guest.node == node.pve_name):
        evidence.append(f"guests that {node.name} can run without the cluster: {listed(own)}")
    if stale := sorted(guest.vmid for guest in guests if guest.node != node.pve_name):
        evidence.append(f"stale copies of other nodes' guest configurations: {listed(stale)}")
    message = f"{node.name} was separated from the cluster, but is still in its nodelist"
    return NODE_SEPARATED.finding(node.name, message, evidence, affected=own)
