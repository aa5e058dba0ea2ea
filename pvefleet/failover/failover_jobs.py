"""Replication around a failover: which jobs would overwrite what is still needed, and which may go on."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from pvefleet.cluster import expected_votes as expected
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.failover.decision import Relocated
from pvefleet.guests.copies import moment_of
from pvefleet.guests.gates import speaking
from pvefleet.guests.replica_tail import Pool, pool_of, tails_between
from pvefleet.guests.replication_jobs import view_of_record
from pvefleet.guests.replication_view import ReplicationView


@dataclass(frozen=True, slots=True)
class JobsAround:
    """The enabled jobs of guests that move.

    Attributes:
        stopped: these stay off: their target, as soon as the guest has moved, is the node that is down, or holds
            something that the copy lacks from which the guest goes on.
        held: these are off until the guests have moved.
    """

    stopped: tuple[str, ...]
    held: tuple[str, ...]


def jobs_around(facts: ClusterFacts, going: Sequence[Relocated]) -> JobsAround:
    """Return what has to be done about the jobs of guests that move."""
    by_vmid = {one.vmid: one for one in going}
    view = view_of_record(facts)
    if view is None:
        return JobsAround((), ())
    pools = {node.name: pool_of(facts, node.name) for node in speaking(facts)}
    newest = {name: _newest(pool) for name, pool in pools.items() if pool}
    stopped, held = [], []
    for job in view.jobs:
        guest = by_vmid.get(job.guest)
        if guest is None or job.disabled:
            continue
        source, target = pools.get(guest.target), pools.get(job.target)
        # Proxmox VE turns the job round that led to where the guest is now.
        if (
            job.target == guest.target
            or source is None
            or target is None
            or newest[job.target].get(job.guest, 0) > (guest.moment or 0)
            or _takes_away(view, job.id, (guest.target, source), (job.target, target))
        ):
            stopped.append(job.id)
        else:
            held.append(job.id)
    return JobsAround(tuple(stopped), tuple(held))


def _takes_away(view: ReplicationView, job: str, source: tuple[str, Pool], target: tuple[str, Pool]) -> bool:
    """Would a run take anything away on its target: writes there, or snapshots that the new source has not?

    Where the two have nothing in common a run fails, takes nothing, and says so.
    """
    found = tails_between(view, job, source, target)
    return found is None or any(not one.stranger for one in found)


def _newest(pool: Pool) -> dict[int, int]:
    """Return the latest moment of each guest's volumes."""
    latest: dict[int, int] = {}
    for dataset, snapshots in pool.snapshots.items():
        vmid = dataset.rpartition("/")[2].split("-")[1]
        for one in snapshots:
            latest[int(vmid)] = max(latest.get(int(vmid), 0), moment_of(one.name) or 0)
    return latest


def forced_quorum(facts: ClusterFacts) -> bool:
    """Is /etc/pve written without a majority: with fewer votes expected than the nodelist has, or by one node alone?

    pmxcfs in local mode knows of no cluster.
    """
    if any(node.members.value and node.members.value.cluster is None for node in speaking(facts)):
        return True
    seen, configured = expected.view(facts), expected.configured_votes(facts)
    return seen is not None and configured is not None and seen.expected_votes < configured
