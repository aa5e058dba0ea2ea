"""Building blocks for changes to many guests: one lane and one queued background task for each guest."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

from pvefleet.engine.commands import UNLIMITED, Command, Queued
from pvefleet.engine.lanes import Lane, Use
from pvefleet.engine.steps import Step
from pvefleet.features.guests.storages import shared_storages
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import PROGRAMS, TYPE_LABELS, Guest, resource_id

TASK_SECONDS = 4 * 3600.0
"""The timeout of one task. It can be long, because a failure is noticed at once and no other task waits."""
BEGIN_SECONDS = 20.0
_QUEUE_AHEAD = 100
"""How many tasks are queued on a node in advance, so that the next one starts without waiting for a poll."""


@dataclass(frozen=True, slots=True)
class Limits:
    """How many guests are processed at the same time on one *node* and on one shared *storage*."""

    node: int = 2
    storage: int = 8


@dataclass(frozen=True, slots=True)
class PlacedGuest:
    """A guest and its node. *shared* lists the shared storages that hold its disks."""

    vmid: int
    type: str
    node: str
    shared: tuple[str, ...] = ()

    @property
    def sid(self) -> str:
        """The guest's HA resource ID."""
        return resource_id(self.type, self.vmid)

    @property
    def label(self) -> str:
        """The guest's label in a plan: ``VM 100 on pve01``."""
        return f"{TYPE_LABELS[self.type]} {self.vmid} on {self.node}"

    @property
    def task(self) -> str:
        """The name of the guest's background task. There is only one name, so only one task runs at a time."""
        return f"guest-{self.vmid}"

    def command(
        self,
        *arguments: str,
        max_parallel: int,
        task: str = "",
        revocable: bool = False,
        on_failure: Sequence[str] = (),
    ) -> Command:
        """Return a ``qm`` or ``pct`` command as a background task. *task* replaces the name of the guest's task.

        The other options are those of :class:`Queued`.
        """
        argv = (PROGRAMS[self.type], arguments[0], str(self.vmid), *arguments[1:])
        queued = Queued(
            task or self.task, TASK_SECONDS, max_parallel, revocable=revocable, on_failure=tuple(on_failure)
        )
        return Command(self.node, argv, BEGIN_SECONDS, queued=queued)

    def migrate(self, *arguments: str, max_parallel: int) -> Command:
        """Return the guest's migration. It has no timeout, and does not start if the run is paused or closed first."""
        queued = Queued(self.task, UNLIMITED, max_parallel, revocable=True)
        return replace(self.command("migrate", *arguments, max_parallel=max_parallel), queued=queued)

    def queue(
        self,
        argv: Sequence[str],
        *,
        max_parallel: int,
        on_failure: Sequence[str],
        note: str,
        seconds: float = TASK_SECONDS,
    ) -> Command:
        """Return *argv* as the guest's background task, which does not start if the run is paused first.

        The plan shows *note* in place of *argv*. *on_failure* and *seconds* are those of :class:`Queued`.
        """
        queued = Queued(self.task, seconds, max_parallel, revocable=True, on_failure=tuple(on_failure))
        return Command(self.node, tuple(argv), BEGIN_SECONDS, note=note, queued=queued)

    def lane(self, steps: Sequence[Step], limits: Limits, *, ahead: int = _QUEUE_AHEAD) -> Lane:
        """Return the lane for the guest's steps. Up to *ahead* lanes beyond *limits* start and queue on the node."""
        storages = (Use(f"storage:{name}", limits.storage) for name in self.shared)
        return Lane(tuple(steps), (Use(f"node:{self.node}", limits.node + ahead), *storages), queued=True)


def place_of(cluster: Cluster, guest: Guest) -> PlacedGuest:
    """Return the guest with its node and shared storages."""
    return PlacedGuest(guest.vmid, guest.type, guest.node, shared_storages(cluster, guest))
