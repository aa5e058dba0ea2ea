"""Findings about the CRM, the LRMs, the watchdogs and the HA resources."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence

from parsers.manager_status import ServiceStatus
from pvefleet.core.advice import Fix, native_step, pvefleet_step, remark
from pvefleet.core.finding import Finding
from pvefleet.core.findings.ha import (
    CRM_COMMANDS_NOT_PROCESSED,
    FENCING_OVERDUE,
    HA_DAEMON_DOWN,
    HA_DISARMED,
    HA_FAILOVER_IN_PROGRESS,
    HA_GUEST_IN_ERROR,
    HA_GUEST_IN_RECOVERY,
    HA_GUEST_MISSING,
    HA_GUEST_ON_WRONG_NODE,
    HA_GUESTS_FROZEN,
    HA_MIGRATION_TOO_LONG,
    HA_STATUS_DATED_IN_FUTURE,
    IDLE_LRM_UNRESPONSIVE,
    IGNORED_BY_HA,
    IN_MAINTENANCE,
    LRM_LOST_LOCK,
    LRM_STOPPING,
    LRM_UNRESPONSIVE,
    LRM_WITHOUT_WATCHDOG,
    NO_CRM_MASTER,
    WATCHDOG_WITHOUT_QUORUM,
)
from pvefleet.core.formatting import count
from pvefleet.core.grouping import grouped
from pvefleet.core.task_call import TaskCall
from pvefleet.facts.pve.ha import FailingMigration
from pvefleet.features.ha.blocked_recovery import blocking_resources, unblocking_steps
from pvefleet.features.ha.report import HaNodeRow, HaServiceRow, Maintenance, ManagerState
from pvefleet.features.ha.report_rows import guest_exists, manager_state, node_rows
from pvefleet.features.ha.rule_compliance import RuleEvaluation
from pvefleet.features.ha.stopped_services import CRM, LRM, WATCHDOG_MUX, start_services_fix, stopped_units
from pvefleet.model.advice.advice_facts import with_advice_facts
from pvefleet.model.cluster import Cluster
from pvefleet.model.ha.rule_conflicts import Constraint
from pvefleet.model.ha.rules import allowed_nodes_by_sid
from pvefleet.model.ha.state import DRIFT_SECONDS, HA_STATUS_MAX_AGE, HaModel, HaNode, is_disarmed_by_stopping
from pvefleet.model.quorum.state import just_booted_finding
from pvefleet.model.services import ServiceState, may_be_booting

FENCE_SECONDS = 200.0
"""Fencing takes up to two minutes, or just over three if the failed node was the master. Longer indicates a fault."""
MIGRATION_SECONDS = 1800.0
_SETTLED = frozenset({"started", "request_stop", "freeze"})
"""The states in which the CRM keeps its node for a guest. It follows the configuration of a stopped guest."""
_LEAVING_MODES = frozenset({"restart", "shutdown"})
_HA_IS_STARTING = "its HA services are not ready yet"
_UNBLOCK_FIRST = (remark(f"The CRM is blocked. Follow the fix of {NO_CRM_MASTER.code}"),)


def manager_findings(cluster: Cluster) -> Iterator[Finding]:
    """Yield findings for a missing master, disarmed HA, a stalled command queue and a timestamp in the future.

    Without quorum the CRM cannot update its status, so an outdated status is not reported then. A standalone node
    is always quorate.
    """
    view, subject = cluster.ha, cluster.subject
    master = view.master
    queue = view.command_queue
    queued = [f"queued CRM command: {line}" for line in queue.lines] if queue else []
    has_managed_resources = any(resource.state != "ignored" for resource in view.resources.or_else({}).values())
    stopped = is_disarmed_by_stopping(view)
    is_quorate = view.quorate or cluster.is_standalone
    lacks_master = has_managed_resources and manager_state(view) in (ManagerState.SILENT, ManagerState.NONE)
    if is_quorate and lacks_master and not stopped and (booting := _nodes_with_booting_crm(cluster, view)):
        yield from (just_booted_finding(cluster.node(name), _HA_IS_STARTING) for name in booting)
    elif is_quorate and lacks_master and not stopped:
        age = view.manager_age or 0.0
        message = "the cluster has no CRM master"
        if master:
            message = f"the CRM master on {master} has not updated its status for {age:.0f} s"
        crms = {lrm.name: lrm.units.crm for lrm in view.lrms if lrm.units}
        evidence = [f"{name}: pve-ha-crm is {crm}" for name, crm in crms.items() if crm is not ServiceState.RUNNING]
        fix = _start_crm_fix(cluster, view)
        if blocking := blocking_resources(view):
            fix = tuple(unblocking_steps(view, blocking))
            evidence += [_wrong_node_text(sid, node, view.services[sid].node) for sid, node in blocking.items()]
        yield NO_CRM_MASTER.finding(subject, message, [*evidence, *queued], fix=fix)
    elif is_quorate and not stopped and queue and queue.changed_at is not None and queued and view.files:
        age = view.files.clock - queue.changed_at
        if age > HA_STATUS_MAX_AGE:
            yield CRM_COMMANDS_NOT_PROCESSED.finding(
                subject, f"the CRM has not processed its queue for {age:.0f} s", queued
            )
    if disarm := view.known_disarm:
        evidence = ["pve-ha-lrm and pve-ha-crm were stopped cleanly on every node", *queued] if stopped else []
        message = f"HA is {disarm.state} (resource mode: {disarm.mode})"
        yield HA_DISARMED.finding(subject, message, evidence, node=view.source_node)
    if master and view.manager_age is not None and view.manager_age < -DRIFT_SECONDS:
        message = f"the status timestamp of the CRM master on {master} is {-view.manager_age:.0f} s in the future"
        yield HA_STATUS_DATED_IN_FUTURE.finding(master, message)


def _nodes_with_booting_crm(cluster: Cluster, view: HaModel) -> list[str]:
    """Return the nodes whose boot explains that no CRM is the master: the old master, or else all members."""
    members = [lrm for lrm in view.lrms if lrm.member is not False]
    candidates = [lrm for lrm in members if lrm.name == view.master] or members
    are_booting = all(_is_starting_after_boot(cluster, node, CRM, view.manager_age) for node in candidates)
    return [node.name for node in candidates] if are_booting and not blocking_resources(view) else []


def _is_starting_after_boot(cluster: Cluster, ha_node: HaNode, unit: str, status_age: float | None) -> bool:
    """Check that the CRM or LRM is coming up after a boot, and that its last status is from before that boot."""
    node = cluster.node(ha_node.name)
    if ha_node.units is None or stopped_units(ha_node, WATCHDOG_MUX) or not may_be_booting(node, unit):
        return False
    return status_age is None or status_age > node.machine.value.uptime


def _start_crm_fix(cluster: Cluster, view: HaModel) -> Fix:
    """Return the fix that lets a member become the CRM master, preferably one whose watchdog-mux is running."""
    down = [node for node in view.lrms if node.member and stopped_units(node, WATCHDOG_MUX, CRM)]
    down.sort(key=lambda node: len(stopped_units(node, WATCHDOG_MUX)))
    return next(filter(None, (start_services_fix(cluster, view, node) for node in down)), ())


def lrm_findings(cluster: Cluster, view: HaModel) -> Iterator[Finding]:
    """Yield the findings about each node's LRM, watchdog and HA services, and one for each node in maintenance."""
    unread = {name for name, seen in view.files.lrms if seen.problem} if view.files else set()
    for lrm, row in zip(view.lrms, node_rows(view), strict=True):
        if lrm.watchdog and lrm.watchdog.armed and lrm.quorate is False:
            message = f"{lrm.name} is not quorate and its watchdog is armed: the node is about to reset itself"
            yield WATCHDOG_WITHOUT_QUORUM.finding(lrm.name, message, ["/run/watchdog-mux.active exists"])
        if row.maintenance not in (None, Maintenance.NO, Maintenance.LEAVING):
            yield _maintenance_finding(cluster, lrm, row)
        is_quorate_member = view.quorate and lrm.member and lrm.quorate is not False
        is_standalone = cluster.is_standalone and lrm.name == cluster.nodes[0].name
        if view.has_resources and (is_quorate_member or is_standalone) and not is_disarmed_by_stopping(view):
            fix = start_services_fix(cluster, view, lrm)
            if not lrm.is_fresh and _is_starting_after_boot(cluster, lrm, LRM, lrm.age):
                yield just_booted_finding(cluster.node(lrm.name), _HA_IS_STARTING)
            elif lrm.name not in unread:
                yield from _lrm_status_findings(lrm, row, fix if stopped_units(lrm, WATCHDOG_MUX, LRM) else ())
            yield from _daemon_findings(lrm, fix)


