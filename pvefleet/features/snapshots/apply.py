"""``snapshot.apply``: take the next snapshot of a series in hosts.toml, then prune the series by its rules."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field, replace

from pvefleet.core.advice import NextStep, suggest
from pvefleet.core.finding import Finding
from pvefleet.core.findings.ceph import WRITES_BLOCKED
from pvefleet.core.findings.config import MEMBER_NOT_IN_INVENTORY
from pvefleet.core.findings.disks import THIN_POOL_FAILED, THIN_POOL_FULL
from pvefleet.core.findings.snapshots import (
    DELETION_BLOCKERS_UNKNOWN,
    DELETION_IMPOSSIBLE,
    DISKS_LACK_SNAPSHOT,
    FREE_SPACE_UNKNOWN,
    REPLICA_SNAPSHOT_IN_USE,
    SAVED_RAM_BREAKS_REPLICATION,
    SNAPSHOT_IN_USE,
    STORAGE_NEARLY_FULL,
)
from pvefleet.core.task_call import TaskCall
from pvefleet.engine.lanes import Lane
from pvefleet.engine.outcome import Outcome
from pvefleet.engine.procedure import Procedure, Traits
from pvefleet.facts.base import QUORUM
from pvefleet.features.guests.ceph_pools import full_pool_findings
from pvefleet.features.guests.storages import guests_on_full_storage
from pvefleet.features.guests.thin_pools import disk_writes, unwritable_pools_of
from pvefleet.features.snapshots import create
from pvefleet.features.snapshots.create import CreateSnapshots
from pvefleet.features.snapshots.deletion import Premise as PlannedDeletions
from pvefleet.features.snapshots.naming import label_of
from pvefleet.features.snapshots.prune import PruneSnapshots
from pvefleet.features.snapshots.saved_ram import ram_replication_blockers, saved_memory
from pvefleet.features.snapshots.snapshot_guests import why_snapshots_unknown
from pvefleet.model.cluster import Cluster


@dataclass(frozen=True, slots=True)
class Premise:
    """The snapshots to take and to prune.

    Attributes:
        held: the VMID of each guest that gets no snapshot, with the reason. It is excluded from comparisons, because
            storage usage changes between polls.
    """

    taken: create.Premise
    pruned: PlannedDeletions
    held: tuple[tuple[int, str], ...] = field(default=(), compare=False)


@dataclass(frozen=True, slots=True)
class ApplySnapshots(Procedure[Premise]):
    """Take the next snapshot of each guest, then prune its series. If the snapshot fails, the old ones are kept.

    The command runs unattended, so nobody can accept a risk. A risk that concerns individual guests blocks and names
    only those guests.
    """

    name = "snapshot.apply"
    # A generated name is not looked up on the disks.
    extra_reads = frozenset({QUORUM})
    traits = Traits(
        stops_all=False,
        status_task="guest.list",
        per_guest_codes=frozenset(
            {
                STORAGE_NEARLY_FULL,
                FREE_SPACE_UNKNOWN,
                THIN_POOL_FULL,
                THIN_POOL_FAILED,
                WRITES_BLOCKED,
                DISKS_LACK_SNAPSHOT,
                SNAPSHOT_IN_USE,
                DELETION_IMPOSSIBLE,
                REPLICA_SNAPSHOT_IN_USE,
                DELETION_BLOCKERS_UNKNOWN,
                SAVED_RAM_BREAKS_REPLICATION,
                MEMBER_NOT_IN_INVENTORY,
            }
        ),
        next_task="snapshot.list",
    )

    create: CreateSnapshots
    prune: PruneSnapshots
    accepted: tuple[str, ...] = ()

    @property
    def summary(self) -> str:
        return f"take the next {label_of(self.create.snapshot)} snapshots and prune the old ones"

    def findings(self, cluster: Cluster) -> Iterator[Finding]:
        yield from dict.fromkeys((*self.create.findings(cluster), *self.prune.findings(cluster)))

    def premise(self, cluster: Cluster) -> Premise:
        """Return the snapshots to take and to delete. There are none if only running guests count and none runs."""
        selection = self.create.select_guests(cluster)
        unsupported = self.create.unsupported_guests(cluster, (*selection.guests, *selection.state_unknown))
        memory = saved_memory(cluster, selection.guests) if self.create.ram else {}
        blocked = guests_on_full_storage(
            cluster, selection.guests, percent=self.create.full, accepted=self.accepted, memory=memory
        )
        blocked |= {
            guest.vmid: f"no snapshot is taken, because none could be pruned: {reason}"
            for guest in selection.guests
            if (reason := why_snapshots_unknown(guest))
        }
        blocked |= {
            guest.vmid: f"it is unknown whether guest {guest.vmid} is running" for guest in selection.state_unknown
        }
        blocked |= {
            guest.vmid: fault.message for guest in selection.guests for fault in unwritable_pools_of(cluster, guest)
        }
        for finding in full_pool_findings(cluster, map(disk_writes, selection.guests)):
            blocked |= dict.fromkeys(map(int, finding.affected), finding.message)
        if self.create.ram:
            blocked |= ram_replication_blockers(cluster, selection.guests, accepted=self.accepted)
        # Guests that do not support snapshots keep their old ones, and do not make every scheduled run fail.
        taking = [guest for guest in (*selection.guests, *selection.state_unknown) if guest.vmid not in unsupported]
        pruned = replace(self.prune, accepted=self.accepted).planned_deletions(cluster)
        return Premise(
            self.create.premise_of(cluster, taking),
            replace(
                pruned, going=tuple(deletion for deletion in pruned.going if deletion.place.vmid not in unsupported)
            ),
            tuple((vmid, reason) for vmid, reason in blocked.items() if vmid not in unsupported),
        )

    def advice(self, outcome: Outcome[Premise]) -> Iterator[NextStep]:
        yield from create.undo_advice(outcome.premise.taken, outcome)
        # A retry of the whole run would take a second snapshot.
        for step in outcome.stuck[:1] if outcome.failed else ():
            match step.split("/"):
                case ["delete", vmid, name]:
                    yield suggest(TaskCall("snapshot.delete", vmid, name))

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        """Yield a lane for each guest: first the new snapshot, then the deletions."""
        pruned_vmids = [deletion.place.vmid for deletion in premise.pruned.going]
        pruning = dict(zip(pruned_vmids, self.prune.lanes(premise.pruned), strict=True))
        creations = self.create.guest_lanes(premise.taken, blocked=dict(premise.held))
        for place, lane in zip(premise.taken.guests, creations, strict=True):
            prune_lane = pruning.pop(place.vmid, None)
            yield Lane((*lane.steps, *(prune_lane.steps if prune_lane else ())), lane.uses)
        yield from pruning.values()
