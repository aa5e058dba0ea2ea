"""Findings and notes about the guests whose snapshots are to be changed."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

from parsers.guest_conf import GuestSnapshot
from pvefleet.core.advice import Fix, pvefleet_step
from pvefleet.core.finding import Finding
from pvefleet.core.findings.guests import SNAPSHOT_INCOMPLETE
from pvefleet.core.findings.kind import Kind
from pvefleet.core.findings.snapshots import (
    GUESTS_HAVE_STALE_LOCK,
    GUESTS_LOCKED_BY_TASK,
    GUESTS_SKIPPED_STATUS_UNKNOWN,
    NODES_UNREAD_OR_READ_ONLY,
    SNAPSHOT_NAME_TAKEN,
    TEMPLATES_SKIPPED,
)
from pvefleet.core.formatting import count, selector_for
from pvefleet.core.task_call import TaskCall
from pvefleet.features.guests.findings import outside_guest_findings, outside_owner_findings
from pvefleet.features.guests.locks.kinds import HIBERNATED, unlock_advice
from pvefleet.features.guests.replicas.snapshot_disks import pools_by_node, zfs_datasets
from pvefleet.features.guests.selection import SelectedGuests
from pvefleet.features.guests.storages import volumes_of
from pvefleet.features.snapshots.listing import taken_at
from pvefleet.model import cluster_health
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import Guest


def selection_findings(cluster: Cluster, chosen: SelectedGuests) -> Iterator[Finding]:
    """Yield the findings about the selected guests. A finding about one guest does not block the others."""
    subject = cluster.name or "cluster"
    if chosen.templates:
        message = f"skipping {count(len(chosen.templates), 'template')}: {_ids(chosen.templates)}"
        yield TEMPLATES_SKIPPED.finding(subject, message, guests=selector_for(guest.vmid for guest in chosen.templates))
    if chosen.state_unknown:
        yield GUESTS_SKIPPED_STATUS_UNKNOWN.finding(
            subject, f"skipping guests that are not known to be running: {_ids(chosen.state_unknown)}"
        )
    yield from outside_owner_findings(chosen.on_outside_nodes)
    yield from outside_guest_findings(chosen.outside)
    unwritable = {
        node.name for node in cluster.nodes if not cluster_health.is_pmxcfs_writable(cluster, node=node.name).met
    }
    stuck = [guest for guest in chosen.guests if guest.node in unwritable]
    if stuck:
        nodes = sorted({guest.node for guest in stuck})
        evidence = [cluster_health.is_pmxcfs_writable(cluster, node=name).why for name in nodes]
        yield NODES_UNREAD_OR_READ_ONLY.finding(
            subject,
            f"/etc/pve is not known to be writable on {', '.join(nodes)}, so the snapshots of these guests "
            f"cannot be changed now: {_ids(stuck)}",
            evidence,
        )
    locked = [guest for guest in chosen.guests if guest.known_lock and guest.node not in unwritable]
    stale = {guest.vmid: guest.known_lock for guest in locked if guest.has_running_task.is_no}
    held = {guest.vmid: guest.known_lock for guest in locked if guest.vmid not in stale}
    first = next((guest for guest in locked if guest.vmid in stale and guest.known_lock != HIBERNATED), None)
    fix: Fix = (pvefleet_step("Resume each hibernated VM", TaskCall("guest.resume {guests}")),)
    if first:
        fix = unlock_advice(cluster, first).fix("unlock each guest that is not hibernated (lock: suspended)")
    yield from finding_for_guests(
        GUESTS_HAVE_STALE_LOCK, subject, "these guests are locked, but no task is running for them:", stale, fix
    )
    yield from finding_for_guests(
        GUESTS_LOCKED_BY_TASK, subject, "these guests are locked and will be processed when unlocked:", held
    )


def finding_for_guests(
    kind: Kind, subject: str, introduction: str, found: Mapping[int, str | None], fix: Fix = ()
) -> Iterator[Finding]:
    """Yield one finding for all guests in *found*, which maps each VMID to its evidence."""
    if found:
        message = f"{introduction} {', '.join(map(str, found))}"
        evidence = [f"{vmid}: {detail}" for vmid, detail in found.items()]
        yield kind.finding(subject, message, evidence, fix=fix, guests=selector_for(found), guest=next(iter(found)))


def why_snapshots_unknown(guest: Guest) -> str:
    """Return why a guest's snapshots are unknown, or an empty string if they are known."""
    if guest.conf is not None:
        return ""
    if guest.problem:
        return f"the guest's configuration could not be parsed: {guest.problem}"
    return "no configuration was found for the guest"