def _maintenance_finding(cluster: Cluster, lrm: HaNode, row: HaNodeRow) -> Finding:
    descriptions = {
        Maintenance.REQUESTED: "has been asked to enter maintenance mode, but its LRM has not done so yet",
        Maintenance.DRAINING: "is in maintenance mode, but is not drained yet",
        Maintenance.DRAINED: "is in maintenance mode and runs no HA resources",
    }
    evidence = [f"active HA resources: {row.active}"] if row.active else []
    if lrm.watchdog and lrm.watchdog.armed:
        evidence.append("the watchdog is armed")
    description = descriptions[row.maintenance or Maintenance.REQUESTED]
    if cluster.is_config_only:
        description = "is set to maintenance mode"
    elif lrm.status and lrm.status.mode == "maintenance" and not lrm.is_fresh:
        description = "is in maintenance mode, and its LRM is unresponsive"
    return IN_MAINTENANCE.finding(lrm.name, f"{lrm.name} {description}", evidence)


def _lrm_status_findings(lrm: HaNode, row: HaNodeRow, fix: Fix) -> Iterator[Finding]:
    status, age = lrm.status, lrm.age
    unit_evidence = [f"pve-ha-lrm is {lrm.units.lrm}"] if lrm.units else []
    resource_evidence = [f"HA resources on {lrm.name}: {row.services}"] if row.services else []
    finding_kind = LRM_UNRESPONSIVE if row.services else IDLE_LRM_UNRESPONSIVE
    units = ["pve-ha-lrm"] if lrm.units else []
    if status is None or age is None:
        if unit_evidence or resource_evidence:
            yield finding_kind.finding(
                lrm.name, f"the LRM on {lrm.name} has never written a status", unit_evidence, fix=fix, affected=units
            )
    elif age > HA_STATUS_MAX_AGE:
        evidence = [f"last LRM status: {status.state}, mode {status.mode}", *unit_evidence, *resource_evidence]
        message = f"the LRM on {lrm.name} has not updated its status for {age:.0f} s"
        # An LRM that was stopped cleanly has released the watchdog, which the CRM may still keep armed.
        is_running = lrm.units is not None and lrm.units.lrm is ServiceState.RUNNING
        if is_running and status.state != "wait_for_agent_lock" and lrm.watchdog and lrm.watchdog.armed:
            finding_kind = LRM_UNRESPONSIVE
            message += "; the HA watchdog is armed, so a reset is imminent"
        yield finding_kind.finding(lrm.name, message, evidence, fix=fix, affected=units)
    elif age < -DRIFT_SECONDS:
        message = f"the status timestamp of the LRM on {lrm.name} is {-age:.0f} s in the future"
        yield HA_STATUS_DATED_IN_FUTURE.finding(lrm.name, message)
    elif status.mode in _LEAVING_MODES:
        yield LRM_STOPPING.finding(lrm.name, f"the LRM on {lrm.name} is in {status.mode} mode", resource_evidence)
    elif status.state == "lost_agent_lock":
        yield LRM_LOST_LOCK.finding(lrm.name, f"the LRM on {lrm.name} has lost its agent lock")
    elif status.state == "active" and lrm.watchdog and not lrm.watchdog.armed:
        message = f"the LRM on {lrm.name} is active, but the watchdog is not armed"
        evidence = ["lrm_status is active, but /run/watchdog-mux.active does not exist"]
        yield LRM_WITHOUT_WATCHDOG.finding(lrm.name, message, evidence)


