"""``snapshot.delete``: delete a named snapshot, with guests in parallel."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from pvefleet.core.advice import pvefleet_step, suggest
from pvefleet.core.errors import Refused
from pvefleet.core.formatting import listed, named
from pvefleet.core.task_call import TaskCall
from pvefleet.facts.base import QUORUM
from pvefleet.facts.storage.volumes import VOLUMES
from pvefleet.features.snapshots.deletion import Premise, SnapshotDeletion
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import Guest


@dataclass(frozen=True, slots=True, kw_only=True)
class DeleteSnapshots(SnapshotDeletion):
    """Delete the named snapshot from each guest that has it."""

    name = "snapshot.delete"
    extra_reads = frozenset({QUORUM, VOLUMES})

    snapshot: str

    def detailed_summary(self, premise: Premise) -> str:
        return f"{self.summary} of {named([deletion.place.label for deletion in premise.going], 'guest')}"

    @property
    def summary(self) -> str:
        return f"delete snapshot {self.snapshot}"

    def names(self, cluster: Cluster, guest: Guest) -> Sequence[str]:  # noqa: ARG002 - the name alone decides
        return [self.snapshot] if guest.known_snapshot(self.snapshot) else []

    def premise(self, cluster: Cluster) -> Premise:
        """Return the guests that have the snapshot. Raise Refused if there are none."""
        premise = self.planned_deletions(cluster)
        if not premise.going and (spared := [guest.vmid for guest in self._selection(cluster).spared]):
            raise Refused(
                f"snapshot {self.snapshot} is kept, because disks of guest {listed(spared)} are missing",
                hint=suggest(self.traits.status_command),
            )
        if not premise.going:
            hint = pvefleet_step("list the snapshots", TaskCall("snapshot.list"))
            raise Refused(f"none of the selected guests has a snapshot named {self.snapshot}", hint=hint)
        return premise
