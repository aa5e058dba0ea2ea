"""Recover a guest from a replica when its node is running but has lost the guest's disks.

The node was reinstalled, or its pool has failed. There is nothing to migrate, and no failover applies because the node
is not down. Instead, the guest's configuration is moved to the node that has its data.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from functools import partial

from pvefleet.core.findings.failover import REPLICA_OF_UNKNOWN_GUEST
from pvefleet.engine.commands import Command
from pvefleet.engine.steps import ActionStep, Revert, Step
from pvefleet.engine.targets import Target
from pvefleet.features.failover import takeover_checks
from pvefleet.features.failover.decision import Relocated, Risk
from pvefleet.features.failover.import_steps import end_imports_step, verify_replicas_step, with_rollback_after_import
from pvefleet.features.failover.jobs import jobs_to_disable
from pvefleet.features.failover.prepare_disks import (
    preparation_target,
    preparation_title,
    prepare_command,
    starting_from,
)
from pvefleet.features.failover.salvage_steps import set_aside_steps
from pvefleet.features.failover.takeover_steps import disable_jobs_step, enable_jobs_step
from pvefleet.features.guests.needs import Needs
from pvefleet.features.guests.placement.target_node import TargetNode
from pvefleet.features.guests.replicas.guest_age import known_since
from pvefleet.features.guests.replicas.state import identity_doubt
from pvefleet.features.guests.steps import gates, guest_state, start_stop
from pvefleet.features.guests.steps.gates import known_pool
from pvefleet.features.guests.steps.guest_lanes import TASK_SECONDS, PlacedGuest
from pvefleet.features.guests.steps.pending_imports import imports_into
from pvefleet.features.guests.steps.state_deviations import GuestPromise
from pvefleet.features.replication.steps import STEP_TIMEOUT
from pvefleet.model import cluster_health
from pvefleet.model.cluster import Cluster
from pvefleet.model.copies.listing import best_replica
from pvefleet.model.copies.zfs import copy_in_pool
from pvefleet.model.guests.guest import CONFIG_DIRECTORIES
from pvefleet.model.guests.owed import departures
from pvefleet.model.replicas.jobs import ReplicationView, effective_target
from pvefleet.model.replicas.target_only import Pool
from pvefleet.model.runs import detached_tasks as detached
from pvefleet.model.verdict import MET, Verdict, unmet

_SECONDS = 30.0

_MOVE = """\
cd /etc/pve/nodes && { [ ! -e "$1" ] || timeout 5 mv -n "$1" "$2"; } && [ ! -e "$1" ]
"""


@dataclass(frozen=True, slots=True)
class ReplicaRecovery:
    """A guest that is recovered from its replica.

    Attributes:
        source: the guest's own node, by its name in hosts.toml.
        stopped: the replication jobs that stay disabled, because their target is the node that lost the disks or has a
            newer replica.
        held: the jobs that are disabled until the guest has moved.
        importing: the guest's other replica nodes on which an import is pending.
    """

    guest: Relocated
    source: str
    stopped: tuple[str, ...]
    held: tuple[str, ...]
    importing: tuple[str, ...] = ()


def promise_of(guest: Relocated) -> GuestPromise:
    """Return the state in which a guest is left on the node that takes it over."""
    return GuestPromise(guest.vmid, guest.type, guest.start, guest.target)


def is_left_alone_by_ha(cluster: Cluster, vmid: int) -> bool:
    """Check that HA has given the guest up, or keeps it stopped. It may then be moved, but not started."""
    ha = cluster.ha
    for resource in (resource for resource in ha.resources.or_else({}).values() if resource.vmid == vmid):
        state = ha.services[resource.sid].state if resource.sid in ha.services else ""
        return state == "error" or (state == "stopped" and resource.state in ("stopped", "disabled"))
    return False


def plan_replica_recovery(
    cluster: Cluster,
    view: ReplicationView,
    wanted: Needs,
    source: str,
    target: TargetNode,
    pools: Mapping[str, Pool | None],
) -> ReplicaRecovery | str:
    """Return how the guest *wanted* of the node *source* is recovered on *target*, or a clause saying why not.

    The caller must obtain the operator's acceptance for the ``risks`` of the recovered guest.
    """
    # If HA has recovered the guest on a node without its disks, the "replica" is the original, with the only current
    # data. Its writes are therefore never rolled back.
    departure, pool = departures(cluster).get((wanted.vmid, target.name)), target.pool
    copy = copy_in_pool(wanted, pool, now=view.clock, may_have_run=True, departure=departure) if pool else None
    if copy is None or copy.problem or copy.time is None:
        cause = copy.problem if copy else "its ZFS pools could not be read"
        return f"the guest's disks are missing on {source}, and {target.name} cannot run it: {cause}"
    own_jobs = view.jobs_of(wanted.vmid)
    copies = {job.target for job in own_jobs} - {source, target.name}
    if unread := sorted(name for name in copies if pools.get(name) is None):
        return f"{unread[0]} could not be read and may have a newer replica"
    best = best_replica(cluster, wanted.vmid, except_on=source)
    if best and (best.time or 0) > copy.time and best.node != target.name:
        return f"{best.node} has a newer replica; use --to {best.node}"
    if copy.modified_datasets:
        file = f"{CONFIG_DIRECTORIES[wanted.type]}/{wanted.vmid}.conf"
        names = cluster.names.cluster_names
        datasets = " ".join(disk.dataset for disk in wanted.disks)
        return (
            f"the disks on {target.name} have data that is newer than their last common snapshot; if the guest last "
            f"ran there, keep that data: mv /etc/pve/nodes/{names[source]}/{file} /etc/pve/nodes/{names[target.name]}/"
            f"{file}; otherwise, roll each disk back to snapshot {copy.snapshot}, which discards that data, and repeat "
            f"this command; first review the data on {target.name}: zfs list -r -t all -o name,written {datasets}"
        )
    is_job_target = any(effective_target(view, job) == target.name for job in own_jobs)
    job_ids, since = [job.id for job in own_jobs], known_since(cluster, cluster.guests_by_vmid[wanted.vmid])
    doubt = identity_doubt(wanted, copy, target.name, is_job_target=is_job_target, jobs=job_ids, known_since=since)
    going = Relocated(
        vmid=wanted.vmid,
        type=wanted.type,
        name=wanted.name,
        target=target.name,
        moment=copy.time,
        lost=None,
        disks=tuple(disk.dataset for disk in wanted.disks),
        snapshot="",
        back=(),
        start=not (wanted.template or is_left_alone_by_ha(cluster, wanted.vmid)),
        order=None,
        pause=0,
        unlock="",
        rejected=(),
        risks=(Risk(REPLICA_OF_UNKNOWN_GUEST, doubt),) if doubt else (),
    )
    going = starting_from(going, copy, stamp=copy.time, storages=view.storages.or_else({}))
    jobs = jobs_to_disable(cluster, (going,))
    importing = tuple(name for name in sorted(copies) if imports_into(cluster, name, (wanted.vmid,)))
    return ReplicaRecovery(with_rollback_after_import(cluster, going), source, jobs.stopped, jobs.held, importing)


def disks_are_missing(cluster: Cluster, *, node: str, disks: tuple[str, ...]) -> Verdict:
    """Check that at least one of these disks is known to be missing on *node*."""
    pool = known_pool(cluster, node)
    return (
        MET
        if any(name not in pool.datasets for name in disks)
        else unmet(f"the guest's disks are available on {node} again")
    )


def replica_is_intact(cluster: Cluster, *, guest: Relocated) -> Verdict:
    """Check that the guest's target node still has the planned replica."""
    pool = known_pool(cluster, guest.target)
    held = (pool.snapshots.get(name, ()) for name in guest.disks)
    complete = all(any(snapshot.name == guest.snapshot for snapshot in snapshots) for snapshots in held)
    if guest.kept_from:
        names = ((disk, guest.set_aside.get(source, source)) for disk, source in guest.kept_disks.items())
        complete = all(disk in pool.datasets or source in pool.datasets for disk, source in names)
    return (
        MET
        if complete
        else unmet(f"the replica of guest {guest.vmid} on {guest.target} has changed since the plan was made")
    )