def name_conflict_findings(chosen: Iterable[Guest], name: str) -> Iterator[Finding]:
    """Yield the guests that already have a snapshot called *name*, which would be mistaken for the new one."""
    found = {
        guest.vmid: f"taken at {taken_at(snapshot) or 'an unknown time'}"
        for guest in chosen
        if (snapshot := guest.known_snapshot(name)) and not snapshot.snapstate
    }
    yield from finding_for_guests(
        SNAPSHOT_NAME_TAKEN, name, f"these guests already have a snapshot named {name}:", found
    )


def incomplete_namesakes(chosen: Iterable[Guest], name: str) -> dict[int, str]:
    """Return the guests on which an interrupted task has left a snapshot called *name*, each with a message."""
    return {
        guest.vmid: f"guest {guest.vmid} has an incomplete snapshot named {name}, which must be deleted first"
        for guest in chosen
        if (snapshot := guest.known_snapshot(name)) and snapshot.snapstate and guest.has_running_task.is_no
    }


def incomplete_namesake_findings(chosen: Iterable[Guest], name: str) -> Iterator[Finding]:
    """Yield a finding for each of the :func:`incomplete_namesakes`. Proxmox VE refuses to use their name again."""
    for vmid, message in incomplete_namesakes(chosen, name).items():
        yield SNAPSHOT_INCOMPLETE.finding(f"{vmid}/{name}", message, guest=vmid, snapshot=name)


def time_spread_note(cluster: Cluster, vmids: Collection[int], *, name: str, with_ram: Collection[int] = ()) -> str:
    """Return a note that states how much time lay between the snapshots *name* of these guests.

    Args:
        with_ram: the VMs whose RAM was saved. Their configuration records when saving began. The disks are captured
            after it has ended, and only ZFS records that time.
    """
    times: list[int] = []
    for guest in cluster.guests:
        if guest.vmid not in vmids or not (snapshot := guest.known_snapshot(name)):
            continue
        if guest.vmid not in with_ram:
            times.append(snapshot.snaptime or 0)
        elif on_disks := _taken_on_disks(cluster, guest, snapshot):
            times += on_disks
        else:
            return "The time between the snapshots is unknown: the disks were captured after RAM was saved."
    if len(times) < len(vmids) or not all(times):
        return "The time between the snapshots could not be determined."
    seconds = max(times) - min(times)
    return (
        f"The snapshots were taken {seconds} s apart, by the nodes' own clocks in whole seconds. "
        "They do not represent a single point in time."
    )


def _taken_on_disks(cluster: Cluster, guest: Guest, snapshot: GuestSnapshot) -> list[int]:
    """Return when the snapshot was taken on each disk, or an empty list if the time is unknown for any disk."""
    pool, storages = pools_by_node(cluster).get(guest.node), cluster.storages.or_none
    if pool is None or storages is None:
        return []
    on_zfs = zfs_datasets(snapshot, storages)
    times = [taken.created for disk in on_zfs for taken in pool.snapshots.get(disk, ()) if taken.name == snapshot.name]
    return times if len(times) == len(list(volumes_of(snapshot))) else []


def _ids(guests: Sequence[Guest]) -> str:
    return ", ".join(str(guest.vmid) for guest in guests)
