"""Findings about HA's manager, agents, watchdogs and guests."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence

from pvefleet.cluster.ha_status import HaNodeRow, HaServiceRow, Maintenance, ManagerState
from pvefleet.cluster.ha_view import DRIFT_SECONDS, SILENT_SECONDS, Agent, HaView
from pvefleet.cluster.stopped_agents import by_stopping
from pvefleet.core.finding import Finding
from pvefleet.core.formatting import count
from pvefleet.findings.ha import (
    FENCING_LATE,
    HA_AGENT_LOST_LOCK,
    HA_AGENT_SILENT,
    HA_AGENT_STOPPING,
    HA_AGENT_WITHOUT_WATCHDOG,
    HA_DAEMON_DOWN,
    HA_DISARMED,
    HA_FAILOVER_UNDER_WAY,
    HA_GUEST_ELSEWHERE,
    HA_GUEST_IN_ERROR,
    HA_GUEST_IN_RECOVERY,
    HA_GUEST_MISSING,
    HA_GUESTS_FROZEN,
    HA_MIGRATION_LONG,
    HA_ORDERS_NOT_TAKEN,
    HA_REPORT_FROM_FUTURE,
    HA_WITHOUT_MANAGER,
    IDLE_HA_AGENT_SILENT,
    IGNORED_BY_HA,
    IN_MAINTENANCE,
    WATCHDOG_WITHOUT_QUORUM,
)
from pvefleet.ha.ha_conflicts import Constraint
from pvefleet.ha.ha_placement import Judged
from pvefleet.ha.ha_rows import exists, manager_state, node_rows

FENCE_SECONDS = 200.0
"""Fencing takes up to two minutes, over three where the dead node was the manager's; then something is wrong."""
MIGRATION_SECONDS = 1800.0
_SETTLED = frozenset({"started", "request_stop", "stopped", "freeze"})
"""States in which the manager's word for a guest's node should be where its configuration file is."""
_LEAVING_MODES = frozenset({"restart", "shutdown"})


def manager_findings(view: HaView, subject: str) -> Iterator[Finding]:
    """Yield a missing manager, a disarmed HA, orders that wait. Without quorum no manager can report: not a finding."""
    state = manager_state(view)
    master = view.manager.master_node if view.manager else None
    waiting = view.files.commands.value if view.files else None
    orders = [f"queued CRM command: {line}" for line in waiting.lines] if waiting else []
    wanted = any(resource.state != "ignored" for resource in (view.resources or {}).values())
    stopped = by_stopping(view)
    if view.quorate and wanted and not stopped and state in (ManagerState.SILENT, ManagerState.NONE):
        age = view.manager_age or 0.0
        message = "the cluster has no CRM master"
        if master:
            message = f"the CRM master on {master} has not updated its status for {age:.0f} s"
        down = [(agent.name, agent.units.crm) for agent in view.agents if agent.units and agent.units.crm != "active"]
        evidence = [f"{name}: pve-ha-crm is {state}" for name, state in down]
        fix = "Start the CRM on {node}: `systemctl start pve-ha-crm; journalctl -u pve-ha-crm -n 50`" if down else ""
        yield HA_WITHOUT_MANAGER.finding(
            subject, message, [*evidence, *orders], fix=fix, node=down[0][0] if down else ""
        )
    elif view.quorate and not stopped and waiting and waiting.changed_at is not None and orders and view.files:
        age = view.files.clock - waiting.changed_at
        if age > SILENT_SECONDS:
            yield HA_ORDERS_NOT_TAKEN.finding(subject, f"the CRM has not processed its queue for {age:.0f} s", orders)
    if view.manager and view.manager.disarm:
        disarm = view.manager.disarm
        evidence = ["pve-ha-lrm and pve-ha-crm were stopped cleanly on every node", *orders] if stopped else []
        message = f"HA is {disarm.state} (resource mode: {disarm.mode})"
        yield HA_DISARMED.finding(subject, message, evidence, node=view.speaker)
    if master and view.manager_age is not None and view.manager_age < -DRIFT_SECONDS:
        message = f"the status timestamp of the CRM master on {master} is {-view.manager_age:.0f} s in the future"
        yield HA_REPORT_FROM_FUTURE.finding(master, message)


