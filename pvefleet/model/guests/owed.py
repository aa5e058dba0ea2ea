"""What is each guest owed: a hold, a start, a failback, or nothing?

All are recorded in /etc/pve with the guest's identity, so they outlast the run that recorded them. A record counts
until it is met, the guest is gone, or ``--discard`` removes it. A status writes nothing, so a record can
remain after that: always ask this module instead of reading the sections.

Until ``cluster.start`` has completed, the starts of a cluster shutdown are in its journal, and the nodes' markers keep
them in the status (:mod:`pvefleet.model.runs.last_shutdown`). That command records the guests that it leaves out.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from typing import TypeVar

from pvefleet.facts.agent.boot_records import TASK_HISTORY, TaskHistory
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.held import HELD_GUESTS, HeldGuest
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.facts.guests.owed_starts import OWED_STARTS, OwedStart
from pvefleet.facts.host.machine import Machine
from pvefleet.facts.observation import Seen
from pvefleet.model.advice.advice_facts import with_advice_facts
from pvefleet.model.cached_per_facts import cached_per_facts
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import GuestState
from pvefleet.model.guests.identity import REPLACING_HOLDER, identity_of, is_another_guest
from pvefleet.model.node import ClusterNode

READS = frozenset({HELD_GUESTS, OWED_STARTS, GUESTS, GUEST_CONFIGS, TASK_HISTORY})
"""Without the last two, a reused VMID or a guest that has run in the meantime is not recognized."""

WITHOUT_CONFIG = "no-configuration"
"""The event of a VMID that had only volumes or backups after a rebuild. Its start is owed only if it has ``onboot``."""

_START_TASKS = ("qmstart", "vzstart")
_RESTORE_TASKS = ("qmrestore", "vzrestore")
_STOP_TASKS = ("qmstop", "qmshutdown", "vzstop", "vzshutdown")
_NOTICE = 300
"""The seconds by which a recorded failure may be later than the next boot of its node."""
_T = TypeVar("_T")


def owed_guests(cluster: Cluster) -> Seen[Mapping[int, HeldGuest | OwedStart]]:
    """Return what each guest is owed. A held guest's start waits for the release."""
    starts, holds = owed_starts(cluster), held_guests(cluster)
    owed: Mapping[int, HeldGuest | OwedStart] | None = None
    if starts.is_read and holds.is_read:
        owed = {**starts.value, **holds.value}
    return Seen.derived("the records of held guests and owed starts", owed)


@cached_per_facts
def held_guests(cluster: Cluster) -> Seen[Mapping[int, HeldGuest]]:
    """Return the held guests by VMID."""
    recorded, ended = authoritative_record(cluster, lambda node: node.held_guests), ended_holds(cluster)
    return recorded.map(lambda holds: {vmid: hold for vmid, hold in holds.items() if vmid not in ended})


@cached_per_facts
def ended_holds(cluster: Cluster) -> Mapping[int, HeldGuest]:
    """Return the recorded holds whose guest is gone. The guest of an unfinished restore is still expected."""
    holds = authoritative_record(cluster, lambda node: node.held_guests).or_else({})
    return {vmid: hold for vmid, hold in holds.items() if hold.by != REPLACING_HOLDER and _is_gone(cluster, hold)}


def recorded_starts(cluster: Cluster) -> Seen[Mapping[int, OwedStart]]:
    """Return the record of starts, including the starts that are no longer owed."""
    record = authoritative_record(cluster, lambda node: node.owed_starts)
    return record.map(lambda entries: {vmid: entry for vmid, entry in entries.items() if entry.is_start})


@cached_per_facts
def owed_starts(cluster: Cluster) -> Seen[Mapping[int, OwedStart]]:
    """Return the guests that should be running and are not known to have run since."""
    recorded = recorded_starts(cluster)
    return recorded.map(lambda starts: {vmid: start for vmid, start in starts.items() if not _is_over(cluster, start)})


def _is_over(cluster: Cluster, start: OwedStart) -> bool:
    return any(has_ended(cluster, start) for has_ended in (_is_gone, _has_run, _stays_off, _is_past))