def _daemon_findings(lrm: HaNode, fix: Fix) -> Iterator[Finding]:
    """Yield a finding if watchdog-mux or the CRM is neither running nor starting.

    A stopped LRM is reported through its outdated status instead.
    """
    if down := stopped_units(lrm, WATCHDOG_MUX, CRM):
        evidence = [f"{unit} is {state}" for unit, state in down.items()]
        message = f"HA services are not running on {lrm.name}"
        yield HA_DAEMON_DOWN.finding(lrm.name, message, evidence, fix=fix, units=tuple(down), affected=down)


def resource_findings(
    cluster: Cluster, evaluations: Iterable[RuleEvaluation], services: Sequence[HaServiceRow]
) -> Iterator[Finding]:
    """Yield findings for resources that are in error, have no recovery node, or are missing.

    Resources that are frozen or wait for fencing are reported in one finding per node.
    """
    view = cluster.ha
    exit_codes = {result.uid: result.exit_code for lrm in view.lrms if lrm.status for result in lrm.status.results}
    rules = {evaluation.constraint.key: evaluation.constraint for evaluation in evaluations}
    fix = _UNBLOCK_FIRST if blocking_resources(view) else ()
    for row in services:
        if row.crm_state == "error":
            evidence = _error_evidence(view, row, exit_codes)
            message = f"HA resource {row.sid} is in error state on {row.node}"
            yield HA_GUEST_IN_ERROR.finding(row.sid, message, evidence, guest=row.vmid or row.sid)
        elif row.crm_state == "recovery":
            evidence = [
                f"{placement.kind} {placement.name}: "
                f"{', '.join(_describe_targets(view, rules[placement.kind, placement.name]))}"
                for placement in row.placements
            ]
            message = f"HA has found no recovery node for {row.sid} since {row.node} was fenced"
            undrain = _undrain_for(view, row.sid)
            yield HA_GUEST_IN_RECOVERY.finding(row.sid, message, evidence, fix=undrain, guest=row.vmid or row.sid)
        if row.moving_seconds is not None and row.target and row.moving_seconds > MIGRATION_SECONDS:
            message = f"HA has been migrating {row.sid} to {row.target} for {row.moving_seconds / 60:.0f} min"
            yield HA_MIGRATION_TOO_LONG.finding(
                row.sid, message, node=row.node or view.source_node, guest=row.vmid or ""
            )
        yield from _missing_guest_findings(view, row, fix)
    yield from _fencing_findings(view, services, fix)
    yield from _frozen_findings(view, services)
    ignored = [row.sid for row in services if row.requested == "ignored"]
    if ignored and not is_disarmed_by_stopping(view):
        message = f"HA does not manage {count(len(ignored), 'resource')} with the requested state ignored"
        yield IGNORED_BY_HA.finding(cluster.subject, message, ignored, node=view.source_node, guest=ignored[0])


