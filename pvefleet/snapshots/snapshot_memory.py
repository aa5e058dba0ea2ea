"""Where the memory of a machine is saved with a snapshot, and whether replication can take it along."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping

from parsers.guest_conf import GuestConf
from parsers.storage_cfg import Storage
from pvefleet.cluster.status import GuestState
from pvefleet.core.finding import Finding
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.findings.snapshots import MEMORY_STOPS_REPLICATION
from pvefleet.guests.guest_inventory import Guest
from pvefleet.guests.guest_list import memory_mib
from pvefleet.guests.guest_storages import Memory, storages_of
from pvefleet.guests.replication_cover import REPLICABLE, is_shared
from pvefleet.guests.snapshot_disks import view

_MIB = 2**20
_BESIDE_MIB = 500
"""What Proxmox VE makes the volume larger by than twice the memory: it changes while it is saved."""


def has_memory(guest: Guest) -> bool:
    """Can the guest's memory be saved? That of a machine that runs."""
    return guest.type == "qemu" and guest.state is GuestState.RUNNING


def storage_of_memory(conf: GuestConf, storages: Mapping[str, Storage]) -> str:
    """Return the storage on which Proxmox VE saves a machine's memory.

    The one that is set; else one of its disks', a shared one before others, one of files before others; else ``local``.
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


def saved_memory(facts: ClusterFacts, guests: Iterable[Guest]) -> Memory:
    """Return where the memory of those of these guests goes that can be saved, and how large a volume that takes."""
    storages = view(facts).storages or {}
    return {
        guest.vmid: (storage_of_memory(guest.conf, storages), (2 * (memory_mib(guest.conf) or 0) + _BESIDE_MIB) * _MIB)
        for guest in guests
        if guest.conf and has_memory(guest)
    }


def spoiling(facts: ClusterFacts, guests: Iterable[Guest], *, accepted: Collection[str]) -> Mapping[int, str]:
    """Return the machines of :func:`memory_findings` without those accepted as ``CODE:SUBJECT``, each with why."""
    found = {}
    for vmid, why in _not_copied(facts, guests).items():
        risk = f"{MEMORY_STOPS_REPLICATION}:{vmid}"
        if risk not in accepted:
            found[vmid] = f"{why} ({risk})"
    return found


def memory_findings(facts: ClusterFacts, guests: Iterable[Guest]) -> Iterator[Finding]:
    """Yield the replicated machines whose saved memory no job could copy. *facts* hold REPLICATION."""
    known = view(facts)
    on_zfs = next((one.id for one in (known.storages or {}).values() if one.type == REPLICABLE), "")
    for vmid, why in _not_copied(facts, guests).items():
        message = f"replication of VM {vmid} would fail: {why}"
        yield MEMORY_STOPS_REPLICATION.finding(str(vmid), message, node=known.node_of(vmid), storage=on_zfs)


def _not_copied(facts: ClusterFacts, guests: Iterable[Guest]) -> Mapping[int, str]:
    storages = view(facts).storages or {}
    copied = {job.guest for job in view(facts).jobs if not job.remove_job}
    found = {}
    for guest in guests:
        if guest.vmid in copied and guest.conf is not None and has_memory(guest):
            name = storage_of_memory(guest.conf, storages)
            if name in storages and not is_shared(storages[name]) and storages[name].type != REPLICABLE:
                found[guest.vmid] = f"the VM's RAM would be saved on storage {name}, which does not support replication"
    return found
