"""Checks for the steps of a restore.

A failed restore can leave a configuration behind, so a configuration proves nothing. The scripts write a *receipt* on
the node once the native command has succeeded, and only that counts as done.
"""

from __future__ import annotations

from collections.abc import Sequence

from pvefleet.core.advice import suggest
from pvefleet.core.copy_progress import describe_progress
from pvefleet.core.errors import Refused
from pvefleet.core.failure_reason import is_archive_damage
from pvefleet.core.task_call import TaskCall
from pvefleet.engine.commands import REFUSED
from pvefleet.facts.observation import ProblemKind
from pvefleet.features.guest_power.checks import can_start_guests
from pvefleet.features.guests.steps import gates
from pvefleet.features.recovery.guest_restore.archive_check import DAMAGED
from pvefleet.features.recovery.guest_restore.premise import OldVolume, RestoredGuest
from pvefleet.model.cached_per_facts import cached_per_facts
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.ownership import confirmed_owners, why_owners_are_unconfirmed
from pvefleet.model.membership import lacks_pmxcfs
from pvefleet.model.quorum.expected_votes import offline_nodes
from pvefleet.model.replicas.target_only import pool_of
from pvefleet.model.runs import detached_tasks
from pvefleet.model.verdict import MET, Verdict, failed_permanently, unmet


@cached_per_facts
def nodes_without_pmxcfs(cluster: Cluster) -> frozenset[str]:
    """Return the quorate nodes whose pmxcfs is stopped or hung. A restore changes nothing on them."""
    return frozenset(node.name for node in cluster.deciding_nodes if lacks_pmxcfs(node))


def writable_nodes(cluster: Cluster) -> tuple[str, ...]:
    """Return the nodes that can create a guest."""
    return tuple(node.name for node in cluster.deciding_nodes if can_start_guests(cluster, node=node.name).met)


def require_ready_cluster(cluster: Cluster, action: str, *, records: str, has_records: bool) -> None:
    """Raise Refused if the cluster allows no restore, or if its settings or the *records* of the action are unread."""
    if why := _why_cluster_is_not_ready(cluster):
        raise Refused(f"cannot {action}: {why}", hint=suggest(TaskCall("cluster.status")))
    view = cluster.replication
    if not view.storages.is_read or view.file is None or not has_records or not cluster.ha_resources.is_read:
        unread = f"the storages, replication jobs, HA resources or {records}"
        raise Refused(f"cannot {action}: {unread} could not be read", hint=suggest(TaskCall("cluster.check")))


def _why_cluster_is_not_ready(cluster: Cluster) -> str:
    """Return why the state of quorum and /etc/pve allows no restore, or an empty string."""
    if unconfirmed := why_owners_are_unconfirmed(cluster):
        return unconfirmed
    if unlisted := ", ".join(node.name for node in cluster.confirming_nodes if not node.known_guests.is_read):
        return f"the guest list of {unlisted} could not be read"
    if not writable_nodes(cluster):
        if late := ", ".join(
            node.name for node in cluster.responding_nodes if node.quorum.kind is ProblemKind.TIMED_OUT
        ):
            return f"the quorum status of {late} could not be read"
        return "no reachable node is quorate and can write to /etc/pve"
    return "" if confirmed_owners(cluster).is_read else "the nodes do not agree on which node owns each guest"


def is_owned_by(cluster: Cluster, *, vmid: int, nodes: Sequence[str]) -> Verdict:
    """Check that one of *nodes* has the guest's configuration. An empty name stands for no configuration."""
    # Other guests are being created meanwhile, so the nodes need to agree only about this one.
    owner = cluster.confirmed_owner(vmid).or_none
    if owner is None or owner in nodes_without_pmxcfs(cluster):
        return gates.OWNERS_DISAGREE
    if owner in nodes:
        return MET
    return unmet(f"guest {vmid} has a configuration on {owner}" if owner else f"guest {vmid} has no configuration")