def _error_evidence(view: HaModel, row: HaServiceRow, exit_codes: Mapping[str, int]) -> list[str]:
    """Return the evidence for a resource in state ``error``.

    *exit_codes* maps the UID of a CRM request to its exit code.
    """
    service = view.services[row.sid]
    evidence = []
    # For a resource in error, the LRM does nothing and reports success, so exit code 0 explains nothing.
    if service.uid is not None and exit_codes.get(service.uid):
        evidence.append(f"last LRM result: exit code {exit_codes[service.uid]}")
    if service.failed_nodes:
        evidence.append(f"the start failed on {', '.join(dict.fromkeys(service.failed_nodes))}")
    owner = view.owner(row.vmid)
    if owner and owner[0] != row.node:
        evidence.append(f"the guest's configuration file is on {owner[0]}")
    return evidence


def _undrain_for(view: HaModel, sid: str) -> Fix:
    """Return the fix for a resource that only a node's maintenance mode keeps from its recovery, if that applies."""
    allowed = allowed_nodes_by_sid(view).get(sid, view.nodes)
    if node := next((node for node in sorted(allowed) if view.node_states.get(node) == "maintenance"), ""):
        return (pvefleet_step(f"End the maintenance of {node}, so that HA can use it", TaskCall("node.undrain", node)),)
    return ()


def _describe_targets(view: HaModel, rule: Constraint) -> list[str]:
    nodes = [node.node for node in rule.nodes]
    if not nodes:
        return [f"the resource must be kept {'together with' if rule.positive else 'apart from'} other resources"]
    if rule.positive is False:
        nodes = sorted(rule.target_nodes(view.nodes))
    available = view.available_nodes.or_none
    return [node if available is None or node in available else f"{node} (not available)" for node in nodes]


