"""Recover a guest from a replica when its node is running but has lost the guest's disks.

The node was reinstalled, or its pool has failed. There is nothing to migrate, and no failover applies because the node
is not down. Instead, the guest's configuration is moved to the node that has its data.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from functools import partial

from pvefleet.cluster import cluster_health
from pvefleet.cluster import detached_tasks as detached
from pvefleet.cluster.verdict import MET, Verdict, unmet
from pvefleet.engine.procedure import REFUSED, Command, Step
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.guests import GUESTS
from pvefleet.facts.zfs import ZFS
from pvefleet.failover import takeover
from pvefleet.failover.decision import Relocated
from pvefleet.failover.failover_jobs import jobs_around
from pvefleet.failover.takeover_steps import FOLDERS, switch_step
from pvefleet.guests import gates, guest_lanes, guest_state, start_stop
from pvefleet.guests.copies import copy_of
from pvefleet.guests.guest_lanes import TASK_SECONDS, PlacedGuest
from pvefleet.guests.guest_needs import Needs
from pvefleet.guests.guest_state import GuestPromise
from pvefleet.guests.replica_tail import Pool, pool_of
from pvefleet.guests.replication_view import ReplicationView
from pvefleet.guests.target_node import TargetNode
from pvefleet.replication.replication_steps import COPY_READS, WITHIN

_SECONDS = 30.0
_READS = frozenset({GUESTS, *COPY_READS})

_BACK = f"""\
if ls /etc/pve/local/*/"$1.conf" >/dev/null 2>&1; then
  echo "cannot roll back the disks: guest $1 is already on this node"
  exit {REFUSED}
fi
shift
for snapshot; do zfs rollback -r "$snapshot" || exit; done
"""
_MOVE = """\
cd /etc/pve/nodes && { [ ! -e "$1" ] || timeout 5 mv -n "$1" "$2"; } && [ ! -e "$1" ]
"""


@dataclass(frozen=True, slots=True)
class FromCopy:
    """A guest that is recovered from its replica.

    Attributes:
        source: the guest's own node, by its name in hosts.toml.
        stopped: the replication jobs that stay disabled, because their target is the node that lost the disks or has a
            newer replica.
        held: the jobs that are disabled until the guest has moved.
    """

    guest: Relocated
    source: str
    stopped: tuple[str, ...]
    held: tuple[str, ...]


def promise_of(guest: Relocated) -> GuestPromise:
    """Return the state in which a guest is left on the node that takes it over."""
    return GuestPromise(guest.vmid, guest.type, guest.start, guest.target)


def from_copy(
    facts: ClusterFacts,
    view: ReplicationView,
    guest: tuple[Needs, str],
    there: TargetNode,
    pools: Mapping[str, Pool | None],
) -> FromCopy | str:
    """Return how *guest*, given as its needs and its node, is recovered on *there*, or a clause saying why not."""
    wanted, source = guest
    copy = copy_of(wanted.disks, there.pool) if there.pool else None
    if copy is None or copy.lacks or copy.moment is None:
        cause = copy.lacks if copy else "its ZFS pools could not be read"
        return f"the guest's disks are missing on {source}, and {there.name} cannot run it: {cause}"
    copies = {job.target for job in view.jobs if job.guest == wanted.vmid} - {source, there.name}
    for name in sorted(copies | pools.keys() - {source, there.name}):
        pool = pools.get(name)
        if pool is None:
            if name in copies:
                return f"{name} could not be read and may have a newer replica"
        elif (copy_of(wanted.disks, pool).moment or 0) > copy.moment:
            return f"{name} has a newer replica; use --to {name}"
    going = Relocated(
        vmid=wanted.vmid,
        type=wanted.type,
        name=wanted.name,
        target=there.name,
        moment=copy.moment,
        lost=None,
        disks=tuple(disk.dataset for disk in wanted.disks),
        snapshot=copy.snapshot,
        back=tuple(dict.fromkeys((*copy.behind, *copy.written))),
        start=not wanted.template,
        order=None,
        pause=0,
        unlock="",
        rejected=(),
        risks=(),
    )
    jobs = jobs_around(facts, (going,))
    return FromCopy(going, source, jobs.stopped, jobs.held)


def gone_from(facts: ClusterFacts, *, node: str, disks: tuple[str, ...]) -> Verdict:
    """Check that at least one of these disks is known to be missing on *node*."""
    pool = pool_of(facts, node)
    if pool is None:
        return unmet(f"the ZFS pools of {node} could not be read")
    return (
        MET
        if any(name not in pool.datasets for name in disks)
        else unmet(f"the guest's disks are available on {node} again")
    )


def intact(facts: ClusterFacts, *, guest: Relocated) -> Verdict:
    """Check that the guest's target node still has the planned replica."""
    pool = pool_of(facts, guest.target)
    if pool is None:
        return unmet(f"the ZFS pools of {guest.target} could not be read")
    held = (pool.snapshots.get(name, ()) for name in guest.disks)
    complete = all(any(snapshot.name == guest.snapshot for snapshot in snapshots) for snapshots in held)
    return (
        MET
        if complete
        else unmet(f"the replica of guest {guest.vmid} on {guest.target} has changed since the plan was made")
    )


def steps(one: FromCopy, names: tuple[str, str], *, most: int) -> Iterator[Step]:
    """Yield the steps: disable jobs, roll back disks, move the configuration, enable held jobs, start the guest.

    *names* are the cluster's names of the source node and the target node. *most* is the number of tasks that may run
    on a node at the same time.
    """
    guest, through = one.guest, one.guest.target
    if one.stopped:
        yield switch_step(f"stop/{guest.vmid}", one.stopped, on=False, through=through)
    if one.held:
        resume = f"resume/{guest.vmid}"
        yield switch_step(f"hold/{guest.vmid}", one.held, on=False, through=through, until=resume)
    if guest.back:
        yield _back_step(one)
    yield _take_step(one, names)
    if one.held:
        yield switch_step(f"resume/{guest.vmid}", one.held, on=True, through=through)
    if guest.start:
        yield _start_step(one, most)


def _back_step(one: FromCopy) -> Step:
    guest = one.guest
    snapshots = [f"{dataset}@{guest.snapshot}" for dataset in guest.back]
    return Step(
        id=f"back/{guest.vmid}",
        title=f"roll back the disks of guest {guest.vmid} on {guest.target} to their last common snapshot",
        reads=frozenset({ZFS}),
        gate_reads=_READS,
        gate=(
            partial(gates.still_on, node=one.source, vmids=(guest.vmid,)),
            partial(gates.runs_nowhere_else, guests=(guest,)),
            partial(gates.does_not_run, node=guest.target, vmid=guest.vmid),
            partial(intact, guest=guest),
        ),
        act=(
            Command(
                guest.target,
                ("/bin/sh", "-c", _BACK, "pvefleet-back", str(guest.vmid), *snapshots),
                _SECONDS * len(snapshots),
                note="; ".join(f"zfs rollback -r {full}" for full in snapshots),
                may_refuse=True,
            ),
        ),
        done=(partial(takeover.taken_back, node=guest.target, guests=(guest,), lost=one.source, key=""),),
        timeout=WITHIN,
    )


def _take_step(one: FromCopy, names: tuple[str, str]) -> Step:
    guest = one.guest
    old, new = (f"{name}/{FOLDERS[guest.type]}/{guest.vmid}.conf" for name in names)
    writable = partial(cluster_health.pmxcfs_writable, node=guest.target)
    back = Step(
        id=f"give/{guest.vmid}",
        title=f"move the configuration of guest {guest.vmid} back to {one.source}",
        reads=frozenset({GUESTS}),
        gate_reads=frozenset({ZFS}),
        gate=(writable, partial(takeover.untouched, guests=(guest,), lost=one.source)),
        act=(_move(guest.target, new, old),),
        done=(partial(gates.still_on, node=one.source, vmids=(guest.vmid,)),),
        timeout=WITHIN,
    )
    return Step(
        id=f"take/{guest.vmid}",
        title=(
            f"move the configuration of guest {guest.vmid} from {one.source} to {guest.target}, which has its replica"
        ),
        reads=frozenset({GUESTS}),
        gate_reads=_READS,
        gate=(
            writable,
            partial(gates.speaks, node=guest.target),
            partial(gates.still_on, node=one.source, vmids=(guest.vmid,)),
            partial(gates.does_not_run, node=one.source, vmid=guest.vmid),
            partial(gates.runs_nowhere_else, guests=(guest,)),
            partial(gone_from, node=one.source, disks=guest.disks),
            partial(intact, guest=guest),
        ),
        act=(_move(guest.target, old, new),),
        done=(partial(gates.taken, node=one.source, vmids=(guest.vmid,)),),
        timeout=WITHIN,
        undo=back,
    )


def _move(through: str, old: str, new: str) -> Command:
    argv = ("/bin/sh", "-c", _MOVE, "pvefleet-move", old, new)
    return Command(through, argv, _SECONDS, note=f"in /etc/pve/nodes: mv -n {old} {new}")


def _start_step(one: FromCopy, most: int) -> Step:
    guest = one.guest
    place = PlacedGuest(guest.vmid, guest.type, guest.target)
    task_ended = partial(detached.none_left, node=guest.target, task=place.task)
    step = start_stop.start_step(
        (start_stop.plain_start(place, max_parallel=most),),
        id=f"start/{guest.vmid}",
        title=f"start guest {guest.vmid} on {guest.target}",
        reads=guest_state.READS | guest_lanes.READS,
        gate=(partial(gates.speaks, node=guest.target), partial(gates.taken, node=one.source, vmids=(guest.vmid,))),
        done=(partial(gates.arrived, guest=guest, runs=True),),
    )
    as_promised = partial(guest_state.as_promised_after_task, task_ended=task_ended, promise=promise_of(guest))
    return replace(step, settled=(as_promised,), timeout=TASK_SECONDS)
