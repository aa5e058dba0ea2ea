"""What ``snapshot.delete`` and ``snapshot.prune`` share: the selection, the findings, and a lane for each guest."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from functools import partial

from pvefleet.core.finding import Finding
from pvefleet.core.findings.snapshots import DELETION_IMPOSSIBLE, GUESTS_WITHOUT_DISKS, SNAPSHOTS_UNKNOWN
from pvefleet.core.formatting import count, listed
from pvefleet.engine.lanes import Lane
from pvefleet.engine.procedure import Procedure, Traits
from pvefleet.facts.base import QUORUM
from pvefleet.features.guests.replicas import lost_disks
from pvefleet.features.guests.replicas.lost_disks import WithoutDisks
from pvefleet.features.guests.selection import SelectedGuests, require_guest_list, select_guests
from pvefleet.features.guests.steps.guest_lanes import Limits
from pvefleet.features.snapshots import delete_checks, snapshot_guests
from pvefleet.features.snapshots.delete_steps import GuestDeletions, deletion_steps, plan_deletions, read_only_pools
from pvefleet.features.snapshots.snapshot_guests import finding_for_guests
from pvefleet.model.cached_per_facts import cached_per_facts
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import Guest
from pvefleet.model.verdict import Check


@dataclass(frozen=True, slots=True)
class Premise:
    """The snapshots to delete, by guest."""

    going: tuple[GuestDeletions, ...]


@dataclass(frozen=True, slots=True)
class _Selection:
    """The guests and snapshots that a command line selects.

    Attributes:
        deletions: the guests that lose snapshots, ordered by VMID, each with the snapshot names in deletion order.
        spared: the guests that keep their snapshots, because their data exists only on other nodes.
    """

    selection: SelectedGuests
    deletions: tuple[tuple[Guest, tuple[str, ...]], ...]
    spared: tuple[WithoutDisks, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class SnapshotDeletion(Procedure[Premise]):
    """The base of both commands, which differ only in the snapshots that they select.

    Attributes:
        guests: the selector.
        on: the nodes to which the selector is restricted; empty for the whole cluster.
        wait: seconds to wait for a guest that is locked or being replicated.
        accepted: the accepted risks, as ``CODE:SUBJECT``.
    """

    extra_reads = frozenset({QUORUM})
    traits = Traits(stops_all=False, status_task="snapshot.list", next_task="snapshot.list")

    guests: str
    on: tuple[str, ...] = ()
    wait: float = 600.0
    limits: Limits = field(default_factory=Limits)
    accepted: tuple[str, ...] = ()

    def names(self, cluster: Cluster, guest: Guest) -> Sequence[str]:
        """Return the names of the snapshots to delete from *guest*, in deletion order."""
        raise NotImplementedError

    @property
    def _after_snapshot(self) -> bool:
        """Whether a new snapshot is taken before the deletions."""
        return False

    def impact(self, premise: Premise, cluster: Cluster) -> tuple[str, ...]:
        affected = [deletion for deletion in premise.going if deletion.names]
        if not affected:
            return ()
        snapshots = count(sum(len(deletion.names) for deletion in affected), "snapshot")
        vmids = {deletion.place.vmid for deletion in affected}
        guests = (guest for guest, _ in self._selection(cluster).deletions if guest.vmid in vmids)
        pausing = [guest.vmid for guest in guests if delete_checks.may_pause(cluster, guest)]
        owners = f"{'guest' if len(vmids) == 1 else 'guests'} {listed(sorted(vmids))}"
        return (
            f"{snapshots} of {owners} will be deleted permanently",
            f"VMs that may pause during the deletion: {listed(pausing)}" if pausing else "no guest is stopped",
        )

    def findings(self, cluster: Cluster) -> Iterator[Finding]:
        chosen, subject = self._selection(cluster), cluster.name or "cluster"
        unknown = {
            guest.vmid: reason
            for guest in chosen.selection.guests
            if (reason := snapshot_guests.why_snapshots_unknown(guest))
        }
        yield from finding_for_guests(
            SNAPSHOTS_UNKNOWN, subject, "the snapshots of these guests could not be read:", unknown
        )
        spared = {guest.vmid: f"missing on {guest.node}: {', '.join(guest.missing)}" for guest in chosen.spared}
        message = "no snapshots are deleted from these guests, because their disks are missing:"
        yield from finding_for_guests(GUESTS_WITHOUT_DISKS, subject, message, spared)
        affected = tuple(guest for guest, _ in chosen.deletions)
        yield from snapshot_guests.selection_findings(cluster, replace(chosen.selection, guests=affected, templates=()))
        for guest in affected:
            for fault in read_only_pools(cluster, guest):
                message = f"cannot delete snapshots of guest {guest.vmid}: {fault.message}"
                yield DELETION_IMPOSSIBLE.finding(str(guest.vmid), message, fix=fault.finding().advice)
        yield from delete_checks.removal_findings(cluster, chosen.deletions, after_snapshot=self._after_snapshot)

    def planned_deletions(self, cluster: Cluster) -> Premise:
        """Return the deletions, which may be none. Raise Refused if the guest list was not read."""
        selected = self._selection(cluster).deletions
        if not self._selection(cluster).selection.guests:
            require_guest_list(cluster)
        plan = partial(plan_deletions, cluster, accepted=self.accepted, after_snapshot=self._after_snapshot)
        return Premise(tuple(plan(guest, names) for guest, names in selected))

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        """Yield a lane for each guest: the replication jobs that must run first, then one deletion after another."""
        for deletion in premise.going:
            gate_for = partial(self._further_gate, deletion)
            steps = tuple(deletion_steps(deletion, wait=self.wait, max_parallel=self.limits.node, gate_for=gate_for))
            yield deletion.place.lane(steps, self.limits)

    def _further_gate(self, deletion: GuestDeletions, name: str) -> tuple[Check, ...]:  # noqa: ARG002
        """Return the checks that the deletion of the snapshot *name* needs besides those of every deletion."""
        return ()

    def _selection(self, cluster: Cluster) -> _Selection:
        """Return the selection. It is cached, because findings and premise both need it for up to 100,000 snapshots."""
        return _select(cluster, replace(self, accepted=()))


@cached_per_facts
def _select(cluster: Cluster, options: SnapshotDeletion) -> _Selection:
    selection = select_guests(cluster, options.guests, options.on)
    candidates = ((guest, tuple(options.names(cluster, guest))) for guest in (*selection.guests, *selection.templates))
    affected = sorted(((guest, names) for guest, names in candidates if names), key=lambda pair: pair[0].vmid)
    lost = lost_disks.guests_without_disks(cluster) if affected else {}
    deletable = tuple((guest, names) for guest, names in affected if guest.vmid not in lost)
    spared = tuple(lost[guest.vmid] for guest, _ in affected if guest.vmid in lost)
    return _Selection(selection, deletable, spared)
