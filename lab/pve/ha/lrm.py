"""The decision logic of the LRM: when it holds its lock and the watchdog, and how it starts, stops and moves guests.

As with the CRM, the caller supplies all access to the node.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Protocol

from .crm import ERROR, SUCCESS, WRONG_NODE
from .node_states import FENCE
from .timing import IDLE_AGENT_ROUNDS, WORKERS, Timing

WAIT, ACTIVE, LOST, MAINTENANCE = "wait_for_agent_lock", "active", "lost_agent_lock", "maintenance"
_INACTIVE = frozenset({"stopped", "freeze", "error", "request_start"})
_WANTED = {"started": "started", "request_stop": "stopped", "stopped": "stopped"}
_MOVES = ("migrate", "relocate")


class Node(Protocol):
    """The operations that the LRM needs from its node."""

    def log(self, message: str, *, warning: bool = False) -> None:
        """Write a message to the system journal."""

    def is_quorate(self) -> bool:
        """Return whether the node is quorate."""

    def hold_lock(self) -> bool:
        """Acquire or renew the LRM lock."""

    def release_lock(self) -> None:
        """Release the LRM lock."""

    def open_watchdog(self) -> bool:
        """Open the watchdog if necessary, and return whether it is open."""

    def update_watchdog(self) -> None:
        """Reset the watchdog timer."""

    def close_watchdog(self) -> None:
        """Close the watchdog cleanly, so that it does not reset the node."""

    def is_settled(self, sid: str, wanted: str) -> bool:
        """Return whether the guest is already in the wanted state (`started` or `stopped`) on this node."""

    def work(self, sid: str, order: str, service: Mapping[str, Any]) -> None:
        """Start executing a command without waiting for it to finish."""

    def done(self) -> dict[str, int]:
        """Return the exit codes of the commands that finished since the last call, by service ID."""


def active_services(status: Mapping[str, Any], node: str) -> int:
    """Count the resources that keep a node's LRM, and therefore its watchdog, active."""
    return sum(
        node in (service["node"], service.get("target")) and service["state"] not in _INACTIVE
        for service in status.get("service_status", {}).values()
    )


def is_to_be_fenced(status: Mapping[str, Any], node: str) -> bool:
    """Return whether the CRM is waiting for the node's LRM lock to expire."""
    services = status.get("service_status", {}).values()
    fenced = any(service["node"] == node and service["state"] == "fence" for service in services)
    return fenced or status.get("node_status", {}).get(node) == FENCE


