"""``guest.salvage``: save the unreplicated data on a returned node before replication overwrites it.

Each volume gets a name that belongs to no guest, so replication no longer recognizes it and sends a full new replica. A
snapshot or clone would not be enough, because the received stream replaces the volume with all its snapshots.

The old volumes of a guest that was restored from a backup are renamed too (:mod:`.model.copies.old_volumes`).
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from itertools import count

from pvefleet.core.advice import NextStep, native_step, pvefleet_step, remark, suggest
from pvefleet.core.errors import Refused
from pvefleet.core.finding import Finding
from pvefleet.core.findings.rescue import salvage_command
from pvefleet.core.node_runtime.scripts import shell_script
from pvefleet.core.program import PROGRAM
from pvefleet.core.storage.types import is_local_zfs
from pvefleet.core.task_call import TaskCall
from pvefleet.engine.commands import REFUSED, Command
from pvefleet.engine.consequences import Consequences
from pvefleet.engine.lanes import Lane
from pvefleet.engine.outcome import Outcome
from pvefleet.engine.procedure import NothingToDo, Procedure, Traits
from pvefleet.engine.steps import ActionStep, Revert, VerificationStep
from pvefleet.engine.targets import Target
from pvefleet.features.failover.logical_volumes import check_paths, new_paths
from pvefleet.features.guests import rescue
from pvefleet.features.guests.listing import selector_scope
from pvefleet.features.guests.owed_steps import forget_volumes_step
from pvefleet.features.guests.placement.replica_fit import REPLICA_READS
from pvefleet.features.guests.replicas.jobs import quorate_view, require_quorate_view
from pvefleet.features.guests.replicas.last_copy import disks_missing_on_owner
from pvefleet.features.guests.selector import ALL_GUESTS, parse, select
from pvefleet.features.guests.steps import gates
from pvefleet.features.guests.steps.gates import known_pool
from pvefleet.features.guests.steps.pending_imports import blocking_import_findings, no_import_pending, with_import_gate
from pvefleet.model.cluster import Cluster
from pvefleet.model.copies.copy import CopyKind
from pvefleet.model.copies.listing import spare_copies
from pvefleet.model.copies.old_volumes import OldVolumes, old_volumes, volume_name
from pvefleet.model.copies.redundancy import last_copy_lines
from pvefleet.model.guests.owed import recorded_entry
from pvefleet.model.replicas.jobs import ReplicationView, effective_target, has_no_zfs
from pvefleet.model.replicas.target_only import (
    Pool,
    describe_writes,
    other_disks,
    pool_of,
    replicated_datasets,
    target_only_data_in_pools,
    unavailable_for_guest,
)
from pvefleet.model.replicas.unreplicated import displaced_guests
from pvefleet.model.replicas.unsalvaged import job_to
from pvefleet.model.replicas.volumes import dataset_of, refers_to, replication_time_of
from pvefleet.model.verdict import MET, Verdict, is_blocked, unmet

_SECONDS = 30.0
_TIMEOUT = 20.0

_RENAME = shell_script(__package__, "rename_volumes.sh", REFUSED=REFUSED)


@dataclass(frozen=True, slots=True)
class SalvagedVolume:
    """A volume to save: its present name, which the next replica would also use, and its new name *aside*.

    *reservation* is the ``refreservation`` of a thick volume, in bytes. It is released to make room for the replica.
    *lvm_storage* is the storage of a logical volume, whose names are ``/dev/GROUP/NAME``. It is empty for ZFS.
    """

    vmid: int
    dataset: str
    aside: str
    reservation: int = 0
    lvm_storage: str = ""


def volumes_to_salvage(cluster: Cluster, node: str, selector: str) -> tuple[SalvagedVolume, ...]:
    """Return all volumes on *node* of each guest with unreplicated data there. A guest's volumes belong together."""
    volumes = (*_replicated_volumes(cluster, node, selector), *_volumes_of_restored_guests(cluster, node, selector))
    return tuple({volume.dataset: volume for volume in volumes}.values())


def _old_volumes(cluster: Cluster, node: str, selector: str) -> Iterator[OldVolumes]:
    chosen = select(parse(selector), selector_scope(cluster, cluster.guest_inventory)).vmids
    return (old_volumes(cluster, vmid, node) for vmid in sorted(chosen))


