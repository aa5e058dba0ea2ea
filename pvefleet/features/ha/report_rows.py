"""The rows of the HA reports: resources, nodes, rules, groups and the CRM master."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence

from parsers.ha_resources_cfg import HaResource
from parsers.manager_status import Disarm, ServiceStatus
from pvefleet.core.grouping import grouped
from pvefleet.features.ha.report import (
    Compliance,
    HaGroupRow,
    HaManagerRow,
    HaNodeRow,
    HaRuleRow,
    HaServiceRow,
    HaState,
    HaSummary,
    Maintenance,
    ManagerState,
    Placement,
    StateCount,
)
from pvefleet.features.ha.rule_compliance import RuleEvaluation, worst_compliance
from pvefleet.model.cluster import Cluster
from pvefleet.model.ha.rule_kinds import RuleKind
from pvefleet.model.ha.state import DRIFT_SECONDS, HA_STATUS_MAX_AGE, HaModel, HaNode, requested_state_of

_INACTIVE_STATES = frozenset({"stopped", "freeze", "error", "request_start"})
"""The states in which a resource does not count as active, as in Proxmox VE's ``count_active_services``."""
_TYPES = {"vm": "qemu", "ct": "lxc"}


def service_rows(cluster: Cluster, evaluations: Sequence[RuleEvaluation]) -> tuple[HaServiceRow, ...]:
    """Return a row for each resource that is configured or still in the manager status, sorted by VMID."""
    view = cluster.ha
    placements = grouped(entry for evaluation in evaluations for entry in evaluation.guests.items())
    moving = cluster.answers(lambda node: node.outgoing_migrations)
    sids = sorted({*view.resources.or_else({}), *view.services}, key=lambda sid: (_vmid(sid) or 0, sid))
    return tuple(_service_row(view, sid, tuple(placements.get(sid, ())), moving) for sid in sids)


def _vmid(sid: str) -> int | None:
    number = sid.rpartition(":")[2]
    return int(number) if number.isdigit() else None


def _service_row(
    view: HaModel, sid: str, placements: tuple[Placement, ...], moving: Mapping[str, Mapping[int, float]]
) -> HaServiceRow:
    resource, service = view.resources.or_else({}).get(sid), view.services.get(sid)
    vmid = _vmid(sid)
    owner = view.owner(vmid)
    node = service.node if service else (owner[0] if owner else None)
    return HaServiceRow(
        sid=sid,
        type=sid.partition(":")[0],
        vmid=vmid,
        state=_display_state(view, sid, resource, service),
        crm_state=service.state if service else None,
        node=node,
        target=service.target if service else None,
        requested=requested_state_of(resource) if resource else None,
        verdict=worst_compliance(placement.verdict for placement in placements),
        placements=placements,
        max_restart=None if resource is None else _or_one(resource.max_restart),
        max_relocate=None if resource is None else _or_one(resource.max_relocate),
        failback=None if resource is None else resource.failback is not False,
        moving_seconds=moving.get(node or "", {}).get(vmid or 0),
        comment="",
    )


def _or_one(value: int | None) -> int:
    return 1 if value is None else value


def guest_exists(view: HaModel, sid: str) -> bool | None:
    """Return whether the guest exists and has the type that *sid* names; None if the guest list was not read."""
    if not view.guests.is_read:
        return None
    owner = view.owner(_vmid(sid))
    return owner is not None and owner[1] == _TYPES.get(sid.partition(":")[0], owner[1])


def _display_state(view: HaModel, sid: str, resource: HaResource | None, service: ServiceStatus | None) -> str:
    """Return the resource's state as ``ha-manager status`` shows it, or ``?`` if the HA files were not read."""
    if view.manager is None or not view.resources.is_read:
        return "?"
    if resource is None:
        return "deleting"
    requested = requested_state_of(resource)
    if requested == "ignored":
        return "ignored"
    if view.known_disarm == Disarm("ignore", "disarmed"):
        return "ignore"
    if guest_exists(view, sid) is False:
        return "not found"
    if service is None:
        return "queued"
    if service.state == "stopped":
        return {"started": "starting", "disabled": "disabled"}.get(requested, "stopped")
    if service.state == "started":
        if not service.running:
            return "starting"
        return "stopping" if requested in ("stopped", "disabled") else "started"
    if service.state == "error" and requested == "disabled":
        return "clearing error flag"
    return service.state


def node_rows(view: HaModel) -> tuple[HaNodeRow, ...]:
    """Return one row per node."""
    totals: Counter[str] = Counter(service.node for service in view.services.values())
    return tuple(_node_row(view, lrm, totals[lrm.name], len(active_resources_on(view, lrm.name))) for lrm in view.lrms)


def _node_row(view: HaModel, lrm: HaNode, services: int, active: int) -> HaNodeRow:
    known = view.manager is not None
    return HaNodeRow(
        name=lrm.name,
        state=view.node_states.get(lrm.name),
        agent=_lrm_summary(lrm, active),
        agent_state=lrm.status.state if lrm.status else None,
        agent_mode=lrm.status.mode if lrm.status else None,
        agent_age_seconds=None if lrm.age is None else round(lrm.age, 1),
        maintenance=_maintenance_stage(view, lrm, active),
        services=services if known else None,
        active=active if known else None,
        watchdog_armed=lrm.watchdog.armed if lrm.watchdog else None,
        watchdog_driver=lrm.watchdog.driver if lrm.watchdog else None,
        crm=lrm.units.crm if lrm.units else None,
        lrm=lrm.units.lrm if lrm.units else None,
        watchdog_mux=lrm.units.watchdog_mux if lrm.units else None,
    )


