"""The decision logic of the CRM, which derives each HA resource's next state from the cluster state and queued
commands.

This module reads no files and no clock. The caller supplies both, so a test can run a complete failover.
"""

from __future__ import annotations

import base64
import secrets
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Protocol

from . import crm_commands, crm_orders
from .node_states import FENCE, UNKNOWN, NodeStates
from .placement import Affinities, PlacementRequest, best_node
from .timing import Timing

Service = dict[str, Any]
SUCCESS, ERROR, RETRY, WRONG_NODE, IGNORED = 0, 1, 2, 3, 8
WANTS_RUN = ("started", "enabled")
MAX_PASSES = 10
_FREEZABLE = ("request_start", "started", "request_stop", "stopped")
_BUSY = ("migrate", "relocate", "fence", "recovery")
REMOVABLE_LOCKS = frozenset(
    {"backup", "clone", "migrate", "mounted", "rollback", "snapshot", "snapshot-delete", "suspended", "suspending"}
)
"""The guest locks that the CRM removes when it recovers a guest from a fenced node."""
_OFF = ("stopped", "request_start")
_PRESERVED_KEYS = ("node", "failed_nodes", "maintenance_node")


class CrmHost(Protocol):
    """The operations that the CRM needs from its node."""

    def log(self, message: str, *, warning: bool = False) -> None:
        """Write a message to the system journal."""

    def fenced(self, node: str) -> bool:
        """Return whether the node is fenced. Acquiring the node's LRM lock proves that it no longer runs guests."""

    def steal(self, sid: str, source: str, target: str) -> None:
        """Unlock a guest and move its configuration away from a fenced node. An exception ends the round."""

    def set_requested(self, sid: str, state: str) -> None:
        """Write a guest's requested state into the configuration."""


@dataclass(frozen=True, slots=True)
class RoundInputs:
    """The inputs of one CRM round: time, membership, LRM statuses, configuration and queued commands."""

    now: float
    members: Mapping[str, bool]
    agents: Mapping[str, Mapping[str, Any] | None]
    resources: Mapping[str, Mapping[str, str]]
    affinities: Affinities
    orders: Sequence[str] = ()