class Agent:
    """The LRM's state machine. Its state, mode and results are the content of lrm_status.

    `stop` is None until the daemon is asked to stop, and then gives the reason: `restart`, `reboot` or `poweroff`.
    """

    def __init__(self, name: str, node: Node, timing: Timing) -> None:
        self.state, self.mode = WAIT, "active"
        self.results: dict[str, dict[str, Any]] = {}
        self.stop: str | None = None
        self._name, self._node, self._timing = name, node, timing
        self._running: dict[str, tuple[str, str]] = {}
        self._tries: dict[str, int] = {}
        self._idle_rounds = 0
        self._waited = 0.0
        self._announced = False
        self._drained = False

    def report(self, now: float) -> dict[str, Any]:
        """Return the content of lrm_status."""
        return {"state": self.state, "mode": self.mode, "timestamp": int(now), "results": self.results}

    @property
    def busy(self) -> bool:
        """Whether any command is still running."""
        return bool(self._running)

    def round(self, status: Mapping[str, Any], resources: Mapping[str, Mapping[str, str]]) -> float | None:
        """Run one round on the CRM's status. Return the seconds until the next round, or None when the LRM may exit."""
        self._choose_mode(status)
        if self.stop and self._may_exit(status):
            return None
        if self.state == WAIT:
            return self._wait(status)
        if self._drained and self.mode == "maintenance" and not active_services(status, self._name):
            return self._timing.idle_round
        self._drained = False
        if is_to_be_fenced(status, self._name):
            return self._await_fencing()
        if not (self._node.is_quorate() and self._node.hold_lock()):
            return self._without_lock()
        if self.state == LOST:
            self._enter(ACTIVE)
        if not self._node.open_watchdog():
            return self._timing.idle_round
        self._node.update_watchdog()
        self._work(status, resources)
        return self._maintain(status) if self.mode == "maintenance" else self._stay_active(status)

    def _enter(self, state: str) -> None:
        if state != self.state:
            self._node.log(f"status change {self.state} => {state}")
        self.state = state

    def _choose_mode(self, status: Mapping[str, Any]) -> None:
        if self.stop:
            if not self._announced:
                self._announce()
            # Maintenance mode overrides the shutdown policy, so the CRM moves no guest back to a node that is going
            # down.
            if self.mode != "maintenance":
                self.mode = "shutdown" if self.stop == "poweroff" else "restart"
        elif status.get("node_request", {}).get(self._name, {}).get("maintenance"):
            self.mode = "maintenance"
        elif status.get("disarm") and self.state == WAIT:
            self.mode = "disarm"
        elif not status.get("disarm"):
            self.mode = "active"

    def _announce(self) -> None:
        self._announced = True
        if self.stop == "restart":
            in_maintenance = "Restarting LRM in maintenance mode may be delayed until all services are moved"
            self._node.log(in_maintenance if self.mode == "maintenance" else "restart LRM, freeze all services")
            return
        self._node.log("got shutdown request with shutdown policy 'conditional'")
        message = (
            "reboot LRM, stop and freeze all services" if self.stop == "reboot" else "shutdown LRM, stop all services"
        )
        self._node.log(message)

    def _may_exit(self, status: Mapping[str, Any]) -> bool:
        """Return whether the stopping LRM may exit. Release the lock and the watchdog once nothing is active."""
        self._waited += self._timing.idle_round
        limit = self._timing.lost_lock_stop_timeout if self.state == LOST else self._timing.stop_timeout
        guests_pending = self._has_pending_guests(status)
        if self.state != WAIT and (guests_pending or self.busy) and self._waited < limit:
            return False
        if not guests_pending and not self.busy and self.state != LOST:
            self._release_watchdog_and_lock()
        return True

    def _has_pending_guests(self, status: Mapping[str, Any]) -> bool:
        """Return whether a guest must still be frozen or, if the node is going down, stopped."""
        if self.stop != "poweroff" and active_services(status, self._name):
            return True
        local_sids = [sid for sid, service in status.get("service_status", {}).items() if service["node"] == self._name]
        return self.stop != "restart" and any(not self._node.is_settled(sid, "stopped") for sid in local_sids)

    def _release_watchdog_and_lock(self) -> None:
        self._node.close_watchdog()
        self._node.release_lock()

    def _wait(self, status: Mapping[str, Any]) -> float:
        may_work = self.mode in ("active", "maintenance")
        ready = may_work and self._node.is_quorate() and active_services(status, self._name)
        if ready and not is_to_be_fenced(status, self._name) and self._node.hold_lock() and self._node.open_watchdog():
            self._idle_rounds = 0
            self._enter(ACTIVE)
            return self._timing.busy_round
        return self._timing.idle_round

    def _await_fencing(self) -> float:
        """Renew neither the lock nor the watchdog. The watchdog then resets the node, and the CRM acquires the lock."""
        if self.state != LOST:
            during = " during maintenance mode" if self.state == MAINTENANCE else ""
            self._node.log(f"node needs to be fenced{during} - releasing agent_lock", warning=True)
            self._enter(LOST)
        return self._timing.idle_round

    def _without_lock(self) -> float:
        if self.state != LOST:
            self._node.hold_lock()
            self._enter(LOST)
        return self._timing.idle_round

    def _stay_active(self, status: Mapping[str, Any]) -> float:
        if self.state == MAINTENANCE:
            self._enter(ACTIVE)
        if self.stop:
            return self._timing.idle_round
        if status.get("disarm"):
            ignoring = status["disarm"]["mode"] == "ignore"
            if not self.busy and (ignoring or not active_services(status, self._name)):
                self._release_watchdog_and_lock()
                self._enter(WAIT)
                self.mode = "disarm"
                return self._timing.idle_round
            return self._timing.busy_round
        has_services = any(
            self._name in (service["node"], service.get("target"))
            for service in status.get("service_status", {}).values()
        )
        self._idle_rounds = 0 if has_services or self.busy else self._idle_rounds + 1
        if self._idle_rounds > IDLE_AGENT_ROUNDS * self._timing.haste:
            self._node.log("node had no service configured for 60 rounds, going idle.")
            self._release_watchdog_and_lock()
            self._enter(WAIT)
        return self._timing.busy_round

    def _maintain(self, status: Mapping[str, Any]) -> float:
        if self.state == ACTIVE:
            self._enter(MAINTENANCE)
        if not active_services(status, self._name) and not self.busy:
            self._release_watchdog_and_lock()
            self._drained = True
        return self._timing.idle_round

    def _work(self, status: Mapping[str, Any], resources: Mapping[str, Mapping[str, str]]) -> None:
        """Start the commands that the CRM has issued and that have not been started yet."""
        self.collect(resources)
        services = status.get("service_status", {})
        known = {service.get("uid") for service in services.values()}
        sids = {result["sid"] for uid, result in self.results.items() if uid in known}
        self.results = {
            uid: result for uid, result in self.results.items() if uid in known or result["sid"] not in sids
        }
        for sid, service in sorted(services.items()):
            command = self._command_for(service)
            if command is None or service["node"] != self._name or sid in self._running:
                continue
            if service["uid"] in self.results:
                continue
            if command in ("started", "stopped") and self._node.is_settled(sid, command):
                self._tries.pop(sid, None)
                self._record(service["uid"], sid, command, SUCCESS)
            elif len(self._running) < WORKERS:
                self._running[sid] = (service["uid"], command)
                self._node.work(sid, command, service)

    def _command_for(self, service: Mapping[str, Any]) -> str | None:
        if self.stop in ("reboot", "poweroff") and service["state"] in _WANTED | {"freeze": ""}:
            return "stopped"
        if self.stop:
            return None
        if service["state"] in _MOVES:
            return str(service["state"])
        return _WANTED.get(service["state"])

    def collect(self, resources: Mapping[str, Mapping[str, str]]) -> bool:
        """Record the results of finished commands, and return whether any command finished."""
        finished = self._node.done()
        for sid, code in finished.items():
            uid, command = self._running.pop(sid)
            if command == "started" and code not in (SUCCESS, WRONG_NODE):
                self._tries[sid] = self._tries.get(sid, 0) + 1
                limit = int(resources.get(sid, {}).get("max_restart", "1"))
                self._node.log(f"unable to start service {sid}", warning=True)
                if self._tries[sid] <= limit:
                    self._node.log(f"restart policy: retry number {self._tries[sid]} for service '{sid}'", warning=True)
                    continue
                code = ERROR
            self._tries.pop(sid, None)
            self._record(uid, sid, command, code)
        return bool(finished)

    def _record(self, uid: str, sid: str, command: str, code: int) -> None:
        self.results = {old: result for old, result in self.results.items() if result["sid"] != sid}
        self.results[uid] = {"sid": sid, "state": command, "exit_code": code}