@cached_per_facts
def owed_failbacks(cluster: Cluster) -> Mapping[int, str]:
    """Return the former node of each guest that a failover or a restore has moved. A migration ends the failback."""
    found = {}
    for entry in _entries(cluster).values():
        home = cluster.names.inventory_names.get(entry.home)
        if home and _is_away(cluster, entry) and not _is_gone(cluster, entry):
            found[entry.vmid] = home
    return found


def suspended_failbacks(cluster: Cluster) -> frozenset[int]:
    """Return the guests whose HA failback was turned off for a rescue."""
    entries = _entries(cluster).values()
    return frozenset(entry.vmid for entry in entries if entry.is_failback_off and not _is_gone(cluster, entry))


def _is_away(cluster: Cluster, entry: OwedStart) -> bool:
    owner = cluster.names.in_cluster(with_advice_facts(cluster).reported_owner(entry.vmid))
    return entry.is_away(owner) and not _has_migrated(cluster, entry.vmid, since=entry.since)


def _entries(cluster: Cluster) -> Mapping[int, OwedStart]:
    return authoritative_record(cluster, lambda node: node.owed_starts).or_else({})


@dataclass(frozen=True, slots=True)
class Departure:
    """What the record says about a failed node that a guest has left.

    Attributes:
        at: the time of the failure; 0 if it is unknown.
        volumes: the IDs of the guest's local volumes there, unless a replication job keeps track of them.
        disks: the volume ID of each disk option at that time. A restore renumbers the disks.
    """

    at: int
    volumes: tuple[str, ...]
    disks: Mapping[str, str]

    def old_volumes(self, volumes: Mapping[str, str]) -> list[str] | None:
        """Return the IDs that the guest's present *volumes*, which are given by option, had on the node.

        Return None if that is unknown, or if a disk was on another storage, from which a rename cannot move it.
        """
        old = [self.disks.get(key, volume) for key, volume in volumes.items()]
        if not self.disks:
            # The records of releases up to 0.6.0 show only the order of the disks.
            return old if not self.volumes or [volume for volume in self.volumes if volume in old] == old else None
        return None if self.has_moved(volumes) or len(set(old)) < len(old) else old

    def has_moved(self, volumes: Mapping[str, str]) -> bool:
        """Check that one of the guest's present *volumes* is on another storage than it was on the node."""
        pairs = ((self.disks.get(key, volume), volume) for key, volume in volumes.items())
        return any(before.partition(":")[0] != now.partition(":")[0] for before, now in pairs)


@cached_per_facts
def departures(cluster: Cluster) -> Mapping[tuple[int, str], Departure]:
    """Return the failed nodes that each guest has left in its rescue, by VMID and node, even after a migration."""
    found = all_departures(cluster).items()
    return {key: left for key, left in found if key[1] != with_advice_facts(cluster).reported_owner(key[0])}


@cached_per_facts
def all_departures(cluster: Cluster) -> Mapping[tuple[int, str], Departure]:
    """Return the :func:`departures`, and those from the nodes that own the guests again."""
    found = {}
    for entry in _entries(cluster).values():
        legacy = {entry.home: 0} if entry.is_restored or entry.home != entry.target else {}
        for node, time in (legacy | dict(entry.left_at)).items():
            name = cluster.names.inventory_names.get(node)
            if name and not _is_gone(cluster, entry):
                found[entry.vmid, name] = Departure(time, entry.volumes_on(node), entry.disks.get(node, {}))
    return found


def recorded_entry(cluster: Cluster, vmid: int) -> OwedStart | None:
    """Return the guest's entry, unless it is that of an earlier guest with the VMID."""
    entry = _entries(cluster).get(vmid)
    return None if entry is None or _is_gone(cluster, entry) else entry


def was_handled_since_boot(cluster: Cluster, vmid: int, machine: Machine) -> bool:
    """Check that the guest was last stopped on purpose, or has run or been recorded since its node's failure."""
    entry, booted = recorded_entry(cluster, vmid), machine.clock - machine.uptime
    last = max(_power_tasks(cluster).get(str(vmid), ()), default=None)
    if last and (last.is_this_boot or not last.is_start):
        return True
    return entry is not None and (
        entry.since > booted or (not entry.is_start and entry.since >= (last.at if last else 0))
    )


def was_never_started(cluster: Cluster, vmid: int, node: str) -> bool:
    """Check that the task history of the guest's *node* is complete, and that no node has started the guest."""
    is_complete = any(name == node and not history.complete_since for name, _, history in _task_histories(cluster))
    return is_complete and str(vmid) not in _power_tasks(cluster)


