"""Determine where a snapshot saves a VM's RAM, and whether replication can copy that volume."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping

from parsers.guest_conf import GuestConf
from parsers.storage_cfg import Storage
from pvefleet.core.finding import Finding
from pvefleet.core.findings.snapshots import SAVED_RAM_BREAKS_REPLICATION
from pvefleet.core.storage.types import is_local_zfs, is_shared
from pvefleet.features.guests.storages import RamStates, storages_of
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import Guest, GuestState, memory_mib

_MIB = 2**20
_EXTRA_MIB = 500
"""Proxmox VE sizes the volume at twice the RAM plus this amount, because the RAM changes while it is saved."""


def can_save_ram(guest: Guest) -> bool:
    """Check whether the guest's RAM can be saved, that is, whether the guest is a running VM."""
    return guest.type == "qemu" and guest.state is GuestState.RUNNING


def storage_of_memory(conf: GuestConf, storages: Mapping[str, Storage]) -> str:
    """Return the storage on which Proxmox VE saves a VM's RAM.

    That is ``vmstatestorage`` if it is set. Otherwise it is a storage of the VM's disks, preferring shared storages and
    then file-based storages, or else ``local``.
    """
    wanted = conf.get("vmstatestorage")
    if wanted:
        return wanted
    chosen: dict[bool, str] = {}
    for name in sorted(storages_of(conf) & storages.keys()):
        shared = is_shared(storages[name])
        if shared not in chosen or storages[name].get("path"):
            chosen[shared] = name
    return chosen.get(True) or chosen.get(False) or "local"


def saved_memory(cluster: Cluster, guests: Iterable[Guest]) -> RamStates:
    """Return the storage and the volume size for each of *guests* whose RAM can be saved."""
    storages = cluster.storages.value
    return {
        guest.vmid: (storage_of_memory(guest.conf, storages), (2 * memory_mib(guest.conf) + _EXTRA_MIB) * _MIB)
        for guest in guests
        if guest.conf and can_save_ram(guest)
    }


def ram_replication_blockers(
    cluster: Cluster, guests: Iterable[Guest], *, accepted: Collection[str]
) -> Mapping[int, str]:
    """Return the VMs of :func:`memory_findings` with the reasons, except those *accepted* as ``CODE:SUBJECT``."""
    found = {}
    for vmid, reason in _ram_not_replicable(cluster, guests).items():
        risk = f"{SAVED_RAM_BREAKS_REPLICATION}:{vmid}"
        if risk not in accepted:
            found[vmid] = f"{reason} ({risk})"
    return found


def memory_findings(cluster: Cluster, guests: Iterable[Guest]) -> Iterator[Finding]:
    """Yield a finding for each replicated VM whose saved RAM could not be replicated."""
    replication = cluster.replication
    on_zfs = next((storage.id for storage in replication.storages.value.values() if is_local_zfs(storage)), "")
    for vmid, reason in _ram_not_replicable(cluster, guests).items():
        message = f"replication of VM {vmid} would fail: {reason}"
        yield SAVED_RAM_BREAKS_REPLICATION.finding(str(vmid), message, node=replication.node_of(vmid), storage=on_zfs)


def _ram_not_replicable(cluster: Cluster, guests: Iterable[Guest]) -> Mapping[int, str]:
    storages = cluster.storages.value
    replicated = {job.guest for job in cluster.replication.jobs if not job.remove_job}
    found = {}
    for guest in guests:
        if guest.vmid in replicated and guest.conf is not None and can_save_ram(guest):
            name = storage_of_memory(guest.conf, storages)
            if name in storages and not is_shared(storages[name]) and not is_local_zfs(storages[name]):
                found[guest.vmid] = f"the VM's RAM would be saved on storage {name}, which does not support replication"
    return found
