"""Checks that many procedures share: which node owns a guest, and where the guest is running."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from typing import Protocol

from pvefleet.core.formatting import listed
from pvefleet.facts.observation import Seen
from pvefleet.features.guests.steps.guest_marks import marked_guest
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.ownership import owners_for_change_on, unanimous_owners, why_owners_are_unconfirmed
from pvefleet.model.membership import lacks_pmxcfs, unresponsive_members
from pvefleet.model.node import ClusterNode
from pvefleet.model.replicas.target_only import Pool, pool_of
from pvefleet.model.verdict import MET, Verdict, failed_permanently, unmet


class TargetedGuest(Protocol):
    """A guest and the node that it is moved to or started on."""

    @property
    def vmid(self) -> int:
        """The guest's ID."""

    @property
    def type(self) -> str:
        """``qemu`` or ``lxc``."""

    @property
    def target(self) -> str:
        """The node's name in hosts.toml."""


def eligible_target_nodes(cluster: Cluster) -> tuple[str, ...]:
    """Return the nodes that can receive guests, HA or not: quorate, available to HA and not in maintenance."""
    ha = cluster.ha
    usable = set(ha.available_nodes.value) - set(ha.manager.maintenance_requested if ha.manager else ())
    return tuple(
        node.name
        for node in cluster.quorate_nodes
        if node.name in usable and ha.node_states.get(node.name) != "maintenance"
    )


def all_members_responded(cluster: Cluster, *, except_nodes: Collection[str]) -> Verdict:
    """Check that every cluster member has responded, except for the nodes in *except_nodes*."""
    unresponsive = [name for name in unresponsive_members(cluster) if name not in except_nodes]
    return unmet(f"cluster member {', '.join(unresponsive)} is unreachable") if unresponsive else MET


OWNERS_DISAGREE = unmet("the quorate nodes do not all report the same guest ownership")


def unknown_owners(cluster: Cluster, node: str = "") -> Verdict:
    """Return why the owners are not confirmed for a change on *node*: a list is unread, or the nodes disagree."""
    if (member := cluster.responding_node(node)) and lacks_pmxcfs(member):
        return unmet(f"/etc/pve on {node} could not be read")
    return unmet(why) if (why := why_owners_are_unconfirmed(cluster)) else OWNERS_DISAGREE


def still_owns(cluster: Cluster, *, node: str, vmids: Sequence[int]) -> Verdict:
    """Check that *node* still owns all of these guests."""
    known = owners_for_change_on(cluster, node).or_none
    if known is None:
        return unknown_owners(cluster, node)
    moved = [vmid for vmid in vmids if known.get(vmid) != node]
    return unmet(f"{node} no longer owns {format_vmids(moved)}") if moved else MET


def no_longer_owns(cluster: Cluster, *, node: str, vmids: Sequence[int]) -> Verdict:
    """Check that *node* no longer owns any of these guests, regardless of their new owner."""
    known = owners_for_change_on(cluster, node).or_none
    if known is None:
        return unknown_owners(cluster, node)
    left = [vmid for vmid in vmids if known.get(vmid) == node]
    return unmet(f"{node} still owns {format_vmids(left)}") if left else MET


def nodes_running(nodes: Iterable[ClusterNode], vmid: int, kind: str = "") -> tuple[str, ...]:
    """Return those *nodes* on which the guest has a process. Without *kind*, both a VM and a container count."""
    return tuple(
        node.name
        for node in nodes
        if (running := node.guest_processes.or_none) is not None
        if any(vmid in running.of_type(guest_type) for guest_type in ((kind,) if kind else ("qemu", "lxc")))
    )


def runs_on_none_of(nodes: Sequence[ClusterNode], vmid: int, kind: str = "", *, except_node: str = "") -> Verdict:
    """Check that the running guests of all *nodes* were read, and that only *except_node* may be running this guest.

    A running instance fails permanently, even if another node was not read.
    """
    if others := [name for name in nodes_running(nodes, vmid, kind) if name != except_node]:
        return failed_permanently(f"guest {vmid} is running on {others[0]}")
    unread = [node.name for node in nodes if not node.guest_processes.is_read]
    return unmet(f"the running guests on {unread[0]} could not be read") if unread else MET


