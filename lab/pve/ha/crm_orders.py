"""The commands in the CRM's queue: their grammar, and the CRM's answer to each. This module changes no state.

The client that queued a command has already exited with 0, so the answer appears only in the journal.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from .crm_commands import ARM, DISABLE, DISARM, ENABLE, MIGRATE, RELOCATE, STOP
from .node_states import MAINTENANCE, ONLINE, UNKNOWN
from .placement import Affinities

_ARGUMENTS = {
    MIGRATE: r"(?P<sid>\S+) (?P<node>\S+)",
    RELOCATE: r"(?P<sid>\S+) (?P<node>\S+)",
    STOP: r"(?P<sid>\S+) (?P<value>\d+)",
    ENABLE: r"(?P<node>\S+)",
    DISABLE: r"(?P<node>\S+)",
    DISARM: r"(?P<value>freeze|ignore)",
    ARM: "",
}


@dataclass(frozen=True, slots=True)
class Order:
    """A queued command. `value` is the timeout of a stop, or the mode of a disarm."""

    line: str
    verb: str
    sid: str = ""
    node: str = ""
    value: str = ""


@dataclass(frozen=True, slots=True)
class Answer:
    """The journal line for a command, and whether the CRM carries the command out."""

    message: str
    is_warning: bool = False
    is_accepted: bool = False


def parse(line: str, *, can_disarm: bool) -> Order | None:
    """Return the command in *line*, or None if this version of the CRM does not understand it."""
    verb, _, arguments = " ".join(line.split()).partition(" ")
    if verb not in _ARGUMENTS or (verb in (DISARM, ARM) and not can_disarm):
        return None
    match = re.fullmatch(_ARGUMENTS[verb], arguments)
    return Order(line, verb, **match.groupdict()) if match else None


def answer(order: Order, status: Mapping[str, Any], affinities: Affinities) -> Answer:
    """Return the answer of a CRM whose manager_status is *status*."""
    if message := _already_holds(order, status):
        return Answer(message)
    if message := _obstacle(order, status, affinities):
        return Answer(message, is_warning=True)
    state = status["node_status"].get(order.node, UNKNOWN)
    if order.verb == DISABLE and state != MAINTENANCE:
        message = f"clearing maintenance of node {order.node} requested, but it's in state {state}"
        return Answer(message, is_warning=True, is_accepted=True)
    return Answer(f"got crm command: {order.line}", is_accepted=True)


def _already_holds(order: Order, status: Mapping[str, Any]) -> str:
    """Return the message for a command whose goal has been reached, or ''."""
    disarm, state = status.get("disarm"), status["node_status"].get(order.node)
    if order.verb == DISARM and disarm:
        return f"ignoring disarm-ha command - already in disarm state ({disarm['state']})"
    if order.verb == ARM and not disarm:
        return "ignoring arm-ha command - HA stack is not disarmed"
    if order.verb == ENABLE and state == MAINTENANCE and not disarm:
        return f"ignoring crm command - node {order.node} is already in maintenance state"
    if state == ONLINE and _node_of(order.sid, status) == order.node:
        return f"ignore crm command - service already on target node: {order.line}"
    return ""


def _obstacle(order: Order, status: Mapping[str, Any], affinities: Affinities) -> str:
    """Return the message for a command that cannot be carried out, or ''."""
    if order.sid and order.sid not in status["service_status"]:
        return f"crm command error - no such service: {order.line}"
    if order.verb in (ENABLE, DISABLE) and status.get("disarm"):
        return f"ignoring maintenance command for node {order.node} - HA stack is disarmed"
    if order.verb in (MIGRATE, RELOCATE, ENABLE) and status["node_status"].get(order.node) != ONLINE:
        return f"crm command error - node not online: {order.line}"
    for rival in sorted(affinities.negative_peers(order.sid)):
        if _node_of(rival, status) == order.node:
            conflict = f"service '{rival}' on node '{order.node}' in negative affinity with service '{order.sid}'"
            return f"crm command '{order.line}' error - {conflict}"
    return ""


def _node_of(sid: str, status: Mapping[str, Any]) -> str | None:
    node: str | None = status["service_status"].get(sid, {}).get("node")
    return node