def _volumes_of_restored_guests(cluster: Cluster, node: str, selector: str) -> Iterator[SalvagedVolume]:
    view, pool = quorate_view(cluster), pool_of(cluster, node)
    if view is None or not view.storages.is_read:
        return
    for old in _old_volumes(cluster, node, selector):
        # If the owner lacks the disks, these volumes are the guest's last copy and must keep their names.
        if not old.to_salvage or old.unknown or disks_missing_on_owner(cluster, old.vmid):
            continue
        for volume in old.to_salvage:
            storage = view.storages.value[volume.partition(":")[0]]
            if not is_local_zfs(storage):
                paths = new_paths(volume_name(volume), storage, cluster.node(node).volumes_on(storage.id).or_else(()))
                yield from (SalvagedVolume(old.vmid, *pair, lvm_storage=storage.id) for pair in paths.items())
            elif pool and (dataset := dataset_of(volume, view.storages.value)) in pool.datasets:
                yield _salvaged_volume(cluster, old.vmid, dataset, pool)


def _replicated_volumes(cluster: Cluster, node: str, selector: str) -> tuple[SalvagedVolume, ...]:
    view, pool = quorate_view(cluster), pool_of(cluster, node)
    if view is None or pool is None or not view.storages.is_read:
        return ()
    chosen = frozenset(select(parse(selector), selector_scope(cluster, cluster.guest_inventory)).vmids)
    pools = {member.name: pool_of(cluster, member.name) for member in cluster.responding_nodes}
    # The old disks remain even if their job has been deleted or names no source.
    leading = {job.guest: job.id for job in view.jobs if effective_target(view, job) == node}
    # HA leaves the job of a recovered guest enabled. The guest did run on the node, so even a small write counts.
    displaced = {guest.job.id for guest in displaced_guests(cluster, node)}
    jobs = tuple(replace(job, disabled=True) if job.id in displaced else job for job in view.jobs)
    strict, stopped = replace(view, jobs=jobs), {job.id for job in jobs if job.disabled}
    found: list[SalvagedVolume] = []
    for vmid, (owner, _) in sorted(view.guests.or_else({}).items()):
        owner_pool = pools.get(owner)
        # If the owner lacks the disks, these volumes are the guest's last copy and must keep their names.
        if vmid not in chosen or owner == node or owner_pool is None or disks_missing_on_owner(cluster, vmid):
            continue
        job = leading.get(vmid, f"{vmid}-0")
        data = target_only_data_in_pools(strict, job, (owner, owner_pool), (node, pool))
        if data is None:
            continue
        volumes = replicated_datasets(vmid, view.configs[vmid], view.storages.value)
        detached = _detached_disks(view, vmid, volumes, pool, stale={volume.dataset for volume in data if volume.stale})
        # No run deletes a disk that was added after the last replication, but nothing refers to that data any more.
        if data or (detached and job in stopped):
            datasets = (*(dataset for dataset in volumes.values() if dataset in pool.datasets), *detached)
            found += [_salvaged_volume(cluster, vmid, dataset, pool) for dataset in datasets]
    return tuple(found)


def _detached_disks(
    view: ReplicationView, vmid: int, volumes: Mapping[str, str], pool: Pool, *, stale: Collection[str]
) -> list[str]:
    """Return the guest's other disks in *pool* that are *stale*, or that no guest refers to.

    A disk that another guest of that node uses keeps its name.
    """
    datasets = []
    for dataset, volume in other_disks(view, vmid, volumes, pool).items():
        users = [other for other, conf in view.configs.items() if refers_to(conf, volume)]
        is_in_use = any(view.node_of(user) == pool.node for user in users)
        if not users or (dataset in stale and not is_in_use):
            datasets.append(dataset)
    return datasets


def _salvaged_volume(cluster: Cluster, vmid: int, dataset: str, pool: Pool) -> SalvagedVolume:
    """Return a volume with its new name, which belongs to no guest and has the time of its data."""
    parent, _, name = dataset.rpartition("/")
    last = max((replication_time_of(snapshot.name) or 0 for snapshot in pool.snapshots.get(dataset, ())), default=0)
    for copy in spare_copies(cluster, vmid):
        if (copy.node, copy.kind) == (pool.node, CopyKind.FORMER_OWNER) and dataset in copy.volumes:
            last = copy.time or last
    names = (f"{parent}/salvage-{number}-{name}" for number in count(last))
    aside = next(candidate for candidate in names if candidate not in pool.datasets)
    return SalvagedVolume(vmid, dataset, aside, pool.datasets[dataset].reservation)


def _unread(cluster: Cluster) -> str:
    """Return a node that may have ZFS volumes but whose volumes were not read, or an empty string."""
    return next((node.name for node in cluster.nodes if node.has_unknown_replicas), "")