def recovery_steps(recovery: ReplicaRecovery, names: tuple[str, str], *, max_parallel: int) -> Iterator[Step]:
    """Yield the steps: disable jobs, end imports, roll back disks, move the configuration, start the guest.

    *names* are the cluster's names of the source node and the target node. *max_parallel* is the number of tasks that
    may run on a node at the same time.
    """
    guest, through = recovery.guest, recovery.guest.target
    if recovery.stopped:
        yield disable_jobs_step(f"stop/{guest.vmid}", recovery.stopped, through=through)
    resume = enable_jobs_step(f"resume/{guest.vmid}", recovery.held, through=through) if recovery.held else None
    if resume:
        yield disable_jobs_step(f"hold/{guest.vmid}", recovery.held, through=through, revert=Revert.in_lane(resume))
    for node in (guest.target, *recovery.importing):
        yield end_imports_step(node, (guest,), id=f"imports/{guest.vmid}/{node}", source=recovery.source)
    if guest.prepared_disks:
        yield from set_aside_steps(guest)
        yield _prepare_step(recovery)
    yield verify_replicas_step((guest,), id=f"replicas/{guest.vmid}", lost=recovery.source, since=guest.moment or 0)
    yield _move_config_step(recovery, names)
    if resume:
        yield resume
    if guest.start:
        yield _start_step(recovery, max_parallel)


