"""Decide which stopped guests were running before their node's crash or reboot.

The black box gives the state at one moment before the boot. The node's task history shows what happened afterwards.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from enum import StrEnum

from parsers.task_index import Task
from pvefleet.core.formatting import listed, span
from pvefleet.core.program import PROGRAM
from pvefleet.facts.agent.black_box import RunningGuests
from pvefleet.facts.agent.boot_records import BOOT_RECORDS, TASK_HISTORY
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.facts.pve.ha import HA
from pvefleet.features.guest_power import checks
from pvefleet.features.guest_power.premise import PowerGuest
from pvefleet.features.guests.selection import select_guests
from pvefleet.features.guests.selector import ALL_GUESTS
from pvefleet.features.ha.resource_steps import STARTED
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import Guest, GuestState
from pvefleet.model.node import ClusterNode

SECTIONS = (GUESTS, GUEST_CONFIGS, HA, BOOT_RECORDS, TASK_HISTORY)

_STARTS = frozenset({"qmstart", "vzstart", "qmreboot", "vzreboot"})
_SHUTDOWNS = frozenset({"qmshutdown", "vzshutdown"})
_STOPS = _SHUTDOWNS | {"qmstop", "vzstop", "qmsuspend", "vzsuspend"}
_REPLACEMENTS = frozenset(
    {"qmdestroy", "vzdestroy", "qmcreate", "vzcreate", "qmrestore", "vzrestore", "qmrollback", "vzrollback"}
)
_POWER_OFF_SECONDS = 300
"""A node that is still recorded this long after it has stopped all guests was not shutting down."""
_SAME_OUTAGE_SECONDS = 600
"""Nodes whose last records are this close failed together."""
_RECENT_DAYS = 7
"""Unless the operator selects guests or nodes, an older boot is not the one to recover from."""


class Skipped(StrEnum):
    """Why a guest that was running is not started. The value is shown in the plan."""

    STOPPED = "stopped deliberately"
    HAS_RUN = "already started once since the boot"
    REPLACED = "restored, rolled back or replaced"
    DELETED = "deleted"


@dataclass(slots=True)
class Choice:
    """The guests to start.

    Attributes:
        ages: for each node with a record, the record's age in seconds.
        by_onboot: the nodes without a record.
        not_rebooted: the nodes that were left out because of their uptime.
        unknown: the nodes for whose stopped guests there is no answer, each with the reason.
    """

    vmids: list[int] = field(default_factory=list)
    skipped: dict[Skipped, list[int]] = field(default_factory=dict)
    ages: dict[str, float] = field(default_factory=dict)
    by_onboot: list[str] = field(default_factory=list)
    not_rebooted: list[str] = field(default_factory=list)
    unknown: dict[str, str] = field(default_factory=dict)

    def notes(self) -> Iterator[str]:
        """Yield up to three lines that explain the choice in a plan."""
        if self.ages:
            ages = [f"{node} {span(age)}" for node, age in self.ages.items()]
            yield f"age of the black box record from before the boot: {', '.join(ages)}"
        if self.by_onboot:
            yield f"no black box record of {listed(self.by_onboot)} from before the boot; using onboot instead"
        left_out = [f"{listed(vmids)} ({why})" for why, vmids in self.skipped.items()]
        if self.not_rebooted:
            left_out.append(
                f"the guests of {listed(self.not_rebooted)} (up for more than {_RECENT_DAYS} days; to include them: "
                f"{PROGRAM} guest.start {ALL_GUESTS} --was-running)"
            )
        if left_out:
            yield f"not started: {'; '.join(left_out)}"


def choose_guests(cluster: Cluster, selector: str, on: Sequence[str]) -> Choice:
    """Return which guests to start. *selector* may be empty. The facts must hold :data:`SECTIONS`."""
    choice, is_narrowed = Choice(), bool(selector or on)
    boots = {node.name: _Boot(cluster, node) for node in cluster.nodes}
    recent = {name: boot for name, boot in boots.items() if is_narrowed or boot.is_recent}
    # Later rows win, so each guest gets the newest record that lists it.
    rows = sorted((at, vmid, name) for name, boot in recent.items() for vmid, at in boot.seen.items())
    sightings = {vmid: recent[name] for _, vmid, name in rows}
    now = max((machine.clock for machine in cluster.machines.values()), default=0.0)
    for guest in select_guests(cluster, selector or ALL_GUESTS, on).guests:
        if guest.state is GuestState.RUNNING:
            continue
        owner = boots.get(guest.node)
        if owner is None:
            choice.unknown[guest.node] = "the node is not in hosts.toml"
            continue
        witness = _witness(guest.vmid, recent.get(guest.node), sightings.get(guest.vmid), now)
        if witness is None:
            _add_once(choice.not_rebooted, guest.node)
            continue
        since = witness.seen.get(guest.vmid, witness.record.at if witness.record else witness.booted)
        if problems := {boot.name: why for boot in (witness, owner) if (why := boot.missing_evidence(since))}:
            choice.unknown |= problems
            continue
        if witness.record:
            choice.ages[witness.name] = max(choice.ages.get(witness.name, 0.0), now - since)
        else:
            _add_once(choice.by_onboot, witness.name)
        outcome = _outcome(cluster, guest, owner, witness)
        if isinstance(outcome, Skipped):
            choice.skipped.setdefault(outcome, []).append(guest.vmid)
        elif outcome:
            choice.vmids.append(guest.vmid)
    if not is_narrowed and (deleted := sightings.keys() - {guest.vmid for guest in cluster.guests}):
        choice.skipped[Skipped.DELETED] = sorted(deleted)
    return choice


def _witness(vmid: int, owner: _Boot | None, sighting: _Boot | None, now: float) -> _Boot | None:
    """Return the node whose record decides: the owner, unless the guest came from a node that has failed meanwhile."""
    if sighting is None or now - sighting.seen[vmid] > _RECENT_DAYS * 86400:
        return owner
    is_outdated = owner and owner.record and owner.record.at > sighting.seen[vmid] + _SAME_OUTAGE_SECONDS
    return owner if is_outdated else sighting


def _add_once(names: list[str], name: str) -> None:
    if name not in names:
        names.append(name)


def _outcome(cluster: Cluster, guest: Guest, owner: _Boot, witness: _Boot) -> Skipped | bool:
    """Return whether to start the guest, or why not although it was running. *witness* has the record to go by."""
    record, seen_at = witness.record, witness.seen.get(guest.vmid)
    # A guest whose configuration is unreadable is passed on, so that the plan reports it.
    expected = seen_at is not None if record else not guest.starts_at_boot.is_no
    if requested := checks.managed_state(cluster, PowerGuest(guest.vmid, guest.type, guest.node)):
        return requested == STARTED or (expected and Skipped.STOPPED)
    last_tasks = [(task, boot) for boot in (witness, owner) if (task := boot.last_tasks.get(str(guest.vmid)))]
    if not last_tasks:
        return expected
    task, boot = max(last_tasks, key=lambda pair: pair[0].upid.starttime)
    if boot.is_part_of_node_shutdown(task):
        # stopall shuts down only running guests, so this also corrects a record from the middle of it.
        return expected or record is not None
    if record and task.endtime is not None and task.endtime < int(seen_at or record.at):
        return expected
    if task.upid.type in _STARTS:
        if task.upid.starttime >= boot.booted:
            return expected and Skipped.HAS_RUN
        return expected or record is not None
    if task.upid.type in _STOPS:
        return expected and Skipped.STOPPED
    return expected and (record is None or Skipped.REPLACED)


class _Boot:
    """A node's current boot, its last record from before it, and its tasks. An unreachable node has only a record."""

    def __init__(self, cluster: Cluster, node: ClusterNode) -> None:
        machine = node.machine.or_none
        self._facts, self._node = cluster, node
        self._history = node.task_history.or_none
        tasks = self._history.tasks if self._history else ()
        self.name = node.name
        self.booted = machine.clock - machine.uptime if machine else float("inf")
        self.is_recent = machine is None or machine.uptime <= _RECENT_DAYS * 86400
        self.record = _record_before_boot(cluster, node)
        self.seen = dict(self.record.guests if self.record else ())
        self.last_tasks = {task.upid.id: task for task in tasks if _changes_state(task)}
        self._node_shutdowns = tuple(self._find_node_shutdowns(tasks))

    def missing_evidence(self, since: float) -> str:
        """Return why it is unknown what happened after *since*. The plan reports an unreachable node instead."""
        if not self._node.responded:
            return ""
        unread = [holder.name for holder in self._facts.responding_nodes if not holder.black_box.is_read]
        if unread and self.record is None:
            return f"the black box on {listed(unread)} could not be read"
        if not self._node.machine.is_read:
            return "its boot time could not be read"
        if self._history is None:
            return "its task history could not be read"
        return "its task history does not reach back far enough" if self._history.complete_since > since else ""

    def is_part_of_node_shutdown(self, task: Task) -> bool:
        """Return whether the node shut the guest down because the node itself was shutting down."""
        started = task.upid.starttime
        if task.upid.type not in _SHUTDOWNS:
            return False
        seen_at = self.seen.get(int(task.upid.id), self.record.at if self.record else 0.0)
        return any(
            start <= started <= end and seen_at <= end + _POWER_OFF_SECONDS for start, end in self._node_shutdowns
        )

    def _find_node_shutdowns(self, tasks: Sequence[Task]) -> Iterator[tuple[float, float]]:
        """Yield the start and end of each ``stopall`` with which a boot ended.

        Every shutdown runs ``stopall`` as root, and every boot ``startall``. A ``stopall`` that is directly followed by
        another one was therefore an operator's bulk shutdown.
        """
        bulk = [
            task for task in tasks if task.upid.type in ("startall", "stopall") and task.upid.starttime < self.booted
        ]
        following: list[Task | None] = [*bulk[1:], None]
        for task, after in zip(bulk, following, strict=False):
            is_last = after is None or after.upid.type == "startall"
            if task.upid.type == "stopall" and task.upid.user == "root@pam" and is_last:
                yield task.upid.starttime, min(task.endtime or self.booted, self.booted)


def _record_before_boot(cluster: Cluster, node: ClusterNode) -> RunningGuests | None:
    """Return the newest record of *node* from before its current boot, or its last one if it is unreachable."""
    machine = node.machine.or_none
    records: list[RunningGuests | None] = []
    for _, summary in cluster.black_box_summaries(node):
        is_current_boot = machine is not None and (
            summary.boot_id == machine.boot_id if summary.boot_id else summary.at >= machine.clock - machine.uptime
        )
        records.append(summary.before_boot if is_current_boot else summary.running)
    return max(filter(None, records), key=lambda record: record.at, default=None)


def _changes_state(task: Task) -> bool:
    """Return whether the task counts. A failed stop still shows the operator's intent; a failed start has no effect.

    A migration does not count: a guest that was running gets a start task on its target.
    """
    kind = task.upid.type
    return kind in _STOPS or kind in _REPLACEMENTS or (task.succeeded and kind in _STARTS)
