"""Would a copy of a guest work on another node? Storage, room, volumes of that name, and what would be overwritten.

Proxmox VE looks at the guest's volumes alone before it makes a job: everything else shows in a run that fails.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator

from parsers.storage_cfg import Storage
from pvefleet.cluster.verdict import MET, Verdict, unmet
from pvefleet.core.finding import Finding
from pvefleet.core.formatting import size
from pvefleet.core.versions import numbers
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.observation import ProblemKind
from pvefleet.findings.jobs import (
    COPIES_DO_NOT_FIT,
    COPY_MAY_NOT_WORK,
    ENCRYPTED_NOT_SENDABLE,
    NOTHING_TO_COPY,
    RUN_TAKES_DATA_AWAY,
    TARGET_HAS_OTHER_VOLUME,
    TARGET_WITHOUT_STORAGE,
)
from pvefleet.guests import last_copy
from pvefleet.guests.replica_tail import Pool, Tail, copied_volumes, tails, tails_between
from pvefleet.guests.replication_cover import config_command, replicated_volumes, volume_findings
from pvefleet.guests.replication_view import JobPlace
from pvefleet.guests.snapshot_disks import pools, view

_SINCE = (9, 1, 3)
_PACKAGE = "libpve-storage-perl"


def unsendable(datasets: Iterable[str], source: tuple[str, Pool], target: tuple[str, Pool]) -> str:
    """Return why ``zfs send`` cannot send these disks, a clause; empty where it can, or none is encrypted."""
    have = source[1].datasets
    name = next((one for one in datasets if one in have and have[one].encrypted), "")
    if not name:
        return ""
    for (node, pool), does in ((source, "cannot send it"), (target, "may store it unencrypted")):
        if not pool.version:
            return f"ZFS volume {name} is encrypted, and the version of {_PACKAGE} on {node} is unknown"
        if numbers(pool.version) < _SINCE:
            return (
                f"ZFS volume {name} is encrypted, and {node} {does}: {_PACKAGE} 9.1.3 is required, but {pool.version} "
                "is installed"
            )
    return ""


WantedCopy = JobPlace
"""A copy that is to be made, or brought up to date: the place of the job that does it."""


def fit_findings(facts: ClusterFacts, wanted: Iterable[JobPlace]) -> Iterator[Finding]:
    """Yield what speaks against these copies, alone and together. *facts* hold REPLICATION, GUEST_CONFIGS and ZFS."""
    look = _RoomForCopies(facts)
    for copy in wanted:
        yield from look.at(copy)
    yield from look.room()


def overwritten(facts: ClusterFacts, copy: JobPlace) -> Iterator[Finding]:
    """Yield what a run would take away on its target, or that nobody knows. *facts* hold the same."""
    last = tuple(last_copy.findings(facts, ((copy.guest, copy.target),), overwritten=True))
    found = tails(facts, copy.job, source=copy.owner, target=copy.target)
    if last:
        yield from last
    elif found is None:
        yield _unknown(copy, "the guest's configuration or a ZFS pool could not be read")
    else:
        yield from _losses(copy, found)


def nothing_lost(facts: ClusterFacts, *, copy: JobPlace, accepted: Collection[str] = ()) -> Verdict:
    """Is it known that a run takes nothing away on its target, but what was *accepted* as ``CODE:JOB``?"""
    for one in overwritten(facts, copy):
        if not one.acceptable or f"{one.code}:{one.subject}" not in accepted:
            return unmet(one.message)
    return MET


def copied_already(facts: ClusterFacts, wanted: Iterable[JobPlace]) -> frozenset[str]:
    """Return the jobs whose target has any of the guest's volumes already."""
    seen = view(facts)
    found = set()
    for copy in wanted:
        conf, theirs = seen.configs.get(copy.guest), pools(facts).get(copy.target)
        if conf is not None and seen.storages is not None and theirs is not None:
            volumes = copied_volumes(copy.guest, conf, seen.storages)
            if not theirs.datasets.keys().isdisjoint(volumes.values()):
                found.add(copy.job)
    return frozenset(found)