def _lrm_summary(lrm: HaNode, active: int) -> str | None:
    """Return the LRM's state as ``ha-manager status`` shows it, except that an outdated status is ``silent``."""
    status, age = lrm.status, lrm.age
    if status is None or age is None:
        return None
    if age > HA_STATUS_MAX_AGE:
        return "silent"
    if age < -DRIFT_SECONDS:
        return "time drift"
    if status.mode != "active":
        return f"{status.mode} mode"
    return "idle" if status.state == "wait_for_agent_lock" and not active else status.state


def _maintenance_stage(view: HaModel, lrm: HaNode, active: int) -> Maintenance | None:
    """Return the stage of the node's maintenance. A node whose watchdog state is unknown does not count as drained."""
    if view.manager is None:
        return None
    status = lrm.status
    if status and lrm.is_fresh and status.mode == "maintenance":
        closed = lrm.watchdog is not None and (not lrm.watchdog.armed or view.manager.master_node == lrm.name)
        drained = view.node_states.get(lrm.name) == "maintenance" and not active and closed
        return Maintenance.DRAINED if drained else Maintenance.DRAINING
    if lrm.name in view.manager.maintenance_requested:
        return Maintenance.REQUESTED
    leaving = bool(status and lrm.is_fresh and status.state == "maintenance")
    return Maintenance.LEAVING if leaving else Maintenance.NO


def rule_rows(evaluations: Iterable[RuleEvaluation]) -> tuple[HaRuleRow, ...]:
    """Return the rules, in the order of their file."""
    return tuple(
        HaRuleRow(
            name=evaluation.constraint.name,
            kind=evaluation.constraint.kind,
            type=evaluation.constraint.type,
            affinity=evaluation.constraint.affinity,
            strict=evaluation.constraint.strict if evaluation.constraint.kind is RuleKind.NODE_AFFINITY else None,
            nodes=evaluation.constraint.nodes,
            resources=evaluation.constraint.resources,
            verdict=evaluation.verdict,
            reasons=evaluation.reasons,
            comment=evaluation.constraint.comment,
        )
        for evaluation in evaluations
        if evaluation.constraint.kind is not RuleKind.GROUP
    )


def group_rows(evaluations: Iterable[RuleEvaluation]) -> tuple[HaGroupRow, ...]:
    """Return the groups, in the order of their file."""
    return tuple(
        HaGroupRow(
            name=evaluation.constraint.name,
            nodes=evaluation.constraint.nodes,
            restricted=evaluation.constraint.strict,
            nofailback=evaluation.constraint.failback is False,
            resources=evaluation.constraint.resources,
            verdict=evaluation.verdict,
            reasons=evaluation.reasons,
            comment=evaluation.constraint.comment,
        )
        for evaluation in evaluations
        if evaluation.constraint.kind is RuleKind.GROUP
    )


def manager_row(view: HaModel) -> HaManagerRow:
    """Return the row for the CRM master."""
    files = view.files
    return HaManagerRow(
        node=view.master,
        state=manager_state(view),
        age_seconds=None if view.manager_age is None else round(view.manager_age, 1),
        commands_waiting=len(view.command_queue.lines) if view.command_queue else None,
        shutdown_policy=files.options.shutdown_policy if files else None,
        scheduling=files.options.scheduling if files else None,
        seen_by=view.source_node,
    )


def manager_state(view: HaModel) -> ManagerState:
    """Return the state of the CRM master, judged by its last status update."""
    if view.manager is None:
        return ManagerState.UNKNOWN
    if view.manager.master_node is None:
        return ManagerState.NONE
    if view.manager_age is None:
        return ManagerState.UNKNOWN if view.quorate is None else ManagerState.NONE
    if view.has_active_master:
        return ManagerState.ACTIVE
    return ManagerState.IDLE if view.resources.is_read and not view.has_resources else ManagerState.SILENT


def _ha_state(view: HaModel) -> HaState:
    """Return the overall state of HA."""
    manager = view.manager
    if manager is None or not view.resources.is_read:
        return HaState.UNKNOWN
    if manager.disarm is not None:
        return HaState.DISARMED if manager.disarm.state == "disarmed" else HaState.DISARMING
    if view.has_resources:
        return HaState.ARMED
    if manager.master_node is None:
        return HaState.NEVER_USED
    return HaState.ARMED if any(lrm.watchdog and lrm.watchdog.armed for lrm in view.lrms) else HaState.IDLE


def summarize_ha(view: HaModel, services: Sequence[HaServiceRow]) -> HaSummary:
    """Return the one-line summary of HA."""
    manager = manager_row(view)
    known = view.manager is not None and view.resources.is_read
    counts = Counter(row.state for row in services).most_common()
    return HaSummary(
        state=_ha_state(view),
        disarm_mode=view.known_disarm.mode if view.known_disarm else None,
        manager=manager.node,
        manager_state=manager.state,
        manager_age_seconds=manager.age_seconds,
        services=len(services) if known else None,
        states=tuple(StateCount(state, count) for state, count in counts) if known else (),
        violated=sum(row.verdict is Compliance.VIOLATED for row in services) if known else None,
    )


def active_resources_on(view: HaModel, node: str) -> tuple[ServiceStatus, ...]:
    """Return the active resources that are on *node* or moving to it. Maintenance waits until there are none."""
    return tuple(
        service
        for service in view.services.values()
        if service.state not in _INACTIVE_STATES and node in (service.node, service.target)
    )
