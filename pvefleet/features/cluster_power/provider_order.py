"""Start the guests that provide a storage or the QDevice first, and wait for their storages."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from functools import partial

from pvefleet.core.formatting import listed
from pvefleet.engine.steps import VerificationStep
from pvefleet.features.cluster_power.startup_order import ClusterGuest
from pvefleet.features.guests.providers import current_providers, disk_storages, find_providers
from pvefleet.model.cluster import Cluster
from pvefleet.model.verdict import MET, Verdict, unmet

_STORAGE_TIMEOUT = 600.0


def with_provider_levels(cluster: Cluster, guests: Sequence[ClusterGuest]) -> tuple[ClusterGuest, ...]:
    """Return *guests* with the level and the storages of each provider among them."""
    known = cluster.guests_by_vmid
    present = [known[guest.vmid] for guest in guests if guest.vmid in known]
    providers = find_providers(cluster, present)
    owners = {name: provider.vmid for name, provider in providers.storages.items() if provider.vmid is not None}
    levels = dict.fromkeys(owners.values(), 1)
    if providers.qdevice and providers.qdevice.vmid is not None:
        levels[providers.qdevice.vmid] = 1
    if not levels:
        return tuple(guests)
    # A provider ranks above the providers that have a disk on its storage. The number of rounds limits a cycle.
    for _ in range(len(levels)):
        for vmid in tuple(levels):
            for owner in {owners[name] for name in disk_storages(known[vmid]) if name in owners} - {vmid}:
                levels[owner] = max(levels[owner], levels[vmid] + 1)
    used = {name for guest in present for name in disk_storages(guest)}
    serves = {vmid: tuple(sorted(name for name in owners if owners[name] == vmid and name in used)) for vmid in levels}
    return tuple(
        replace(guest, provider_level=levels[guest.vmid], serves=serves[guest.vmid]) if guest.vmid in levels else guest
        for guest in guests
    )


def providing_nodes(cluster: Cluster) -> set[str]:
    """Return the nodes that serve a storage. Other nodes cannot unmount that storage once its server is off."""
    return {provider.node for provider in current_providers(cluster).storages.values() if provider.vmid is None}


def wait_for_storages_step(level: int, storages: Sequence[str]) -> VerificationStep:
    """Return the step that waits until the providers of one *level* have booted and serve their *storages*."""
    return VerificationStep(
        id=f"storages/{level}",
        title=f"wait for storage {listed(storages)} to become active",
        done=(partial(_are_active, names=tuple(storages)),),
        timeout=_STORAGE_TIMEOUT,
    )


def _are_active(cluster: Cluster, *, names: Sequence[str]) -> Verdict:
    for node in cluster.responding_nodes:
        for storage in node.storage_states.value:
            if storage.name in names and storage.status not in ("active", "disabled"):
                return unmet(f"storage {storage.name} is not active on {node.name}")
    return MET
