"""A node that leaves the cluster: is it off, is it out of the nodelist, and are those who stay well without it?"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import replace

from pvefleet.cluster import cluster_health
from pvefleet.cluster import expected_votes as expected
from pvefleet.cluster.membership import conf_of_record, in_no_cluster, membership
from pvefleet.cluster.mentions import is_key, mentions
from pvefleet.cluster.qdevice import device_votes, fits
from pvefleet.cluster.standing_checks import Standing, standing
from pvefleet.cluster.verdict import MET, Verdict, unmet
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts


def among(facts: ClusterFacts, names: Collection[str]) -> ClusterFacts:
    """Return the facts of these nodes alone: what a check of the whole cluster then says is said of them."""
    return replace(facts, nodes=tuple(node for node in facts.nodes if node.name in names))


def listed(facts: ClusterFacts, name: str) -> bool:
    """Has the nodelist the node called *name* in hosts.toml?"""
    return membership(facts).by_name(name) is not None


def guests_of(facts: ClusterFacts, pve_name: str) -> tuple[tuple[int, str], ...]:
    """Return number and type of the guests whose configuration stands in a node's directory."""
    quorate_first = sorted(facts.responding_nodes, key=quorate, reverse=True)
    owned = next((node.guests_owned.value for node in quorate_first if node.guests_owned.value), None)
    return tuple((guest.vmid, guest.type) for guest in owned.guests if guest.node == pve_name) if owned else ()


def address(facts: ClusterFacts, name: str) -> str:
    """Return where the other nodes reach a node: by their cluster file system, else by its first link; or empty."""
    pve_name = next((node.pve_name for node in facts.nodes if node.name == name), name)
    for node in facts.responding_nodes:
        known = node.members.value.nodes if node.members.value else ()
        found = next((one.ip for one in known if one.name == pve_name and one.ip), None)
        if found:
            return found
    peer = membership(facts).by_name(name)
    return peer.addresses[0][1] if peer else ""


def quorate(node: NodeFacts) -> bool:
    """Does the node itself see quorum?"""
    return bool(node.quorum.value and node.quorum.value.quorate)


def runs(facts: ClusterFacts, leaving: Collection[str], *, dead: bool) -> bool:
    """Is one of these nodes a member, so that it has to be shut down first? Not where they are said to be *dead*."""
    return not dead and any(standing(facts, node) is Standing.MEMBER for node in leaving)


def votes_to_expect(facts: ClusterFacts, leaving: Sequence[str], *, device: bool) -> int:
    """Return how many votes have to be expected so that those who stay keep quorum throughout, 0 where they do anyway.

    What is expected now does not count: each delnode ends in a reload, which adds up the nodelist. Each node that
    leaves lowers the sum: if it suffices at first, it does at the end. *device*: is the QDevice still there then?
    """
    status, members, record = expected.view(facts), membership(facts), conf_of_record(facts)
    if status is None or record is None:
        return 0
    staying = sum(one.votes for one in status.members if members.name_of(one.nodeid) not in leaving)
    cast = status.qdevice.votes if device and status.qdevice else 0
    configured = sum(peer.votes for peer in members.peers)
    if device:
        configured += device_votes(record.conf) or 0
    return 0 if staying + cast >= configured // 2 + 1 else staying + cast


def votes_one_by_one(facts: ClusterFacts, leaving: Sequence[str], *, device: bool) -> tuple[int, ...]:
    """Return what the votes come to now, and after each of these nodes has left, with the QDevice's or without."""
    record, members = conf_of_record(facts), membership(facts)
    sums = [sum(peer.votes for peer in members.peers)]
    if device and record is not None:
        sums[0] += device_votes(record.conf) or 0
    for name in leaving:
        peer = members.by_name(name)
        sums.append(sums[-1] - (peer.votes if peer else 0))
    return tuple(sums)


def empty(facts: ClusterFacts, *, node: str, pve_name: str) -> Verdict:
    """Has the node no guest, neither by its directory nor by what runs there?"""
    owned = guests_of(facts, pve_name)
    if owned:
        return unmet(f"{node} still owns guests: {', '.join(str(vmid) for vmid, _ in owned)}")
    seen = next((one for one in facts.nodes if one.name == node), None)
    running = seen.guest_processes.value if seen and seen.guest_processes else None
    found = sorted(running.vms | running.containers) if running else []
    return unmet(f"guests are still running on {node}: {', '.join(map(str, found))}") if found else MET


