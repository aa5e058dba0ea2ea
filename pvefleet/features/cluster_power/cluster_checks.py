"""Checks for shutting down and starting the whole cluster: which nodes are off or back, and what is running.

Quorum is lost during the shutdown, so no quorate view of a node's state exists. A node counts as off if it does not
respond and no responding node has it in its membership. A node with a new boot ID has been off.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from functools import partial

from pvefleet.core.formatting import count, listed
from pvefleet.features.cluster_power.startup_order import ClusterGuest
from pvefleet.features.guests.steps import gates
from pvefleet.features.guests.steps.start_stop import GuestStart
from pvefleet.features.maintenance import unplanned_guests
from pvefleet.model import cluster_health
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.ownership import unanimous_owners
from pvefleet.model.network.links import link_rows
from pvefleet.model.runs.detached_tasks import is_not_running, task_on
from pvefleet.model.verdict import MET, Verdict, failed_permanently, first_unmet, unmet

BootIds = Mapping[str, str]
"""Each node's boot ID before the shutdown."""


def were_powered_off(cluster: Cluster, *, nodes: Collection[str], boots: BootIds) -> Verdict:
    """Check that these nodes are off, or have been off since the shutdown began."""
    for name in nodes:
        node = cluster.responding_node(name)
        if node is None:
            viewers = cluster.membership.seen_by(name)
            if viewers:
                return unmet(f"{name} is unreachable but still in the corosync membership of {viewers[0]}")
        elif not node.machine.is_read or node.machine.value.boot_id == boots[name]:
            return unmet(f"{name} is still reachable")
    return MET


def any_was_powered_off(cluster: Cluster, *, boots: BootIds) -> Verdict:
    """Check that at least one node is off, or has been off since the shutdown began."""
    has_begun = any(were_powered_off(cluster, nodes=(name,), boots=boots).met for name in boots)
    return MET if has_begun else unmet("no node has been powered off")


def all_nodes_respond(cluster: Cluster, *, nodes: Collection[str]) -> Verdict:
    """Check that all of these nodes respond. It is unknown what is running on a node that does not."""
    unreachable = next((name for name in nodes if cluster.responding_node(name) is None), "")
    return unmet(f"{unreachable} is unreachable") if unreachable else MET


def nothing_runs(cluster: Cluster, *, nodes: Collection[str], boots: BootIds) -> Verdict:
    """Check that no guest and no task is running on these nodes. Nodes that are off pass."""
    still_on = (name for name in nodes if not were_powered_off(cluster, nodes=(name,), boots=boots).met)
    return first_unmet(tuple(partial(unplanned_guests.nothing_runs, node=name) for name in still_on), cluster)


def watchdogs_released(cluster: Cluster) -> Verdict:
    """Check that no responding node has an armed watchdog, which would reset the node when quorum is lost."""
    released = cluster_health.nodes_with_released_watchdog(cluster)
    armed = next((node.name for node in cluster.responding_nodes if node.name not in released), "")
    return unmet(cluster_health.describe_watchdog(cluster, armed)) if armed else MET


def guests_are_off(cluster: Cluster, *, guests: Sequence[ClusterGuest], boots: BootIds) -> Verdict:
    """Check that all of these guests are off. Failed shutdowns are reported once the other guests are off."""
    waiting, failed = [], []
    for guest in guests:
        if were_powered_off(cluster, nodes=(guest.node,), boots=boots).met:
            continue
        runs = cluster.is_running(guest.vmid, on=guest.node)
        if runs.is_unknown:
            return unmet(f"the running guests on {guest.node} could not be read")
        if runs.is_no:
            continue
        task = task_on(cluster, node=guest.node, task=guest.place.task)
        if task is not None and task.failure:
            failed.append(f"{guest.place.label} did not shut down: {task.failure}")
        else:
            waiting.append(guest.vmid)
    if waiting:
        tasks = [(guest.node, guest.place.task) for guest in guests]
        return _while_tasks_run(cluster, tasks, f"{count(len(waiting), 'guest')} still running: {listed(waiting)}")
    return failed_permanently("; ".join(failed)) if failed else MET


