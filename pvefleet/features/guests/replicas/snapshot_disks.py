"""Snapshots as they exist on the disks. Only ZFS is read; for other storages, only the configuration is known."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from parsers.guest_conf import GuestConf, GuestSnapshot
from parsers.storage_cfg import Storage
from pvefleet.model.cached_per_facts import cached_per_facts
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import Guest
from pvefleet.model.replicas.jobs import JobPlace
from pvefleet.model.replicas.target_only import Pool, pool_of, replicated_datasets
from pvefleet.model.replicas.volumes import dataset_of, local_disks
from pvefleet.model.verdict import MET, Verdict, unmet

REPLICATION_PREFIX = "__replicate_"


def expected_snapshots(guest: Guest) -> set[str]:
    """Return the snapshots that belong on the guest's disks, apart from those of replication.

    A backup or migration that is killed leaves its temporary snapshot behind.
    """
    temporary = () if guest.has_running_task.is_no and not guest.known_lock else ("__migration__", "vzdump")
    return {"__base__", *temporary, *(snapshot.name for snapshot in guest.known_snapshots)}


@cached_per_facts
def pools_by_node(cluster: Cluster) -> Mapping[str, Pool]:
    """Return the pools of every node whose pools were read."""
    found = {node.name: pool_of(cluster, node.name) for node in cluster.responding_nodes}
    return {name: pool for name, pool in found.items() if pool is not None}


@cached_per_facts
def _names(cluster: Cluster) -> Mapping[str, Mapping[str, frozenset[str]]]:
    """Return each dataset's snapshot names by node. Cached, as a thousand datasets may have a hundred each."""
    return {
        node: {dataset: frozenset(snapshot.name for snapshot in taken) for dataset, taken in pool.snapshots.items()}
        for node, pool in pools_by_node(cluster).items()
    }


def zfs_datasets(conf: GuestConf | GuestSnapshot, storages: Mapping[str, Storage]) -> tuple[str, ...]:
    """Return the ZFS datasets of the disks in a configuration or snapshot."""
    return tuple(dataset_of(volume.name, storages) for volume in local_disks(conf, storages) if volume.replicable)


def datasets_without_snapshot(cluster: Cluster, guest: Guest, snapshot: GuestSnapshot) -> tuple[str, ...]:
    """Return the guest's existing datasets that lack *snapshot*."""
    pool, storages = pools_by_node(cluster).get(guest.node), cluster.storages.or_none
    if pool is None or storages is None:
        return ()
    names = _names(cluster)[guest.node]
    return tuple(
        name
        for name in zfs_datasets(snapshot, storages)
        if name in pool.datasets and snapshot.name not in names.get(name, ())
    )


def snapshots_on_all_disks(cluster: Cluster, guest: Guest, snapshots: Iterable[GuestSnapshot]) -> frozenset[str]:
    """Return the snapshot names that exist on every disk that any of *snapshots* refers to.

    These snapshots are complete. A guest's snapshots mostly refer to the same few disks, so this costs little more than
    checking one snapshot.
    """
    pool, storages = pools_by_node(cluster).get(guest.node), cluster.storages.or_none
    if pool is None or storages is None:
        return frozenset()
    options = frozenset[tuple[str, str]]().union(*(snapshot.options for snapshot in snapshots))
    disks = zfs_datasets(GuestConf("", tuple(options), (), ()), storages)
    found = [_names(cluster)[guest.node].get(name, frozenset[str]()) for name in disks if name in pool.datasets]
    return frozenset.intersection(*found) if found else frozenset()


def jobs_of(cluster: Cluster, guest: Guest) -> tuple[JobPlace, ...]:
    """Return a guest's replication jobs, except for jobs that are being removed."""
    jobs = (job for job in cluster.replication.jobs_of(guest.vmid) if not job.remove_job)
    return tuple(JobPlace(job.id, guest.node, job.target) for job in jobs)


def jobs_to_run_first(cluster: Cluster, guest: Guest) -> tuple[JobPlace, ...]:
    """Return the guest's replication jobs that must run before Proxmox VE deletes any of its snapshots.

    This is needed after a rollback: the job's own snapshot is gone, and the next run needs a snapshot that both nodes
    have.
    """
    if guest.node not in pools_by_node(cluster):
        return ()
    return tuple(place for place in jobs_of(cluster, guest) if not job_has_snapshot(cluster, place=place).met)


def job_has_snapshot(cluster: Cluster, *, place: JobPlace) -> Verdict:
    """Check that every replicated disk has a snapshot of the job. Otherwise Proxmox VE runs the job first."""
    return _on_every_disk(cluster, place, f"{REPLICATION_PREFIX}{place.job}_")


def job_has_replicated(cluster: Cluster, *, place: JobPlace) -> Verdict:
    """Check that every disk has the snapshot of the job's last successful run.

    Any snapshot of the job would not prove this, because a run creates its snapshot before it copies the data.
    """
    owner = cluster.replication.owners.get(place.owner)
    state = owner.states.get(place.key) if owner and owner.states else None
    if state is None or not state.last_sync:
        return unmet(f"job {place.job} has not replicated guest {place.guest} yet")
    return _on_every_disk(cluster, place, f"{REPLICATION_PREFIX}{place.job}_{state.last_sync}__")


def _on_every_disk(cluster: Cluster, place: JobPlace, prefix: str) -> Verdict:
    """Check that every disk that the job replicates has a snapshot whose name starts with *prefix*."""
    pool, seen = pools_by_node(cluster).get(place.owner), cluster.replication
    conf = seen.configs.get(place.guest)
    if pool is None or not seen.storages.is_read or conf is None:
        return unmet(f"the disks of guest {place.guest} on {place.owner} could not be read")
    for name in replicated_datasets(place.guest, conf, seen.storages.value).values():
        if not any(snapshot.name.startswith(prefix) for snapshot in pool.snapshots.get(name, ())):
            return unmet(f"job {place.job} has not replicated {name} yet")
    return MET
