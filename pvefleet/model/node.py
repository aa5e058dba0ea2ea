"""One node of the model. Each answer is an observation, so an unread source cannot pass for "none"."""

from __future__ import annotations

from math import inf
from typing import TYPE_CHECKING, Any

from pvefleet.facts.cluster_facts import NodeFacts
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.facts.guests.replication import REPLICATION
from pvefleet.facts.guests.room import ROOM
from pvefleet.facts.observation import ProblemKind, Seen
from pvefleet.facts.pve.ha import HA
from pvefleet.facts.storage.zfs import ZFS
from pvefleet.model.services import ServiceState, service_state

if TYPE_CHECKING:
    from parsers.guest_conf import GuestConf
    from parsers.pmxcfs_vmlist import VmListEntry
    from parsers.pvesm_status import StorageStatus
    from parsers.task_index import Task
    from pvefleet.facts.guests.listing import GuestProcesses, LocalGuests
    from pvefleet.facts.guests.pending_imports import PendingImport
    from pvefleet.facts.guests.replication import JobsFile
    from pvefleet.facts.guests.room import HostResources
    from pvefleet.facts.pve.ha import Watchdog
    from pvefleet.facts.storage.zfs import Dataset


class ClusterNode(NodeFacts):
    """A node, and what only that node can say. What concerns the whole cluster is in :class:`Cluster`."""

    __slots__ = ()

    def service(self, unit: str) -> Seen[ServiceState]:
        """Return the state of the service *unit*."""
        return service_state(self, unit)

    @property
    def guest_processes(self) -> Seen[GuestProcesses]:
        """The guests that have a process here, whichever node owns them."""
        return self[GUESTS].processes

    @property
    def local_guests(self) -> Seen[LocalGuests]:
        """The guests that the node considers its own, with their states and locks."""
        return self[GUESTS].listed

    @property
    def pending_imports(self) -> Seen[tuple[PendingImport, ...]] | None:
        """The processes that receive a volume. None in a recording without them."""
        return self[GUESTS].imports

    @property
    def running_tasks(self) -> Seen[tuple[Task, ...]]:
        """The tasks of Proxmox VE that run here."""
        return self[GUEST_CONFIGS].tasks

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
    def own_configs(self) -> Seen[dict[int, GuestConf | None]]:
        """The configurations in the node's own directory, by VMID. None stands for one that could not be parsed."""
        files = self[GUEST_CONFIGS].files
        return files.map(lambda read: {file.vmid: file.conf for file in read.files if file.node == self.pve_name})

    @property
    def replication_jobs(self) -> Seen[JobsFile]:
        """The jobs in the node's copy of /etc/pve. The nodes have their names in the cluster."""
        return self[REPLICATION].jobs

    @property
    def watchdog(self) -> Seen[Watchdog]:
        """The watchdog with which HA fences the node."""
        return self[HA].watchdog

    @property
    def outgoing_migrations(self) -> Seen[dict[int, float]]:
        """For how many seconds each guest has been migrating from this node.

        A task that a power failure has ended stays in the list of tasks until the next task starts, and is left out.
        """
        ha, uptime = self[HA], self.machine.map(lambda machine: machine.uptime).or_else(inf)
        return ha.moving.map(
            lambda tasks: {task.vmid: ha.clock - task.since for task in tasks if ha.clock - task.since <= uptime}
        )

    @property
    def hardware(self) -> Seen[HostResources]:
        """The memory, CPUs and bridges."""
        return self[ROOM].machinery

    @property
    def storage_states(self) -> Seen[tuple[StorageStatus, ...]]:
        """The state and the usage of each storage on this node."""
        return self[ROOM].storages

    @property
    def free_space(self) -> Seen[dict[str, int]]:
        """The free bytes of each active storage."""
        states = self.storage_states
        return states.map(lambda rows: {row.name: row.available * 1024 for row in rows if row.status == "active"})

    @property
    def zfs_datasets(self) -> Seen[tuple[Dataset, ...]]:
        """The file systems and volumes in the node's pools."""
        return self[ZFS].datasets

    @property
    def lacks_zfs(self) -> bool:
        """Whether the node is known to have no ZFS, or no program to list it."""
        return self.has(ZFS) and self.zfs_datasets.kind is ProblemKind.ABSENT

    @property
    def zfs_failures(self) -> tuple[Seen[Any], ...]:
        """The listings of the pools that have failed. A node without ZFS has no failures: it has no replicas."""
        listings = (self[ZFS].datasets, self[ZFS].snapshots) if self.has(ZFS) else ()
        return tuple(seen for seen in listings if seen.problem and seen.kind is not ProblemKind.ABSENT)

    @property
    def has_unknown_replicas(self) -> bool:
        """Whether the node may have ZFS volumes that were not read."""
        return not self.has(ZFS) or bool(self.zfs_failures)
