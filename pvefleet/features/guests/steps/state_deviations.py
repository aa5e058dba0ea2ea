"""Find the guests that are not in their promised state, explain why, and judge whether waiting can help."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from enum import IntEnum

from pvefleet.core.formatting import utc_time
from pvefleet.core.program import PROGRAM
from pvefleet.facts.guests.tasks import GuestTask
from pvefleet.model.cached_per_facts import cached_per_facts
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import TYPE_LABELS, Guest, GuestState, resource_id
from pvefleet.model.ha.state import is_wanted_by_ha

_HA_TRANSITIONS = frozenset({"migrate", "relocate", "request_start", "request_start_balance", "request_stop"})
_RELATED_SECONDS = 600
"""A failed task is quoted if it ended at most this long before the guest's last task."""
_RETRY_SECONDS = 120
"""After a task has failed, HA's next attempts do not count as progress for this long. HA retries without a limit."""


@dataclass(frozen=True, slots=True)
class GuestPromise:
    """The state in which a plan leaves one guest. Journals store these fields.

    Attributes:
        type: ``qemu`` or ``lxc``.
        node: the node's name in hosts.toml; empty if any node will do.
    """

    vmid: int
    type: str
    running: bool
    node: str = ""

    @classmethod
    def for_resource(cls, sid: str, *, running: bool, node: str = "") -> GuestPromise:
        """Return the promise for an HA resource such as ``vm:100``."""
        kind, _, vmid = sid.partition(":")
        return cls(int(vmid), "qemu" if kind == "vm" else "lxc", running, node)

    @property
    def sid(self) -> str:
        """The guest's name as an HA resource."""
        return resource_id(self.type, self.vmid)

    @property
    def label(self) -> str:
        """The guest's name in messages: ``VM 100``."""
        return f"{TYPE_LABELS[self.type]} {self.vmid}"

    @property
    def expected(self) -> str:
        """The promised state in messages: ``running on pve02``."""
        return ("running" if self.running else "stopped") + (f" on {self.node}" if self.node else "")


class Outlook(IntEnum):
    """Whether waiting can help. The lowest value among several guests decides."""

    HA_ERROR = 0
    """HA has given up."""
    AT_REST = 1
    """Neither HA nor a task is going to change the guest."""
    IN_TRANSITION = 2
    """The guest is being migrated, started or stopped."""
    UNDECIDED = 3
    """HA may still act, or a source was not read."""


@dataclass(frozen=True, slots=True)
class Deviation:
    """A promise that does not hold or could not be verified. The reason names the guest."""

    promise: GuestPromise
    outlook: Outlook
    reason: str
    is_stopped: bool = False
    """The guest exists and is stopped, although it should be running."""


@dataclass(frozen=True, slots=True)
class _FinishedTask:
    ended_at: int
    age: float
    node: str
    task: GuestTask


def deviations(cluster: Cluster, promises: Iterable[GuestPromise], *, open_run: bool = False) -> tuple[Deviation, ...]:
    """Return a deviation for each promise that does not hold or cannot be verified.

    *open_run* means that a deviation leaves the run open, so that its lease blocks the commands that repair a guest.
    """
    observer = _observer(cluster, open_run=open_run)
    return tuple(deviation for promise in promises if (deviation := observer.deviation(promise)))


