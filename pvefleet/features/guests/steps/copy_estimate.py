"""Estimate how much data a migration, a replication or a restore copies, and how long that takes."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from dataclasses import replace

from parsers.storage_cfg import Storage
from pvefleet.core.formatting import listed
from pvefleet.facts.observation import Seen
from pvefleet.features.guests.needs import Needs
from pvefleet.features.guests.placement.migration_volumes import CopiedVolume, copied_volumes
from pvefleet.features.guests.placement.node_fit import migrating_guest, needs_of
from pvefleet.features.guests.placement.storage_map import SAME_STORAGES, StorageMap
from pvefleet.features.guests.sources.bandwidth import BANDWIDTH_LIMITS
from pvefleet.features.guests.steps.downtime import ASSUMED_RATE, LONG_SECONDS, CopyEstimate
from pvefleet.features.guests.steps.state_deviations import GuestPromise
from pvefleet.model.cached_per_facts import cached_per_facts
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import Guest, GuestState
from pvefleet.model.replicas.jobs import JobPlace
from pvefleet.model.replicas.target_only import Pool, pool_of, replicated_datasets

_LIMIT = re.compile(r"\b(migration|restore|default)=(\d+(?:\.\d+)?)")
_MAX_UNCOUNTED_SECONDS = 3600
"""Only the writes after the newest snapshot are known. If a replica is this much older, its lag is unknown."""


def estimate_copy(
    cluster: Cluster,
    guest: Guest,
    node: str,
    *,
    live: bool = True,
    presynced: bool = False,
    storage_map: StorageMap = SAME_STORAGES,
) -> CopyEstimate:
    """Estimate the guest's migration to *node*. With *presynced*, its replica is updated before the guest stops."""
    storages, needs = cluster.storages.or_none, needs_of(cluster, guest)
    if storages is None or not isinstance(needs, Needs):
        return CopyEstimate(downtime=None, is_incomplete=True)
    migrating = migrating_guest(cluster, guest, node, live=live and guest.state is GuestState.RUNNING)
    datacenter = _datacenter_option(cluster)
    default = _limit(datacenter)
    memory = needs.memory if guest.type == "qemu" and migrating.running else 0
    disks, seconds, downtime = 0, memory / (default or ASSUMED_RATE), 0.0
    is_incomplete, is_downtime_known, limits = False, True, [default if memory else None]
    for volume in copied_volumes(replace(migrating, storage_map=storage_map), storages):
        amount = _amount(volume, pool_of(cluster, guest.node), pool_of(cluster, node))
        if volume.is_replicated:
            # Replication ignores bwlimit.
            limits.append(1e6 * (cluster.replication.jobs_by_id[migrating.job].rate or 0))
        else:
            limits.append(_storage_limit(volume.storages, default))
        duration = (amount or 0) / (limits[-1] or ASSUMED_RATE)
        disks, seconds = disks + (amount or 0), seconds + duration
        if not (presynced and volume.is_replicated):
            downtime += duration
            is_downtime_known &= amount is not None
        is_incomplete |= amount is None
    limit = min(filter(None, limits), default=0.0)
    # A long downtime is worth stating even as a lower bound.
    stated = downtime if is_downtime_known or downtime >= LONG_SECONDS else None
    return CopyEstimate(disks, memory, seconds, stated, limit, is_incomplete, is_limit_unread=datacenter is None)


def estimate_promised(
    cluster: Cluster, promises: Iterable[GuestPromise], *, live: bool = True
) -> dict[int, CopyEstimate]:
    """Return the estimates, by VMID, for the guests that are not yet on their promised nodes."""
    nodes = {promise.vmid: promise.node for promise in promises if promise.node}
    moving = (guest for guest in cluster.guests if nodes.get(guest.vmid, guest.node) != guest.node)
    return {guest.vmid: estimate_copy(cluster, guest, nodes[guest.vmid], live=live) for guest in moving}


