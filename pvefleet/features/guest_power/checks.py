"""The gates and verifications of the steps that change a guest's power state."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from pvefleet.core.failure_reason import specific_reason
from pvefleet.facts.guests.machine_states import FROZEN, RUNNING
from pvefleet.facts.guests.tasks import GuestTask
from pvefleet.facts.runs.detached import DetachedTask
from pvefleet.features.guest_power.premise import PowerGuest
from pvefleet.features.guest_power.sources.instances import GUEST_INSTANCES
from pvefleet.features.guests.real_state import machine_state
from pvefleet.features.guests.steps import gates, guest_state
from pvefleet.features.ha.resource_steps import IGNORED, STARTED, settings_of
from pvefleet.model import cluster_health
from pvefleet.model.cached_per_facts import cached_per_facts
from pvefleet.model.cluster import Cluster
from pvefleet.model.ha.state import is_natively_disarmed
from pvefleet.model.membership import in_no_cluster
from pvefleet.model.nodes.releases import OVERRULE_SHUTDOWN_SINCE, release_of
from pvefleet.model.runs import detached_tasks
from pvefleet.model.verdict import MET, Check, Verdict, failed_permanently, unmet

_START_TASKS = ("qmstart", "vzstart")


def can_overrule_shutdown(cluster: Cluster, name: str) -> bool:
    """Return whether ``qm stop`` and ``pct stop`` on the node have ``--overrule-shutdown``. Assume so if unknown."""
    return not () < release_of(cluster, name) < OVERRULE_SHUTDOWN_SINCE


def qemu_state(cluster: Cluster, guest: PowerGuest) -> str:
    """Return QEMU's state of a running VM, such as ``running`` or ``paused``; empty if it is unknown."""
    machine = machine_state(cluster, guest.node, guest.vmid)
    return machine.status if machine else ""


def instance_of(cluster: Cluster, guest: PowerGuest) -> str | None:
    """Return the identifier of the guest's process: empty if it has none, None if that is unknown."""
    return cluster.node(guest.node)[GUEST_INSTANCES].map(lambda instances: instances.get(guest.vmid, "")).or_none


def managed_state(cluster: Cluster, guest: PowerGuest) -> str | None:
    """Return the requested HA state if ``qm`` and ``pct`` leave the guest to HA, else empty; None if it is unknown."""
    if in_no_cluster(cluster.node(guest.node)) and guest.node in cluster.outside_hosts:
        return ""
    ha = cluster.ha
    if not ha.resources.is_read:
        return None
    state = settings_of(ha.resources.value[guest.sid]).state if guest.sid in ha.resources.value else IGNORED
    if state != IGNORED and ha.manager is None:
        return None
    disarm = ha.manager.disarm if ha.manager and is_natively_disarmed(ha) else None
    return "" if state == IGNORED or (disarm and disarm.mode == "ignore") else state


def other_nodes_running(cluster: Cluster, guest: PowerGuest) -> tuple[str, ...]:
    """Return the cluster nodes other than its owner that are known to run the guest."""
    outside = cluster.outside_hosts
    others = (node for node in cluster.responding_nodes if node.name != guest.node and node.name not in outside)
    return () if guest.node in outside else gates.nodes_running(others, guest.vmid, guest.type)


def last_task(cluster: Cluster, guest: PowerGuest) -> GuestTask | None:
    """Return the Proxmox VE task that last started, stopped or migrated the guest on its node."""
    return _last_tasks(cluster).get((guest.node, guest.vmid))


@cached_per_facts
def _last_tasks(cluster: Cluster) -> Mapping[tuple[str, int | None], GuestTask]:
    listings = cluster.answers(lambda node: node.recent_guest_tasks)
    return {(name, task.vmid): task for name, listing in listings.items() for task in listing.tasks}


def can_start_guests(cluster: Cluster, *, node: str) -> Verdict:
    """Check that the node has quorum, or is in no cluster, and that its /etc/pve is writable."""
    quorate = MET if in_no_cluster(cluster.node(node)) else gates.has_quorum(cluster, node=node)
    return cluster_health.is_pmxcfs_writable(cluster, node=node) if quorate.met else quorate


def no_other_node_runs(cluster: Cluster, *, guest: PowerGuest) -> Verdict:
    """Check that no other node is known to run the guest. This needs no quorum."""
    others = other_nodes_running(cluster, guest)
    return failed_permanently(f"{guest.short_label} is running on {', '.join(others)}") if others else MET


