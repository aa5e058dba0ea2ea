"""Snapshots that are on a disk alone, or in a configuration alone: those on ZFS, and all of them in one report."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace

from pvefleet.cluster.report_fields import common
from pvefleet.core.errors import ExitCode, worst_exit
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.guests.copies import latest_common
from pvefleet.guests.guest_inventory import Guest
from pvefleet.guests.guest_lanes import PROGRAMS
from pvefleet.guests.guest_list import choose
from pvefleet.guests.guest_storages import memory_of
from pvefleet.guests.lost_disks import guests_without_disks, lost_disk_findings
from pvefleet.guests.replication_cover import dataset_of
from pvefleet.guests.replication_view import ReplicationView
from pvefleet.guests.selector import Selector
from pvefleet.guests.snapshot_disks import OWN, REPLICATION, lacking, pools, view
from pvefleet.guests.volume_snapshots import MEMORY
from pvefleet.snapshots import volume_orphans
from pvefleet.snapshots.report import Orphan, OrphanKind, OrphansReport

_VOLUME = re.compile(r"/(?:vm|base|subvol|basevol)-([0-9]+)-[^/]*$")
_JOB = re.compile(rf"{REPLICATION}([0-9]+-[0-9]+)_[0-9]+__")
Place = tuple[str, int]
"""A node and a guest's number."""
Disks = Mapping[str, tuple[str, ...]]
"""The names of the snapshots of each dataset."""


def orphans(facts: ClusterFacts, selector: Selector, on: Sequence[str] = ()) -> OrphansReport:
    """Return the report of ``snapshot.orphans``; takes and raises what :func:`.guest_list.choose` does."""
    chosen = choose(facts, selector, on)
    # What their configurations have, and their nodes have not, is on the copies that are left of them.
    everyone = guests_without_disks(facts)
    lost = {guest.vmid: everyone[guest.vmid] for guest in chosen.guests if guest.vmid in everyone}
    chosen = replace(chosen, guests=tuple(guest for guest in chosen.guests if guest.vmid not in lost))
    disks = _disks(facts, on)
    found = [one for guest in chosen.guests for one in _of_guest(facts, guest, disks.get((guest.node, guest.vmid), {}))]
    everywhere = selector.text == "@all" and chosen.inventory.known
    everybody = {guest.vmid for guest in chosen.inventory.guests}
    if everywhere:
        found += [
            one for place, mine in disks.items() if place[1] not in everybody for one in _of_nobody(facts, place, mine)
        ]
    found += _memory(facts, chosen.guests, everybody if everywhere else None, on)
    found += volume_orphans.of_guests(facts, chosen.guests)
    found += volume_orphans.of_nobody(facts, chosen.inventory.guests, on) if everywhere else ()
    unread = volume_orphans.unread(facts, chosen.guests, on, everywhere=everywhere)
    read = {
        *pools(facts),
        *(node.name for node in facts.responding_nodes if node.volumes and node.volumes.value is not None),
    }
    told = lost_disk_findings(view(facts), lost.values(), {})
    shared = common(facts, (*chosen.findings, *told, *unread), read=len(read), unclear=chosen.unclear)
    if found:
        shared["exit_code"] = worst_exit([shared["exit_code"], ExitCode.WARNING])
    return OrphansReport(
        **shared,
        orphans=tuple(sorted(found, key=lambda one: (one.vmid, one.node, one.dataset, one.snapshot))),
    )


def _disks(facts: ClusterFacts, on: Sequence[str]) -> Mapping[Place, Disks]:
    """Return the names of the snapshots of every disk, by node and guest."""
    found: dict[Place, dict[str, tuple[str, ...]]] = {}
    for node, pool in pools(facts).items():
        for dataset, snapshots in pool.snapshots.items() if not on or node in on else ():
            match = _VOLUME.search(dataset)
            if match is not None:
                found.setdefault((node, int(match[1])), {})[dataset] = tuple(one.name for one in snapshots)
    return found


def _of_guest(facts: ClusterFacts, guest: Guest, disks: Disks) -> Iterator[Orphan]:
    """Yield where a guest's own disks and its configuration differ. Copies on other nodes are replication's matter."""
    if guest.conf is None:
        return
    known = {one.name for one in guest.conf.snapshots} | OWN
    for dataset, names in disks.items():
        for name in names:
            kind = None if name in known else _kind(name, view(facts))
            if kind is not None:
                yield _orphan(facts, kind, (guest.node, guest.vmid), dataset, name)
    for snapshot in guest.conf.snapshots:
        for dataset in lacking(facts, guest, snapshot):
            command = f"{PROGRAMS[guest.type]} delsnapshot {guest.vmid} {snapshot.name} --force 1"
            yield Orphan(OrphanKind.NO_DISK, guest.node, guest.vmid, dataset, snapshot.name, None, command)


def _of_nobody(facts: ClusterFacts, place: Place, disks: Disks) -> Iterator[Orphan]:
    """Yield the snapshots of a guest that does not exist.

    Its configuration may have been lost alone. The moment that its disks have in common stays: without it they are no
    copy any more that anybody could go on from.
    """
    latest = latest_common([frozenset(names) for names in disks.values()])
    for dataset, names in disks.items():
        for name in names:
            found = _orphan(facts, OrphanKind.NO_GUEST, place, dataset, name)
            yield replace(found, command="") if latest and name == latest[1] else found


def _memory(
    facts: ClusterFacts, guests: Sequence[Guest], everybody: Collection[int] | None, on: Sequence[str]
) -> Iterator[Orphan]:
    """Yield the memory on ZFS that no configuration names: deleting a snapshot may have left it.

    *everybody* are the numbers of every guest there is; None where others than *guests* are of no interest.
    """
    storages = view(facts).storages
    if storages is None:
        # Without them no volume of a configuration is known by its dataset.
        return
    mine = {(guest.node, guest.vmid): guest for guest in guests}
    for node, pool in pools(facts).items():
        for dataset in pool.datasets if not on or node in on else ():
            match = MEMORY.fullmatch(dataset.rpartition("/")[2])
            if match is None:
                continue
            vmid, name = int(match[1]), match[2]
            guest, kind = mine.get((node, vmid)), OrphanKind.NO_ENTRY
            if everybody is not None and vmid not in everybody:
                kind = OrphanKind.NO_GUEST
            elif guest is None or guest.conf is None or guest.at_work:
                # A snapshot that is being taken has its memory before its entry says so.
                continue
            elif dataset in {
                dataset_of(one, storages) for one in memory_of(guest.conf) if one.partition(":")[0] in storages
            }:
                continue
            yield Orphan(kind, node, vmid, dataset, name, _size(facts, node, dataset), f"zfs destroy {dataset}")


def _kind(name: str, replication: ReplicationView) -> OrphanKind | None:
    """Return what a snapshot lacks that no configuration knows; None where nothing is known to be missing."""
    job = _JOB.fullmatch(name)
    if job is None:
        return OrphanKind.NO_ENTRY
    known = replication.file is None or any(one.id == job[1] for one in replication.jobs)
    return None if known else OrphanKind.NO_JOB


def _orphan(facts: ClusterFacts, kind: OrphanKind, place: Place, dataset: str, name: str) -> Orphan:
    node, vmid = place
    full = f"{dataset}@{name}"
    return Orphan(kind, node, vmid, dataset, name, _size(facts, node, full), f"zfs destroy {full}")


def _size(facts: ClusterFacts, node: str, name: str) -> int | None:
    seen = next(one.snapshot_sizes for one in facts.responding_nodes if one.name == node)
    return (seen.value or {}).get(name) if seen else None
