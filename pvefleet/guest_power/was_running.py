"""Decide which stopped guests were running before their node's crash or reboot.

The black box gives the state at one moment before the boot. The node's task history shows what happened afterwards.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from itertools import pairwise

from parsers.task_index import Task
from pvefleet.cluster.status_report import GuestState
from pvefleet.core.fingerprint import is_in_another_cluster, read_fingerprint
from pvefleet.core.formatting import listed, span
from pvefleet.facts.boot_records import BOOT_RECORDS, TASK_HISTORY, RunningGuests
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts
from pvefleet.facts.guest_configs import GUEST_CONFIGS
from pvefleet.facts.guests import GUESTS
from pvefleet.facts.ha import HA
from pvefleet.guest_power import checks
from pvefleet.guest_power.premise import PowerGuest
from pvefleet.guests.inventory import Guest, guest_inventory
from pvefleet.guests.selection import select_guests
from pvefleet.guests.selector import ALL_GUESTS
from pvefleet.ha.resource_steps import STARTED

SECTIONS = (GUESTS, GUEST_CONFIGS, HA, BOOT_RECORDS, TASK_HISTORY)

_STARTS = frozenset({"qmstart", "vzstart", "qmreboot", "vzreboot"})
_SHUTDOWNS = frozenset({"qmshutdown", "vzshutdown"})
_STOPS = _SHUTDOWNS | {"qmstop", "vzstop", "qmsuspend", "vzsuspend", "qmrollback", "vzrollback"}
_REPLACEMENTS = frozenset({"qmdestroy", "vzdestroy", "qmcreate", "vzcreate", "qmrestore", "vzrestore"})
_MIGRATIONS = frozenset({"qmigrate", "vzmigrate"})
_POWER_OFF_SECONDS = 300
"""A node that is still recorded this long after it has stopped all guests was not shutting down."""


class Skipped(StrEnum):
    """Why a guest that was running is not started. The value is shown in the plan."""

    STOPPED = "stopped deliberately"
    HAS_RUN = "already started once since the boot"
    MOVED = "moved to another node"
    REPLACED = "restored or replaced"
    DELETED = "deleted"


@dataclass(slots=True)
class Choice:
    """The guests to start.

    Attributes:
        ages: for each node with a record, the record's age in seconds.
        by_onboot: the nodes without a record.
        unknown: the nodes for whose stopped guests there is no answer, each with the reason.
    """

    vmids: list[int] = field(default_factory=list)
    skipped: dict[Skipped, list[int]] = field(default_factory=dict)
    ages: dict[str, float] = field(default_factory=dict)
    by_onboot: list[str] = field(default_factory=list)
    unknown: dict[str, str] = field(default_factory=dict)

    def notes(self) -> Iterator[str]:
        """Yield the lines that explain the choice in a plan."""
        if self.ages:
            ages = [f"{node} {span(age)}" for node, age in self.ages.items()]
            yield f"age of the black box record from before the boot: {', '.join(ages)}"
        if self.by_onboot:
            yield f"no black box record of {listed(self.by_onboot)} from before the boot; using onboot instead"
        if self.skipped:
            yield "not started: " + "; ".join(f"{listed(vmids)} ({why})" for why, vmids in self.skipped.items())


def choose_guests(facts: ClusterFacts, selector: str, on: Sequence[str]) -> Choice:
    """Return which of the selected guests to start. *facts* must hold :data:`SECTIONS`."""
    choice = Choice()
    records = {node.name: record for node in facts.nodes if (record := record_before_boot(facts, node))}
    recorded = {vmid for record in records.values() for vmid in record.vmids}
    guests = select_guests(facts, selector, on).guests
    now = max((node.machine.value.clock for node in facts.responding_nodes if node.machine.value), default=0.0)
    for node in facts.nodes:
        down = [guest for guest in guests if guest.node == node.name and guest.state is not GuestState.RUNNING]
        if not down:
            continue
        record = records.get(node.name)
        if problem := _missing_evidence(facts, node, record):
            choice.unknown[node.name] = problem
            continue
        if record:
            choice.ages[node.name] = max(0.0, now - record.at)
        else:
            choice.by_onboot.append(node.name)
        timeline = _Timeline(node, record)
        for guest in down:
            outcome = _outcome(facts, guest, timeline, was_recorded=guest.vmid in recorded)
            if isinstance(outcome, Skipped):
                choice.skipped.setdefault(outcome, []).append(guest.vmid)
            elif outcome:
                choice.vmids.append(guest.vmid)
    deleted = recorded - {guest.vmid for guest in guest_inventory(facts).guests}
    if deleted and selector == ALL_GUESTS and not on:
        choice.skipped[Skipped.DELETED] = sorted(deleted)
    return choice


def record_before_boot(facts: ClusterFacts, node: NodeFacts) -> RunningGuests | None:
    """Return the newest record of *node* from before its current boot, or its last one if it is unreachable."""
    machine = node.machine.value
    candidates: list[RunningGuests | None] = []
    for holder in facts.responding_nodes:
        for record in holder[BOOT_RECORDS].value or ():
            if record.node != node.pve_name:
                continue
            is_current_boot = machine is not None and (
                record.boot_id == machine.boot_id
                if record.boot_id
                else record.latest.at >= machine.clock - machine.uptime
            )
            candidates.append(record.before if is_current_boot else record.latest)
    own_cluster = (
        running
        for running in candidates
        if running and not is_in_another_cluster(read_fingerprint(running.fingerprint), facts.fingerprint)
    )
    return max(own_cluster, key=lambda running: running.at, default=None)


def _missing_evidence(facts: ClusterFacts, node: NodeFacts, record: RunningGuests | None) -> str:
    """Return why the node's guests cannot be judged. An unreachable node blocks its guests in the plan instead."""
    if not node.responded:
        return ""
    unread = [holder.name for holder in facts.responding_nodes if holder[BOOT_RECORDS].value is None]
    if unread and (record is None or node.name in unread):
        return f"the black box on {listed(unread)} could not be read"
    if node.machine.value is None:
        return "its boot time could not be read"
    history = node[TASK_HISTORY].value
    if history is None:
        return "its task history could not be read"
    if record and history.complete_since > record.at:
        return "its task history does not reach back to the black box record"
    return ""


