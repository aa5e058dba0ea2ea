"""The storages that guests use: which of them are shared, and which are nearly full."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass

from parsers.guest_conf import GuestConf, GuestSnapshot
from parsers.storage_cfg import Storage
from pvefleet.core.finding import Finding
from pvefleet.core.findings.kind import Kind
from pvefleet.core.findings.snapshots import FREE_SPACE_UNKNOWN, STORAGE_NEARLY_FULL
from pvefleet.core.storage.operations import snapshot_allocates_full_size
from pvefleet.core.storage.types import is_shared
from pvefleet.model import cluster_health
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import Guest
from pvefleet.model.replicas.volumes import bytes_of, first_volume, is_volume, split_properties

RamStates = Mapping[int, tuple[str, int]]
"""For each VMID, the storage on which the VM's RAM is saved and the size in bytes."""
_GIB = 2**30

_USED_NAME = re.compile(
    r"(?:^|[,=])([A-Za-z][\w.-]+)(?=:[^,]*[-/])|\bbridge=([^,]+)|(?:^|:)(/[^,\s]+|snippets/[^,\s]+)"
)


def storages_of(conf: GuestConf | None) -> frozenset[str]:
    """Return the storages that hold a guest's disks. CD-ROMs are not disks."""
    return frozenset(storage for storage, _ in volumes_of(conf)) if conf else frozenset()


def snippet_storages(conf: GuestConf | None) -> set[str]:
    """Return the storages of the hookscript and the cloud-init snippets, without which a guest does not start."""
    values = (conf.get(key) or "" for key in ("hookscript", "cicustom")) if conf else ()
    return {name for value in values for name in re.findall(r"([\w.-]+):snippets/", value)}


def names_used_by(conf: GuestConf | None) -> tuple[str, ...]:
    """Return the storages, bridges, hooks and host paths that a configuration names."""
    found = (match for _, value in (conf.options if conf else ()) for match in _USED_NAME.findall(value))
    return tuple(dict.fromkeys("".join(match) for match in found))


def volumes_of(conf: GuestConf | GuestSnapshot) -> Iterator[tuple[str, str]]:
    """Yield the storage and volume name of each disk in a configuration or snapshot."""
    for key, value in conf.options:
        if is_volume(key) and not key.startswith("unused") and "media=cdrom" not in value:
            storage, colon, name = first_volume(value).partition(":")
            if colon:
                yield storage, name


def ram_state_volumes(conf: GuestConf) -> frozenset[str]:
    """Return the volumes that hold a VM's RAM state, for its snapshots and for hibernation."""
    found = [conf.get("vmstate"), *(snapshot.get("vmstate") for snapshot in conf.snapshots)]
    return frozenset(filter(None, found))


def shared_storages(cluster: Cluster, guest: Guest) -> tuple[str, ...]:
    """Return the shared storages that hold a guest's disks."""
    known = cluster.storages.or_else({})
    return tuple(sorted(name for name in storages_of(guest.conf) if name in known and is_shared(known[name])))


def full_storage_findings(
    cluster: Cluster, guests: Iterable[Guest], *, percent: float, memory: RamStates | None = None
) -> Iterator[Finding]:
    """Yield findings for the guests' storages that are more than *percent* full or whose usage is unknown.

    What the snapshots allocate, such as the RAM in *memory*, counts as used.
    """
    found: dict[tuple[Kind, str, str], dict[str, str]] = defaultdict(dict)
    for (node, name), risk in _risks(cluster, guests, percent, memory or {}).items():
        found[risk.kind, name, risk.why][node] = f"{node}: {risk.evidence}"
    for (kind, name, why), evidence in found.items():
        yield kind.finding(name, why, tuple(evidence.values()), node=next(iter(evidence)))