def agent_findings(view: HaView) -> Iterator[Finding]:
    """Yield what is wrong with each node's agent, watchdog and daemons, and every maintenance."""
    rows = {row.name: row for row in node_rows(view)}
    unclear = {name for name, seen in view.files.agents if seen.problem} if view.files else set()
    for agent in view.agents:
        row = rows[agent.name]
        if agent.watchdog and agent.watchdog.armed and agent.quorate is False:
            message = f"{agent.name} is not quorate and its watchdog is armed: the node is about to reset itself"
            yield WATCHDOG_WITHOUT_QUORUM.finding(agent.name, message, ["/run/watchdog-mux.active exists"])
        if row.maintenance not in (None, Maintenance.NO, Maintenance.LEAVING):
            yield _maintenance(agent, row)
        if view.used and view.quorate and agent.member and agent.quorate is not False and not by_stopping(view):
            if agent.name not in unclear:
                yield from _agent(agent, row)
            yield from _daemons(agent)


def _maintenance(agent: Agent, row: HaNodeRow) -> Finding:
    said = {
        Maintenance.REQUESTED: "has been asked to enter maintenance mode, but its LRM has not done so yet",
        Maintenance.DRAINING: "is in maintenance mode, but is not drained yet",
        Maintenance.DRAINED: "is in maintenance mode and drained",
    }
    evidence = [f"active HA resources: {row.active}"] if row.active else []
    if agent.watchdog and agent.watchdog.armed:
        evidence.append("the watchdog is armed")
    words = said[row.maintenance or Maintenance.REQUESTED]
    if agent.status and agent.status.mode == "maintenance" and not agent.fresh:
        words = "is in maintenance mode, and its LRM is unresponsive"
    return IN_MAINTENANCE.finding(agent.name, f"{agent.name} {words}", evidence)


def _agent(agent: Agent, row: HaNodeRow) -> Iterator[Finding]:
    status, age = agent.status, agent.age
    said = [f"pve-ha-lrm is {agent.units.lrm}"] if agent.units else []
    there = [f"HA resources on {agent.name}: {row.services}"] if row.services else []
    silent = HA_AGENT_SILENT if row.services else IDLE_HA_AGENT_SILENT
    units = ["pve-ha-lrm"] if agent.units else []
    if status is None or age is None:
        if said or there:
            yield silent.finding(
                agent.name, f"the LRM on {agent.name} has never written a status", said, affected=units
            )
    elif age > SILENT_SECONDS:
        evidence = [f"last LRM status: {status.state}, mode {status.mode}", *said, *there]
        message = f"the LRM on {agent.name} has not updated its status for {age:.0f} s"
        yield silent.finding(agent.name, message, evidence, affected=units)
    elif age < -DRIFT_SECONDS:
        message = f"the status timestamp of the LRM on {agent.name} is {-age:.0f} s in the future"
        yield HA_REPORT_FROM_FUTURE.finding(agent.name, message)
    elif status.mode in _LEAVING_MODES:
        yield HA_AGENT_STOPPING.finding(agent.name, f"the LRM on {agent.name} is in {status.mode} mode", there)
    elif status.state == "lost_agent_lock":
        yield HA_AGENT_LOST_LOCK.finding(agent.name, f"the LRM on {agent.name} has lost its agent lock")
    elif status.state == "active" and agent.watchdog and not agent.watchdog.armed:
        message = f"the LRM on {agent.name} is active, but the watchdog is not armed"
        evidence = ["lrm_status is active, but /run/watchdog-mux.active does not exist"]
        yield HA_AGENT_WITHOUT_WATCHDOG.finding(agent.name, message, evidence)


def _daemons(agent: Agent) -> Iterator[Finding]:
    """The agent's own daemon is told of by its silence; a daemon that starts is not down."""
    if agent.units is None:
        return
    states = {"watchdog-mux": agent.units.watchdog_mux, "pve-ha-crm": agent.units.crm}
    down = {unit: state for unit, state in states.items() if state not in ("active", "activating")}
    if down:
        evidence = [f"{unit} is {state}" for unit, state in down.items()]
        message = f"HA services are not running on {agent.name}"
        yield HA_DAEMON_DOWN.finding(agent.name, message, evidence, units=tuple(down), affected=down)