def estimate_replication(cluster: Cluster, place: JobPlace, rate: float | None) -> CopyEstimate:
    """Estimate the next run of a job whose limit is *rate* MB/s. Replication ignores bwlimit."""
    view, source, target = cluster.replication, pool_of(cluster, place.owner), pool_of(cluster, place.target)
    conf, limit = view.configs.get(place.guest), 1e6 * (rate or 0)
    if conf is None or not view.storages.is_read or source is None or target is None:
        return CopyEstimate(is_incomplete=True)
    names = replicated_datasets(place.guest, conf, view.storages.value).values()
    amounts = [_sent_amount(name, source, target) if name in source.datasets else None for name in names]
    total = sum(filter(None, amounts))
    return CopyEstimate(total, seconds=total / (limit or ASSUMED_RATE), limit=limit, is_incomplete=None in amounts)


def longest_replication(cluster: Cluster, rates: Mapping[JobPlace, float | None]) -> tuple[str, ...]:
    """Return a plan's lines about the longest next run, unless it is short, and about the runs of unknown size."""
    estimates = {place.job: estimate_replication(cluster, place, rate) for place, rate in rates.items()}
    job = max(estimates, key=lambda job: estimates[job].seconds, default="")
    lines = [f"the next run of job {job} {estimates.pop(job).note}"] if job and estimates[job].note else []
    if unknown := [f"job {job}" for job, estimate in estimates.items() if estimate.is_incomplete]:
        lines.append(f"the size and duration of the next run are unknown: {listed(unknown)}")
    return tuple(lines)


def estimate_restore(cluster: Cluster, amount: int, storages: Iterable[str], *, is_file: bool) -> CopyEstimate:
    """Estimate the restore of a backup of *amount* bytes, which reads or writes *storages*.

    A file is compressed, so its estimate is a lower bound. Proxmox Backup Server has its own limits instead of bwlimit.
    """
    datacenter, known = _datacenter_option(cluster), cluster.storages.or_else({})
    limited = (known[name] for name in storages if is_file and name in known)
    limit = _storage_limit(limited, _limit(datacenter, "restore"), "restore")
    seconds = amount / (limit or ASSUMED_RATE)
    return CopyEstimate(amount, 0, seconds, seconds, limit, is_file, is_limit_unread=is_file and datacenter is None)


def _amount(volume: CopiedVolume, source: Pool | None, target: Pool | None) -> int | None:
    """Return the bytes to copy, or None if that is unknown. Only ``zfs send`` does not read unused blocks."""
    if source is None or volume.dataset not in source.datasets:
        return volume.size
    return _sent_amount(volume.dataset, source, target if volume.is_replicated else None)


def _sent_amount(name: str, source: Pool, target: Pool | None) -> int | None:
    """Return the size of a dataset's stream, which is incremental if *target* has a replica; None if unknown."""
    dataset = source.datasets[name]
    if target:
        snapshots = source.snapshots.get(dataset.name, ())
        received = {snapshot.guid for snapshot in target.snapshots.get(dataset.name, ())}
        if common := [snapshot for snapshot in snapshots if snapshot.guid in received]:
            return dataset.written if snapshots[-1].created - common[-1].created <= _MAX_UNCOUNTED_SECONDS else None
    # "used" includes the snapshots, which are sent too, but also the reservation of a thick volume.
    return max(dataset.referenced, dataset.used - dataset.reservation)


def _storage_limit(storages: Iterable[Storage], default: float | None, operation: str = "migration") -> float:
    """Return the lowest limit of *storages*, or 0. A storage's own limit replaces the datacenter's, even if higher."""
    own = (_limit(storage.get("bwlimit"), operation) for storage in storages)
    return min(filter(None, (default if limit is None else limit for limit in own)), default=0.0)


def _limit(option: str | None, operation: str = "migration") -> float | None:
    """Return the bytes per second that ``bwlimit`` allows the operation. 0 is unlimited, and None is not set."""
    limits = dict(_LIMIT.findall(option or ""))
    limit = limits.get(operation) or limits.get("default")
    return 1024 * float(limit) if limit else None


@cached_per_facts
def _datacenter_option(cluster: Cluster) -> str | None:
    return Seen.first_read("datacenter.cfg", (node[BANDWIDTH_LIMITS] for node in cluster.responding_nodes)).or_none