def is_owned_and_runs_nowhere_else(cluster: Cluster, *, guest: PowerGuest) -> Verdict:
    """Check that the guest's node still owns it, and that no other node is known to run it.

    The plan has judged the nodes that it could not read. A node that stops responding later cannot have started the
    guest, because only the owner of the configuration can.
    """
    if not (verdict := no_other_node_runs(cluster, guest=guest)).met:
        return verdict
    return (
        MET
        if in_no_cluster(cluster.node(guest.node))
        else gates.still_owns(cluster, node=guest.node, vmids=(guest.vmid,))
    )


def is_managed_as_planned(cluster: Cluster, *, guest: PowerGuest) -> Verdict:
    """Check that HA has neither taken over nor released the guest since the plan. HA forces a shutdown."""
    state = managed_state(cluster, guest)
    if state is None:
        return unmet("the HA configuration could not be read")
    if bool(state) == bool(guest.ha_state):
        return MET
    return failed_permanently(f"{guest.short_label} is {'now' if state else 'no longer'} managed by HA")


def task_had_effect(cluster: Cluster, *, guest: PowerGuest, task: str, effect: Check) -> Verdict:
    """Check that the queued *task* has ended and that *effect* holds. A failure quotes Proxmox VE's task log.

    The exit status does not decide: a start fails if the node has just started the guest itself.
    """
    ended = detached_tasks.queued_task_succeeded(cluster, node=guest.node, task=task)
    if not (ended.met or ended.final):
        return ended
    result, native = effect(cluster), last_task(cluster, guest)
    if result.met or not cluster.node(guest.node).guest_processes.is_read:
        return result
    if native and native.ended_at is None:
        return unmet(f"task {native.type} is running on {guest.node}")
    if ended.met:
        why = f"the command has ended on {guest.node}, but {result.why}"
    elif native and _has_same_error(native, detached_tasks.task_on(cluster, node=guest.node, task=task)):
        why = _quote(native)
    else:
        why = ended.why
    return Verdict(False, why, final=True, needs_second_poll=True)


def _has_same_error(native: GuestTask, command: DetachedTask | None) -> bool:
    """Return whether the *command* has failed with the error of the task *native*, which may be an older task."""
    if command is None or not native.errors:
        return False
    line = command.failure_line or command.status or ""
    return native.errors[-1] in specific_reason(command.failure, line, command.last_lines)


def _quote(task: GuestTask) -> str:
    return f"task {task.type} failed: {'; '.join(task.errors)}"


def is_running_in_qemu(cluster: Cluster, *, guest: PowerGuest) -> Verdict:
    """Check that QEMU executes the VM."""
    state = qemu_state(cluster, guest)
    return MET if state in (RUNNING, FROZEN) else unmet(f"QEMU's state of {guest.short_label} is {state or 'unknown'}")


def old_process_has_ended(cluster: Cluster, *, guest: PowerGuest) -> Verdict:
    """Check that the process that ran the guest before the reboot is gone."""
    instance = instance_of(cluster, guest)
    if instance is None:
        return unmet(f"the running guests on {guest.node} could not be read")
    return unmet(f"{guest.short_label} has not shut down") if instance == guest.instance else MET


def runs_after_reboot(cluster: Cluster, *, guest: PowerGuest) -> Verdict:
    """Check that the guest runs in a new process. A VM is started only some seconds after ``qm reboot`` has ended."""
    shut_down = old_process_has_ended(cluster, guest=guest)
    if not shut_down.met:
        return shut_down
    verdict = guest_state.guests_as_promised(cluster, promises=(guest.promise(running=True),))
    native = last_task(cluster, guest)
    if verdict.met or guest.ha_state:
        return verdict
    if native and native.errors:
        return Verdict(False, _quote(native), final=True, needs_second_poll=True)
    if native and native.type in _START_TASKS:
        return verdict
    return replace(verdict, final=False, needs_second_poll=False)


def ha_has_accepted_request(cluster: Cluster, *, guest: PowerGuest, running: bool) -> Verdict:
    """Check that the requested HA state has changed. ``ha-manager`` exits 0 even if the CRM drops a request."""
    state = managed_state(cluster, guest)
    if state is None:
        return unmet("the HA configuration could not be read")
    if state and (state == STARTED) == running:
        return MET
    ha = cluster.ha
    queue = ha.files.commands.or_none if ha.files else None
    written_at = (ha.manager.timestamp if ha.manager else None) or 0
    # The CRM empties its queue at the start of a cycle, and writes its status at the end.
    if not running and (queue is None or queue.lines or written_at <= (queue.changed_at or 0)):
        return unmet("the CRM is still processing its command queue")
    why = f"the requested HA state of {guest.sid} is {f'still {state}' if state else IGNORED}"
    return Verdict(False, why, final=True, needs_second_poll=True)
