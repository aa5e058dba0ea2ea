"""The guests that a change of snapshots is about, and what is to be said of them before it begins."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

from parsers.guest_conf import GuestSnapshot
from pvefleet.cluster import cluster_health
from pvefleet.cluster.verdict import Verdict, failed_permanently
from pvefleet.core.finding import Finding
from pvefleet.core.formatting import count
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.findings.kind import Kind
from pvefleet.findings.snapshots import (
    GUESTS_LEFT_OUT_RUN_STATE,
    GUESTS_LOCKED,
    GUESTS_WAITED_FOR,
    NODES_NOT_CHANGEABLE,
    SNAPSHOT_NAME_TAKEN,
    TEMPLATES_LEFT_OUT,
)
from pvefleet.guests.guest_findings import of_machines, without_node
from pvefleet.guests.guest_inventory import Guest, guest_inventory
from pvefleet.guests.guest_storages import volumes_of
from pvefleet.guests.selection import Meant, meant, only
from pvefleet.guests.snapshot_disks import datasets, pools, view
from pvefleet.snapshots.checks import taken_at

__all__ = ["Meant", "meant", "only"]


def held_back(_facts: ClusterFacts, *, why: str) -> Verdict:
    """Is a guest free to be changed that a risk keeps from it which nobody has taken? Never; the others are."""
    return failed_permanently(why)


def findings(facts: ClusterFacts, chosen: Meant) -> Iterator[Finding]:
    """Yield what is to be known before snapshots of these guests are changed. None of it keeps the others from it."""
    subject = facts.cluster or "cluster"
    if chosen.templates:
        message = f"skipping {count(len(chosen.templates), 'template')}: {_ids(chosen.templates)}"
        yield TEMPLATES_LEFT_OUT.finding(subject, message, guests=selected(one.vmid for one in chosen.templates))
    if chosen.unclear:
        yield GUESTS_LEFT_OUT_RUN_STATE.finding(
            subject, f"skipping guests that are not known to be running: {_ids(chosen.unclear)}"
        )
    yield from without_node(chosen.astray)
    yield from of_machines(chosen.outside)
    shut = {node.name for node in facts.nodes if not cluster_health.pmxcfs_writable(facts, node=node.name).met}
    stuck = [guest for guest in chosen.guests if guest.node in shut]
    if stuck:
        nodes = sorted({guest.node for guest in stuck})
        evidence = [cluster_health.pmxcfs_writable(facts, node=name).why for name in nodes]
        yield NODES_NOT_CHANGEABLE.finding(
            subject,
            f"/etc/pve is not known to be writable on {', '.join(nodes)}, so the snapshots of these guests "
            f"cannot be changed now: {_ids(stuck)}",
            evidence,
        )
    locked = [guest for guest in chosen.guests if guest.lock and guest.node not in shut]
    stale = {guest.vmid: guest.lock for guest in locked if guest.at_work is False}
    held = {guest.vmid: guest.lock for guest in locked if guest.vmid not in stale}
    yield from about(GUESTS_LOCKED, subject, "these guests are locked, but no task is running for them:", stale)
    yield from about(GUESTS_WAITED_FOR, subject, "these guests are locked and will be processed when unlocked:", held)


def about(kind: Kind, subject: str, words: str, found: Mapping[int, str | None]) -> Iterator[Finding]:
    """Yield one finding about all guests that were *found*, by number, each with what there is to say of it."""
    if found:
        message = f"{words} {', '.join(map(str, found))}"
        evidence = [f"{vmid}: {said}" for vmid, said in found.items()]
        yield kind.finding(subject, message, evidence, guests=selected(found), guest=next(iter(found)))


def selected(vmids: Iterable[int]) -> str:
    """Return the selector that means these guests."""
    return ",".join(map(str, vmids))


def not_known(guest: Guest) -> str:
    """Return why a guest's snapshots are not known; empty where they are."""
    if guest.conf is not None:
        return ""
    if guest.problem:
        return f"the guest's configuration could not be parsed: {guest.problem}"
    return "no configuration was found for the guest"


def taken_before(chosen: Iterable[Guest], name: str) -> Iterator[Finding]:
    """Yield the guests that have a snapshot of that name from before: it would pass for the one that is wanted."""
    found = {
        guest.vmid: f"taken at {taken_at(one) or 'an unknown time'}"
        for guest in chosen
        if guest.conf
        for one in guest.conf.snapshots
        if one.name == name and not one.snapstate
    }
    yield from about(SNAPSHOT_NAME_TAKEN, name, f"these guests already have a snapshot named {name}:", found)


def apart(facts: ClusterFacts, vmids: Collection[int], *, name: str, with_ram: Collection[int] = ()) -> str:
    """Return how far apart the snapshots *name* of these guests were taken, for an operator.

    Args:
        facts: with GUEST_CONFIGS; with ZFS and REPLICATION_CONFIG too where memory was saved.
        with_ram: those whose memory was saved. Their configuration says when that began; the disks follow when it is
            through, which ZFS alone tells.
    """
    times: list[int] = []
    for guest in guest_inventory(facts).guests:
        snapshots = guest.conf.snapshots if guest.vmid in vmids and guest.conf else ()
        for one in snapshots:
            if one.name == name and guest.vmid not in with_ram:
                times.append(one.snaptime or 0)
            elif one.name == name:
                on_disks = _taken_on_disks(facts, guest, one)
                if not on_disks:
                    return "The time between the snapshots is unknown: the disks were captured after RAM was saved."
                times += on_disks
    if len(times) < len(vmids) or not all(times):
        return "The time between the snapshots could not be determined."
    seconds = max(times) - min(times)
    return (
        f"The snapshots were taken {seconds} s apart, by the nodes' own clocks in whole seconds. "
        "They do not represent a single point in time."
    )


def _taken_on_disks(facts: ClusterFacts, guest: Guest, snapshot: GuestSnapshot) -> list[int]:
    """Return when each of a guest's disks had the snapshot taken; nothing where one of them does not tell."""
    pool, storages = pools(facts).get(guest.node), view(facts).storages
    if pool is None or storages is None:
        return []
    on_zfs = datasets(snapshot, storages)
    times = [one.created for disk in on_zfs for one in pool.snapshots.get(disk, ()) if one.name == snapshot.name]
    return times if len(times) == len(list(volumes_of(snapshot))) else []


def _ids(guests: Sequence[Guest]) -> str:
    return ", ".join(str(guest.vmid) for guest in guests)