class _RoomForCopies:
    """One look at the cluster for any number of copies, which adds up the room that they need."""

    def __init__(self, facts: ClusterFacts) -> None:
        self._facts = facts
        self._view = view(facts)
        self._pools = pools(facts)
        self._pve_names = {node.name: node.pve_name for node in facts.nodes}
        self._without_zfs = {
            node.name for node in facts.responding_nodes if node.zfs and node.zfs.datasets.kind is ProblemKind.ABSENT
        }
        self._needed: dict[tuple[str, str], list[tuple[str, int]]] = defaultdict(list)

    def at(self, copy: JobPlace) -> Iterator[Finding]:
        """Yield what speaks against one copy, and remember the room that it needs."""
        conf, storages = self._view.configs.get(copy.guest), self._view.storages
        if conf is None or storages is None:
            unread = "storage.cfg" if storages is None else f"the configuration of guest {copy.guest}"
            yield _unknown(copy, f"{unread} could not be read")
            return
        volumes_of_guest = replicated_volumes(copy.guest, conf, storages)
        yield from volume_findings(self._view, copy.guest, [copy.job], volumes_of_guest)
        volumes = copied_volumes(copy.guest, conf, storages)
        if not volumes:
            message = f"guest {copy.guest} has no volume on local ZFS to replicate"
            change = config_command(self._view, copy.guest)
            yield NOTHING_TO_COPY.finding(str(copy.guest), message, node=copy.owner, change=change)
            return
        used = sorted({name.partition(":")[0] for name in volumes})
        missing = [why for storage in used if (why := self._missing(copy.target, storages[storage]))]
        if missing:
            message = f"job {copy.job} cannot replicate to {copy.target}: {missing[0]}"
            yield TARGET_WITHOUT_STORAGE.finding(copy.target, message, missing)
            return
        last = tuple(last_copy.findings(self._facts, ((copy.guest, copy.target),), overwritten=True))
        ours, theirs = self._pools.get(copy.owner), self._pools.get(copy.target)
        if ours is None or theirs is None:
            unread = copy.owner if ours is None else copy.target
            yield from last or (_unknown(copy, f"the ZFS pools of {unread} could not be read"),)
            return
        if why := unsendable(volumes.values(), (copy.owner, ours), (copy.target, theirs)):
            yield ENCRYPTED_NOT_SENDABLE.finding(copy.job, why, source=copy.owner, target=copy.target)
        found = tails_between(self._view, copy.job, (copy.owner, ours), (copy.target, theirs)) or ()
        yield from last or (*_strangers(copy, found), *_losses(copy, found))
        for name, dataset in volumes.items():
            if dataset not in theirs.datasets and dataset in ours.datasets:
                root = storages[name.partition(":")[0]].get("pool") or ""
                self._needed[copy.target, root].append((copy.job, ours.datasets[dataset].used))

    def _missing(self, target: str, storage: Storage) -> str:
        """Return why a node cannot take what is on *storage*; empty where it can, or was not read."""
        if storage.disabled or (storage.nodes and self._pve_names.get(target, target) not in storage.nodes):
            return f"storage {storage.id} is not enabled on {target}"
        if target in self._without_zfs:
            return f"{target} has no ZFS"
        pool, root = self._pools.get(target), storage.get("pool") or ""
        return (
            f"{target} has no ZFS dataset {root} (storage {storage.id})" if pool and root not in pool.datasets else ""
        )

    def room(self) -> Iterator[Finding]:
        """Yield the pools that cannot take all the copies that are to come to them."""
        for (target, root), needs in self._needed.items():
            left = self._pools[target].datasets[root].available
            whole = sum(used for _, used in needs)
            if whole > left:
                evidence = [f"job {job}: {size(used)}" for job, used in needs]
                message = f"ZFS pool {root} on {target} has {size(left)} free, but the new replicas need {size(whole)}"
                yield COPIES_DO_NOT_FIT.finding(target, message, evidence)


def _strangers(copy: JobPlace, found: Iterable[Tail]) -> Iterator[Finding]:
    others = [tail for tail in found if tail.stranger]
    if others:
        message = (
            f"{copy.target} already has a volume {others[0].dataset} that has no snapshot in common with the volume "
            f"on {copy.owner}"
        )
        evidence = [f"{tail.dataset}: {', '.join(tail.snapshots) or 'no snapshot'}" for tail in others]
        root, _, name = others[0].dataset.rpartition("/")
        yield TARGET_HAS_OTHER_VOLUME.finding(
            copy.job, message, evidence, node=copy.target, dataset=others[0].dataset, aside=f"{root}/old-{name}"
        )


def _losses(copy: JobPlace, found: Iterable[Tail]) -> Iterator[Finding]:
    lost = [tail for tail in found if not tail.stranger]
    if lost:
        message = f"the next run of replication job {copy.job} would overwrite data that exists only on {copy.target}"
        evidence = [_loss(tail) for tail in lost]
        yield RUN_TAKES_DATA_AWAY.finding(copy.job, message, evidence, node=copy.target, guest=copy.guest)


def _loss(tail: Tail) -> str:
    parts = [f"{size(tail.written)} written since its last snapshot"] if tail.written else []
    parts += [f"snapshots {', '.join(tail.snapshots)}"] if tail.snapshots else []
    return f"{tail.dataset}: {'; '.join(parts)}"


def _unknown(copy: JobPlace, why: str) -> Finding:
    message = f"cannot check whether job {copy.job} can replicate to {copy.target}: {why}"
    return COPY_MAY_NOT_WORK.finding(copy.job, message)