def _require_sources(cluster: Cluster, node: str, selector: str) -> None:
    """Refuse if a selected guest has volumes on *node* that cannot be compared with those on its owner."""
    view, pool = require_quorate_view(cluster), pool_of(cluster, node)
    if not view.storages.is_read or not view.guests.is_read:
        missing = "storage.cfg" if not view.storages.is_read else "the guest list"
        raise Refused(
            f"cannot check {node} for unreplicated data: {missing} could not be read",
            hint=suggest(TaskCall("cluster.check")),
        )
    chosen = frozenset(select(parse(selector), selector_scope(cluster, cluster.guest_inventory)).vmids)
    readable = {other.name for other in cluster.responding_nodes if pool_of(cluster, other.name)}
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
    if datasets := _on_zfs(volumes):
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


def _blocked_guests(cluster: Cluster, node: str, selector: str) -> Iterator[tuple[int, str]]:
    """Yield the selected guests that may have unreplicated data on *node* but cannot be salvaged, with the reason."""
    view, pool = require_quorate_view(cluster), pool_of(cluster, node)
    replicated = {job.guest for job in view.jobs if effective_target(view, job) == node}
    if any(other.name == node and has_no_zfs(other.zfs_datasets) for other in cluster.responding_nodes):
        pool = Pool({}, {}, node=node, states={})
    for vmid in sorted(select(parse(selector), selector_scope(cluster, cluster.guest_inventory)).vmids):
        owner, conf = view.node_of(vmid), view.configs.get(vmid)
        if pool is None or conf is None or owner == node:
            continue
        datasets = replicated_datasets(vmid, conf, view.storages.value).values()
        present, owner_pool = [name for name in datasets if name in pool.datasets], pool_of(cluster, owner)
        is_expected = present or vmid in replicated
        unavailable = pool.unavailable(datasets) if is_expected else unavailable_for_guest(cluster, node, vmid)
        if present and owner_pool and not unavailable:
            unavailable = owner_pool.unavailable(datasets)
        if unavailable:
            yield vmid, f"cannot check guest {vmid} for unreplicated data on {node}: {unavailable.explanation}"
        elif missing := disks_missing_on_owner(cluster, vmid):
            cause = f"{owner} does not have {', '.join(missing)}, so {node} may have the last copy"
            reason, advice = f"cannot rename the disks of guest {vmid}: {cause}", f"see {PROGRAM} replication.status"
            if set(present) - set(missing):
                yield vmid, f"{reason}; remove that disk from the guest's configuration, or {advice}"
            # Without a job, nothing overwrites the disks of a guest that HA has moved away from them.
            elif vmid in replicated and any(pool.has_changed(name) is not False for name in present):
                yield vmid, f"{reason}; {advice}"


def _unchecked_restored_guests(
    cluster: Cluster, node: str, selector: str, volumes: Sequence[SalvagedVolume]
) -> Iterator[tuple[int, str]]:
    """Yield the restored guests that may have old volumes on *node*, but none among *volumes*, with the reason."""
    salvaged = {volume.vmid for volume in volumes}
    for old in _old_volumes(cluster, node, selector):
        if old.unknown:
            yield old.vmid, f"cannot check guest {old.vmid} for old disks: {old.evidence[-1]}"
        elif old.to_salvage and old.vmid not in salvaged:
            cause = "the guest's node lacks its disks, so these may be the last copy"
            yield old.vmid, f"cannot rename the old disks of guest {old.vmid} on {node}: {cause}"


def _on_lvm(volumes: Sequence[SalvagedVolume], *, aside: bool) -> list[tuple[str, str]]:
    """Return the storage and the original or new path of each logical volume."""
    logical = (volume for volume in volumes if volume.lvm_storage)
    return [(volume.lvm_storage, volume.aside if aside else volume.dataset) for volume in logical]


def _on_zfs(volumes: Sequence[SalvagedVolume]) -> list[SalvagedVolume]:
    return [volume for volume in volumes if not volume.lvm_storage]


def volumes_are_renamed(cluster: Cluster, *, node: str, volumes: Sequence[SalvagedVolume]) -> Verdict:
    """Check that all volumes exist under their new names."""
    logical = check_paths(cluster, node, present=_on_lvm(volumes, aside=True))
    return _datasets_are_renamed(cluster, node, _on_zfs(volumes)) if logical.met and _on_zfs(volumes) else logical