class Manager:
    """The active CRM. `status` is the content of manager_status, and `nodes` tracks the node states."""

    def __init__(self, status: dict[str, Any], world: CrmHost, timing: Timing, *, can_disarm: bool = True) -> None:
        self.status = status
        self.can_disarm = can_disarm
        self._world = world
        status.setdefault("node_status", {})
        status.setdefault("service_status", {})
        self.nodes = NodeStates(status["node_status"], timing, self.log)
        self._inputs = RoundInputs(0.0, {}, {}, {}, Affinities())
        self._results: dict[str, Mapping[str, Any]] = {}

    @property
    def services(self) -> dict[str, Service]:
        """The status of every managed HA resource, by service ID."""
        services: dict[str, Service] = self.status["service_status"]
        return services

    @property
    def disarm(self) -> dict[str, str] | None:
        """The disarm mode and state while HA is disarming or disarmed, otherwise None."""
        return self.status.get("disarm")

    def log(self, message: str) -> None:
        """Write a message to the system journal."""
        self._world.log(message)

    def warn(self, message: str) -> None:
        """Write a warning to the system journal."""
        self._world.log(message, warning=True)

    def round(self, inputs: RoundInputs) -> None:
        """Run one round of decisions.

        Raises:
            Exception: a node operation failed. The rest of the round is skipped.
        """
        self._inputs = inputs
        modes = {node: str((lrm_status or {}).get("mode", "")) for node, lrm_status in inputs.agents.items()}
        self.nodes.update(inputs.members, modes, inputs.now)
        self._results = {
            uid: result
            for lrm_status in inputs.agents.values()
            if lrm_status
            for uid, result in lrm_status.get("results", {}).items()
        }
        was_disarmed = bool(self.disarm)
        for line in inputs.orders:
            self._handle_order(line)
        if not (self.disarm and self.disarm["mode"] == "ignore"):
            # The real CRM drops ignored resources before it reads its commands, so not in the round that arms it.
            self._sync_services_with_configuration(drop_ignored=not was_disarmed)
        if self.disarm:
            self._advance_disarm(modes)
            return
        self._freeze_on_restarting_lrms(modes)
        for _ in range(MAX_PASSES):
            if not self._run_state_handlers(modes):
                break

    def _sync_services_with_configuration(self, *, drop_ignored: bool) -> None:
        for sid, options in self._inputs.resources.items():
            requested = options.get("state", "started")
            owner = options.get("node")
            if requested == "ignored" or sid in self.services or owner is None:
                continue
            state = "request_start" if requested in WANTS_RUN else "request_stop"
            self.log(f"adding new service '{sid}' on node '{owner}'")
            self.services[sid] = {"state": state, "node": owner, "uid": new_uid()}
        for sid in list(self.services):
            if (drop_ignored and self._requested(sid) == "ignored") or sid not in self._inputs.resources:
                self.log(f"removing stale service '{sid}' (no config)")
                del self.services[sid]

    def _follow_moved_guests(self) -> None:
        """Take each resource's node from the location of its guest's configuration."""
        for sid, service in sorted(self.services.items()):
            owner = self._inputs.resources.get(sid, {}).get("node")
            if owner not in (None, service["node"]):
                self.log(f"service '{sid}': updating node '{service['node']}' => '{owner}' (changed while disarmed)")
                service["node"] = owner

    def _advance_disarm(self, modes: Mapping[str, str]) -> None:
        """Advance the disarming: freeze the resources in freeze mode, and finish when every online LRM has disarmed."""
        assert self.disarm is not None
        for service in self.services.values():
            service.pop("cmd", None)
        if self.disarm["state"] == "disarmed":
            return
        busy = [(sid, service["state"]) for sid, service in self.services.items() if service["state"] in _BUSY]
        for sid, state in busy:
            self.log(f"deferring disarm - service '{sid}' is in '{state}' state")
        if busy:
            self._run_state_handlers(modes)
            return
        if self.disarm["mode"] == "freeze":
            for sid, service in sorted(self.services.items()):
                if service["state"] in _FREEZABLE:
                    self.log(f"disarm: freezing service '{sid}' (was '{service['state']}')")
                    self.services[sid] = {"state": "freeze", "node": service["node"], "uid": new_uid()}
        online = [node for node, state in self.nodes.states.items() if state == "online"]
        if online and all(modes.get(node) == "disarm" for node in online):
            self.log("all LRMs disarmed, HA stack is now fully disarmed")
            self.disarm["state"] = "disarmed"

    def _freeze_on_restarting_lrms(self, modes: Mapping[str, str]) -> None:
        for sid, service in sorted(self.services.items()):
            node = service["node"]
            if modes.get(node) == "restart" and self.nodes.is_alive(node) and service["state"] in _FREEZABLE:
                self.enter(sid, "freeze")

    def _run_state_handlers(self, modes: Mapping[str, str]) -> bool:
        """Run the state handler of every resource once, and return whether any state changed."""
        before = {sid: service["state"] for sid, service in self.services.items()}
        for sid in sorted(self.services):
            service = self.services[sid]
            if self._requested(sid) == "ignored":
                continue
            handler: Callable[..., None] = getattr(self, f"_in_{service['state']}", self._in_unknown_state)
            handler(sid, service, modes.get(service["node"], ""))
        waiting = {service["node"] for service in self.services.values() if service["state"] == "fence"}
        for node in sorted(waiting | {node for node, state in self.nodes.states.items() if state == FENCE}):
            if node not in waiting:
                self.log(f"node '{node}' in fence state but no services to-fence! admin interference?!")
            self._fence(node)
        return before != {sid: service["state"] for sid, service in self.services.items()}

    def _fence(self, node: str) -> None:
        self.nodes.enter(node, FENCE)
        if not self._world.fenced(node):
            return
        self.log(f"fencing: acknowledged - got agent lock for node '{node}'")
        self.nodes.enter(node, UNKNOWN)
        for sid in sorted(self.services):
            if self.services[sid]["node"] == node and self.services[sid]["state"] == "fence":
                self.enter(sid, "recovery")

    def enter(self, sid: str, state: str, **fields: Any) -> None:
        """Change a resource's state and assign a new UID, which the LRM treats as a new command."""
        old = self.services[sid]
        kept = {key: old[key] for key in _PRESERVED_KEYS if key in old}
        self.services[sid] = kept | {key: value for key, value in fields.items() if value is not None}
        self.services[sid] |= {"state": state, "uid": new_uid()}
        shown = ", ".join(f"{key} = {fields[key]}" for key in ("node", "target") if fields.get(key))
        self.log(f"service '{sid}': state changed from '{old['state']}' to '{state}'{f'  ({shown})' if shown else ''}")

    def _handle_order(self, line: str) -> None:
        order = crm_orders.parse(line, can_disarm=self.can_disarm)
        if order is None:
            self.warn(f"unable to parse crm command: {line}")
            return
        answer = crm_orders.answer(order, self.status, self._inputs.affinities)
        self._world.log(answer.message, warning=answer.is_warning)
        if answer.is_accepted:
            self._record_order(order)

    def _record_order(self, order: crm_orders.Order) -> None:
        """Put an accepted command into the status, from which the state handlers and the LRMs take it."""
        match order.verb:
            case crm_commands.MIGRATE | crm_commands.RELOCATE:
                self.services[order.sid]["cmd"] = [order.verb, order.node]
            case crm_commands.STOP:
                if not self.disarm:
                    self._world.set_requested(order.sid, "stopped")
                self.services[order.sid]["cmd"] = [order.verb, int(order.value)]
            case crm_commands.ENABLE:
                self.status.setdefault("node_request", {})[order.node] = {"maintenance": 1}
            case crm_commands.DISABLE:
                self.status.get("node_request", {}).pop(order.node, None)
            case crm_commands.DISARM:
                self.status["disarm"] = {"mode": order.value, "state": "disarming"}
            case crm_commands.ARM:
                if self.status.pop("disarm")["mode"] == "ignore":
                    self._follow_moved_guests()

    def _requested(self, sid: str) -> str:
        return self._inputs.resources.get(sid, {}).get("state", "started")

    def _result(self, service: Service) -> int | None:
        """Return the exit code that the LRM reported for the resource's current UID, or None."""
        result = self._results.get(service.get("uid", ""))
        return int(result["exit_code"]) if result else None

    def _handle_offline_node(self, sid: str, service: Service) -> bool:
        """Return whether the resource's node is offline, and start fencing the node once the fence delay has passed."""
        node = service["node"]
        if self.nodes.is_alive(node):
            return False
        if self.nodes.is_lost(node, self._inputs.now):
            self.enter(sid, "fence")
        return True

    def _select_node(
        self, sid: str, service: Service, *, excluded: Sequence[str] = (), ignore_current: bool = False
    ) -> str | None:
        options = self._inputs.resources.get(sid, {})
        placed = {
            other: self._occupied_nodes(other_service) for other, other_service in self.services.items() if other != sid
        }
        question = PlacementRequest(
            sid=sid,
            current="" if ignore_current else service["node"],
            online=self.nodes.online,
            placed=placed,
            excluded=frozenset(excluded),
            failback=options.get("failback", "1") == "1",
            home=service.get("maintenance_node"),
        )
        return best_node(question, self._inputs.affinities)

    def _occupied_nodes(self, service: Service) -> list[str]:
        """Return the online nodes on which the resource counts as load. A stopped resource counts on none."""
        nodes = () if service["state"] in _OFF else (service["node"], service.get("target"))
        return [str(node) for node in nodes if node in self.nodes.online]

    def _in_unknown_state(self, sid: str, service: Service, _mode: str) -> None:
        self.warn(f"got unknown state '{service['state']}' for service '{sid}'")

    def _in_request_start(self, sid: str, service: Service, _mode: str) -> None:
        self.enter(sid, "started", node=service["node"])

    def _in_request_stop(self, sid: str, service: Service, _mode: str) -> None:
        if self._handle_offline_node(sid, service):
            return
        result = self._result(service)
        if result == SUCCESS:
            self.enter(sid, "stopped")
        elif result not in (None, IGNORED, RETRY):
            self.warn(f"service '{sid}' stop failed (exit code {result})")
            self.enter(sid, "error")

    def _in_stopped(self, sid: str, service: Service, _mode: str) -> None:
        requested, owner = self._requested(sid), self._inputs.resources.get(sid, {}).get("node")
        # In this state, the CRM follows a configuration that was moved.
        service["node"] = owner or service["node"]
        if requested == "disabled":
            service.pop("cmd", None)
            return
        if self._handle_offline_node(sid, service):
            return
        command = service.pop("cmd", None)
        if command and command[0] in (crm_commands.MIGRATE, crm_commands.RELOCATE):
            self.enter(sid, "relocate", node=service["node"], target=command[1])
        elif requested in WANTS_RUN:
            self.enter(sid, "request_start", node=service["node"])

    def _in_started(self, sid: str, service: Service, _mode: str) -> None:
        if self._handle_offline_node(sid, service):
            return
        command = service.pop("cmd", None)
        if self._requested(sid) not in WANTS_RUN:
            timeout = command[1] if command and command[0] == crm_commands.STOP else None
            self.enter(sid, "request_stop", timeout=timeout)
        elif command and command[0] in (crm_commands.MIGRATE, crm_commands.RELOCATE):
            self.enter(sid, _move_verb(sid, command[0]), node=service["node"], target=command[1])
        else:
            self._keep_running(sid, service)

    def _keep_running(self, sid: str, service: Service) -> None:
        result = self._result(service)
        if result == SUCCESS:
            service.pop("failed_nodes", None)
            service |= {"running": 1, "uid": new_uid()}
        elif result not in (None, RETRY, IGNORED):
            self._start_elsewhere(sid, service)
            return
        target = self._select_node(sid, service)
        if target in (None, service["node"]):
            if service.get("maintenance_node") == service["node"]:
                del service["maintenance_node"]
            return
        # Only a guest that leaves a node in maintenance remembers it. Any later move drops that fallback node.
        service.pop("maintenance_node", None)
        maintenance_node = service["node"] if self.nodes.states.get(service["node"]) == "maintenance" else None
        self.log(f"migrate service '{sid}' to node '{target}' (running)")
        self.enter(
            sid,
            _move_verb(sid, crm_commands.MIGRATE),
            node=service["node"],
            target=target,
            maintenance_node=maintenance_node,
        )

    def _start_elsewhere(self, sid: str, service: Service) -> None:
        failed = [*service.get("failed_nodes", ()), service["node"]]
        limit = int(self._inputs.resources.get(sid, {}).get("max_relocate", "1"))
        self.warn(f"starting service {sid} on node '{service['node']}' failed, relocating service.")
        target = self._select_node(sid, service, excluded=failed) if len(failed) <= limit else None
        if target is None:
            self.warn(
                f"recovery policy for service {sid} failed, entering error state. Failed nodes: {', '.join(failed)}"
            )
            self.enter(sid, "error", failed_nodes=failed)
        else:
            service.pop("maintenance_node", None)
            self.log(f"relocate service '{sid}' to node '{target}'")
            self.enter(
                sid, _move_verb(sid, crm_commands.MIGRATE), node=service["node"], target=target, failed_nodes=failed
            )

    def _in_migrate(self, sid: str, service: Service, _mode: str) -> None:
        if self._handle_offline_node(sid, service):
            return
        result = self._result(service)
        if result is None or result == RETRY:
            return
        next_state = "started" if self._requested(sid) in WANTS_RUN else "request_stop"
        if result in (SUCCESS, IGNORED):
            self.enter(sid, next_state, node=service["target"])
        elif result == WRONG_NODE:
            self.warn(f"service '{sid}' - migration failed: service registered on wrong node!")
            self.enter(sid, "error")
        else:
            self.warn(f"service '{sid}' - migration failed (exit code {result})")
            self.enter(sid, next_state, node=service["node"])

    _in_relocate = _in_migrate

    def _in_fence(self, sid: str, service: Service, _mode: str) -> None:
        """Do nothing: the resource waits until its node is fenced, even if the node has returned."""

    def _in_recovery(self, sid: str, service: Service, _mode: str) -> None:
        requested = self._requested(sid)
        if requested == "disabled":
            self.enter(sid, "stopped")
            return
        source = service["node"]
        target = self._select_node(sid, service, ignore_current=True)
        if target is None:
            self.warn(f"recovering service '{sid}' from fenced node '{source}' failed, no recovery node found")
            return
        self.log(f"recover service '{sid}' from fenced node '{source}' to node '{target}'")
        self._world.steal(sid, source, target)
        self.enter(sid, "started" if requested in WANTS_RUN else "request_stop", node=target)

    def _in_freeze(self, sid: str, service: Service, mode: str) -> None:
        if mode == "active" and self.nodes.is_alive(service["node"]):
            self.enter(sid, "started" if self._requested(sid) in WANTS_RUN else "request_stop", node=service["node"])

    def _in_error(self, sid: str, service: Service, _mode: str) -> None:
        service.pop("cmd", None)
        if self._requested(sid) == "disabled":
            service.pop("failed_nodes", None)
            self.log(f"clearing error state of service '{sid}'")
            self.enter(sid, "stopped")


def _move_verb(sid: str, verb: str) -> str:
    """Return *verb* for a VM and `relocate` for a container, which cannot migrate live."""
    return crm_commands.RELOCATE if sid.startswith("ct:") else verb


def new_uid() -> str:
    """Return a random UID that identifies a command to an LRM."""
    return base64.b64encode(secrets.token_bytes(16)).decode().rstrip("=")
