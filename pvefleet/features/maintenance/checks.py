"""Checks for draining a node: is it in maintenance or in service, and can a guest still move as planned?"""

from __future__ import annotations

from collections.abc import Sequence

from parsers.manager_status import ServiceStatus
from pvefleet.core.formatting import listed
from pvefleet.core.program import PROGRAM
from pvefleet.facts.guests.tasks import GuestTask
from pvefleet.features.corosync.restart_corosync import is_two_node_without_qdevice
from pvefleet.features.guests.steps import gates
from pvefleet.features.guests.steps.guest_marks import lock_holding_tasks, marked_guest
from pvefleet.features.guests.steps.guest_state import stopped_guests_blocker
from pvefleet.features.ha.estimate import estimate_placement
from pvefleet.features.ha.forecast import OutcomeKind
from pvefleet.features.ha.report import Maintenance
from pvefleet.features.ha.report_rows import active_resources_on, node_rows
from pvefleet.features.migration.destination import Destination, Migration
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import GuestState
from pvefleet.model.ha.state import HaModel
from pvefleet.model.nodes.releases import COMMANDS_WAKE_CRM_SINCE, pve_release
from pvefleet.model.verdict import MET, Check, Verdict, blocked, failed_permanently, first_unmet, unmet

_MAX_NAMED = 5
_MIGRATION_TASKS = ("qmigrate", "vzmigrate")
_RETRY_SECONDS = 60
"""HA repeats a failed migration within a few rounds, so an older failure is not from its present attempts."""


def crm_stays_idle(cluster: Cluster) -> bool:
    """Return whether HA is not in use, and a maintenance request cannot or must not wake the CRM.

    An old CRM leaves the request queued. A CRM that wakes arms its watchdog, which blocks the outage of a node
    that the other node needs for quorum.
    """
    releases = [pve_release(node) for node in cluster.responding_nodes]
    all_old = bool(releases) and all(release and release < COMMANDS_WAKE_CRM_SINCE for release in releases)
    return _is_ha_unused(cluster.ha) and (all_old or is_two_node_without_qdevice(cluster))


def _is_ha_unused(view: HaModel) -> bool:
    known = view.resources.is_read and view.manager is not None
    return known and not (view.has_resources or view.has_active_master)


def is_not_leaving_maintenance(cluster: Cluster, *, node: str) -> Verdict:
    """Check that maintenance mode is not about to end. Until it has ended, the CRM ignores a request to enable it."""
    view = cluster.ha
    queue = view.files.commands.or_none if view.files else None
    if queue and f"disable-node-maintenance {node}" in queue.lines:
        return unmet(f"the CRM has not yet processed a request to disable maintenance mode on {node}")
    is_disabled = view.manager is not None and node not in view.manager.maintenance_requested
    if is_disabled and view.has_active_master and view.node_states.get(node) == "maintenance":
        return unmet(f"{node} is still leaving maintenance mode")
    return MET


def in_maintenance(cluster: Cluster, *, node: str) -> Verdict:
    """Check that maintenance mode is requested, and that both the CRM and the node's LRM have entered it."""
    view = cluster.ha
    if view.manager is None:
        return unmet("the CRM status could not be read")
    if node not in view.manager.maintenance_requested:
        return unmet(f"{node} is not in maintenance mode")
    if not (staying := is_not_leaving_maintenance(cluster, node=node)).met:
        return staying
    lrm = next((candidate for candidate in view.lrms if candidate.name == node), None)
    if lrm is None or lrm.status is None or lrm.status.mode != "maintenance":
        return unmet(f"the LRM on {node} has not entered maintenance mode yet")
    state = view.node_states.get(node)
    return MET if state == "maintenance" else unmet(f"the CRM still reports the state of {node} as {state}")


def ha_guests_have_left(cluster: Cluster, *, node: str) -> Verdict:
    """Check that all active HA guests have left *node* and are running, and that its watchdog is released.

    The watchdog state in ``ha-manager status`` is only inferred, so the node's own state is used.
    """
    view = cluster.ha
    released = any(lrm.name == node and lrm.watchdog is not None and not lrm.watchdog.armed for lrm in view.lrms)
    if released and _is_ha_unused(view):
        return MET
    if view.manager is not None and node not in view.manager.maintenance_requested:
        return blocked(f"maintenance mode on {node} was disabled outside this run")
    active = active_resources_on(view, node)
    for service in active:
        if errors := repeated_migration_failure(cluster, service):
            return failed_permanently(
                f"HA has failed twice to migrate {service.sid} off {node}: {', '.join(errors)}. HA keeps retrying; "
                f"resume the run when the guest can migrate, or end the maintenance: {PROGRAM} run.clean",
                undone=True,
            )
    if stuck := _without_target(cluster, view, node, active):
        return blocked(f"HA has no node to which it may migrate {stuck} from {node}")
    if active:
        remaining = listed([_progress(cluster, view, service) for service in active], _MAX_NAMED)
        return unmet(f"HA resources still on {node}: {remaining}")
    row = next((candidate for candidate in node_rows(view) if candidate.name == node), None)
    if row is None or row.maintenance is not Maintenance.DRAINED:
        return unmet(f"the LRM on {node} is unresponsive or has not released the watchdog")
    evacuated = (service for service in view.services.values() if service.maintenance_node == node)
    starting = next((service for service in evacuated if service.state == "started" and not service.running), None)
    return unmet(f"{starting.sid} is being started on {starting.node}") if starting else MET