def volumes_are_restored(cluster: Cluster, *, node: str, volumes: Sequence[SalvagedVolume]) -> Verdict:
    """Check that all volumes have their original names again."""
    logical = check_paths(cluster, node, present=_on_lvm(volumes, aside=False), absent=_on_lvm(volumes, aside=True))
    return _datasets_are_restored(cluster, node, _on_zfs(volumes)) if logical.met and _on_zfs(volumes) else logical


def original_names_are_free(cluster: Cluster, *, node: str, volumes: Sequence[SalvagedVolume]) -> Verdict:
    """Check that no other volume has taken the original name of one of the volumes."""
    logical = check_paths(cluster, node, absent=_on_lvm(volumes, aside=False))
    datasets = [volume.dataset for volume in _on_zfs(volumes)]
    return datasets_are_absent(cluster, node=node, datasets=datasets) if logical.met and datasets else logical


def _datasets_are_renamed(cluster: Cluster, node: str, volumes: Sequence[SalvagedVolume]) -> Verdict:
    pool = known_pool(cluster, node)
    if unavailable := pool.unavailable(volume.aside for volume in volumes):
        return unmet(unavailable.explanation)
    for volume in volumes:
        if volume.reservation and volume.aside in pool.datasets and pool.datasets[volume.aside].reservation:
            return unmet(f"the reservation on {node} was not released: zfs set refreservation=none {volume.aside}")
    missing = [volume.aside for volume in volumes if volume.aside not in pool.datasets]
    return unmet(f"ZFS volume {missing[0]} does not exist on {node}") if missing else MET


def _datasets_are_restored(cluster: Cluster, node: str, volumes: Sequence[SalvagedVolume]) -> Verdict:
    pool = known_pool(cluster, node)
    missing = [
        volume.dataset for volume in volumes if volume.dataset not in pool.datasets or volume.aside in pool.datasets
    ]
    return unmet(f"ZFS volume {missing[0]} on {node} has not been renamed back") if missing else MET


def datasets_are_absent(cluster: Cluster, *, node: str, datasets: Sequence[str]) -> Verdict:
    """Check that none of these datasets exists on *node*."""
    pool = known_pool(cluster, node)
    if unavailable := pool.unavailable(datasets):
        return unmet(unavailable.explanation)
    existing = [name for name in datasets if name in pool.datasets]
    return unmet(f"ZFS volume {existing[0]} exists on {node}") if existing else MET


@dataclass(frozen=True, slots=True)
class Premise:
    """The volumes that the plan renames, and the guests that it must skip, each with the reason.

    The *recorded* guests do not fail back to the node, so nothing else would remove their volumes from the record.
    """

    volumes: tuple[SalvagedVolume, ...]
    blocked: tuple[tuple[int, str], ...] = ()
    recorded: tuple[int, ...] = ()