def all_guests_running(cluster: Cluster, *, guests: Sequence[ClusterGuest], key: str, strict: bool = True) -> Verdict:
    """Check that these guests are running. Unless *strict*, a failed start passes, so the next group can start."""
    waiting, failed, owners = [], [], unanimous_owners(cluster).or_else({})
    for guest in guests:
        runs = cluster.is_running(guest.vmid, on=guest.node)
        if runs.is_unknown:
            return unmet(f"the running guests on {guest.node} could not be read")
        # An operator may have moved the guest, and started it there.
        if runs.is_yes or cluster.is_running(guest.vmid, on=owners.get(guest.vmid, guest.node)).is_yes:
            continue
        task = task_on(cluster, node=guest.node, task=start_task_name(guest, key))
        if task is not None and task.failure:
            failed.append(f"{guest.place.label} failed to start: {task.failure}")
        else:
            waiting.append(guest.vmid)
    if waiting:
        why = f"{count(len(waiting), 'guest')} not running yet: {listed(waiting)}"
        # At the end of the run, HA may still start a guest.
        tasks = [(guest.node, start_task_name(guest, key)) for guest in guests]
        return unmet(why) if strict else _while_tasks_run(cluster, tasks, why)
    return failed_permanently("; ".join(failed)) if failed and strict else MET


def _while_tasks_run(cluster: Cluster, tasks: Iterable[tuple[str, str]], why: str) -> Verdict:
    """Return a failure that is final once the *tasks*, each a node and a name, are known to have ended."""
    have_ended = all(is_not_running(cluster, node=node, task=task).met for node, task in tasks)
    return Verdict(False, why, final=have_ended, needs_second_poll=True)


def unmoved_guests_run_nowhere_else(cluster: Cluster, *, starts: Sequence[GuestStart]) -> Verdict:
    """Check the guests that their planned node may still own. That node cannot start a guest that has moved away."""
    owners = unanimous_owners(cluster).or_else({})
    unmoved = [start for start in starts if owners.get(start.vmid, start.target) == start.target]
    return gates.runs_nowhere_else(cluster, guests=unmoved)


def start_task_name(guest: ClusterGuest, key: str) -> str:
    """Return the name of a guest's start task. *key* separates it from failed tasks of other runs."""
    return f"start-{guest.vmid}{key and '-'}{key}"


def cluster_has_formed(cluster: Cluster, *, except_nodes: Collection[str] = ()) -> Verdict:
    """Check that all nodes except *except_nodes* respond, form one quorate and connected membership, and can write
    /etc/pve. A standalone host only needs its /etc/pve.
    """
    if cluster.is_standalone:
        return cluster_health.is_pmxcfs_writable(cluster, node=cluster.nodes[0].name)
    members = cluster.membership
    everyone = {peer.nodeid for peer in members.peers if peer.name not in except_nodes}
    if not everyone:
        return unmet("corosync.conf could not be read on any node")
    for peer in members.peers:
        if peer.name in except_nodes:
            continue
        node = cluster.responding_node(peer.name)
        if node is None:
            return unmet(f"{peer.name} is not reachable yet")
        status = node.quorum.or_none
        missing = sorted(everyone - {member.nodeid for member in status.members}) if status else []
        if status is None:
            return unmet(f"corosync on {peer.name} is not responding yet")
        if missing:
            return unmet(f"{members.name_of(missing[0])} is not in the corosync membership of {peer.name} yet")
        if not status.quorate:
            return unmet(f"{peer.name} is not quorate yet")
        writable = cluster_health.is_pmxcfs_writable(cluster, node=peer.name)
        if not writable.met:
            return writable
    rows = (row for row in link_rows(cluster, members) if not {row.source, row.target} & set(except_nodes))
    return cluster_health.are_links_connected(rows)