def _outcome(facts: ClusterFacts, guest: Guest, timeline: _Timeline, *, was_recorded: bool) -> Skipped | bool:
    """Return whether to start the guest, or why not although it was running."""
    record = timeline.record
    # A guest whose configuration is unreadable is passed on, so that the plan reports it.
    expected = guest.vmid in record.vmids if record else guest.conf is None or guest.conf.get("onboot") == "1"
    if requested := checks.managed_state(facts, PowerGuest(guest.vmid, guest.type, guest.node)):
        return requested == STARTED or (Skipped.STOPPED if expected or was_recorded else False)
    outcome = timeline.outcome(guest.vmid)
    if outcome is None:
        return expected or (Skipped.MOVED if was_recorded else False)
    if outcome is True:
        return record is not None or expected
    return outcome if expected or was_recorded else False


class _Timeline:
    """The tasks of one node, relative to its record and its current boot."""

    def __init__(self, node: NodeFacts, record: RunningGuests | None) -> None:
        machine, history = node.machine.value, node[TASK_HISTORY].value
        tasks = history.tasks if history else ()
        self.record = record
        self._booted = machine.clock - machine.uptime if machine else float("inf")
        self._node_shutdowns = tuple(self._find_node_shutdowns(tasks))
        self._last: Mapping[str, Task] = {task.upid.id: task for task in tasks if _changes_state(task)}

    def _find_node_shutdowns(self, tasks: Sequence[Task]) -> Iterator[tuple[float, float]]:
        """Yield the start and end of each ``stopall`` with which a boot ended.

        Every shutdown runs ``stopall``, and every boot ``startall``. A ``stopall`` that is directly followed by
        another one was therefore an operator's bulk shutdown.
        """
        bulk = [task for task in tasks if task.upid.type in ("startall", "stopall")]
        earlier: list[Task | None] = [task for task in bulk if task.upid.starttime < self._booted]
        for task, following in pairwise([*earlier, None]):
            if task is None or task.upid.type != "stopall" or (following and following.upid.type == "stopall"):
                continue
            end = min(task.endtime or self._booted, self._booted)
            if self.record is None or self.record.at <= end + _POWER_OFF_SECONDS:
                yield task.upid.starttime, end

    def outcome(self, vmid: int) -> Skipped | bool | None:
        """Return True if the guest ran until a boot ended, why it stays off, or None if the record decides."""
        task = self._last.get(str(vmid))
        if task is None:
            return None
        kind, started = task.upid.type, task.upid.starttime
        if kind in _SHUTDOWNS and any(start <= started <= end for start, end in self._node_shutdowns):
            # stopall shuts down only running guests, so this also corrects a record from the middle of it.
            return True
        if self.record and task.endtime is not None and task.endtime < int(self.record.at):
            return None
        if kind in _STARTS:
            return started < self._booted or Skipped.HAS_RUN
        if kind in _STOPS:
            return Skipped.STOPPED
        if self.record is None:
            return None
        return Skipped.MOVED if kind in _MIGRATIONS else Skipped.REPLACED


def _changes_state(task: Task) -> bool:
    """Return whether the task counts. A failed stop still shows the operator's intent; a failed start has no effect."""
    kind = task.upid.type
    return kind in _STOPS or kind in _REPLACEMENTS or (task.succeeded and (kind in _STARTS or kind in _MIGRATIONS))
