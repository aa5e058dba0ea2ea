"""Checks that a node is empty, although other people start, create and move guests during a run."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import replace
from functools import partial

from pvefleet.core.advice import Fix, pvefleet_step
from pvefleet.core.formatting import selector_for
from pvefleet.core.task_call import TaskCall
from pvefleet.features.guests.steps import gates
from pvefleet.features.guests.steps.guest_marks import lock_holding_tasks, marked_guest
from pvefleet.features.migration.destination import Destination, Migration
from pvefleet.features.migration.plan import largest_first, place_guest
from pvefleet.model.cluster import Cluster
from pvefleet.model.verdict import MET, Blocker, Verdict, blocked, unmet

_BULK_TASKS = ("stopall", "migrateall")


def nothing_runs(cluster: Cluster, *, node: str, targets: Sequence[Collection[str]] = ()) -> Verdict:
    """Check that no guest has a process on *node*, and that no task is running there.

    Args:
        targets: groups of nodes to which the advice may migrate a guest, the best group first. Without a target, the
            advice is to shut the guest down.
    """
    processes, busy = cluster.node(node).guest_processes.value, cluster.node(node).busy_with.value
    if staying := _staying_guests(cluster, node):
        advice = partial(_removal_fix, node=node, vmids=staying, targets=targets)
        return blocked(_describe(node, staying), Blocker(staying, advice))
    if processes.running:
        return unmet(f"guests still running on {node}: {', '.join(map(str, sorted(processes.running)))}")
    if busy:
        return unmet(f"a task is still running on {node}: {busy[0]}")
    return unmet(f"a backup is still running on {node}") if processes.with_process else MET


def no_unplanned_guest_stays(cluster: Cluster, *, node: str, planned: Collection[int]) -> Verdict:
    """Check that *node* runs no guest besides the *planned* ones, unless HA or a task is going to remove it."""
    if cluster.node(node).guest_processes.or_none is None:
        return unmet(f"the running guests on {node} could not be read")
    staying = [vmid for vmid in _staying_guests(cluster, node) if vmid not in planned]
    return blocked(_describe(node, staying)) if staying else MET


def _describe(node: str, vmids: Sequence[int]) -> str:
    return f"{node} is running {gates.format_vmids(vmids)}, which no remaining step moves or shuts down"


def _staying_guests(cluster: Cluster, node: str) -> tuple[int, ...]:
    """Return the running guests of *node* that are known to have no task, and that HA is not going to move."""
    processes, busy, ha = cluster.node(node).guest_processes.or_none, cluster.node(node).busy_with.or_none, cluster.ha
    if processes is None or busy is None or any(kind in _BULK_TASKS for kind in busy):
        return ()
    if ha.manager is None or not ha.resources.is_read:
        return ()
    is_evacuating = node in ha.manager.maintenance_requested and not ha.manager.disarm
    in_error = {sid for sid, service in ha.services.items() if service.state == "error"}
    movable = (resource for resource in ha.resources.value.values() if resource.state != "ignored")
    by_ha = {resource.vmid for resource in movable if is_evacuating and resource.sid not in in_error}
    return tuple(vmid for vmid in sorted(processes.running - by_ha) if not _has_task(cluster, vmid))


def _has_task(cluster: Cluster, vmid: int) -> bool:
    """Return whether a task works on the guest. The target of a migration has a process before it owns the guest."""
    guests = (marked_guest(cluster, node=owner.name, vmid=vmid) for owner in cluster.responding_nodes)
    return any(lock_holding_tasks(cluster, guest) for guest in guests if guest)


def _removal_fix(cluster: Cluster, *, node: str, vmids: Sequence[int], targets: Sequence[Collection[str]]) -> Fix:
    """Return the commands that take the guests off *node*. One command covers as many guests as it can."""
    known = cluster.guests_by_vmid
    if strays := [vmid for vmid in vmids if vmid not in known or known[vmid].node != node]:
        text = f"{node} does not own {gates.format_vmids(strays)}; find and stop the stray process"
        return (pvefleet_step(text, TaskCall("cluster.check")),)
    shut_down = pvefleet_step(f"shut down {gates.format_vmids(vmids)}", TaskCall("guest.shutdown", selector_for(vmids)))
    eligible = set(gates.eligible_target_nodes(cluster)) - {node}
    for target in (name for group in targets for name in sorted(eligible.intersection(group))):
        place = [Destination(cluster, target)]
        results = (place_guest(guest, place).result for guest in largest_first(known[vmid] for vmid in vmids))
        if moved := sorted(move.vmid for move in results if isinstance(move, Migration) and not move.unverified):
            text = f"migrate {gates.format_vmids(moved)} to {target}"
            migrate = pvefleet_step(text, TaskCall("guest.migrate", selector_for(moved), target))
            return replace(shut_down, condition="If a downtime is acceptable"), migrate
    return (shut_down,)