def _missing_guest_findings(view: HaModel, row: HaServiceRow, wrong_node_fix: Fix) -> Iterator[Finding]:
    if row.requested is None or row.vmid is None or not view.guests.is_read:
        return
    owner = view.owner(row.vmid)
    if not guest_exists(view, row.sid):
        message = f"{row.sid} is configured as an HA resource, but the guest does not exist"
        if owner:
            actual = "container" if owner[1] == "lxc" else "VM"
            message = f"{row.sid} is configured as an HA resource, but guest {row.vmid} is a {actual}"
        yield HA_GUEST_MISSING.finding(row.sid, message, node=view.source_node)
    elif owner and row.crm_state in _SETTLED and owner[0] != row.node:
        message = _wrong_node_text(row.sid, owner[0], row.node)
        yield HA_GUEST_ON_WRONG_NODE.finding(row.sid, message, fix=wrong_node_fix, node=view.source_node)


def _wrong_node_text(sid: str, owner: str, crm_node: str | None) -> str:
    return f"the configuration file of {sid} is on {owner}, but the CRM expects the guest on {crm_node}"


def _fencing_findings(view: HaModel, services: Sequence[HaServiceRow], fix: Fix) -> Iterator[Finding]:
    ages = {lrm.name: lrm.age for lrm in view.lrms}
    waiting = grouped((row.node, row.sid) for row in services if row.crm_state == "fence" and row.node)
    for node, sids in waiting.items():
        age = ages.get(node)
        late = age is not None and age > FENCE_SECONDS
        age_note = "" if age is None else f" (unresponsive for {age:.0f} s)"
        progress = "has still not been fenced" if late else "is being fenced"
        message = f"{node}{age_note} {progress}; its HA resources are waiting for recovery"
        yield (FENCING_OVERDUE if late else HA_FAILOVER_IN_PROGRESS).finding(node, message, sids, fix=fix)


def _frozen_findings(view: HaModel, services: Sequence[HaServiceRow]) -> Iterator[Finding]:
    """Yield a finding per node with frozen resources, unless a disarm or a stopping or unresponsive LRM explains it."""
    if view.known_disarm:
        return
    lrms = {lrm.name: lrm for lrm in view.lrms}
    frozen = grouped((row.node, row.sid) for row in services if row.crm_state == "freeze" and row.node)
    for node, sids in frozen.items():
        lrm = lrms.get(node)
        status = lrm.status if lrm else None
        if lrm and lrm.member and status and (status.mode in _LEAVING_MODES or not lrm.is_fresh):
            continue
        yield HA_GUESTS_FROZEN.finding(node, f"HA resources on {node} are frozen and would not be recovered", sids)


def migration_loop_findings(cluster: Cluster) -> Iterator[Finding]:
    """Yield a finding for each HA resource whose migration keeps failing. HA repeats it without a limit."""
    view = cluster.ha
    for node in cluster.responding_nodes:
        for failing in node.failing_migrations:
            service = view.services.get(f"vm:{failing.vmid}") or view.services.get(f"ct:{failing.vmid}")
            if service and service.node == node.name:
                yield _migration_loop_finding(with_advice_facts(cluster), view, service, failing)


def _migration_loop_finding(
    cluster: Cluster, view: HaModel, service: ServiceStatus, failing: FailingMigration
) -> Finding:
    # A healthy cluster.status does not pay for this import.
    from pvefleet.features.guests.placement.prerequisites import why_migration_fails

    node, recent = service.node, cluster.node(service.node).recent_guest_tasks.or_none
    errors = [task.errors for task in (recent.tasks if recent else ()) if task.vmid == failing.vmid and task.errors]
    evidence = list(errors[-1]) if errors else []
    fix: Fix = (native_step(f"Read the task log on {node}", f"pvenode task log {failing.upid}", node=node),)
    # Between two attempts, the CRM names no target.
    targets = [service.target] if service.target else sorted(view.available_nodes.or_else(frozenset()) - {node})
    if cause := why_migration_fails(cluster, failing.vmid, targets):
        evidence.insert(0, f"{'cause' if len(targets) == 1 else 'possible cause'}: {cause.why}")
        fix = cause.fix or fix
    fix = (remark("HA retries as long as a rule or the maintenance mode requires the move"), *fix)
    message = f"the last {failing.failures} attempts to migrate {service.sid} off {node} have failed"
    return HA_MIGRATION_TOO_LONG.finding(service.sid, message, evidence, fix=fix)