def _without_target(cluster: Cluster, view: HaModel, node: str, active: Sequence[ServiceStatus]) -> str:
    """Return an HA resource that its rules keep on *node*, although the node is in maintenance and no node is down."""
    resting = [service.sid for service in active if service.state == "started"]
    if not (resting and in_maintenance(cluster, node=node).met):
        return ""
    if not set(view.node_states.values()) <= {"online", "maintenance"}:
        return ""
    outcomes = estimate_placement(cluster, view, drained=frozenset({node})).outcomes
    return next((sid for sid in resting if sid in outcomes and outcomes[sid].kind is OutcomeKind.STUCK), "")


def _migration_tasks(cluster: Cluster, service: ServiceStatus) -> tuple[list[GuestTask], float]:
    """Return the resource's migration tasks on its node, oldest first, and that node's clock. Empty if not read."""
    recent = cluster.node(service.node).recent_guest_tasks.or_none
    if recent is None:
        return [], 0.0
    vmid = int(service.sid.partition(":")[2])
    return [task for task in recent.tasks if task.vmid == vmid and task.type in _MIGRATION_TASKS], recent.clock


def repeated_migration_failure(cluster: Cluster, service: ServiceStatus) -> tuple[str, ...]:
    """Return the errors of a migration that has just failed for the second time in a row. HA retries without a limit.

    An attempt that is running may succeed, for example after the operator has fixed the cause, so it is waited for.
    """
    tasks, clock = _migration_tasks(cluster, service)
    if len(tasks) < 2 or not tasks[-2].errors or clock - (tasks[-1].ended_at or 0) > _RETRY_SECONDS:
        return ()
    return tasks[-1].errors


def _progress(cluster: Cluster, view: HaModel, service: ServiceStatus) -> str:
    """Describe an HA resource that has not left the node yet, with its progress."""
    finished = [task for task in _migration_tasks(cluster, service)[0] if task.ended_at is not None]
    if finished and finished[-1].errors:
        return f"{service.sid} (its last migration failed: {', '.join(finished[-1].errors)})"
    lrm = next((candidate for candidate in view.lrms if candidate.name == service.node), None)
    results = lrm.status.results if lrm and lrm.status else ()
    if any(
        result.sid == service.sid and result.state in ("migrate", "relocate") and result.exit_code for result in results
    ):
        return f"{service.sid} (migration failed; see the task log)"
    return f"{service.sid} (moving to {service.target})" if service.target else f"{service.sid} ({service.state})"


def in_service(cluster: Cluster, *, node: str) -> Verdict:
    """Check that maintenance mode is not requested and that HA may start guests on *node* again.

    For a node that is offline, only the first condition can be checked.
    """
    view = cluster.ha
    if view.manager is None:
        return unmet("the CRM status could not be read")
    if node in view.manager.maintenance_requested:
        return unmet(f"{node} is in maintenance mode")
    state = view.crm_state_of(node)
    offline = any(agent.name == node and agent.member is False for agent in view.lrms)
    return MET if offline or state == "online" else unmet(f"the CRM still reports the state of {node} as {state}")


def accepts_guests(cluster: Cluster, *, node: str, is_returning: bool = False) -> Verdict:
    """Check that the CRM reports *node* as online and that it is not being drained. This applies to all guests.

    *is_returning* means that another lane of the run disables the node's maintenance mode.
    """
    view = cluster.ha
    state = view.crm_state_of(node)
    if view.manager is not None and node in view.manager.maintenance_requested:
        why = f"maintenance mode was requested for {node}"
        return unmet(why) if is_returning else blocked(why)
    return MET if state == "online" else unmet(f"the CRM reports the state of {node} as {state}")


def still_fits(cluster: Cluster, *, vmid: int, node: str, unverified: bool = False) -> Verdict:
    """Check that the guest can still migrate to *node*, to which other guests may have moved in the meantime."""
    guest = cluster.guests_by_vmid.get(vmid)
    if guest is None:
        return unmet(f"guest {vmid} was not found in the guest list")
    # A member that hosts.toml does not list may be the node under another name.
    peers = cluster.membership.peers
    if peers and all(peer.listed and peer.name != node for peer in peers):
        return blocked(f"cannot migrate guest {vmid} to {node}: the node has been removed from the cluster")
    fit = Destination(cluster, node).fit(guest)
    if fit.obstacles:
        why = f"cannot migrate guest {vmid} to {node}: {fit.why}"
        return blocked(why) if fit.is_lasting_refusal else unmet(why)
    if fit.doubts and not (unverified and fit.may_try):
        return unmet(f"it is unknown whether guest {vmid} can be migrated to {node}: {fit.why}")
    return MET


def is_in_planned_state(cluster: Cluster, *, migration: Migration) -> Verdict:
    """Check that a guest that is about to migrate has not been stopped or started since the plan."""
    guest = cluster.guests_by_vmid.get(migration.vmid)
    if guest is None or guest.state is GuestState.UNKNOWN:
        return unmet(f"the state of guest {migration.vmid} could not be read")
    if (guest.state is GuestState.RUNNING) == migration.running:
        return MET
    why = f"guest {guest.vmid} has been {'stopped' if migration.running else 'started'} since the plan"
    marked = marked_guest(cluster, node=guest.node, vmid=guest.vmid)
    if marked is None or lock_holding_tasks(cluster, marked):
        return unmet(why)
    return blocked(why, stopped_guests_blocker([guest.vmid] if migration.running else []))


def passes_or_guest_left(cluster: Cluster, *, checks: tuple[Check, ...], node: str, vmid: int) -> Verdict:
    """Check that *checks* pass, or that HA has moved the guest off *node* by itself. It is then left as it is."""
    left = gates.no_longer_owns(cluster, node=node, vmids=(vmid,))
    return left if left.met else first_unmet(checks, cluster)