def guests_on_full_storage(
    cluster: Cluster,
    guests: Collection[Guest],
    *,
    percent: float,
    accepted: Collection[str],
    memory: RamStates | None = None,
) -> dict[int, str]:
    """Return the guests on a nearly full or unread storage, with the reason, unless *accepted* as ``CODE:SUBJECT``."""
    risks = _risks(cluster, guests, percent, memory or {})
    found = {}
    for guest in guests:
        for name in _used(guest, memory or {}):
            risk = risks.get((guest.node, name))
            if risk and f"{risk.kind}:{name}" not in accepted:
                found[guest.vmid] = f"{risk.why} ({risk.kind}:{name})"
    return found


@dataclass(frozen=True, slots=True)
class _Risk:
    """A risk for snapshots on a storage: the kind of finding, its message and its evidence."""

    kind: Kind
    why: str
    evidence: str


def _used(guest: Guest, memory: RamStates) -> tuple[str, ...]:
    """Return the storages on which a snapshot of the guest uses space."""
    saved = {memory[guest.vmid][0]} if guest.vmid in memory else frozenset[str]()
    return tuple(sorted(saved | storages_of(guest.conf)))


def _risks(
    cluster: Cluster, guests: Iterable[Guest], percent: float, memory: RamStates
) -> Mapping[tuple[str, str], _Risk]:
    """Return the risks for snapshots on these guests' storages, by node and storage.

    Nodes whose /etc/pve is not writable are skipped, because their guests get a separate finding.
    """
    guests = tuple(guests)
    new_bytes = _allocated_bytes(cluster, guests, memory)
    used: dict[str, set[str]] = defaultdict(set)
    for guest in guests:
        used[guest.node].update(_used(guest, memory))
    found = {}
    for node in cluster.responding_nodes:
        if node.name not in used or not cluster_health.is_pmxcfs_writable(cluster, node=node.name).met:
            continue
        read = node.storage_states.or_none
        rows = {storage.name: storage for storage in read or ()}
        for name in sorted(used[node.name]):
            row, more = rows.get(name), new_bytes.get((node.name, name), 0)
            if read is None or (row and row.status == "inactive"):
                why = f"the usage of storage {name} is unknown"
                seen = "pvesm status returned no result" if read is None else "the storage is inactive"
                found[node.name, name] = _Risk(FREE_SPACE_UNKNOWN, why, seen)
            elif row and row.total and (full := 100.0 * (1 - (row.available - more / 1024) / row.total)) > percent:
                verb, saved = (
                    ("would be", f" including {more / _GIB:.1f} GiB for the snapshots") if more else ("is", "")
                )
                why = f"storage {name} {verb} more than {percent:g} % full"
                found[node.name, name] = _Risk(STORAGE_NEARLY_FULL, why, f"{full:.0f} % full{saved}")
    return found


def _allocated_bytes(cluster: Cluster, guests: Iterable[Guest], memory: RamStates) -> Mapping[tuple[str, str], int]:
    """Return the bytes that the snapshots allocate, by node and storage. A shared storage sums up all nodes."""
    known = cluster.storages.or_else({})
    sums: dict[tuple[str, str], int] = {}
    for guest in guests:
        for name, size in (*([memory[guest.vmid]] if guest.vmid in memory else ()), *_thick_disks(guest, known)):
            shared = name in known and is_shared(known[name])
            for node in [member.name for member in cluster.responding_nodes] if shared else [guest.node]:
                sums[node, name] = sums.get((node, name), 0) + size
    return sums


def _thick_disks(guest: Guest, storages: Mapping[str, Storage]) -> Iterator[tuple[str, int]]:
    """Yield the storage and size of each qcow2 disk on LVM, where every snapshot allocates the full size again."""
    for key, value in guest.conf.options if guest.conf else ():
        if ".qcow2" in value and is_volume(key) and "media=cdrom" not in value:
            storage = storages.get(first_volume(value).partition(":")[0])
            if storage and snapshot_allocates_full_size(storage, first_volume(value)):
                yield storage.id, bytes_of(split_properties(value)[1].get("size", "")) or 0