def _prepare_step(recovery: ReplicaRecovery) -> ActionStep:
    guest = recovery.guest
    return ActionStep(
        id=f"back/{guest.vmid}",
        title=preparation_title(f"guest {guest.vmid}", guest.target, keeps=bool(guest.kept_from)),
        gate=(
            partial(gates.still_owns, node=recovery.source, vmids=(guest.vmid,)),
            partial(gates.runs_nowhere_else, guests=(guest,)),
            partial(gates.does_not_run, node=guest.target, vmid=guest.vmid),
            partial(replica_is_intact, guest=guest),
        ),
        act=(prepare_command(guest, ""),),
        targets=(preparation_target(guest),),
        done=(
            partial(
                takeover_checks.disks_rolled_back, node=guest.target, guests=(guest,), lost=recovery.source, key=""
            ),
        ),
        timeout=STEP_TIMEOUT,
    )


def _move_config_step(recovery: ReplicaRecovery, names: tuple[str, str]) -> ActionStep:
    guest = recovery.guest
    old, new = (f"{name}/{CONFIG_DIRECTORIES[guest.type]}/{guest.vmid}.conf" for name in names)
    writable = partial(cluster_health.is_pmxcfs_writable, node=guest.target)
    back = ActionStep(
        id=f"give/{guest.vmid}",
        title=f"move the configuration of guest {guest.vmid} back to {recovery.source}",
        gate=(writable, partial(takeover_checks.never_ran_on_target, guests=(guest,), lost=recovery.source)),
        act=(_move(guest.target, new, old),),
        targets=(Target(guest.vmid),),
        done=(partial(gates.still_owns, node=recovery.source, vmids=(guest.vmid,)),),
        timeout=STEP_TIMEOUT,
    )
    return ActionStep(
        id=f"take/{guest.vmid}",
        title=(
            f"move the configuration of guest {guest.vmid} from {recovery.source} to "
            f"{guest.target}, which has its replica"
        ),
        gate=(
            writable,
            partial(gates.is_quorate_and_owners_agree, node=guest.target),
            partial(gates.still_owns, node=recovery.source, vmids=(guest.vmid,)),
            partial(gates.does_not_run, node=recovery.source, vmid=guest.vmid),
            partial(gates.runs_nowhere_else, guests=(guest,)),
            partial(disks_are_missing, node=recovery.source, disks=guest.disks),
            partial(replica_is_intact, guest=guest),
        ),
        act=(_move(guest.target, old, new),),
        targets=(Target(guest.vmid),),
        done=(partial(gates.no_longer_owns, node=recovery.source, vmids=(guest.vmid,)),),
        timeout=STEP_TIMEOUT,
        revert=Revert.on_undo(back),
    )


def _move(through: str, old: str, new: str) -> Command:
    argv = ("/bin/sh", "-c", _MOVE, "pvefleet-move", old, new)
    return Command(through, argv, _SECONDS, note=f"in /etc/pve/nodes: mv -n {old} {new}")


def _start_step(recovery: ReplicaRecovery, max_parallel: int) -> ActionStep:
    guest = recovery.guest
    place = PlacedGuest(guest.vmid, guest.type, guest.target)
    task_ended = partial(detached.queued_task_succeeded, node=guest.target, task=place.task)
    as_promised = partial(guest_state.as_promised_after_task, task_ended=task_ended, promise=promise_of(guest))
    return start_stop.start_step(
        (start_stop.plain_start(place, max_parallel=max_parallel),),
        id=f"start/{guest.vmid}",
        title=f"start guest {guest.vmid} on {guest.target}",
        gate=(
            partial(gates.is_quorate_and_owners_agree, node=guest.target),
            partial(gates.no_longer_owns, node=recovery.source, vmids=(guest.vmid,)),
        ),
        done=(partial(gates.arrived_on_target, guest=guest, runs=True),),
        settled=(as_promised,),
        timeout=TASK_SECONDS,
    )
