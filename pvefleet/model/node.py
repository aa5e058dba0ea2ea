"""One node of the model. Each answer is an observation, so an unread source cannot pass for "none"."""

from __future__ import annotations

from dataclasses import replace
from math import inf
from typing import TYPE_CHECKING, Any, Self

from pvefleet.facts.guests.replication import REPLICATION, REPLICATION_CONFIG, HeldSnapshot, JobsFile
from pvefleet.facts.host.services import UNIT_JOURNALS, JournalEntry
from pvefleet.facts.observation import ProblemKind, Seen, polled
from pvefleet.facts.pve.ha import HA, FailingMigration, HaFiles, Watchdog
from pvefleet.facts.runs.detached import TASKS, DetachedTask
from pvefleet.facts.runs.held_run import RUNS, HeldRun
from pvefleet.model.nodes.node_guests import NodeGuests
from pvefleet.model.nodes.node_host import NodeHost
from pvefleet.model.nodes.node_membership import NodeMembership
from pvefleet.model.nodes.node_storage import NodeStorage
from pvefleet.model.services import ServiceState, service_state

if TYPE_CHECKING:
    from parsers.replication_state import ReplicationState
    from parsers.storage_cfg import Storage


class ClusterNode(NodeGuests, NodeHost, NodeMembership, NodeStorage):
    """A node, and what only that node can say. What concerns the whole cluster is in :class:`Cluster`."""

    __slots__ = ()

    def service(self, unit: str) -> Seen[ServiceState]:
        """Return the state of the service *unit*."""
        return service_state(self, unit)

    def journal_of(self, unit: str) -> Seen[tuple[JournalEntry, ...]]:
        """Return the last log entries of a service that has failed or stopped; none for any other service."""
        return self[UNIT_JOURNALS].map(lambda journals: journals.get(unit, ()))

    @property
    def lease(self) -> Seen[HeldRun | None]:
        """The run that holds the lease on this node."""
        return self[RUNS]

    @property
    def detached_tasks(self) -> Seen[tuple[DetachedTask, ...]]:
        """The tasks that pvefleet has started here in the background."""
        return self[TASKS]

    @property
    def replication_jobs(self) -> Seen[JobsFile]:
        """The jobs in the node's copy of /etc/pve. The nodes have their names in the cluster."""
        return self[REPLICATION_CONFIG].jobs

    @property
    def defined_storages(self) -> Seen[tuple[Storage, ...]]:
        """The storages in the node's copy of /etc/pve."""
        return self[REPLICATION_CONFIG].storages

    @property
    def replication_states(self) -> Seen[tuple[ReplicationState, ...]]:
        """The state of the replication jobs that the node runs."""
        return self[REPLICATION].states

    @property
    def replication_snapshots(self) -> Seen[tuple[HeldSnapshot, ...]]:
        """The snapshots that replication keeps in the node's pools."""
        return self[REPLICATION].held

    @property
    def ha_files(self) -> Seen[HaFiles]:
        """The node's copy of the HA configuration and status. The nodes have their names in the cluster."""
        return self[HA].files

    def with_ha_files(self, files: HaFiles) -> Self:
        """Return a copy with other :attr:`ha_files`, for a forecast."""
        return self.with_value(HA, replace(self[HA], files=self.ha_files.with_value(files)))

    @property
    def failing_migrations(self) -> tuple[FailingMigration, ...]:
        """The guests whose migration from this node is known to fail again and again."""
        return self[HA].failing_migrations

    @property
    def ha_readings(self) -> list[Seen[Any]]:
        """What a report on HA needs from each node."""
        ha = self[HA]
        migrations = () if ha.moving.kind is ProblemKind.ABSENT else (ha.moving,)
        return polled(ha.files, ha.watchdog, ha.units, *migrations)

    @property
    def replication_readings(self) -> list[Seen[Any]]:
        """What a report on replication needs. A node without ZFS has no replicas, and older recordings lack them."""
        read = self[REPLICATION]
        pools = (
            seen for seen in (read.held, read.disks) if seen.kind not in (ProblemKind.ABSENT, ProblemKind.NOT_READ)
        )
        return polled(read.jobs, read.states, read.zone, read.running, read.logs, read.storages, *pools)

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
