"""Checks for removing a node: it is down, it has left the nodelist, and the remaining nodes are healthy."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import replace

from pvefleet.model import cluster_health
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.ownership import guests_on, reported_guests
from pvefleet.model.membership import in_no_cluster, is_in_nodelist
from pvefleet.model.nodes.references import find_node_references, is_ssh_key_of
from pvefleet.model.nodes.standing import Standing
from pvefleet.model.quorum import expected_votes as expected
from pvefleet.model.quorum.qdevice import algorithm_suits_node_count, configured_qdevice_votes
from pvefleet.model.verdict import MET, Verdict, unmet


def restrict_to_nodes(cluster: Cluster, names: Collection[str]) -> Cluster:
    """Return *cluster* restricted to the nodes in *names*, so that cluster-wide checks apply only to them."""
    return replace(cluster, nodes=tuple(node for node in cluster.nodes if node.name in names))


def cluster_address(cluster: Cluster, name: str) -> str:
    """Return the address at which other nodes reach a node: from pmxcfs, or else its first link. Empty if unknown."""
    pve_name = cluster.names.in_cluster(name)
    for members in cluster.answers(lambda node: node.members).values():
        found = next((member.ip for member in members.nodes if member.name == pve_name and member.ip), None)
        if found:
            return found
    peer = cluster.membership.by_name(name)
    return peer.addresses[0][1] if peer else ""


def needs_shutdown(cluster: Cluster, leaving: Collection[str], *, dead: bool) -> bool:
    """Return whether a node in *leaving* is a member and must be shut down first. False if they are declared *dead*."""
    return not dead and any(cluster.standing_of(node) is Standing.MEMBER for node in leaving)


def expected_votes_for_removal(cluster: Cluster, leaving: Sequence[str], *, with_qdevice: bool) -> int:
    """Return the expected votes that keep the remaining nodes quorate throughout, or 0 if no change is needed.

    The current expected votes are irrelevant, because each ``pvecm delnode`` ends with a reload that resets them to
    the sum of the nodelist. Each removal lowers that sum, so votes that suffice at the start also suffice at the end.
    *with_qdevice* says whether the QDevice is still configured during the removal.
    """
    status, members = expected.main_quorum_status(cluster), cluster.membership
    if status is None or cluster.corosync_conf is None:
        return 0
    staying = sum(member.votes for member in status.members if members.name_of(member.nodeid) not in leaving)
    cast = status.qdevice.votes if with_qdevice and status.qdevice else 0
    configured = votes_after_each_removal(cluster, leaving, with_qdevice=with_qdevice)[0]
    return 0 if staying + cast >= configured // 2 + 1 else staying + cast


def votes_after_each_removal(cluster: Cluster, leaving: Sequence[str], *, with_qdevice: bool) -> tuple[int, ...]:
    """Return the total votes now and after the removal of each node.

    They include the QDevice's if *with_qdevice* is set.
    """
    record, members = cluster.corosync_conf, cluster.membership
    sums = [sum(peer.votes for peer in members.peers)]
    if with_qdevice and record is not None:
        sums[0] += configured_qdevice_votes(record.conf) or 0
    for name in leaving:
        peer = members.by_name(name)
        sums.append(sums[-1] - (peer.votes if peer else 0))
    return tuple(sums)


def has_no_guests(cluster: Cluster, *, node: str, pve_name: str) -> Verdict:
    """Check that the node owns no guest configuration and runs no guest."""
    owned = guests_on(reported_guests(cluster).value, cluster.names.in_inventory(pve_name))
    if owned:
        return unmet(f"{node} still owns guests: {', '.join(map(str, owned))}")
    responding = cluster.responding_node(node)
    vmids = sorted(responding.guest_processes.value.with_process) if responding else []
    return unmet(f"guests are still running on {node}: {', '.join(map(str, vmids))}") if vmids else MET


def are_down_or_unconfigured(cluster: Cluster, *, names: Collection[str]) -> Verdict:
    """Check that none of these nodes can act as a member: each is confirmed down or has no cluster configuration."""
    to_confirm = [node.name for node in map(cluster.node, names) if not (node.responded and in_no_cluster(node))]
    return expected.are_confirmed_down(cluster, names=to_confirm)


def is_down_or_removed(cluster: Cluster, *, node: str) -> Verdict:
    """Check that the node is confirmed down or has left the nodelist, after which no evidence is collected for it."""
    verdict = are_down_or_unconfigured(cluster, names=(node,)) if is_in_nodelist(cluster, node) else MET
    return unmet(f"{node} is still running") if cluster.node(node).responded and not verdict.met else verdict


def is_removed_from_nodelist(cluster: Cluster, *, pve_name: str, staying: Collection[str]) -> Verdict:
    """Check that no remaining node's corosync.conf lists the node.

    :func:`are_remaining_nodes_healthy` checks that the file is loaded.
    """
    for node in restrict_to_nodes(cluster, staying).nodes:
        file = node.conf_running_file.value
        if pve_name in {entry.name for entry in file.conf.nodes}:
            return unmet(f"corosync.conf on {node.name} still lists {pve_name}")
    return MET


def are_remaining_nodes_healthy(cluster: Cluster, *, staying: Collection[str]) -> Verdict:
    """Check that the remaining nodes are quorate, run the same configuration, and can write to /etc/pve."""
    verdict = expected.are_nodes_quorate(cluster, names=tuple(staying))
    if verdict.met:
        verdict = cluster_health.all_run_same_config(restrict_to_nodes(cluster, staying))
    for name in staying:
        if verdict.met:
            verdict = cluster_health.is_pmxcfs_writable(cluster, node=name)
    return verdict


def qdevice_to_remove(cluster: Cluster, leaving: Collection[str], *, leaving_node_runs: bool) -> str:
    """Return the host of the QDevice if the QDevice must be removed too, otherwise an empty string.

    Proxmox VE removes a QDevice only while all nodes in the nodelist are online. If the departing node is not running,
    that is possible only after its removal. A QDevice that suits the number of remaining nodes can then stay, for
    example after an interrupted join.
    """
    record = cluster.corosync_conf
    if record is None or record.conf.qdevice is None:
        return ""
    staying = [peer for peer in cluster.membership.peers if peer.name not in leaving]
    return (
        record.conf.qdevice.host or ""
        if leaving_node_runs or not algorithm_suits_node_count(record.conf.qdevice, len(staying))
        else ""
    )


def is_whole_cluster_online(cluster: Cluster, *, names: Collection[str]) -> Verdict:
    """Check that *names* covers the whole nodelist and that all of these nodes are quorate members."""
    others = [peer.name for peer in cluster.membership.peers if peer.name not in names]
    if others:
        return unmet(f"Proxmox VE requires all nodes to be online for this step, but {others[0]} is offline")
    return cluster_health.all_nodes_are_members(restrict_to_nodes(cluster, names))


def is_qdevice_removed(cluster: Cluster, *, staying: Collection[str]) -> Verdict:
    """Check that no remaining node has a QDevice in its corosync.conf."""
    for node in restrict_to_nodes(cluster, staying).nodes:
        file = node.conf_running_file.value
        if file.conf.qdevice is not None:
            return unmet(f"corosync.conf on {node.name} still contains the QDevice")
    return MET


def is_node_cleaned_up(cluster: Cluster, *, pve_name: str, staying: Collection[str]) -> Verdict:
    """Check that the node's SSH keys and directory are gone from /etc/pve. A directory that holds guests may stay."""
    searches = list(restrict_to_nodes(cluster, staying).answers(lambda node: node.node_references).values())
    if not searches:
        return unmet(f"could not search /etc/pve for references to {pve_name} on any remaining node")
    if pve_name in searches[0].directories and not cluster.reported_on(cluster.names.in_inventory(pve_name)):
        return unmet(f"/etc/pve/nodes/{pve_name} still exists")
    key_files = [
        line.file for line in find_node_references(cluster, pve_name, staying) if is_ssh_key_of(line, pve_name)
    ]
    return unmet(f"/etc/pve/{key_files[0]} still has an entry for {pve_name}") if key_files else MET
