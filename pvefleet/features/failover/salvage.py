"""``guest.salvage``: save the unreplicated data on a returned node before replication overwrites it.

Each volume gets a name that belongs to no guest, so replication no longer recognizes it and sends a full new replica. A
snapshot or clone would not be enough, because the received stream replaces the volume with all its snapshots.

The old volumes of a guest that was restored from a backup are renamed too (:mod:`.model.copies.old_volumes`).
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial

from pvefleet.core.advice import NextStep, native_step, pvefleet_step, remark, suggest
from pvefleet.core.errors import Refused
from pvefleet.core.finding import Finding
from pvefleet.core.findings.rescue import salvage_command
from pvefleet.core.grouping import grouped
from pvefleet.core.task_call import TaskCall
from pvefleet.engine.lanes import Lane
from pvefleet.engine.outcome import Outcome
from pvefleet.engine.procedure import NothingToDo, Procedure, Traits
from pvefleet.engine.steps import VerificationStep
from pvefleet.engine.targets import Target
from pvefleet.features.failover.salvage_steps import TIMEOUT, on_zfs, rename_step
from pvefleet.features.failover.salvage_volumes import (
    SalvagedVolume,
    blocked_guests,
    unchecked_restored_guests,
    volumes_to_salvage,
)
from pvefleet.features.guests import rescue
from pvefleet.features.guests.ha_recoveries import recovered_guests
from pvefleet.features.guests.listing import selected_vmids
from pvefleet.features.guests.owed_steps import Move, NodeFailure, forget_volumes_step, record_failure_step
from pvefleet.features.guests.replicas.jobs import require_quorate_view
from pvefleet.features.guests.replicas.snapshot_disks import pools_by_node
from pvefleet.features.guests.selector import ALL_GUESTS
from pvefleet.features.guests.steps import gates
from pvefleet.features.guests.steps.pending_imports import blocking_import_findings
from pvefleet.model.cluster import Cluster
from pvefleet.model.copies.redundancy import last_copy_lines
from pvefleet.model.guests.owed import left_volumes, recorded_entry, recorded_starts
from pvefleet.model.replicas.held import is_held_by_guard
from pvefleet.model.replicas.jobs import effective_target
from pvefleet.model.replicas.target_only import describe_writes, pool_of
from pvefleet.model.replicas.unsalvaged import job_to
from pvefleet.model.verdict import is_blocked


def _require_sources(cluster: Cluster, node: str, selector: str) -> None:
    """Refuse if a selected guest has volumes on *node* that cannot be compared with those on its owner."""
    view, pool = require_quorate_view(cluster), pool_of(cluster, node)
    if not view.storages.is_read or not view.guests.is_read:
        missing = "storage.cfg" if not view.storages.is_read else "the guest list"
        raise Refused(
            f"cannot check {node} for unreplicated data: {missing} could not be read",
            hint=suggest(TaskCall("cluster.check")),
        )
    chosen = frozenset(selected_vmids(cluster, selector))
    readable = pools_by_node(cluster)
    for job in view.jobs if pool else ():
        owner = view.node_of(job.guest)
        if job.guest not in chosen or owner in ("", node) or effective_target(view, job) != node:
            continue
        if job.guest not in view.configs or owner not in readable:
            missing = "its configuration" if owner in readable else owner
            raise Refused(
                f"cannot check guest {job.guest} for unreplicated data on {node}: {missing} could not be read",
                hint=_retry_hint(node, selector, chosen, job.guest),
            )


def _command(node: str, selector: str) -> TaskCall:
    return salvage_command(node).plus(*_guests_option(selector))


def _disabled_jobs_to(cluster: Cluster, node: str, vmids: Collection[int]) -> list[str]:
    jobs = (job_to(cluster.replication, vmid, node) for vmid in sorted(vmids))
    return [job.id for job in jobs if job and job.disabled]


def _guests_option(selector: str) -> tuple[str, ...]:
    return () if selector == ALL_GUESTS else ("--guests", selector)


def _retry_hint(node: str, selector: str, chosen: Collection[int], vmid: int) -> NextStep:
    if len(chosen) == 1:
        return pvefleet_step("try again", _command(node, selector))
    terms = selector.split(",")
    others = [term for term in terms if term != str(vmid)] if all(map(str.isdecimal, terms)) else [*terms, f"-{vmid}"]
    return pvefleet_step("try again, or exclude the guest", _command(node, ",".join(others)))


def _where_to_find(node: str, volumes: Sequence[SalvagedVolume]) -> Iterator[NextStep]:
    if logical := [volume.aside for volume in volumes if volume.lvm_storage]:
        yield native_step(f"list the saved disks on {node}", "lvs | grep salvage-", node=node)
        yield remark(
            f"a saved disk is a block device, such as {logical[0]}; if it is missing, activate it with "
            "lvchange -ay -K. Mount a container's disk read-only to read its files"
        )
    if datasets := on_zfs(volumes):
        yield from _where_to_find_datasets(node, datasets)
    yield remark("destroy a saved disk only when neither its data nor its snapshots, such as sanoid's, are needed")


def _where_to_find_datasets(node: str, volumes: Sequence[SalvagedVolume]) -> Iterator[NextStep]:
    """Yield how to read the saved data: a container's volume is a file system, and a VM's is a block device."""
    yield native_step(f"list the saved disks on {node}", "zfs list | grep salvage-", node=node)
    file_systems = [volume for volume in volumes if "vol-" in volume.dataset.rpartition("/")[2]]
    if file_systems:
        example = file_systems[0]
        yield remark(
            f"a saved container's files are under the listed mount point, by default /{example.aside} for CT "
            f"{example.vmid}"
        )
    if len(file_systems) < len(volumes):
        yield remark("a saved VM disk is available as /dev/zvol/NAME")
        yield remark(
            f"if /dev/zvol/NAME-part1 is missing, {node} may have activated LVM inside the disk, and the old "
            "partition links still point to it; find the volume group with pvs, and release it: vgchange -an GROUP"
        )


@dataclass(frozen=True, slots=True)
class Premise:
    """The volumes that the plan renames, and the guests that it must skip, each with the reason.

    The *recorded* guests do not fail back to the node, so nothing else would remove their volumes from the record.
    *failure* keeps the home of the guests that no record knows.
    """

    volumes: tuple[SalvagedVolume, ...]
    blocked: tuple[tuple[int, str], ...] = ()
    recorded: tuple[int, ...] = ()
    failure: NodeFailure | None = None
    pve_name: str = ""


@dataclass(frozen=True, slots=True)
class Salvage(Procedure[Premise]):
    """Rename the volumes on a returned node that hold unreplicated data of the selected guests."""

    name = "guest.salvage"
    traits = Traits(is_rescue=True, stops_all=False, status_task="guest.list")

    node: str
    guests: str = "@all"

    @property
    def summary(self) -> str:
        return f"save the unreplicated data on {self.node}"

    def advice(self, outcome: Outcome[Premise]) -> Iterator[NextStep]:
        if outcome.applied:
            yield from _where_to_find(self.node, outcome.premise.volumes)
        if outcome.done:
            cluster = outcome.observe(rescue.READS) if outcome.observe else None
            yield self._after_salvage(cluster, {volume.vmid for volume in outcome.premise.volumes})
        elif outcome.failed:
            yield suggest(_command(self.node, self.guests))

    def _after_salvage(self, cluster: Cluster | None, salvaged: Collection[int] = ()) -> NextStep:
        """Suggest the next command of the rescue, or else the jobs that replicate the *salvaged* guests again."""
        command = rescue.next_command(rescue.moved_guests(cluster, self.node)) if cluster else None
        if command and command != _command(self.node, self.guests):
            return suggest(command)
        if cluster and not command and (jobs := _disabled_jobs_to(cluster, self.node, salvaged)):
            return suggest(TaskCall("replication.enable", jobs[0]))
        if cluster and salvaged and not any(map(cluster.replication.jobs_of, salvaged)):
            return suggest(TaskCall("cluster.status"))
        return suggest(TaskCall("replication.status", *_guests_option(self.guests)))

    def impact(self, premise: Premise, cluster: Cluster) -> tuple[str, ...]:
        lines, pool = [reason for _, reason in premise.blocked], pool_of(cluster, self.node)
        for name in (volume.dataset for volume in on_zfs(premise.volumes)):
            if pool and (written := pool.datasets[name].written) and not pool.has_changed(name):
                lines.append(f"{name}: {describe_writes(written, may_be_harmless=True)}")
        shown = (*lines[:3], f"and {len(lines) - 3} more") if len(lines) > 4 else tuple(lines)
        return (*shown, *self._redundancy(premise, cluster))

    def _redundancy(self, premise: Premise, cluster: Cluster) -> Iterator[str]:
        vmids = {volume.vmid for volume in premise.volumes if job_to(cluster.replication, volume.vmid, self.node)}
        until = f"the next replication to {self.node}, which is a full transfer"
        yield from last_copy_lines(cluster, {vmid: {self.node} for vmid in vmids}, until=until)
        if managed := sorted(vmids & rescue.ha_guests(cluster)):
            yield f"until then, a recovery by HA on {self.node} fails for lack of disks: {gates.format_vmids(managed)}"

    def findings(self, cluster: Cluster) -> Iterator[Finding]:
        volumes = volumes_to_salvage(cluster, self.node, self.guests)
        exposed = (volume.vmid for volume in volumes if not is_held_by_guard(cluster, volume.vmid, self.node))
        yield from blocking_import_findings(cluster, ((self.node, vmid) for vmid in exposed))

    def premise(self, cluster: Cluster) -> Premise:
        _require_sources(cluster, self.node, self.guests)
        volumes = volumes_to_salvage(cluster, self.node, self.guests)
        reasons = dict(unchecked_restored_guests(cluster, self.node, self.guests, volumes))
        blocked = tuple(sorted((reasons | dict(blocked_guests(cluster, self.node, self.guests))).items()))
        if not volumes:
            if blocked:
                raise Refused(
                    blocked[0][1],
                    hint=pvefleet_step(
                        "unless the data is permanently lost, try again", _command(self.node, self.guests)
                    ),
                )
            if unread := next((node.name for node in cluster.nodes if node.has_unknown_replicas), ""):
                raise Refused(
                    f"cannot check {self.node} for unreplicated data: the ZFS volumes on {unread} could not be read"
                )
            message = f"{self.node} has no unreplicated data that replication would overwrite"
            raise NothingToDo(message, hint=self._after_salvage(cluster))
        vmids, guests = {volume.vmid for volume in volumes}, rescue.moved_guests(cluster, self.node)
        ended = (guest.vmid for guest in guests if guest.vmid in vmids and not guest.fails_back)
        recorded = tuple(vmid for vmid in ended if left_volumes(cluster, vmid, self.node))
        failure = self._unrecorded_failure(cluster, vmids)
        return Premise(volumes, blocked, recorded, failure, cluster.names.in_cluster(self.node) if recorded else "")

    def _unrecorded_failure(self, cluster: Cluster, vmids: Collection[int]) -> NodeFailure | None:
        """Return the record for the guests that were moved by hand. Only the disks show where they came from."""
        names, view, recovered = cluster.names, cluster.replication, {vmid for vmid, _ in recovered_guests(cluster)}
        moved = (vmid for vmid, node in rescue.homes_by_disks(cluster) if node == self.node and vmid in vmids)
        moves = tuple(
            Move(vmid, names.in_cluster(cluster.reported_owner(vmid)), is_started=False)
            for vmid in sorted(moved)
            if vmid not in recovered and recorded_entry(cluster, vmid) is None
            if job_to(view, vmid, self.node) or not view.jobs_of(vmid)
            # Without the state of the owner's jobs, every replica looks as if the owner had never updated it.
            if (owner := view.owners.get(view.node_of(vmid))) and owner.states is not None
        )
        is_writable = recorded_starts(cluster).is_read
        return (
            NodeFailure(names.in_cluster(self.node), 0, self.name, "salvage", (), moves)
            if moves and is_writable
            else None
        )

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        by_guest, failure = grouped((volume.vmid, volume) for volume in premise.volumes), premise.failure
        moves = {move.vmid: move for move in failure.moves} if failure else {}
        for vmid, volumes in by_guest.items():
            forget = (forget_volumes_step(self.node, premise.pve_name, vmid),) if vmid in premise.recorded else ()
            own = replace(failure, moves=(moves[vmid],)) if failure and vmid in moves else None
            record = (record_failure_step(self.node, own, id=f"record/{vmid}"),) if own else ()
            yield Lane((rename_step(self.node, vmid, tuple(volumes)), *record, *forget))
        for vmid, reason in premise.blocked:
            step = VerificationStep(
                id=f"skip/{vmid}",
                title=f"report that guest {vmid} cannot be salvaged",
                targets=(Target(vmid),),
                done=(partial(is_blocked, reason=reason),),
                timeout=TIMEOUT,
            )
            yield Lane((step,))