def runs_nowhere(cluster: Cluster, *, vmid: int) -> Verdict:
    """Check that no member runs a VM or container with this VMID. A member without quorum may be unread."""
    outside = cluster.outside_hosts
    running = (
        node for node in cluster.responding_nodes if node.name not in outside and gates.nodes_running([node], vmid)
    )
    return gates.runs_on_none_of((*running, *cluster.deciding_nodes), vmid)


def is_not_replicating(cluster: Cluster, *, vmid: int, node: str) -> Verdict:
    """Check that no replication run of the guest is in progress on its *node*. Disabling a job does not stop one."""
    owner = cluster.replication.owners.get(node)
    if owner is None or owner.running is None:
        return unmet(f"the replication state on {node} could not be read")
    busy = any(guest == vmid for guest, _ in owner.running)
    return unmet(f"a replication run of guest {vmid} is still in progress") if busy else MET


def has_receipt(cluster: Cluster, *, node: str, receipts: Sequence[str]) -> Verdict:
    """Check that *node* has one of these receipts."""
    found = (detached_tasks.task_on(cluster, node=node, task=receipt) for receipt in receipts)
    if any(task is not None and task.exit == 0 for task in found):
        return MET
    return unmet(f"{node} has no record that the command succeeded")


def is_online(cluster: Cluster, *, node: str) -> Verdict:
    """Check that *node* is not known to be down, so that its tasks are worth waiting for."""
    if node in offline_nodes(cluster) and not cluster.node(node).responded:
        return Verdict(False, f"{node} has left the cluster", final=True, needs_second_poll=True)
    return MET


def task_succeeded(cluster: Cluster, *, node: str, task: str, receipts: Sequence[str], advice: str) -> Verdict:
    """Check that a queued *task* has left one of its *receipts*. *advice* is added to the reason of a failure."""
    if has_receipt(cluster, node=node, receipts=receipts).met:
        return MET
    if not (online := is_online(cluster, node=node)).met:
        return online
    record = detached_tasks.task_on(cluster, node=node, task=task)
    if record is None:
        is_read = detached_tasks.is_not_running(cluster, node=node, task=task)
        # A task that is dropped from the queue leaves no record.
        return Verdict(False, "the task has not run", final=True, needs_second_poll=True) if is_read.met else is_read
    if record.running:
        return unmet(describe_progress(record.last_line) or f"queued or starting on {node}")
    if record.exit is None:
        return Verdict(False, record.failure, final=True, needs_second_poll=True)
    reason = record.failure_line or record.last_line or f"exit status {record.exit}"
    return failed_permanently(f"{reason}{advice}", undone=record.exit == REFUSED)


def has_damaged_archive(cluster: Cluster, guest: RestoredGuest) -> bool:
    """Return whether the guest's last task has found its archive damaged."""
    record = detached_tasks.task_on(cluster, node=guest.node, task=f"restore-{guest.vmid}")
    return record is not None and (record.last_line.startswith(DAMAGED) or is_archive_damage(record.failure_line))


def volumes_are_renamed(cluster: Cluster, *, volumes: Sequence[OldVolume], back: bool = False) -> Verdict:
    """Check that all *volumes* exist under their new names or, with *back*, under their original names only."""
    for volume in volumes:
        pool = pool_of(cluster, volume.node)
        if pool is None:
            return unmet(f"the ZFS pools of {volume.node} could not be read")
        if unavailable := pool.unavailable((volume.aside,)):
            return unmet(unavailable.explanation)
        if (volume.aside in pool.datasets) == back:
            current, wanted = (volume.aside, volume.dataset) if back else (volume.dataset, volume.aside)
            return unmet(f"ZFS volume {current} on {volume.node} has not been renamed to {wanted}")
    return MET


def no_native_restore_runs(cluster: Cluster, *, node: str, vmid: int) -> Verdict:
    """Check that no Proxmox VE task is restoring *vmid* on *node*.

    Such a task can outlive the script that started it. When it fails, it deletes the configuration and the volumes of
    the VMID by name, whichever guest they belong to by then.
    """
    for task in cluster.node(node).awaited_tasks.value:
        if task.upid.type in ("qmrestore", "vzrestore") and task.upid.id == str(vmid):
            return unmet(f"the Proxmox VE task that restores guest {vmid} is still running on {node}")
    return MET
