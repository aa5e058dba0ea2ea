"""The facts that advice depends on. Every report reads them, so that a finding has the same advice in all reports.

They are kept apart from the report's own sections, and add no findings. :mod:`.model.advice.advice_facts` uses them.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from pvefleet.facts.agent.black_box import BLACK_BOX
from pvefleet.facts.agent.boot_records import BOOT_RECORDS, TASK_HISTORY
from pvefleet.facts.agent.guard import GUARD
from pvefleet.facts.backup.jobs import BACKUP_JOBS, BACKUP_TASKS
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.held import HELD_GUESTS
from pvefleet.facts.guests.last_samples import RUNNING_BEFORE_BOOT
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.facts.guests.machine_states import MACHINE_STATES
from pvefleet.facts.guests.owed_starts import OWED_STARTS
from pvefleet.facts.guests.replication import REPLICATION, REPLICATION_CONFIG
from pvefleet.facts.guests.room import HOST_RESOURCES, ROOM, STORAGE_ERRORS, STORAGE_STATES
from pvefleet.facts.guests.tasks import GUEST_TASKS
from pvefleet.facts.guests.unsynced_replicas import unsynced_replicas
from pvefleet.facts.host.network import NETWORK
from pvefleet.facts.host.services import BOOT_SECONDS, LOOP_JOURNALS, UNIT_JOURNALS, UNIT_STATES
from pvefleet.facts.isolation import ISOLATION
from pvefleet.facts.pve.ha import HA, HA_RECOVERIES
from pvefleet.facts.pve.node_logins import NODE_LOGINS, TRANSFER_NETWORKS
from pvefleet.facts.runs.held_run import RUNS
from pvefleet.facts.section import Section
from pvefleet.facts.storage.boot_mounts import MANUAL_MOUNTS
from pvefleet.facts.storage.disk_ages import DISK_AGES
from pvefleet.facts.storage.local_volumes import LOCAL_VOLUMES
from pvefleet.facts.storage.volumes import VOLUMES
from pvefleet.facts.storage.zfs import ZFS

_MAX_RECENT_TASKS = 25
"""Proxmox VE drops older tasks from its list of active tasks."""
RECENT_BOOT_SECONDS = 6 * 3600.0
"""For this long after a node's boot, the status looks for the guests that HA has recovered from the node."""
_FENCING_SECONDS = 60.0
_DAY = 86400.0


@dataclass(frozen=True, slots=True)
class AdviceNeed:
    """The sections that one piece of advice needs.

    Attributes:
        occurs: whether the first poll shows the fault. A follow-up poll then reads the sections. None adds them to the
            first poll, which is only for sections that start no program on a healthy node.
    """

    sections: tuple[Section, ...]
    occurs: Callable[[ClusterFacts], bool] | None = None


def _is_a_node_missing(facts: ClusterFacts) -> bool:
    quorate = [node for node in facts.nodes if node.is_known_quorate]
    members = (member for node in quorate if node.members.or_none for member in node.members.value.nodes)
    return bool(quorate) and not (
        all(node.responded for node in facts.nodes) and all(member.online for member in members)
    )


def _has_a_lock_without_task(facts: ClusterFacts) -> bool:
    sections = [node[GUEST_CONFIGS] for node in facts.nodes if node.has(GUEST_CONFIGS)]
    # A backup of several guests is one task without a VMID.
    tasks = {task.upid.id or task.upid.type for section in sections for task in section.tasks.or_else(())}
    in_use = (None, "suspended", "backup" if "vzdump" in tasks else None)
    files = (file for section in sections if section.files.or_none for file in section.files.value.files)
    return any(file.conf and file.conf.get("lock") not in in_use and str(file.vmid) not in tasks for file in files)


def _has_a_failing_job(facts: ClusterFacts) -> bool:
    """Check for a job that fails although its target is online. The state of a deleted job can remain."""
    for node in facts.responding_nodes:
        if node[REPLICATION].jobs.or_none and node.members.or_none:
            online = {member.name for member in node.members.value.nodes if member.online}
            guests = {job.guest for job in node[REPLICATION].jobs.value.jobs if not job.disabled}
            states = node[REPLICATION].states.or_else(())
            if any(state.fail_count and state.target in online and state.guest in guests for state in states):
                return True
    return False


def _has_a_failed_start(facts: ClusterFacts) -> bool:
    states = (node[MACHINE_STATES].or_none for node in facts.nodes if node.has(MACHINE_STATES))
    return any(start.onboot for found in states if found for start in found.failed_starts)


def _has_a_failed_backup(facts: ClusterFacts) -> bool:
    return any(attempt.error for node in facts.nodes for attempt in node[BACKUP_TASKS].or_else(()))


def _has_an_offline_storage(facts: ClusterFacts) -> bool:
    listings = (node[ROOM].storages if node.has(ROOM) else node.get(STORAGE_STATES) for node in facts.responding_nodes)
    return any(storage.status == "inactive" for seen in listings if seen for storage in seen.or_else(()))