def service_findings(
    view: HaView, judged: Iterable[Judged], services: Sequence[HaServiceRow], subject: str
) -> Iterator[Finding]:
    """Yield guests that HA has given up, cannot place, or does not find; those of one node in one finding."""
    ended = {one.uid: one.exit_code for agent in view.agents if agent.status for one in agent.status.results}
    rules = {one.constraint.key: one.constraint for one in judged}
    waiting: dict[str, list[str]] = defaultdict(list)
    frozen: dict[str, list[str]] = defaultdict(list)
    for row in services:
        if row.crm_state == "error":
            evidence = _why_error(view, row, ended)
            message = f"HA resource {row.sid} is in error state on {row.node}"
            yield HA_GUEST_IN_ERROR.finding(row.sid, message, evidence, guest=row.vmid or row.sid)
        elif row.crm_state == "recovery":
            evidence = [
                f"{place.kind} {place.name}: {', '.join(_wanted(view, rules[place.kind, place.name]))}"
                for place in row.placements
            ]
            message = f"HA has found no recovery node for {row.sid} since {row.node} was fenced"
            yield HA_GUEST_IN_RECOVERY.finding(row.sid, message, evidence, guest=row.vmid or row.sid)
        elif row.crm_state == "fence" and row.node:
            waiting[row.node].append(row.sid)
        elif row.crm_state == "freeze" and row.node:
            frozen[row.node].append(row.sid)
        if row.moving_seconds is not None and row.target and row.moving_seconds > MIGRATION_SECONDS:
            message = f"HA has been migrating {row.sid} to {row.target} for {row.moving_seconds / 60:.0f} min"
            yield HA_MIGRATION_LONG.finding(row.sid, message, node=row.node or view.speaker, guest=row.vmid or "")
        yield from _missing(view, row)
    yield from _fenced(view, waiting)
    yield from _frozen(view, frozen)
    ignored = [row.sid for row in services if row.requested == "ignored"]
    if ignored and not by_stopping(view):
        message = f"HA does not manage {count(len(ignored), 'resource')} with the requested state ignored"
        yield IGNORED_BY_HA.finding(subject, message, ignored, node=view.speaker, guest=ignored[0])


def _why_error(view: HaView, row: HaServiceRow, ended: Mapping[str, int]) -> list[str]:
    """Return what is known of the reason, with the exit codes of the manager's orders by their names."""
    service = view.services[row.sid]
    evidence = []
    # For a guest in error the agent does nothing more, and succeeds: that is no reason.
    if service.uid is not None and ended.get(service.uid):
        evidence.append(f"last LRM result: exit code {ended[service.uid]}")
    if service.failed_nodes:
        evidence.append(f"the start failed on {', '.join(dict.fromkeys(service.failed_nodes))}")
    owner = view.owner(row.vmid)
    if owner and owner[0] != row.node:
        evidence.append(f"the guest's configuration file is on {owner[0]}")
    return evidence


def _wanted(view: HaView, rule: Constraint) -> list[str]:
    nodes = [node.node for node in rule.nodes]
    if not nodes:
        return [f"the resource must be kept {'together with' if rule.positive else 'apart from'} other resources"]
    if rule.positive is False:
        nodes = sorted(rule.wanted(view.nodes))
    available = view.available
    return [node if available is None or node in available else f"{node} (not available)" for node in nodes]


def _missing(view: HaView, row: HaServiceRow) -> Iterator[Finding]:
    if row.requested is None or row.vmid is None or view.guests is None:
        return
    owner = view.owner(row.vmid)
    if not exists(view, row.sid):
        message = f"{row.sid} is configured as an HA resource, but the guest does not exist"
        if owner:
            actual = "container" if owner[1] == "lxc" else "VM"
            message = f"{row.sid} is configured as an HA resource, but guest {row.vmid} is a {actual}"
        yield HA_GUEST_MISSING.finding(row.sid, message, node=view.speaker)
    elif owner and row.crm_state in _SETTLED and owner[0] != row.node:
        message = f"the configuration file of {row.sid} is on {owner[0]}, but the CRM expects the guest on {row.node}"
        yield HA_GUEST_ELSEWHERE.finding(row.sid, message, node=view.speaker)


def _fenced(view: HaView, waiting: Mapping[str, list[str]]) -> Iterator[Finding]:
    ages = {agent.name: agent.age for agent in view.agents}
    for node, sids in waiting.items():
        age = ages.get(node)
        late = age is not None and age > FENCE_SECONDS
        silent = "" if age is None else f" (unresponsive for {age:.0f} s)"
        progress = "has still not been fenced" if late else "is being fenced"
        message = f"{node}{silent} {progress}; its HA resources are waiting for recovery"
        yield (FENCING_LATE if late else HA_FAILOVER_UNDER_WAY).finding(node, message, sids)


def _frozen(view: HaView, frozen: Mapping[str, list[str]]) -> Iterator[Finding]:
    """A freeze by disarming, or by an agent that is being stopped or is silent, is told of by that."""
    if view.manager and view.manager.disarm:
        return
    agents = {agent.name: agent for agent in view.agents}
    for node, sids in frozen.items():
        agent = agents.get(node)
        status = agent.status if agent else None
        if agent and agent.member and status and (status.mode in _LEAVING_MODES or not agent.fresh):
            continue
        yield HA_GUESTS_FROZEN.finding(node, f"HA resources on {node} are frozen and would not be recovered", sids)
