"""``snapshot.create``: take a snapshot of each selected guest, in parallel on the guests' nodes."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from pvefleet.core.advice import NextStep, pvefleet_step, suggest
from pvefleet.core.errors import Refused
from pvefleet.core.finding import Finding
from pvefleet.core.findings.snapshots import SNAPSHOT_NAME_TAKEN_ON_DISK, SNAPSHOTS_UNSUPPORTED
from pvefleet.core.formatting import named, selector_for
from pvefleet.core.task_call import TaskCall
from pvefleet.engine.detached import watch_queue
from pvefleet.engine.lanes import Lane
from pvefleet.engine.outcome import Outcome
from pvefleet.engine.procedure import Procedure, Traits
from pvefleet.engine.reports.runs import Details
from pvefleet.engine.state_machine import Phase
from pvefleet.engine.steps import ActionStep
from pvefleet.engine.targets import Target
from pvefleet.facts.base import NO_BASE, QUORUM
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.facts.guests.replication import REPLICATION_CONFIG
from pvefleet.facts.section import Section
from pvefleet.facts.storage.volumes import VOLUMES
from pvefleet.facts.storage.zfs import ZFS
from pvefleet.features.guests.ceph_pools import full_pool_findings
from pvefleet.features.guests.selection import SelectedGuests, require_guest_list, select_guests
from pvefleet.features.guests.steps import guest_marks
from pvefleet.features.guests.steps.diagnosis import guest_diagnosis
from pvefleet.features.guests.steps.guest_lanes import TASK_SECONDS, Limits, PlacedGuest, place_of
from pvefleet.features.guests.storages import full_storage_findings
from pvefleet.features.guests.thin_pools import disk_writes, unwritable_pool_findings
from pvefleet.features.snapshots import snapshot_guests
from pvefleet.features.snapshots.naming import label_of, unique_name
from pvefleet.features.snapshots.node_tasks import queue_snapshot
from pvefleet.features.snapshots.prerequisites import creation_obstacles, name_conflicts_on_disk
from pvefleet.features.snapshots.saved_ram import can_save_ram, memory_findings, saved_memory
from pvefleet.features.snapshots.snapshot_guests import finding_for_guests
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import Guest
from pvefleet.model.runs import detached_tasks as detached
from pvefleet.model.verdict import Check, is_blocked


@dataclass(frozen=True, slots=True)
class Premise:
    """The snapshot's final name and the guests to snapshot.

    Attributes:
        with_ram: the VMIDs of the guests whose RAM is saved as well.
        obstacles: the VMID of each guest that cannot be snapshotted, with the reason.
    """

    name: str
    guests: tuple[PlacedGuest, ...]
    with_ram: tuple[int, ...] = ()
    obstacles: tuple[tuple[int, str], ...] = ()


@dataclass(frozen=True, slots=True)
class CreateSnapshots(Procedure[Premise]):
    """Take a snapshot of each guest. A failure on one guest does not stop the others.

    Attributes:
        guests: the selector.
        on: the nodes to which the selector is restricted; empty for the whole cluster.
        ram: also save the RAM of running VMs.
        only_running: skip guests that are not running.
        wait: seconds to wait for a guest that is locked or being replicated.
        full: the storage usage, in percent, above which a snapshot is a risk.
        group: start all snapshots together once all the guests are free, ignoring the concurrency limits.
    """

    name = "snapshot.create"
    extra_reads = frozenset({QUORUM, VOLUMES})
    traits = Traits(stops_all=False, status_task="snapshot.list")

    guests: str
    snapshot: str
    on: tuple[str, ...] = ()
    description: str = ""
    ram: bool = False
    only_running: bool = False
    wait: float = 600.0
    limits: Limits = field(default_factory=Limits)
    full: float = 85.0
    group: bool = False

    @property
    def summary(self) -> str:
        return f"take snapshot {self.snapshot}"

    def detailed_summary(self, premise: Premise) -> str:
        return f"take snapshot {premise.name} of {named([guest.label for guest in premise.guests], 'guest')}"

    def select_guests(self, cluster: Cluster) -> SelectedGuests:
        """Return the guests that the options select."""
        return select_guests(cluster, self.guests, self.on, only_running=self.only_running)

    def findings(self, cluster: Cluster) -> Iterator[Finding]:
        selection, subject = self.select_guests(cluster), cluster.name or "cluster"
        yield from unwritable_pool_findings(cluster, map(disk_writes, selection.guests))
        yield from full_pool_findings(cluster, map(disk_writes, selection.guests))
        if label_of(self.snapshot) is None:
            yield from snapshot_guests.incomplete_namesake_findings(selection.guests, self.snapshot)
        yield from snapshot_guests.selection_findings(cluster, selection)
        unsupported, name_in_use = (
            self.unsupported_guests(cluster, selection.guests),
            self._name_conflicts(cluster, selection.guests),
        )
        first = next((guest for guest in selection.guests if guest.vmid in unsupported), None)
        fix = next(creation_obstacles(cluster, first, ram=self.ram)).fix if first else ()
        yield from finding_for_guests(
            SNAPSHOTS_UNSUPPORTED, subject, "cannot take a snapshot of these guests:", unsupported, fix
        )
        message = f"a snapshot named {self.snapshot} already exists on the disks of these guests:"
        yield from finding_for_guests(SNAPSHOT_NAME_TAKEN_ON_DISK, subject, message, name_in_use)
        memory = saved_memory(cluster, selection.guests) if self.ram else {}
        yield from full_storage_findings(cluster, selection.guests, percent=self.full, memory=memory)
        if label_of(self.snapshot) is None:
            yield from snapshot_guests.name_conflict_findings(selection.guests, self.snapshot)
        if self.ram:
            yield from memory_findings(cluster, selection.guests)

    def unsupported_guests(self, cluster: Cluster, guests: Sequence[Guest]) -> Mapping[int, str]:
        """Return the VMIDs of those *guests* that cannot be snapshotted, each with the reason."""
        found = {guest.vmid: tuple(creation_obstacles(cluster, guest, ram=self.ram)) for guest in guests}
        return {vmid: "; ".join(obstacle.why for obstacle in found[vmid]) for vmid in found if found[vmid]}

    def _name_conflicts(self, cluster: Cluster, guests: Sequence[Guest]) -> Mapping[int, str]:
        """Return the guests whose disks already have a snapshot of this name. Generated names are not checked."""
        return name_conflicts_on_disk(cluster, guests, self.snapshot) if label_of(self.snapshot) is None else {}

    def premise(self, cluster: Cluster) -> Premise:
        """Return the premise for the selected guests. Raise Refused if there are none."""
        guests = self.select_guests(cluster).guests
        if not guests:
            require_guest_list(cluster)
            hint = pvefleet_step("list the guests", TaskCall("guest.list"))
            raise Refused("cannot take a snapshot of any of the selected guests", hint=hint)
        return self.premise_of(cluster, guests)

    def premise_of(self, cluster: Cluster, guests: Sequence[Guest]) -> Premise:
        """Return the premise for *guests*, which may be empty. A generated name that is in use gets a suffix."""
        used_names = {snapshot.name for guest in guests for snapshot in guest.known_snapshots}
        name = self.snapshot if label_of(self.snapshot) is None else unique_name(self.snapshot, used_names)
        conflicts = {**snapshot_guests.incomplete_namesakes(guests, name), **self._name_conflicts(cluster, guests)}
        return Premise(
            name,
            tuple(place_of(cluster, guest) for guest in guests),
            tuple(guest.vmid for guest in guests if self.ram and can_save_ram(guest)),
            tuple({**conflicts, **self.unsupported_guests(cluster, guests)}.items()),
        )

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        return self.guest_lanes(premise, blocked={})

    def guest_lanes(self, premise: Premise, *, blocked: Mapping[int, str]) -> Iterator[Lane]:
        """Yield the lanes. *blocked* has further guests that get no snapshot, each with the reason."""
        limits, obstacles = self._limits(premise), {**dict(premise.obstacles), **blocked}
        # A group is snapshotted completely or not at all.
        group_blocker = next((f"{vmid}: {reason}" for vmid, reason in premise.obstacles), "") if self.group else ""
        for place in premise.guests:
            step = self._snapshot_step(place, premise, blocked=obstacles.get(place.vmid, group_blocker))
            yield place.lane((step,), limits)

    def run_details(self, outcome: Outcome[Premise]) -> Details:
        """Report how far apart in time the snapshots of a group were taken."""
        if not (self.group and outcome.done and outcome.observe):
            return Details()
        premise = outcome.premise
        ram_sections = {ZFS, REPLICATION_CONFIG} if premise.with_ram else set[Section]()
        cluster = outcome.observe(frozenset({GUEST_CONFIGS, *ram_sections}))
        vmids = [place.vmid for place in premise.guests]
        note = snapshot_guests.time_spread_note(cluster, vmids, name=premise.name, with_ram=premise.with_ram)
        return Details(notes=(note,))

    def advice(self, outcome: Outcome[Premise]) -> Iterator[NextStep]:
        yield from _incomplete_snapshot_advice(outcome)
        yield from undo_advice(outcome.premise, outcome)

    def _limits(self, premise: Premise) -> Limits:
        return Limits(len(premise.guests), len(premise.guests)) if self.group else self.limits

    def _snapshot_step(self, place: PlacedGuest, premise: Premise, *, blocked: str) -> ActionStep:
        node, vmid, name = place.node, place.vmid, premise.name
        together = premise.guests if self.group else (place,)
        ram = vmid in premise.with_ram
        options = [
            *(("--description", self.description) if self.description else ()),
            *(("--vmstate", "1") if ram else ()),
        ]
        gate: tuple[Check, ...] = (
            *(partial(guest_marks.is_free_to_change, node=member.node, vmid=member.vmid) for member in together),
            partial(detached.is_not_running, node=node, task=place.task),
            partial(guest_marks.has_no_incomplete_snapshot, node=node, vmid=vmid, name=name),
        )
        return ActionStep(
            id=f"create/{vmid}",
            title=f"take snapshot {name} of {place.label}{' with RAM' if ram else ''}",
            base=NO_BASE,
            # The task checks the guest's lock again on the node, and starts only when its turn in the queue comes.
            allow_cached_facts=True,
            gate=(partial(is_blocked, reason=blocked),) if blocked else gate,
            gate_timeout=self.wait,
            act=(queue_snapshot(place, name, options, max_parallel=self._limits(premise).node),),
            targets=(Target(vmid, task="snapshot"),),
            diagnosis=guest_diagnosis((vmid,), partial(creation_obstacles, ram=ram)),
            done=(partial(guest_marks.has_snapshot, node=node, vmid=vmid, name=name),),
            settled=(
                partial(
                    guest_marks.snapshot_task_succeeded, node=node, vmid=vmid, task=place.task, name=name, creates=True
                ),
            ),
            watch=(watch_queue(node),),
            timeout=TASK_SECONDS,
        )


def _incomplete_snapshot_advice(outcome: Outcome[Premise]) -> Iterator[NextStep]:
    """Yield the deletion of the incomplete snapshots because of which steps were refused."""
    premise = outcome.premise
    refused = {place.vmid for place in premise.guests if outcome.phases.get(f"create/{place.vmid}") == Phase.REFUSED}
    if not (refused and outcome.observe):
        return
    guests = outcome.observe(frozenset({GUESTS, GUEST_CONFIGS})).guests
    if vmids := snapshot_guests.incomplete_namesakes(
        (guest for guest in guests if guest.vmid in refused), premise.name
    ):
        yield suggest(TaskCall("snapshot.delete", selector_for(vmids), premise.name))


def undo_advice(premise: Premise, outcome: Outcome[Any]) -> Iterator[NextStep]:
    """Yield how to delete the snapshots that an undo has left."""
    vmids = selector_for(place.vmid for place in premise.guests if f"create/{place.vmid}" in outcome.acted)
    if vmids and outcome.undone:
        delete = TaskCall("snapshot.delete", vmids, premise.name)
        yield pvefleet_step("the snapshots that were taken remain; to remove them", delete)