def out(facts: ClusterFacts, *, names: Collection[str]) -> Verdict:
    """Can none of these nodes act as a member? It is proven down, or has never had the cluster's files."""
    by_name = {node.name: node for node in facts.nodes}
    doubtful = [name for name in names if not (by_name[name].responded and in_no_cluster(by_name[name]))]
    return expected.absent_proven(facts, names=doubtful)


def off_or_out(facts: ClusterFacts, *, node: str) -> Verdict:
    """Is the node proven down? Once it has left the nodelist nobody looks for it any more."""
    verdict = out(facts, names=(node,)) if listed(facts, node) else MET
    answers = any(one.name == node and one.responded for one in facts.nodes)
    return unmet(f"{node} is still running") if answers and not verdict.met else verdict


def unlisted(facts: ClusterFacts, *, pve_name: str, staying: Collection[str]) -> Verdict:
    """Has every node that stays a nodelist without this one? Whether corosync runs it already is for :func:`well`."""
    for node in among(facts, staying).nodes:
        file = node.conf_running_file.value
        if file is None:
            return unmet(f"{node.conf_running_file.source} on {node.name} could not be read")
        if pve_name in {entry.name for entry in file.conf.nodes}:
            return unmet(f"corosync.conf on {node.name} still lists {pve_name}")
    return MET


def well(facts: ClusterFacts, *, staying: Collection[str]) -> Verdict:
    """Have those who stay quorum, one configuration, and a cluster file system that takes writes?"""
    verdict = expected.quorate(facts, names=tuple(staying))
    if verdict.met:
        verdict = cluster_health.one_config(among(facts, staying))
    for name in staying:
        if verdict.met:
            verdict = cluster_health.pmxcfs_writable(facts, node=name)
    return verdict


def device_to_remove(facts: ClusterFacts, leaving: Collection[str], *, runs: bool) -> str:
    """Return where the QDevice is, if it has to go as well; else empty.

    Proxmox VE removes it only while the whole nodelist is online. Where a node leaves that does not run, that is after
    it has left: a QDevice for as many nodes as there are then, as before a join that broke off, can stay.
    """
    record = conf_of_record(facts)
    if record is None or record.conf.qdevice is None:
        return ""
    staying = [peer for peer in membership(facts).peers if peer.name not in leaving]
    return record.conf.qdevice.host or "" if runs or not fits(record.conf.qdevice, len(staying)) else ""


def whole_cluster(facts: ClusterFacts, *, names: Collection[str]) -> Verdict:
    """Are these nodes the whole cluster, all of them members and well?"""
    others = [peer.name for peer in membership(facts).peers if peer.name not in names]
    if others:
        return unmet(f"Proxmox VE requires all nodes to be online for this step, but {others[0]} is offline")
    return cluster_health.all_nodes_are_members(among(facts, names))


def no_device(facts: ClusterFacts, *, staying: Collection[str]) -> Verdict:
    """Has nobody who stays a QDevice configured?"""
    for node in among(facts, staying).nodes:
        file = node.conf_running_file.value
        if file is None:
            return unmet(f"{node.conf_running_file.source} on {node.name} could not be read")
        if file.conf.qdevice is not None:
            return unmet(f"corosync.conf on {node.name} still contains the QDevice")
    return MET


def tidy(facts: ClusterFacts, *, pve_name: str, staying: Collection[str]) -> Verdict:
    """Is nothing left of the node in /etc/pve but a directory with guests in it?"""
    seen = [node.mentions.value for node in among(facts, staying).nodes if node.mentions and node.mentions.value]
    if not seen:
        return unmet(f"could not search /etc/pve for references to {pve_name} on any remaining node")
    if pve_name in seen[0].folders and not guests_of(facts, pve_name):
        return unmet(f"/etc/pve/nodes/{pve_name} still exists")
    left = [line.file for line in mentions(facts, pve_name, staying) if is_key(line, pve_name)]
    return unmet(f"/etc/pve/{left[0]} still has an entry for {pve_name}") if left else MET