class _Observer:
    """Indexes the facts once, so that the cost is linear in the number of guests."""

    def __init__(self, cluster: Cluster, *, open_run: bool) -> None:
        self._open_run = open_run
        inventory = cluster.guest_inventory
        self._guest_list_read = inventory.known
        self._guests = cluster.guests_by_vmid
        self._running_on = {vmid: (node,) for vmid, node in inventory.running_unowned} | dict(inventory.running_twice)
        self._ha = cluster.ha
        self._cluster = cluster
        self._tasks_read: set[str] = set()
        self._active_tasks: dict[int | str, str] = {}
        """The running task by guest ID; by node name for a task that handles all guests of that node."""
        self._finished_tasks: dict[int | None, list[_FinishedTask]] = {}
        for node in cluster.responding_nodes:
            if (listing := node.recent_guest_tasks.or_none) is None:
                continue
            self._tasks_read.add(node.name)
            for task in listing.tasks:
                if task.ended_at is None:
                    self._active_tasks[task.vmid or node.name] = f"task {task.type} is running on {node.name}"
                else:
                    finished = _FinishedTask(task.ended_at, listing.clock - task.ended_at, node.name, task)
                    self._finished_tasks.setdefault(task.vmid, []).append(finished)

    def deviation(self, promise: GuestPromise) -> Deviation | None:
        guest = self._guests.get(promise.vmid)
        known = guest is not None and guest.state is not GuestState.UNKNOWN
        strays = [node for node in self._running_on.get(promise.vmid, ()) if guest is None or node != guest.node]
        outlook, ha_state = self._judge_ha(promise, guest)
        if guest is not None and _matches(promise, guest) and not strays:
            if outlook is None:
                return None
            observed = f"{promise.label} is {guest.detail} on {guest.node}, but HA has not confirmed it"
        else:
            observed = f"{self._observed(promise, guest)}, expected {promise.expected}"
        owner = guest.node if guest else ""
        active_task = self._active_tasks.get(promise.vmid) or self._active_tasks.get(owner, "")
        failures = self._failed_tasks(promise.vmid)
        if outlook is None:
            is_gone = guest is None and self._guest_list_read
            are_tasks_read = all(node in self._tasks_read for node in (owner, *strays))
            at_rest = ((is_gone and not strays) or (known and are_tasks_read)) and not ha_state
            outlook = Outlook.AT_REST if at_rest else Outlook.UNDECIDED
        if outlook is not Outlook.HA_ERROR and (active_task or outlook is Outlook.IN_TRANSITION):
            retrying = any(failure.age < _RETRY_SECONDS for failure in failures)
            outlook = Outlook.UNDECIDED if retrying else Outlook.IN_TRANSITION
        details = [f"a process of the guest is running on {', '.join(strays)}"] if strays else []
        details += filter(None, (ha_state, active_task, *map(_quote, failures)))
        if known and owner not in self._tasks_read:
            details.append(f"the task logs of {owner} could not be read")
        reason = f"{observed} ({'; '.join(details)})" if details else observed
        if outlook is Outlook.HA_ERROR:
            abort = f", abort this run first: {PROGRAM} run.clean &&" if self._open_run else ":"
            reason += f". To recover the HA resource{abort} {PROGRAM} ha.recover {promise.vmid}"
        is_stopped = promise.running and guest is not None and guest.state is GuestState.STOPPED
        return Deviation(promise, outlook, reason, is_stopped)

    def _failed_tasks(self, vmid: int) -> list[_FinishedTask]:
        """Return the last failure of each task type, unless it was long before the guest's last task."""
        tasks = sorted(self._finished_tasks.get(vmid, ()), key=lambda finished: finished.ended_at)
        related = (finished for finished in tasks if finished.ended_at >= tasks[-1].ended_at - _RELATED_SECONDS)
        return list({finished.task.type: finished for finished in related if finished.task.errors}.values())

    def _observed(self, promise: GuestPromise, guest: Guest | None) -> str:
        if guest is None and self._guest_list_read:
            return f"{promise.label} is not in the cluster's guest list"
        if guest is None:
            return f"the state of {promise.label} is unknown because no node returned the guest list"
        if guest.state is not GuestState.UNKNOWN:
            return f"{promise.label} is {guest.detail} on {guest.node}"
        cause = "did not report it" if self._cluster.responding_node(guest.node) else "did not respond"
        return f"the state of {promise.label} is unknown because {guest.node} {cause}"

    def _judge_ha(self, promise: GuestPromise, guest: Guest | None) -> tuple[Outlook | None, str]:
        """Return HA's objection to the promise, or None, and HA's state as text; no text if HA does not act on it."""
        ha = self._ha
        if not ha.resources.is_read:
            return Outlook.UNDECIDED, "the HA configuration could not be read"
        resource, service = ha.resources.value.get(promise.sid), ha.services.get(promise.sid)
        if resource is None or resource.state == "ignored":
            return None, ""
        if ha.manager is None:
            return Outlook.UNDECIDED, "the CRM status could not be read"
        if service is not None and service.state == "error":
            # The CRM clears the error of a disabled resource in its next round.
            return Outlook.UNDECIDED if resource.state == "disabled" else Outlook.HA_ERROR, "HA state: error"
        if ha.manager.disarm:
            return None, ""
        if service is None and not ha.has_active_master:
            return None, "no CRM is active"
        if service is None:
            return Outlook.UNDECIDED, "the CRM has not picked up the HA resource yet"
        state = f"HA state: {service.state}" + (f" to {service.target}" if service.target else "")
        if service.state in _HA_TRANSITIONS:
            return Outlook.IN_TRANSITION if ha.has_active_master else Outlook.UNDECIDED, state
        if is_wanted_by_ha(resource) != promise.running:
            # A request to stop may still be in the CRM's queue, but a request to start changes the resource itself.
            stays_stopped = promise.running and service.state == "stopped"
            return (
                Outlook.AT_REST if stays_stopped else Outlook.UNDECIDED,
                f"{state}, requested state: {resource.state or 'started'}",
            )
        if service.state == "started" and promise.running and not service.running:
            return Outlook.UNDECIDED, "HA state: starting"
        agrees = service.state in ("freeze", "started" if promise.running else "stopped")
        if guest is not None and service.node != guest.node:
            return Outlook.UNDECIDED, f"{state} on {service.node}"
        return None if agrees else Outlook.UNDECIDED, state


_observer = cached_per_facts(_Observer)


def _quote(failure: _FinishedTask) -> str:
    ended = utc_time(failure.ended_at)
    return f"task {failure.task.type} failed on {failure.node} at {ended}: {', '.join(failure.task.errors)}"


def _matches(promise: GuestPromise, guest: Guest) -> bool:
    state = GuestState.RUNNING if promise.running else GuestState.STOPPED
    return guest.state is state and promise.node in ("", guest.node)
