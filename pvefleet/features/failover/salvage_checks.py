"""Checks of the names of salvaged volumes."""

from __future__ import annotations

from collections.abc import Sequence

from pvefleet.features.failover.logical_volumes import check_paths
from pvefleet.features.failover.salvage_volumes import SalvagedVolume
from pvefleet.features.guests.steps.gates import known_pool
from pvefleet.model.cluster import Cluster
from pvefleet.model.verdict import MET, Verdict, unmet


def _on_lvm(volumes: Sequence[SalvagedVolume], *, aside: bool) -> list[tuple[str, str]]:
    """Return the storage and the original or new path of each logical volume."""
    logical = (volume for volume in volumes if volume.lvm_storage)
    return [(volume.lvm_storage, volume.aside if aside else volume.dataset) for volume in logical]


def on_zfs(volumes: Sequence[SalvagedVolume]) -> list[SalvagedVolume]:
    """Return the volumes that are ZFS datasets."""
    return [volume for volume in volumes if not volume.lvm_storage]


def volumes_are_renamed(cluster: Cluster, *, node: str, volumes: Sequence[SalvagedVolume]) -> Verdict:
    """Check that all volumes exist under their new names."""
    logical = check_paths(cluster, node, present=_on_lvm(volumes, aside=True))
    return _datasets_are_renamed(cluster, node, on_zfs(volumes)) if logical.met and on_zfs(volumes) else logical


def volumes_are_restored(cluster: Cluster, *, node: str, volumes: Sequence[SalvagedVolume]) -> Verdict:
    """Check that all volumes have their original names again."""
    logical = check_paths(cluster, node, present=_on_lvm(volumes, aside=False), absent=_on_lvm(volumes, aside=True))
    return _datasets_are_restored(cluster, node, on_zfs(volumes)) if logical.met and on_zfs(volumes) else logical


def original_names_are_free(cluster: Cluster, *, node: str, volumes: Sequence[SalvagedVolume]) -> Verdict:
    """Check that no other volume has taken the original name of one of the volumes."""
    logical = check_paths(cluster, node, absent=_on_lvm(volumes, aside=False))
    datasets = [volume.dataset for volume in on_zfs(volumes)]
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
