"""Pure formatting of the output of `ha-manager status` from the content of the HA files."""

from __future__ import annotations

import json
import time
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from .timing import DRIFT_SECONDS

_WATCHDOG_STATES = ("active", "maintenance")
_SHOWN_STATES = {
    ("stopped", "started"): "starting",
    ("started", "stopped"): "stopping",
    ("started", "disabled"): "stopping",
    ("stopped", "disabled"): "disabled",
    ("error", "disabled"): "clearing error flag",
}
"""The text for a resource whose state in the CRM (first) differs from its requested state (second)."""


@dataclass(frozen=True, slots=True)
class Inputs:
    """The inputs of the status report.

    Attributes:
        node, quorate, now: the name, quorum state and time of the node that runs the command.
        old: the age in seconds beyond which a status is attributed to a dead daemon.
        manager: the content of manager_status.
        agents: each node's lrm_status, or None if it cannot be read.
        resources: the configured HA resources.
        owners: the node of each guest, by VMID.
        shows_fencing: whether to print the `fencing` line and the LRM watchdog states, as pve-ha-manager does since
            5.1.3.
    """

    node: str
    quorate: bool
    now: float
    old: float
    manager: Mapping[str, Any]
    agents: Mapping[str, Mapping[str, Any] | None]
    resources: Mapping[str, Mapping[str, str]]
    owners: Mapping[str, str]
    shows_fencing: bool


def lines(inputs: Inputs) -> list[str]:
    """Return the lines of the status report."""
    output = ["quorum OK" if inputs.quorate else f"quorum No quorum on node '{inputs.node}'!"]
    manager, disarm = inputs.manager, inputs.manager.get("disarm")
    master = manager.get("master_node") if manager.get("timestamp") else None
    state = _master_state(inputs)
    if master:
        tail = f" - {disarm['state']}, resource mode: {disarm['mode']}" if disarm else ""
        output.append(f"master {master} ({state}, {_date(manager['timestamp'])}){tail}")
    if inputs.shows_fencing:
        output.append(_fencing_line(state if master else "", disarm))
    output += [_lrm_line(node, inputs) for node in sorted(manager.get("node_status", {}))]
    services = manager.get("service_status", {})
    output += [_service_line(sid, services[sid], inputs) for sid in sorted(services)]
    output += [_unmanaged_line(sid, inputs) for sid in sorted(inputs.resources) if sid not in services]
    return output


def _master_state(inputs: Inputs) -> str:
    manager = inputs.manager
    age = inputs.now - manager.get("timestamp", 0)
    if age > inputs.old:
        used = inputs.resources or manager.get("service_status")
        return "old timestamp - dead?" if used or not inputs.quorate else "idle"
    return "detected time drift!" if age < -DRIFT_SECONDS else "active"


def _fencing_line(master_state: str, disarm: Mapping[str, str] | None) -> str:
    if disarm:
        watchdog = "released" if disarm["state"] == "disarmed" else "active"
        return f"fencing {disarm['state']}, resource mode: {disarm['mode']} (CRM watchdog {watchdog})"
    armed = master_state == "active"
    return "fencing armed (CRM watchdog active)" if armed else "fencing standby (CRM watchdog standby)"


def _date(epoch: int) -> str:
    return time.strftime("%a %b %e %H:%M:%S %Y", time.localtime(epoch))


def _lrm_line(node: str, inputs: Inputs) -> str:
    lrm_status = inputs.agents.get(node)
    if lrm_status is None:
        return f"lrm {node} (unable to read lrm status)"
    state, mode = str(lrm_status.get("state", "unknown")), str(lrm_status.get("mode", "unknown"))
    age = inputs.now - lrm_status.get("timestamp", 0)
    shown = state
    if mode in ("maintenance", "disarm"):
        shown = f"{mode} mode"
    elif age > inputs.old:
        shown = "old timestamp - dead?"
    elif age < -DRIFT_SECONDS:
        shown = "detected time drift!"
    elif mode != "active":
        shown = f"{mode} mode"
    elif state == "wait_for_agent_lock" and not _has_active_services(node, inputs.manager):
        shown = "idle"
    watchdog = "active" if state in _WATCHDOG_STATES and shown != "old timestamp - dead?" else "standby"
    watchdog = "released" if mode == "disarm" else watchdog
    fields = [shown, *([f"watchdog {watchdog}"] if inputs.shows_fencing else []), _date(lrm_status.get("timestamp", 0))]
    return f"lrm {node} ({', '.join(fields)})"


def _has_active_services(node: str, manager: Mapping[str, Any]) -> bool:
    from .lrm import active_services

    return active_services(manager, node) > 0


def _service_line(sid: str, service: Mapping[str, Any], inputs: Inputs) -> str:
    disarm = inputs.manager.get("disarm")
    state, options = str(service["state"]), inputs.resources.get(sid)
    requested = (options or {}).get("state", "started").replace("enabled", "started")
    if disarm and disarm["mode"] == "ignore":
        state = "ignore"
    elif options is None:
        state = "deleting"
    elif sid.partition(":")[2] not in inputs.owners:
        state = "not found"
    elif (state, requested) in _SHOWN_STATES:
        state = _SHOWN_STATES[state, requested]
    elif state == "started" and not service.get("running"):
        state = "starting"
    return f"service {sid} ({service['node']}, {state})"


def _unmanaged_line(sid: str, inputs: Inputs) -> str:
    owner = inputs.owners.get(sid.partition(":")[2])
    ignored = inputs.resources[sid].get("state") == "ignored"
    return f"service {sid} ({owner or '---'}, {('ignored' if ignored else 'queued') if owner else 'not found'})"


def full(inputs: Inputs) -> str:
    """Return the full cluster state that `--verbose` adds."""
    state = {
        "lrm_status": {node: lrm_status for node, lrm_status in inputs.agents.items() if lrm_status is not None},
        "manager_status": inputs.manager,
        "quorum": {"node": inputs.node, "quorate": "1" if inputs.quorate else "0"},
    }
    return "full cluster state:\n" + pretty(state)


def pretty(value: Any, depth: int = 0) -> str:
    """Format JSON like Perl's JSON module: sorted keys, an indent of three spaces, and ` : ` as the separator."""
    if isinstance(value, Mapping) and value:
        inner, outer = "   " * (depth + 1), "   " * depth
        rows = [f"{inner}{json.dumps(key)} : {pretty(value[key], depth + 1)}" for key in sorted(value)]
        return "{\n" + ",\n".join(rows) + f"\n{outer}}}"
    if isinstance(value, list) and value:
        inner, outer = "   " * (depth + 1), "   " * depth
        return "[\n" + ",\n".join(inner + pretty(item, depth + 1) for item in value) + f"\n{outer}]"
    return json.dumps(value, ensure_ascii=False)