@dataclass(frozen=True, slots=True)
class Salvage(Procedure[Premise]):
    """Rename the volumes on a returned node that hold unreplicated data of the selected guests."""

    name = "guest.salvage"
    traits = Traits(is_rescue=True, stops_all=False, status_task="guest.list")
    reads = rescue.READS | REPLICA_READS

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
        """Suggest the next command of the rescue, or else a job that can replicate a *salvaged* guest again."""
        command = rescue.next_command(rescue.moved_guests(cluster, self.node)) if cluster else None
        if command and command != _command(self.node, self.guests):
            return suggest(command)
        if cluster and not command and (jobs := _disabled_jobs_to(cluster, self.node, salvaged)):
            return suggest(TaskCall("replication.enable", jobs[0]))
        return suggest(TaskCall("replication.status", *_guests_option(self.guests)))

    def impact(self, premise: Premise, cluster: Cluster) -> tuple[str, ...]:
        lines, pool = [reason for _, reason in premise.blocked], pool_of(cluster, self.node)
        for name in (volume.dataset for volume in _on_zfs(premise.volumes)):
            if pool and (written := pool.datasets[name].written) and not pool.has_changed(name):
                lines.append(f"{name}: {describe_writes(written, may_be_harmless=True)}")
        shown = (*lines[:3], f"and {len(lines) - 3} more") if len(lines) > 4 else tuple(lines)
        return (*shown, *self._redundancy(premise, cluster))

    def _redundancy(self, premise: Premise, cluster: Cluster) -> Iterator[str]:
        vmids = {volume.vmid for volume in premise.volumes if job_to(cluster.replication, volume.vmid, self.node)}
        until = f"the next replication to {self.node}, which is a full transfer"
        yield from last_copy_lines(cluster, {vmid: {self.node} for vmid in vmids}, until=until)
        resources = (resource for resource in cluster.ha.resources.or_else({}).values() if resource.state != "ignored")
        if managed := sorted(vmids & {resource.vmid for resource in resources}):
            yield f"until then, a recovery by HA on {self.node} fails for lack of disks: {gates.format_vmids(managed)}"

    def findings(self, cluster: Cluster) -> Iterator[Finding]:
        volumes = volumes_to_salvage(cluster, self.node, self.guests)
        yield from blocking_import_findings(cluster, ((self.node, volume.vmid) for volume in volumes))

    def premise(self, cluster: Cluster) -> Premise:
        _require_sources(cluster, self.node, self.guests)
        volumes = volumes_to_salvage(cluster, self.node, self.guests)
        reasons = dict(_unchecked_restored_guests(cluster, self.node, self.guests, volumes))
        blocked = tuple(sorted((reasons | dict(_blocked_guests(cluster, self.node, self.guests))).items()))
        if not volumes:
            if blocked:
                raise Refused(
                    blocked[0][1],
                    hint=pvefleet_step(
                        "unless the data is permanently lost, try again", _command(self.node, self.guests)
                    ),
                )
            if unread := _unread(cluster):
                raise Refused(
                    f"cannot check {self.node} for unreplicated data: the ZFS volumes on {unread} could not be read"
                )
            message = f"{self.node} has no unreplicated data that replication would overwrite"
            raise NothingToDo(message, hint=self._after_salvage(cluster))
        entries = filter(None, (recorded_entry(cluster, vmid) for vmid in sorted({volume.vmid for volume in volumes})))
        name = cluster.names.in_cluster(self.node)
        return Premise(volumes, blocked, tuple(entry.vmid for entry in entries if name in entry.volumes_elsewhere))

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        by_guest = defaultdict(list)
        for volume in premise.volumes:
            by_guest[volume.vmid].append(volume)
        for vmid, volumes in by_guest.items():
            forget = (forget_volumes_step(self.node, vmid),) if vmid in premise.recorded else ()
            yield Lane((self._rename_step(vmid, tuple(volumes)), *forget))
        for vmid, reason in premise.blocked:
            step = VerificationStep(
                id=f"skip/{vmid}",
                title=f"report that guest {vmid} cannot be salvaged",
                targets=(Target(vmid),),
                done=(partial(is_blocked, reason=reason),),
                timeout=_TIMEOUT,
            )
            yield Lane((step,))

    def _rename_step(self, vmid: int, volumes: tuple[SalvagedVolume, ...]) -> ActionStep:
        threat = " to protect them from replication" if _on_zfs(volumes) else ""
        back = ActionStep(
            id=f"back/{vmid}",
            title=f"restore the names of the old disks of guest {vmid} on {self.node}",
            gate=(partial(original_names_are_free, node=self.node, volumes=volumes),),
            act=(self._rename(vmid, volumes, back=True),),
            targets=(Target(vmid),),
            consequences=Consequences(exposes=((vmid, self.node),)),
            done=(partial(volumes_are_restored, node=self.node, volumes=volumes),),
            timeout=_TIMEOUT,
        )
        return ActionStep(
            id=f"aside/{vmid}",
            title=f"rename the old disks of guest {vmid} on {self.node}{threat}",
            gate=(
                partial(gates.is_quorate_and_owners_agree, node=self.node),
                partial(gates.no_longer_owns, node=self.node, vmids=(vmid,)),
                partial(gates.does_not_run, node=self.node, vmid=vmid),
                partial(no_import_pending, places=((self.node, vmid),)),
            ),
            act=(self._rename(vmid, volumes, back=False),),
            targets=(Target(vmid),),
            done=(partial(volumes_are_renamed, node=self.node, volumes=volumes),),
            timeout=_TIMEOUT,
            revert=Revert.on_undo(with_import_gate(back, (self.node, vmid))),
        )

    def _rename(self, vmid: int, volumes: Sequence[SalvagedVolume], *, back: bool) -> Command:
        arguments: list[str] = []
        shown = []
        for volume in volumes:
            old, new = (volume.aside, volume.dataset) if back else (volume.dataset, volume.aside)
            reservation = str(volume.reservation) if back else "none"
            arguments += (old, new, reservation if volume.reservation else "-")
            shown.append(f"{'lvrename' if volume.lvm_storage else 'zfs rename'} {old} {new}")
            if volume.reservation:
                shown.append(f"zfs set refreservation={reservation} {new}")
        return Command(
            self.node,
            ("/bin/sh", "-c", _RENAME, "pvefleet-rename", str(vmid), *arguments),
            _SECONDS * len(volumes),
            note="; ".join(shown),
            may_refuse=True,
        )