def runs_nowhere_else(cluster: Cluster, *, guests: Iterable[TargetedGuest], previous_owner: str = "") -> Verdict:
    """Check that no responding node other than its target is running one of these guests.

    Hosts outside the cluster count, because a removed node may still run the guest. A step may wait for it to stop.
    A guest that the node *previous_owner* still owns is skipped: that node may run it, and no other node starts it.
    """
    known = unanimous_owners(cluster).or_else({}) if previous_owner else {}
    for guest in guests:
        if previous_owner and known.get(guest.vmid) == previous_owner:
            continue
        verdict = runs_on_none_of(cluster.responding_nodes, guest.vmid, guest.type, except_node=guest.target)
        if not verdict.met:
            return unmet(verdict.why)
    return MET


def known_pool(cluster: Cluster, node: str) -> Pool:
    """Return the contents of a node's ZFS pools. Raise Unread if they were not read."""
    return Seen.derived(f"the ZFS pools of {node}", pool_of(cluster, node)).value


def is_running_on_target(cluster: Cluster, guest: TargetedGuest) -> bool:
    """Return whether the guest is known to be running on its target node."""
    return cluster.is_running(guest.vmid, on=guest.target).is_yes


def has_quorum(cluster: Cluster, *, node: str) -> Verdict:
    """Check that *node* has responded and is a quorate cluster member."""
    if not cluster.node(node).responded:
        return unmet(f"{node} could not be read")
    return MET if cluster.is_quorate_member(node) else unmet(f"{node} is not a quorate cluster member")


def is_quorate_and_owners_agree(cluster: Cluster, *, node: str) -> Verdict:
    """Check that *node* is quorate and that all quorate nodes agree on which node owns each guest."""
    member = has_quorum(cluster, node=node)
    return unknown_owners(cluster, node) if member.met and not owners_for_change_on(cluster, node).is_read else member


def does_not_run(cluster: Cluster, *, node: str, vmid: int) -> Verdict:
    """Check that the guest is known to have no process on *node*."""
    has_process = vmid in cluster.node(node).guest_processes.value.with_process
    return unmet(f"guest {vmid} is running on {node}") if has_process else MET


def runs_on(cluster: Cluster, *, node: str, vmid: int) -> Verdict:
    """Check that the guest is running on *node*."""
    found = cluster.is_running(vmid, on=node)
    if found.is_unknown:
        return unmet(f"the running guests of {node} could not be read")
    return MET if found.is_yes else unmet(f"guest {vmid} is not running yet")


def arrived_on_target(cluster: Cluster, *, guest: TargetedGuest, runs: bool) -> Verdict:
    """Check that the target node owns the guest, that the guest is unlocked and, with *runs*, that it is running."""
    known = owners_for_change_on(cluster, guest.target).or_none
    if known is None:
        return unknown_owners(cluster, guest.target)
    if known.get(guest.vmid) != guest.target:
        return unmet(f"guest {guest.vmid} is not on {guest.target} yet")
    free = is_unlocked_on_target(cluster, guest=guest)
    if not free.met:
        return free
    return unmet(f"guest {guest.vmid} is not running yet") if runs and not is_running_on_target(cluster, guest) else MET


def is_unlocked_on_target(cluster: Cluster, *, guest: TargetedGuest) -> Verdict:
    """Check that the guest has no lock on its target node."""
    found = marked_guest(cluster, node=guest.target, vmid=guest.vmid)
    if found is None or found.conf is None:
        return unmet(f"the configuration of guest {guest.vmid} could not be read on {guest.target}")
    lock = found.conf.get("lock")
    return unmet(f"guest {guest.vmid} is locked ({lock})") if lock else MET


def format_vmids(vmids: Sequence[int]) -> str:
    """Format VMIDs for a message: ``guest 101`` or ``guests 101, 100``."""
    return f"{'guest' if len(vmids) == 1 else 'guests'} {listed(vmids)}"
