"""``snapshot.prune``: delete the snapshots that no retention rule keeps, oldest first, with guests in parallel."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import partial

from pvefleet.core.finding import Finding
from pvefleet.core.formatting import count
from pvefleet.engine.procedure import NothingToDo
from pvefleet.features.guests.steps import guest_marks
from pvefleet.features.snapshots import clocks, delete_checks
from pvefleet.features.snapshots.delete_checks import Series
from pvefleet.features.snapshots.delete_steps import GuestDeletions
from pvefleet.features.snapshots.deletion import Premise, SnapshotDeletion
from pvefleet.features.snapshots.retention import Keep
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import Guest, GuestState
from pvefleet.model.verdict import MET, Check, Verdict, failed_permanently, unmet


@dataclass(frozen=True, slots=True, kw_only=True)
class PruneSnapshots(SnapshotDeletion):
    """Delete the snapshots of a series that no rule keeps.

    Attributes:
        now: the Unix time of the command on the workstation. It is fixed, so that the plan is the same at each poll.
        coming: the name of a snapshot that is taken first and counts toward the rules, or empty.
        only_running: whether that snapshot is taken only of running guests.
    """

    name = "snapshot.prune"

    series: Series
    keep: Keep
    now: int
    coming: str = ""
    only_running: bool = False

    def detailed_summary(self, premise: Premise) -> str:
        total = sum(len(deletion.names) for deletion in premise.going)
        return f"delete {count(total, 'snapshot')} that no retention rule keeps"

    @property
    def summary(self) -> str:
        return "delete the snapshots that no retention rule keeps"

    @property
    def _after_snapshot(self) -> bool:
        return bool(self.coming)

    @property
    def nothing_to_do_reason(self) -> str:
        return "the retention rules keep all snapshots; the newest snapshot of a guest is never pruned"

    def premise(self, cluster: Cluster) -> Premise:
        """Return the deletions. Raise NothingToDo if there are none, and no rule was applied to some snapshots."""
        premise, selection = self.planned_deletions(cluster), self._selection(cluster).selection
        if premise.going:
            return premise
        guests = (*selection.guests, *selection.templates)
        if others := sum(len(delete_checks.snapshots_outside(self.series, guest)) for guest in guests):
            raise NothingToDo(
                f"no snapshot named {self.series.pattern} is due for deletion; a guest's newest is never pruned. "
                f"{count(others, 'snapshot')} with another name {'was' if others == 1 else 'were'} not considered; "
                "select snapshots by name with --match PATTERN"
            )
        return premise

    def findings(self, cluster: Cluster) -> Iterator[Finding]:
        yield from SnapshotDeletion.findings(self, cluster)
        yield from clocks.unread_clock_findings(cluster)
        yield from clocks.future_date_findings(cluster, self._selection(cluster).selection.guests, self.now)

    def names(self, cluster: Cluster, guest: Guest) -> Sequence[str]:
        takes = not self.only_running or guest.state is GuestState.RUNNING
        coming = self.coming if takes else ""
        return delete_checks.snapshots_to_prune(cluster, guest, self.series, self.keep, now=self.now, coming=coming)

    def _further_gate(self, deletion: GuestDeletions, name: str) -> tuple[Check, ...]:
        """Check that the snapshot may still be pruned, because the others may be deleted meanwhile."""
        return (partial(may_still_be_pruned, planned=deletion, series=self.series, name=name),)


def may_still_be_pruned(cluster: Cluster, *, planned: GuestDeletions, series: Series, name: str) -> Verdict:
    """Check the two promises of a prune: the snapshot has no ``keep`` line, and a newer or spared one remains."""
    place = planned.place
    guest = guest_marks.marked_guest(cluster, node=place.node, vmid=place.vmid)
    if guest is None or guest.conf is None:
        return unmet(f"the configuration of guest {place.vmid} could not be read on {place.node}")
    snapshot = next((snapshot for snapshot in guest.conf.snapshots if snapshot.name == name), None)
    if snapshot is None or snapshot.snapstate:
        return MET
    if not series.has(snapshot):
        return failed_permanently(f"snapshot {name} has been marked with a keep line since the plan")
    pruned = frozenset(planned.names)
    if any(
        other.name not in pruned and delete_checks.is_restore_point(guest.type, other) for other in guest.conf.snapshots
    ):
        return MET
    return failed_permanently(f"the snapshots of {place.label} that the plan kept have been deleted since")
