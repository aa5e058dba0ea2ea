"""Guests whose own node does not have their disks any more, while copies of them are left: which, how old, what to do.

The node was installed anew, or its pool has failed or was not imported. What was not read is not missing.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass

from parsers.guest_conf import GuestConf
from parsers.storage_cfg import Storage
from pvefleet.cluster.cached_per_facts import cached_per_facts
from pvefleet.core.finding import Finding
from pvefleet.core.formatting import span
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.findings.replication import DISKS_GONE_COPIES_LEFT
from pvefleet.guests.copies import latest_common
from pvefleet.guests.replica_tail import copied_volumes
from pvefleet.guests.replication_cover import local_disks
from pvefleet.guests.replication_view import ReplicationView
from pvefleet.guests.snapshot_disks import view

_OF_GUEST = re.compile(r"/(?:vm|base|subvol|basevol)-([0-9]+)-disk-[^/]*$")
_HALF = frozenset({"create", "destroyed"})
"""Locks of guests whose disks are just being made, or removed."""


def disks_of(vmid: int, conf: GuestConf, storages: Mapping[str, Storage]) -> frozenset[str]:
    """Return the datasets of the disks that a guest works with, and that replication copies."""
    copied = copied_volumes(vmid, conf, storages)
    return frozenset(
        copied[volume.name]
        for volume in local_disks(conf, storages)
        if volume.name in copied and not volume.key.startswith("unused")
    )


@dataclass(frozen=True, slots=True)
class Held:
    """The latest moment, in seconds since the epoch, that all disks of a guest on a node have in common, if any."""

    node: str
    moment: int | None


@dataclass(frozen=True, slots=True)
class WithoutDisks:
    """A guest whose own node does not have its disks, while another one has copies of them.

    Attributes:
        missing: the datasets that are not there.
        unseen: the pools that are not there at all: a disk may have failed, or a pool was not imported.
        copies: what others have, the newest first.
    """

    vmid: int
    node: str
    missing: tuple[str, ...]
    unseen: tuple[str, ...]
    copies: tuple[Held, ...]

    def age(self, view: ReplicationView) -> float | None:
        """Return how many seconds old the newest copy is that could be run; None where none could."""
        best = self.copies[0]
        return None if best.moment is None else view.owners[best.node].clock - best.moment


def without_disks(view: ReplicationView) -> Mapping[int, WithoutDisks]:
    """Return the guests whose data is elsewhere alone, by number. *view* is of REPLICATION and GUEST_CONFIGS."""
    if view.storages is None or view.guests is None:
        return {}
    found = {}
    for vmid, conf in view.configs.items():
        node = view.node_of(vmid)
        owner = view.owners.get(node)
        if owner is None or owner.disks is None or conf.get("lock") in _HALF:
            continue
        disks = disks_of(vmid, conf, view.storages)
        missing = disks - owner.disks
        if missing and (copies := tuple(_copies(view, node, disks, missing))):
            pools = {name.partition("/")[0] for name in missing} - owner.disks
            found[vmid] = WithoutDisks(vmid, node, tuple(sorted(missing)), tuple(sorted(pools)), copies)
    return found


@cached_per_facts
def guests_without_disks(facts: ClusterFacts) -> Mapping[int, WithoutDisks]:
    """Return the same of the facts themselves."""
    return without_disks(view(facts))


def _copies(view: ReplicationView, owner: str, disks: frozenset[str], missing: frozenset[str]) -> list[Held]:
    found = []
    for node in view.owners.values():
        # A disk without replication's snapshots is no copy: a migration may just have brought it.
        if node.name != owner and node.disks is not None and not missing.isdisjoint(node.held or ()):
            moments = [(node.held or {}).get(name, frozenset()) for name in disks]
            latest = latest_common(moments) if disks <= node.disks else None
            found.append(Held(node.name, latest[0] if latest else None))
    return sorted(found, key=lambda one: (-(one.moment or 0), one.node))


def unsure(view: ReplicationView) -> bool:
    """Does a copy have a disk that the guest's own node has not? Only its configuration says whether it is in use."""
    jobs = {job.guest for job in view.jobs} - view.configs.keys()
    for node in view.owners.values():
        for name in node.held or () if jobs else ():
            match = _OF_GUEST.search(name)
            if match is not None and (vmid := int(match[1])) in jobs:
                owner = view.owners.get(view.node_of(vmid))
                if owner is not None and owner.disks is not None and name not in owner.disks:
                    return True
    return False


def of_guest(names: Iterable[str], vmid: int) -> Iterator[str]:
    """Yield those of these datasets that bear a guest's number."""
    for name in names:
        match = _OF_GUEST.search(name)
        if match is not None and int(match[1]) == vmid:
            yield name


def lost_disk_findings(
    view: ReplicationView, lost: Iterable[WithoutDisks], failing: Mapping[int, str]
) -> Iterator[Finding]:
    """Yield the guests whose data is elsewhere alone, each with its copy and the command that runs it from there.

    *failing* has what their jobs say of it, by the guest's number.
    """
    for one in lost:
        age, best = one.age(view), one.copies[0]
        evidence = [f"missing on {one.node}: {', '.join(one.missing)}"]
        evidence += [
            f"{one.node} has no ZFS pool {pool}; check with zpool import whether it can be imported"
            for pool in one.unseen
        ]
        for copy in one.copies:
            old = "incomplete, or its disks have no replication snapshot in common"
            if copy.moment is not None:
                old = f"{span(view.owners[copy.node].clock - copy.moment)} old"
            evidence.append(f"replica on {copy.node}: {old}")
        if one.vmid in failing:
            evidence.append(failing[one.vmid])
        left = f"only an incomplete replica remains on {best.node}"
        if age is not None:
            left = f"the {'newest' if len(one.copies) > 1 else 'only'} replica is on {best.node} and is {span(age)} old"
        message = f"the disks of guest {one.vmid} are missing on {one.node}: {left}"
        yield DISKS_GONE_COPIES_LEFT.finding(str(one.vmid), message, evidence, node=best.node)