def _may_owe_a_guest(facts: ClusterFacts) -> bool:
    """Check for an existing guest that is held, is not running despite a recorded start, or awaits a failback."""
    owners: dict[int, str] = {}
    running: set[int] = set()
    holds = {vmid for node in facts.nodes if (seen := node.get(HELD_GUESTS)) for vmid in seen.or_else(())}
    entries = [entry for node in facts.nodes if (owed := node.get(OWED_STARTS)) for entry in owed.or_else({}).values()]
    for node in facts.responding_nodes if holds or entries else ():
        owned, processes = node.guests_owned.or_none, node[GUESTS].processes.or_none
        owners.update((guest.vmid, guest.node) for guest in (owned.guests if owned else ()))
        running.update(processes.running if processes else ())
    starts = {entry.vmid for entry in entries if entry.is_start}
    away = {entry.vmid for entry in entries if entry.is_away(owners.get(entry.vmid, ""))}
    away |= {entry.vmid for entry in entries if entry.volumes and owners.get(entry.vmid) != entry.home}
    away |= {entry.vmid for entry in entries if entry.volumes_elsewhere}
    return not owners.keys().isdisjoint(holds | (starts - running) | away)


def _may_have_old_volumes(facts: ClusterFacts) -> bool:
    """Check for a node that is back, and on which a restored guest has left local volumes."""
    records = (seen.or_else({}) for node in facts.nodes if (seen := node.get(OWED_STARTS)))
    entries = [entry for record in records for entry in record.values()]
    left = (entry.volumes_on(node.pve_name) for node in facts.responding_nodes for entry in entries)
    return any(left) and _may_owe_a_guest(facts)


def _has_an_ha_node_crashed(facts: ClusterFacts) -> bool:
    """Check for a member of an HA cluster that has booted recently, after another member and without a shutdown."""
    members = [node for node in facts.responding_nodes if node.is_known_quorate]
    if not any(files.resources.or_none for node in members if (files := node[HA].files.or_none)):
        return False
    longest = max((node.machine.value.uptime for node in members if node.machine.is_read), default=0.0)
    limit = min(RECENT_BOOT_SECONDS, longest - _FENCING_SECONDS)
    return any(has_crashed_recently(node) and node.machine.value.uptime < limit for node in members)


def has_crashed_recently(node: NodeFacts) -> bool:
    """Check that the node has booted within a day, and had not stopped its guests in the hours before."""
    ha, machine = node.get(HA), node.machine.or_none
    if ha is None or machine is None or machine.uptime >= _DAY:
        return False
    tasks, booted = ha.recent_tasks, int(machine.clock - machine.uptime)
    if 0 < len(tasks) < _MAX_RECENT_TASKS and tasks[0][0] >= booted and tasks[0][1] == "startall":
        return False  # The node's very first task is that of this boot.
    # Every boot runs startall, so a stopall before an earlier boot says nothing about the end of that boot.
    previous = max((time for time, kind in tasks if kind == "startall" and time < booted), default=0)
    return not any(kind == "stopall" and time >= max(previous, booted - RECENT_BOOT_SECONDS) for time, kind in tasks)


def _may_have_lost_a_guest_in_a_crash(facts: ClusterFacts) -> bool:
    """Check for a stopped guest on a crashed node."""
    for node in facts.responding_nodes:
        owned, processes = node.guests_owned.or_none, node[GUESTS].processes.or_none
        own = {guest.vmid for guest in owned.guests if guest.node == node.pve_name} if owned else set()
        if processes and own.difference(processes.running) and has_crashed_recently(node):
            return True
    return False


def _has_a_guest_with_copies_in_ha_error(facts: ClusterFacts) -> bool:
    for node in facts.responding_nodes:
        files, jobs = node[HA].files.or_none, node[REPLICATION].jobs.or_none
        if files and jobs and (manager := files.manager.or_none):
            failed = {service.sid.partition(":")[2] for service in manager.services if service.state == "error"}
            rescued = owed.or_else({}) if (owed := node.get(OWED_STARTS)) else ()
            if any(str(vmid) in failed for vmid in (*rescued, *(job.guest for job in jobs.jobs))):
                return True
    return False


def _has_kept_disks(facts: ClusterFacts) -> bool:
    """Check for a disk that the guard has salvaged, and that still exists."""
    for node in facts.responding_nodes:
        guard = seen.or_none if (seen := node.get(GUARD)) else None
        if (
            guard
            and guard.kept_disks
            and any(held.dataset in guard.kept_disks for held in node[REPLICATION].held.or_else(()))
        ):
            return True
    return False


def _has_a_disabled_job(facts: ClusterFacts) -> bool:
    files = (node[REPLICATION].jobs.or_none for node in facts.responding_nodes)
    return any(job.disabled for file in files if file for job in file.jobs)