def was_restored_from(cluster: Cluster, vmid: int, node: str) -> bool:
    """Check that the guest was restored elsewhere while its *node* was down, even if it has migrated since."""
    entry = recorded_entry(cluster, vmid)
    return entry is not None and entry.is_restored and cluster.names.cluster_names.get(node) == entry.home


def left_volumes(cluster: Cluster, vmid: int, node: str) -> tuple[str, ...]:
    """Return the IDs of the local volumes that a guest without a replication job has left on *node*."""
    departure = departures(cluster).get((vmid, node))
    return departure.volumes if departure else ()


def untouched_volumes(cluster: Cluster, vmid: int, node: str) -> tuple[str, ...]:
    """Return the volumes that the guest has left on *node*, unless new disks may have taken their names since."""
    departure = all_departures(cluster).get((vmid, node))
    if departure is None or may_have_migrated(cluster, vmid, node, since=departure.at):
        return ()
    tasks = (task for name, _, history in _task_histories(cluster) if name == node for task in history.tasks)
    used = (task.upid for task in tasks if task.succeeded and task.upid.type in (*_START_TASKS, *_RESTORE_TASKS))
    return () if any(upid.id == str(vmid) and upid.starttime > departure.at for upid in used) else departure.volumes


def may_have_migrated(cluster: Cluster, vmid: int, node: str, *, since: float) -> bool:
    """Check that the guest has migrated after *since*, or that the task history of its *node* cannot rule that out."""
    is_known = any(name == node and history.complete_since <= since for name, _, history in _task_histories(cluster))
    return not is_known or _has_migrated(cluster, vmid, since=since)


def _has_migrated(cluster: Cluster, vmid: int, *, since: float) -> bool:
    migration = with_advice_facts(cluster).last_migrations.get(str(vmid))
    return migration is not None and migration.upid.starttime > since


def may_have_run(cluster: Cluster, start: OwedStart) -> bool:
    """Return whether the task history of the guest's node is unread, or too short to show that the start was met."""
    guest = with_advice_facts(cluster).guests_by_vmid.get(start.vmid)
    histories = (history for node, _, history in _task_histories(cluster) if guest and node == guest.node)
    return not any(history.complete_since <= start.since for history in histories)


def stopped_after_start(cluster: Cluster, since: Mapping[str, float]) -> frozenset[int]:
    """Return the guests that were started and stopped again in their node's current boot, after its *since*."""
    stopped: set[str] = set()
    for node, machine, history in _task_histories(cluster):
        started: set[str] = set()
        # A task that seems to start in the future is from before a power cut that has reset the clock.
        first, last = max(since.get(node, 0), machine.clock - machine.uptime), machine.clock
        # The start time decides, because a task that a power-off interrupted is closed after the boot.
        for task in (task for task in history.tasks if first < task.upid.starttime <= last):
            if task.upid.type in _START_TASKS and task.succeeded:
                started.add(task.upid.id)
                stopped.discard(task.upid.id)
            elif task.upid.type in _STOP_TASKS and task.upid.id in started:
                stopped.add(task.upid.id)
    return frozenset(int(vmid) for vmid in stopped if vmid.isdecimal())


def authoritative_record(cluster: Cluster, question: Callable[[ClusterNode], Seen[_T]]) -> Seen[_T]:
    """Return a record in /etc/pve. Without quorum, any member's copy is used."""
    # A host that is not a member yet has an empty record of its own.
    members = [node for node in cluster.responding_nodes if node.conf_cluster_file.or_none]
    copies = [question(node) for node in cluster.quorate_nodes or members or cluster.responding_nodes]
    unread: Seen[_T] = copies[0] if copies else Seen.derived("/etc/pve", None)
    return next((copy for copy in copies if copy.is_read), unread)


def _is_gone(cluster: Cluster, record: HeldGuest | OwedStart) -> bool:
    """Return whether the guest is known to be destroyed, even if another guest has its VMID now."""
    cluster = with_advice_facts(cluster)
    guest = cluster.guests_by_vmid.get(record.vmid)
    if guest is None:
        return cluster.guest_inventory.known
    return guest.conf is not None and is_another_guest(record.identity, identity_of(guest.type, guest.conf))


