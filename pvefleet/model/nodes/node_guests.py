"""What a node says about its guests and their tasks."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import replace
from typing import TYPE_CHECKING, Self

from pvefleet.facts.agent.boot_records import TASK_HISTORY, TaskHistory
from pvefleet.facts.agent.guard import GUARD, Guard
from pvefleet.facts.backup.jobs import BACKUP_JOBS, BACKUP_TASKS, BackupAttempt, BackupJob
from pvefleet.facts.backup.takeovers import TAKEOVERS, Takeover
from pvefleet.facts.cluster_facts import NodeFacts
from pvefleet.facts.guests.configs import GUEST_CONFIGS, ConfigFile
from pvefleet.facts.guests.held import HELD_GUESTS, HeldGuest
from pvefleet.facts.guests.last_samples import LAST_SAMPLES, RUNNING_BEFORE_BOOT, LastSample
from pvefleet.facts.guests.listing import GUESTS, GuestProcesses, LocalGuests
from pvefleet.facts.guests.machine_states import MACHINE_STATES, MachineStates
from pvefleet.facts.guests.marks import GUEST_MARKS, MarkedGuest
from pvefleet.facts.guests.owed_starts import OWED_STARTS, OwedStart
from pvefleet.facts.guests.tasks import CONSOLE_TASKS, GUEST_TASKS, GuestTasks
from pvefleet.facts.observation import Seen
from pvefleet.facts.storage.disk_ages import DISK_AGES, DiskAge

if TYPE_CHECKING:
    from parsers.guest_conf import GuestConf
    from parsers.ha_resources_cfg import HaResource
    from parsers.pmxcfs_vmlist import VmListEntry
    from parsers.task_index import Task
    from parsers.user_cfg import Pool
    from pvefleet.facts.guests.pending_imports import PendingImport


class NodeGuests(NodeFacts):
    """The part of a :class:`.ClusterNode` that concerns guests."""

    __slots__ = ()

    @property
    def guest_processes(self) -> Seen[GuestProcesses]:
        """The guests that have a process here, whichever node owns them."""
        return self[GUESTS].processes

    @property
    def local_guests(self) -> Seen[LocalGuests]:
        """The guests that the node considers its own, with their states and locks."""
        return self[GUESTS].listed

    def without_locks(self, vmids: Collection[int]) -> Self:
        """Return a copy in which these guests are not locked."""
        guests = self.local_guests.or_none
        if guests is None:
            return self
        guests = replace(guests, locked=tuple(guest for guest in guests.locked if guest.vmid not in vmids))
        return self.with_value(GUESTS, self[GUESTS]._replace(listed=self.local_guests.with_value(guests)))

    @property
    def guest_states(self) -> Seen[MachineStates]:
        """The state of each VM according to QEMU, and how the starts at boot have gone."""
        return self[MACHINE_STATES]

    @property
    def last_samples(self) -> Seen[tuple[LastSample, ...]]:
        """The last statistics that the node has received of each guest in the cluster."""
        return self[LAST_SAMPLES]

    @property
    def running_before_boot(self) -> Seen[Mapping[int, bool]]:
        """Whether each guest in the cluster was running when this node went down, according to its statistics."""
        return self[RUNNING_BEFORE_BOOT]

    @property
    def pending_imports(self) -> Seen[tuple[PendingImport, ...]] | None:
        """The processes that receive a volume. None in a recording without them."""
        return self[GUESTS].imports

    @property
    def known_guests(self) -> Seen[tuple[VmListEntry, ...]]:
        """Every guest in the node's copy of /etc/pve. The owner has its name in the cluster."""
        return self.guests_owned.map(lambda listed: listed.guests)

    @property
    def own_vmids(self) -> Seen[frozenset[int]]:
        """The guests that the node's copy of /etc/pve assigns to the node itself."""
        return self.known_guests.map(
            lambda guests: frozenset(guest.vmid for guest in guests if guest.node == self.pve_name)
        )

    @property
    def config_files(self) -> Seen[tuple[ConfigFile, ...]]:
        """The guests' configuration files that the node has sent: its own, or those of all nodes."""
        return self[GUEST_CONFIGS].files.map(lambda read: read.files)

    @property
    def own_configs(self) -> Seen[dict[int, GuestConf | None]]:
        """The configurations in the node's own directory, by VMID. None stands for one that could not be parsed."""
        return self.config_files.map(
            lambda files: {file.vmid: file.conf for file in files if file.node == self.pve_name}
        )

    @property
    def guest_pools(self) -> Seen[tuple[Pool, ...]]:
        """The resource pools in the node's copy of /etc/pve."""
        return self[GUEST_CONFIGS].pools

    @property
    def ha_resources(self) -> Seen[tuple[HaResource, ...]]:
        """The HA resources in the node's copy of /etc/pve. Unlike :attr:`ha_files`, they are read with the guests."""
        return self[GUEST_CONFIGS].ha

    @property
    def held_guests(self) -> Seen[Mapping[int, HeldGuest]]:
        """The holds that the node's copy of /etc/pve records, by VMID."""
        return self[HELD_GUESTS]

    @property
    def owed_starts(self) -> Seen[Mapping[int, OwedStart]]:
        """The starts and failbacks that the node's copy of /etc/pve records, by VMID."""
        return self[OWED_STARTS]

    @property
    def taken_over_guests(self) -> Seen[Mapping[int, Takeover]]:
        """The guests that were restored from another cluster's backups, including those deleted since, by VMID."""
        return self[TAKEOVERS]

    @property
    def marked_guests(self) -> Seen[tuple[MarkedGuest, ...]]:
        """The node's own guests with their locks and snapshots. This is cheap enough for a step that waits."""
        return self[GUEST_MARKS].guests

    @property
    def syncing_vmids(self) -> Seen[frozenset[int]]:
        """The guests that the node is replicating now."""
        return self[GUEST_MARKS].syncing

    @property
    def running_tasks(self) -> Seen[tuple[Task, ...]]:
        """The tasks of Proxmox VE that run here."""
        return self[GUEST_CONFIGS].tasks

    @property
    def awaited_tasks(self) -> Seen[tuple[Task, ...]]:
        """The :attr:`running_tasks`, read without the guests' configurations for a step that waits."""
        return self[GUEST_MARKS].tasks

    @property
    def busy_with(self) -> Seen[list[str]]:
        """The types of the running tasks other than consoles."""
        return self.awaited_tasks.map(
            lambda tasks: [task.upid.type for task in tasks if task.upid.type not in CONSOLE_TASKS]
        )

    @property
    def recent_guest_tasks(self) -> Seen[GuestTasks]:
        """The recent tasks that start, stop or migrate guests, with their errors."""
        return self[GUEST_TASKS]

    @property
    def task_history(self) -> Seen[TaskHistory]:
        """The last 500 to 1,000 tasks of any type."""
        return self[TASK_HISTORY]

    @property
    def guard(self) -> Seen[Guard]:
        """The agent's guard: whether it is on, what it holds, and what it has done."""
        return self[GUARD]

    @property
    def disk_ages(self) -> Seen[Mapping[str, DiskAge]]:
        """The creation and the size of the guests' ZFS disks, including salvaged ones."""
        return self[DISK_AGES]

    @property
    def backup_jobs(self) -> Seen[tuple[BackupJob, ...]]:
        """The backup jobs in the node's copy of /etc/pve."""
        return self[BACKUP_JOBS]

    @property
    def backup_attempts(self) -> Seen[tuple[BackupAttempt, ...]]:
        """The results of the node's recent backups."""
        return self[BACKUP_TASKS]