def _has_a_restart_loop(facts: ClusterFacts) -> bool:
    states = ((node, seen.or_else({})) for node in facts.nodes if (seen := node.get(UNIT_STATES)))
    return any(unit.is_looping(node.machine.or_none) for node, units in states for unit in units.values())


def _lacks_corosync_after_a_boot(facts: ClusterFacts) -> bool:
    machines = (node.machine.or_none for node in facts.nodes if node.quorum.problem and node.conf_running_file.is_read)
    return any(machine.uptime < BOOT_SECONDS for machine in machines if machine)


def _has_lost_a_link(facts: ClusterFacts) -> bool:
    peers = (peer for node in facts.nodes if node.reach and node.reach.or_none for peer in node.reach.value.peers)
    return any(len({link.connected for link in peer.links}) > 1 for peer in peers)


REPAIR_LINK = AdviceNeed((NETWORK,), _has_lost_a_link)
REPAIR_JOB = AdviceNeed((NODE_LOGINS, TRANSFER_NETWORKS, GUESTS, GUEST_CONFIGS, ZFS), _has_a_failing_job)
REPAIR_START = AdviceNeed(
    (GUESTS, GUEST_CONFIGS, REPLICATION_CONFIG, LOCAL_VOLUMES, HOST_RESOURCES, GUEST_TASKS, MANUAL_MOUNTS),
    _has_a_failed_start,
)
REPAIR_MIGRATION = AdviceNeed(
    (*REPAIR_JOB.sections, *REPAIR_START.sections),
    lambda facts: any(node.has(HA) and node[HA].failing_migrations for node in facts.nodes),
)
REPAIR_BACKUP = AdviceNeed((LOCAL_VOLUMES, VOLUMES, ZFS), _has_a_failed_backup)
REPAIR_STORAGE = AdviceNeed((STORAGE_ERRORS, BACKUP_JOBS), _has_an_offline_storage)
POWER_ON_NODE = AdviceNeed((REPLICATION, HA, HA_RECOVERIES, BLACK_BOX, GUEST_CONFIGS), _is_a_node_missing)
SALVAGE_DATA = AdviceNeed(
    (GUEST_CONFIGS, ZFS, HA, HA_RECOVERIES, HELD_GUESTS), lambda facts: bool(unsynced_replicas(facts))
)
START_UNLOCKED_GUEST = AdviceNeed((GUESTS, HELD_GUESTS), _has_a_lock_without_task)
CONFIRM_OWED_GUEST = AdviceNeed((GUEST_CONFIGS, TASK_HISTORY), _may_owe_a_guest)
FIND_OLD_VOLUMES = AdviceNeed((LOCAL_VOLUMES, ZFS, REPLICATION), _may_have_old_volumes)
FIND_RECOVERED_GUESTS = AdviceNeed((HA_RECOVERIES, GUEST_CONFIGS, TASK_HISTORY, DISK_AGES), _has_an_ha_node_crashed)
LIST_KEPT_DISKS = AdviceNeed((DISK_AGES, GUEST_CONFIGS), _has_kept_disks)
FIND_CRASHED_GUESTS = AdviceNeed(
    (BOOT_RECORDS, RUNNING_BEFORE_BOOT, GUEST_CONFIGS, TASK_HISTORY), _may_have_lost_a_guest_in_a_crash
)
FIND_COPY = AdviceNeed((GUEST_CONFIGS, ZFS, LOCAL_VOLUMES), _has_a_guest_with_copies_in_ha_error)
FIND_RESCUE = AdviceNeed((OWED_STARTS, HA, GUESTS, *FIND_RECOVERED_GUESTS.sections), _has_a_disabled_job)
RECONNECT_NODE = AdviceNeed((ISOLATION,))
START_SERVICE = AdviceNeed((UNIT_JOURNALS,))
END_RESTART_LOOP = AdviceNeed((LOOP_JOURNALS,), _has_a_restart_loop)
WAIT_FOR_COROSYNC = AdviceNeed((UNIT_STATES,), _lacks_corosync_after_a_boot)
RUN_A_CHANGE = AdviceNeed((RUNS,))
NEEDS = (
    *(POWER_ON_NODE, START_UNLOCKED_GUEST, RECONNECT_NODE, START_SERVICE, RUN_A_CHANGE),
    *(REPAIR_JOB, REPAIR_START, REPAIR_MIGRATION, REPAIR_BACKUP, REPAIR_STORAGE, SALVAGE_DATA, CONFIRM_OWED_GUEST),
    *(
        REPAIR_LINK,
        FIND_OLD_VOLUMES,
        FIND_RECOVERED_GUESTS,
        FIND_CRASHED_GUESTS,
        FIND_COPY,
        LIST_KEPT_DISKS,
        FIND_RESCUE,
        END_RESTART_LOOP,
        WAIT_FOR_COROSYNC,
    ),
)
IN_FIRST_POLL = frozenset(section for need in NEEDS if need.occurs is None for section in need.sections)