def _stays_off(cluster: Cluster, start: OwedStart) -> bool:
    """Return whether a guest that had no configuration has one now, which does not ask for a start."""
    guest = with_advice_facts(cluster).guests_by_vmid.get(start.vmid) if start.event == WITHOUT_CONFIG else None
    return guest is not None and guest.starts_at_boot.is_no


def _is_past(cluster: Cluster, start: OwedStart) -> bool:
    """Return whether a failover's guest has moved on, and the task history no longer reaches back to the failover.

    A failover records the start before it makes it. Only a failback removes that record, and a migration does not.
    """
    is_of_rescue = start.by == "guest.failover" or start.failed_node
    guest = with_advice_facts(cluster).guests_by_vmid.get(start.vmid) if is_of_rescue else None
    if guest is None or cluster.names.in_cluster(guest.node) in (start.target, start.failed_node):
        return False
    return any(history.complete_since > start.since for _, _, history in _task_histories(cluster))


def _has_run(cluster: Cluster, start: OwedStart) -> bool:
    guest = with_advice_facts(cluster).guests_by_vmid.get(start.vmid)
    if guest is not None and guest.state is GuestState.RUNNING:
        return True
    tasks = _power_tasks(cluster).get(str(start.vmid), ())
    if not start.failed_node:
        # A stop before the boot may be part of the shutdown for which the start is owed.
        return any(task.at >= start.since and (task.is_start or task.is_this_boot) for task in tasks)
    if last := max((task for task in tasks if task.at >= start.since), default=None):
        # If the node that took the guest over has crashed too, the guest is owed its start again.
        return last.is_this_boot or not last.is_start or not _is_away(cluster, start)
    # A node that was only isolated has kept its guests.
    machine = cluster.machines.get(guest.node) if guest else None
    is_on_failed_node = guest is not None and cluster.names.in_cluster(guest.node) == start.failed_node
    return is_on_failed_node and machine is not None and machine.clock - machine.uptime < start.failed_at - _NOTICE


def was_stopped_by_migration(cluster: Cluster, vmid: int) -> bool:
    """Check that a container was running until its migration failed, which stops it without a task of its own."""
    guest, last = cluster.guests_by_vmid.get(vmid), max(_power_tasks(cluster).get(str(vmid), ()), default=None)
    if guest is None or guest.state is not GuestState.STOPPED or last is None or not last.is_start:
        return False
    failed = (task.upid for _, _, history in _task_histories(cluster) for task in history.tasks if not task.succeeded)
    return any((upid.type, upid.id) == ("vzmigrate", str(vmid)) and upid.starttime >= last.at for upid in failed)


def first_start_after(cluster: Cluster, vmid: int, time: float) -> int | None:
    """Return when the guest was first started after *time*, if a task log shows that."""
    tasks = _power_tasks(cluster).get(str(vmid), ())
    return min((task.at for task in tasks if task.is_start and task.at > time), default=None)


def was_started_before(cluster: Cluster, vmid: int, time: float) -> bool:
    """Check that the task logs show a start of the guest before *time*, and no stop between the two."""
    earlier = [task for task in _power_tasks(cluster).get(str(vmid), ()) if task.at < time]
    return bool(earlier) and max(earlier).is_start


@dataclass(frozen=True, slots=True, order=True)
class _PowerTask:
    at: int
    is_start: bool
    is_this_boot: bool


@cached_per_facts
def _power_tasks(cluster: Cluster) -> Mapping[str, list[_PowerTask]]:
    """Return the successful starts and stops of each guest."""
    found: dict[str, list[_PowerTask]] = {}
    for _, machine, history in _task_histories(cluster):
        for task in history.tasks:
            if task.succeeded and task.upid.type in (*_START_TASKS, *_STOP_TASKS):
                time, is_start = task.upid.starttime, task.upid.type in _START_TASKS
                power_task = _PowerTask(time, is_start, time > machine.clock - machine.uptime)
                found.setdefault(task.upid.id, []).append(power_task)
    return found


def _task_histories(cluster: Cluster) -> Iterator[tuple[str, Machine, TaskHistory]]:
    """Yield the name, the clock and the tasks of each node for which they were read."""
    for node in with_advice_facts(cluster).responding_nodes:
        if node.machine.is_read and node.task_history.is_read:
            yield node.name, node.machine.value, node.task_history.value
