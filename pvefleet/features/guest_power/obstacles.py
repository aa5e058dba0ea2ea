"""Decide for each selected guest whether it needs the change, and what blocks it."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from pvefleet.core.advice import Fix, manual_step, native_step, pvefleet_step, remark
from pvefleet.core.finding import Finding
from pvefleet.core.findings.guest_power import (
    GUEST_IS_LOCKED,
    GUEST_IS_PAUSED,
    GUEST_MAY_RUN_ELSEWHERE,
    GUEST_NEEDS_QUORUM,
    GUEST_RUNS_ELSEWHERE,
    GUEST_STATE_UNKNOWN,
    HA_REJECTS_REQUEST,
    START_WOULD_FAIL,
)
from pvefleet.core.findings.guests import IMPORT_PENDING
from pvefleet.core.findings.kind import Kind
from pvefleet.core.findings.rescue import failover_command
from pvefleet.core.formatting import listed, selector_for
from pvefleet.core.grouping import grouped
from pvefleet.core.task_call import TaskCall
from pvefleet.facts.demand import ask, if_polled
from pvefleet.facts.guests.machine_states import FROZEN, IO_ERROR, RUNNING, UNRESPONSIVE
from pvefleet.facts.guests.replication import REPLICATION_CONFIG
from pvefleet.facts.guests.room import HOST_RESOURCES
from pvefleet.facts.storage.local_volumes import LOCAL_VOLUMES
from pvefleet.features.guest_power import checks
from pvefleet.features.guest_power.other_site import held_link
from pvefleet.features.guest_power.premise import Action, PowerGuest
from pvefleet.features.guests.backup.other_site import UNREAD_HOLDS
from pvefleet.features.guests.locks.kinds import HIBERNATED, unlock_advice
from pvefleet.features.guests.placement.fit import Need, joined_obstacle
from pvefleet.features.guests.placement.prerequisites import start_obstacles
from pvefleet.features.guests.startup import startup_of
from pvefleet.features.guests.steps import pending_imports
from pvefleet.features.guests.steps.power_tasks import power_tasks
from pvefleet.features.ha.resource_steps import STARTED
from pvefleet.features.ha.stopped_services import why_lrm_cannot_act, why_no_crm_can_take_over
from pvefleet.model.advice.common_cause import with_common_cause
from pvefleet.model.cluster import Cluster
from pvefleet.model.copies.listing import COPY_READS
from pvefleet.model.guests.guest import PROGRAMS, Guest, GuestState
from pvefleet.model.guests.owed import held_guests
from pvefleet.model.guests.ownership import why_owners_are_unconfirmed
from pvefleet.model.nodes.black_box import last_seen_guests
from pvefleet.model.quorum import expected_votes
from pvefleet.model.quorum.state import quorum_row

_PERMITTED_LOCKS = {
    Action.START: (HIBERNATED, "mounted"),
    Action.STOP: ("mounted",),
    Action.RESUME: (HIBERNATED, "backup"),
}
"""The locks in spite of which Proxmox VE carries out an action."""
_PAUSED_STATES = frozenset({"paused", "prelaunch", "suspended", IO_ERROR})
_HALTED_STATES = frozenset({"internal-error", "guest-panicked"})
"""States of QEMU from which a VM cannot be resumed."""
_MIGRATIONS = ("qmigrate", "vzmigrate")


@dataclass(frozen=True, slots=True)
class Obstacle:
    """Why a guest cannot be changed. Guests with equal obstacles share one finding.

    Attributes:
        fix: replaces the fix of *kind*, if the cause calls for another one.
    """

    kind: Kind
    subject: str
    reason: str
    fix: Fix = ()


@dataclass(slots=True)
class Assessment:
    """The selected guests by outcome.

    Attributes:
        pending: the guests to change.
        blocked: each guest that cannot be changed, with its obstacles.
        unchanged: the guests that are in the wanted state already.
        stopped: the stopped guests that cannot be rebooted or resumed.
    """

    pending: list[PowerGuest] = field(default_factory=list)
    blocked: dict[PowerGuest, tuple[Obstacle, ...]] = field(default_factory=dict)
    unchanged: list[PowerGuest] = field(default_factory=list)
    stopped: list[PowerGuest] = field(default_factory=list)


def assess(cluster: Cluster, guests: Iterable[Guest], action: Action, accepted: Collection[str] = ()) -> Assessment:
    """Sort *guests* by what *action* means for each. *accepted* holds the accepted risks as ``CODE:SUBJECT``."""
    judge, result = _Judge(cluster, action), Assessment()
    for guest in guests:
        planned = judge.describe(guest)
        obstacles: Sequence[Obstacle] = ()
        if obstacle := judge.unknown_state(guest, planned) or judge.stray_instance(guest, planned):
            obstacles = (obstacle,)
        elif judge.is_in_wanted_state(guest, planned):
            result.unchanged.append(planned)
            continue
        elif action in (Action.REBOOT, Action.RESUME) and not judge.can_continue(guest, planned):
            result.stopped.append(planned)
            continue
        else:
            obstacles = judge.obstacles(guest, planned)
        if left := tuple(found for found in obstacles if f"{found.kind.code}:{found.subject}" not in accepted):
            result.blocked[planned] = left
        else:
            result.pending.append(planned)
    return result


def obstacle_findings(
    cluster: Cluster, blocked: Mapping[PowerGuest, Sequence[Obstacle]], action: Action
) -> Iterator[Finding]:
    """Yield one finding for each obstacle, with all guests that it blocks."""
    by_obstacle = grouped((obstacle, guest) for guest, obstacles in blocked.items() for obstacle in obstacles)
    votes = max(1, quorum_row(cluster, cluster.membership).total or 1)
    for obstacle, guests in by_obstacle.items():
        vmids = [guest.vmid for guest in guests]
        finding = obstacle.kind.finding(
            obstacle.subject,
            f"cannot {action.verb} {listed([guest.short_label for guest in guests])}: {obstacle.reason}",
            fix=obstacle.fix,
            affected=vmids,
            guest=vmids[0],
            guests=selector_for(vmids),
            votes=votes,
        )
        yield with_common_cause(cluster, finding)


def offline_nodes(cluster: Cluster) -> tuple[str, ...]:
    """Return the configured nodes that are not members of the main partition and whose guests could not be read."""
    return _with_unread_guests(cluster, expected_votes.offline_nodes(cluster))


def _with_unread_guests(cluster: Cluster, names: Iterable[str]) -> tuple[str, ...]:
    return tuple(name for name in names if not cluster.node(name).guest_processes.is_read)


class _Judge:
    """Indexes the facts once, so that the cost is linear in the number of guests."""

    def __init__(self, cluster: Cluster, action: Action) -> None:
        self._facts, self._action = cluster, action
        self._cluster = cluster.name or "cluster"
        self._has_quorum = bool(cluster.quorate_nodes)
        self._ha = cluster.ha
        self._strays = dict(cluster.guest_inventory.running_unowned)
        self._unread_members = _with_unread_guests(cluster, expected_votes.online_nodes(cluster))
        self._last_seen = {name: last_seen_guests(cluster, name) for name in offline_nodes(cluster)}

    def describe(self, guest: Guest) -> PowerGuest:
        planned = PowerGuest(guest.vmid, guest.type, guest.node, guest.known_name, startup_of(guest.conf))
        return replace(
            planned,
            ha_state=checks.managed_state(self._facts, planned) or "",
            hibernated=guest.known_lock == HIBERNATED and guest.state is GuestState.STOPPED,
            instance=(checks.instance_of(self._facts, planned) or "") if self._action is Action.REBOOT else "",
            link=held_link(self._facts, guest) if self._action is Action.START else None,
        )

    def unknown_state(self, guest: Guest, planned: PowerGuest) -> Obstacle | None:
        node = guest.node
        if self._facts.responding_node(node) is None:
            return Obstacle(
                GUEST_STATE_UNKNOWN,
                node,
                f"{node} is unreachable and may still be running its guests",
                self._fix_for_unreachable_owner(guest, planned),
            )
        no_instance = self._action is Action.REBOOT and guest.state is GuestState.RUNNING and not planned.instance
        if guest.state not in (GuestState.RUNNING, GuestState.STOPPED) or no_instance:
            return Obstacle(GUEST_STATE_UNKNOWN, node, f"the running guests on {node} could not be read")
        if guest.conf is None:
            fix: Fix = (pvefleet_step("Show why", TaskCall("guest.list {guests}")),)
            return Obstacle(GUEST_STATE_UNKNOWN, node, "the guest configuration could not be read", fix)
        if checks.managed_state(self._facts, planned) is None:
            fix = (pvefleet_step("Show why", TaskCall("ha.status")),)
            return Obstacle(GUEST_STATE_UNKNOWN, self._cluster, "the HA configuration could not be read", fix)
        if self._action is Action.START and guest.state is GuestState.STOPPED and not held_guests(self._facts).is_read:
            return Obstacle(GUEST_STATE_UNKNOWN, node, UNREAD_HOLDS)
        return None

    def _fix_for_unreachable_owner(self, guest: Guest, planned: PowerGuest) -> Fix:
        if not guest.owner_down or self._action is not Action.START:
            return ()
        if not self._has_quorum:
            return GUEST_NEEDS_QUORUM.fix
        if planned.ha_state:
            return (
                remark("HA recovers its resources after it has fenced the node"),
                pvefleet_step("Follow it", TaskCall("ha.status")),
            )
        return (
            pvefleet_step(
                "start its guests on other nodes",
                failover_command(guest.node),
                condition="If {subject} is down",
            ),
        )

    def stray_instance(self, guest: Guest, planned: PowerGuest) -> Obstacle | None:
        """Find an instance on another node. The owner's instance may still be stopped, which ends a double run."""
        nodes = checks.other_nodes_running(self._facts, planned)
        if not nodes and not guest.outside and guest.vmid in self._strays:
            nodes = (self._strays[guest.vmid],)
        runs_on_owner = guest.state is GuestState.RUNNING
        if not nodes or (runs_on_owner and (self._action.powers_off or guest.known_lock == "migrate")):
            return None
        reason = f"an instance is running on {', '.join(nodes)}, but the owner is {guest.node}"
        return Obstacle(GUEST_RUNS_ELSEWHERE, nodes[0], reason)

    def is_in_wanted_state(self, guest: Guest, planned: PowerGuest) -> bool:
        """Return whether there is nothing to do. That is not so if HA is about to change the guest's state."""
        running = guest.state is GuestState.RUNNING
        if self._action.powers_off:
            return not running and (planned.ha_state != STARTED or self._is_in_ha_error(planned))
        if self._action is Action.REBOOT or not running or planned.link:
            return False
        if self._action is Action.RESUME:
            return guest.type != "qemu" or checks.qemu_state(self._facts, planned) == RUNNING
        return planned.ha_state in ("", STARTED) and self._paused(guest, planned) is None

    def can_continue(self, guest: Guest, planned: PowerGuest) -> bool:
        """Return whether there is anything to reboot or resume."""
        return guest.state is GuestState.RUNNING or (self._action is Action.RESUME and planned.hibernated)

    def obstacles(self, guest: Guest, planned: PowerGuest) -> Sequence[Obstacle]:
        """Return the first obstacle that cannot be accepted, or else all risks."""
        action = Action.START if self._action is Action.RESUME and planned.hibernated else self._action
        if action is Action.RESUME:
            found = self._halted(planned) or self._lock(guest, action) or self._running_task(planned, action)
        else:
            found = (
                (None if action is Action.STOP else self._paused(guest, planned))
                or self._quorum(planned, action)
                or (self._unconfirmed_owner(planned) if action is Action.START else None)
                or self._lock(guest, action)
                or self._running_task(planned, action)
                or self._ha_rejection(planned, action)
                or (None if action.powers_off else self._pending_import(planned))
            )
        if found:
            return (found,)
        risks = tuple(self._unread_nodes(planned)) if action is Action.START else ()
        if not (action is Action.REBOOT or (action is Action.START and guest.state is GuestState.STOPPED)):
            return risks
        # Probing the storages and pools would take longer than most starts.
        ask(REPLICATION_CONFIG, LOCAL_VOLUMES, HOST_RESOURCES)
        with if_polled():
            missing = joined_obstacle(start_obstacles(self._facts, guest))
        if missing and missing.need is Need.VOLUME:
            ask(*COPY_READS)
        if missing:
            return (*risks, Obstacle(START_WOULD_FAIL, str(guest.vmid), missing.why, missing.fix))
        return risks

    def _pending_import(self, planned: PowerGuest) -> Obstacle | None:
        node = planned.node
        processes = pending_imports.imports_into(self._facts, node, (planned.vmid,))
        if processes is None:
            return Obstacle(GUEST_STATE_UNKNOWN, node, pending_imports.describe_unread(node))
        if not processes:
            return None
        reason = f"{pending_imports.describe_imports(node, processes)}, and can roll back or destroy the volume"
        return Obstacle(IMPORT_PENDING, str(planned.vmid), reason, pending_imports.end_import_fix(node, processes))

    def _halted(self, planned: PowerGuest) -> Obstacle | None:
        state = checks.qemu_state(self._facts, planned)
        if state in (FROZEN, UNRESPONSIVE):
            fix: Fix = (pvefleet_step("Show the cause and its fix", TaskCall("guest.list {guests}")),)
            return Obstacle(GUEST_IS_PAUSED, str(planned.vmid), f"the VM is {state}", fix)
        if state not in _HALTED_STATES:
            return None
        fix = (
            remark("The VM cannot continue"),
            pvefleet_step("Stop it before you start it again", TaskCall("guest.stop {guests}")),
        )
        return Obstacle(GUEST_IS_PAUSED, str(planned.vmid), f"QEMU's state is {state}", fix)

    def _paused(self, guest: Guest, planned: PowerGuest) -> Obstacle | None:
        if guest.type != "qemu" or guest.state is not GuestState.RUNNING:
            return None
        state = checks.qemu_state(self._facts, planned)
        if state not in _PAUSED_STATES:
            return self._halted(planned)
        fix = (manual_step("Fix the storage"), pvefleet_step("Then resume the VM", TaskCall("guest.resume {guests}")))
        return Obstacle(GUEST_IS_PAUSED, str(guest.vmid), f"QEMU's state is {state}", fix if state == IO_ERROR else ())

    def _quorum(self, planned: PowerGuest, action: Action) -> Obstacle | None:
        node = planned.node
        verdict = checks.can_start_guests(self._facts, node=node)
        if verdict.met or (action.powers_off and not planned.ha_state):
            return None
        if not self._facts.node(node).quorum.is_read or self._facts.is_quorate_member(node):
            return Obstacle(GUEST_NEEDS_QUORUM, node, verdict.why, GUEST_STATE_UNKNOWN.fix)
        subject, cause = self._cluster, "the cluster has no quorum"
        fix: Fix = ()
        if self._has_quorum:
            subject, cause = node, f"{node} is not in the quorate partition"
            fix = (
                manual_step("Reconnect {subject} to the other nodes"),
                pvefleet_step("Check its links", TaskCall("cluster.links")),
            )
        if action.powers_off:
            cause += (
                ". qm and pct pass the request to HA, which cannot write it to /etc/pve. A node with an active LRM "
                "is reset by its watchdog about 60 s after it has lost quorum"
            )
        elif action is Action.REBOOT:
            cause += ", so the start after the shutdown would fail"
        return Obstacle(GUEST_NEEDS_QUORUM, subject, cause, fix)

    def _unconfirmed_owner(self, planned: PowerGuest) -> Obstacle | None:
        why = why_owners_are_unconfirmed(self._facts)
        if not why or planned.node in self._facts.outside_hosts:
            return None
        fix = (
            manual_step("Repair pmxcfs first"),
            pvefleet_step("Show the cause and its fix", TaskCall("cluster.status")),
        )
        return Obstacle(GUEST_STATE_UNKNOWN, self._cluster, why, fix)

    def _running_task(self, planned: PowerGuest, action: Action) -> Obstacle | None:
        """Find a task that would make the command time out, and that does not lead to the wanted state itself."""
        harmless = {Action.START: {"start"}, Action.SHUTDOWN: {"stop"}, Action.STOP: {"stop"}}.get(action, set())
        if planned.ha_state and action not in (Action.REBOOT, Action.RESUME):
            # These are the LRM's own tasks, and it runs the next request after them.
            harmless |= {"start", "stop", "shutdown"}
        elif action is Action.STOP and checks.can_overrule_shutdown(self._facts, planned.node):
            harmless.add("shutdown")
        for task in power_tasks(self._facts, planned.node, planned.vmid):
            if task.action not in harmless:
                return Obstacle(GUEST_IS_LOCKED, str(planned.vmid), task.description, task.fix)
        return None

    def _lock(self, guest: Guest, action: Action) -> Obstacle | None:
        if not guest.known_lock or guest.known_lock in _PERMITTED_LOCKS.get(action, ()):
            return None
        is_backed_up = action is Action.START and guest.known_lock == "backup"
        if is_backed_up and self._facts.has_process(guest.vmid, on=guest.node).is_yes:
            return None  # qm start resumes the paused process of the backup.
        fix = self._fix_for_lock(guest, action)
        return Obstacle(GUEST_IS_LOCKED, str(guest.vmid), f"the guest is locked ({guest.known_lock})", fix)

    def _fix_for_lock(self, guest: Guest, action: Action) -> Fix:
        if not guest.has_running_task.is_no:
            return (
                remark("A task may be using the guest"),
                manual_step("Wait until the lock is gone"),
                pvefleet_step("Show the lock", TaskCall("guest.list {guest}")),
            )
        if not checks.can_start_guests(self._facts, node=guest.node).met:
            native = f"{PROGRAMS[guest.type]} {action} {guest.vmid} --skiplock 1"
            if guest.type != "qemu" and action is Action.SHUTDOWN:
                native = f"lxc-stop -n {guest.vmid} --nokill"
            return (
                remark("The stale lock cannot be removed without quorum"),
                native_step(f"Bypass it on {guest.node}", native, node=guest.node),
            )
        return remark("No task is running for the guest on its node"), *unlock_advice(self._facts, guest).fix()

    def _is_in_ha_error(self, planned: PowerGuest) -> bool:
        service = self._ha.services.get(planned.sid)
        return service is not None and service.state == "error"

    def _ha_rejection(self, planned: PowerGuest, action: Action) -> Obstacle | None:
        if not planned.ha_state:
            return None
        if self._ha.manager and (disarm := self._ha.manager.disarm):
            reason = f"HA is {disarm.state} and would not carry out the request"
            return Obstacle(HA_REJECTS_REQUEST, self._cluster, reason, (pvefleet_step("Arm HA", TaskCall("ha.arm")),))
        if self._is_in_ha_error(planned):
            disable = (
                pvefleet_step(
                    "Disable the HA resource, which also shuts the guest down",
                    TaskCall("ha.set {guest} --state disabled"),
                ),
            )
            reason = f"HA resource {planned.sid} is in error state"
            return Obstacle(HA_REJECTS_REQUEST, str(planned.vmid), reason, disable if action.powers_off else ())
        if action is Action.REBOOT and planned.ha_state != STARTED:
            reason = f"HA is shutting it down (requested state: {planned.ha_state})"
            fix = (pvefleet_step("Start the guest", TaskCall("guest.start {guest}")),)
            return Obstacle(HA_REJECTS_REQUEST, str(planned.vmid), reason, fix)
        return None if action is Action.REBOOT else self._stopped_ha_services(planned)

    def _stopped_ha_services(self, planned: PowerGuest) -> Obstacle | None:
        no_crm, no_lrm = why_no_crm_can_take_over(self._ha), why_lrm_cannot_act(self._ha, planned.node)
        if not (no_crm or no_lrm):
            return None
        fix: Fix = (pvefleet_step("show why its services are down", TaskCall("ha.status"), condition="To repair HA"),)
        # ha.disable waits for the CRM to release the resource. Until then, the LRM enforces the old state.
        if self._ha.has_active_master or planned.sid not in self._ha.services:
            fix = (
                pvefleet_step(
                    "set the HA state to ignored first", TaskCall("ha.disable {guests}"), condition="To bypass HA"
                ),
                *fix,
            )
        reason = f"HA cannot carry out the request, because {no_crm or no_lrm}"
        return Obstacle(HA_REJECTS_REQUEST, self._cluster if no_crm else planned.node, reason, fix)

    def _unread_nodes(self, planned: PowerGuest) -> Iterator[Obstacle]:
        """Yield the unread nodes that may be running the guest.

        A node outside the quorate partition cannot start a guest. It runs this one only if it did so when it left, and
        the configuration was then moved away. The black box shows that, unless the guest has since run on its owner.
        """
        if planned.node in self._facts.outside_hosts:
            return
        for name in self._unread_members:
            reason = f"{name} is a cluster member, but its running guests could not be read"
            yield Obstacle(GUEST_MAY_RUN_ELSEWHERE, name, reason)
        for name in self.last_seen_running_on(planned):
            if not expected_votes.are_confirmed_down(self._facts, names=(name,)).met:
                reason = f"the black box last saw a running instance on {name}, which is not confirmed down"
                yield Obstacle(GUEST_MAY_RUN_ELSEWHERE, name, reason)

    def last_seen_running_on(self, planned: PowerGuest) -> list[str]:
        """Return the offline nodes that last ran the guest, unless it has run on its present owner since."""
        task = checks.last_task(self._facts, planned)
        if planned.ha_state or (task and task.type not in _MIGRATIONS):
            return []
        return [
            name
            for name, guests in self._last_seen.items()
            if name != planned.node and planned.vmid in guests and guests[planned.vmid].state == "running"
        ]
