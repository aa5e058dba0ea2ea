"""Choose the node and the storages for each restored guest.

The guest's own node is preferred. Among the other nodes, the choice is that of a failover.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from parsers.storage_cfg import Storage
from pvefleet.core.finding import Finding
from pvefleet.core.findings.guest_restore import NO_TARGET, TARGET_STORAGE_FULL, THIN_STORAGE_MAY_FILL
from pvefleet.core.formatting import listed, size
from pvefleet.core.storage.operations import allocates_thinly
from pvefleet.core.storage.types import is_shared
from pvefleet.facts.storage.separate_storages import UNRESPONSIVE
from pvefleet.features.failover.placement import PlacementTerms, place_guests
from pvefleet.features.guests.ceph_pools import full_pools_by_storage
from pvefleet.features.guests.needs import Needs, needs_from_config
from pvefleet.features.guests.placement.fit import Need
from pvefleet.features.guests.placement.node_fit import can_start
from pvefleet.features.guests.placement.target_node import target_node
from pvefleet.features.guests.sources.archive_configs import ArchiveDisk, DiskContent
from pvefleet.features.guests.storages import storages_of
from pvefleet.features.recovery.guest_restore.checks import writable_nodes
from pvefleet.features.recovery.guest_restore.choice import ChosenBackup
from pvefleet.model.cluster import Cluster
from pvefleet.model.evidence.last_write import LastWriteBounds
from pvefleet.model.guests.guest import Guest, GuestState

_FALLBACK_STORAGE = "local"
"""Where Proxmox VE restores a disk that was a device of the host."""
_CONTENT = {"qemu": "images", "lxc": "rootdir"}


def target_storage(disk: ArchiveDisk, storage: str) -> str:
    """Return the storage that receives a disk. *storage* is the value of ``--storage``."""
    return storage or disk.target or disk.storage or _FALLBACK_STORAGE


def needs_after_restore(backup: ChosenBackup, storages: Mapping[str, Storage]) -> Needs:
    """Return what the restored guest needs to start, apart from its disks, which the restore creates."""
    needs = needs_from_config(backup.vmid, backup.type, backup.config.conf, storages)
    return replace(needs, disks=(), node_bound=(), storages=frozenset(), shared_disks=(), lock="")


@dataclass(frozen=True, slots=True)
class Placement:
    """Where a guest is restored.

    Attributes:
        node: empty if no node can restore the guest.
        finding: why no node can, or that the storage is too full; None if the guest fits.
        start_problem: why the guest cannot start on the node; empty if it can, or is not to be started.
        tight: the thin storages that have less free space than the full size of the disks placed so far.
    """

    node: str
    finding: Finding | None = None
    start_problem: str = ""
    tight: tuple[str, ...] = ()


class Placer:
    """Places guests one after another, and keeps account of the memory and storage space that they take.

    *to* and *storage* are the values of ``--to`` and ``--storage``.
    """

    def __init__(self, cluster: Cluster, *, to: str, storage: str) -> None:
        self._storages, self._to, self._storage = cluster.replication.storages.value, to, storage
        self._nodes = {name: target_node(cluster, name) for name in writable_nodes(cluster)}
        rows = {
            (node.name, row.name): row for node in cluster.responding_nodes for row in node.storage_states.or_else(())
        }
        self._free = {place: row.available * 1024 for place, row in rows.items() if row.status == "active"}
        self._unresponsive = {place for place, row in rows.items() if row.status == UNRESPONSIVE}
        self._full_pools = full_pools_by_storage(cluster)
        self._taken: Counter[tuple[str, str]] = Counter()
        self._promised: Counter[tuple[str, str]] = Counter()
        self._overcommitted: dict[tuple[str, str], str] = {}

    def place(
        self, backup: ChosenBackup, *, home: str, start: bool, allow_full: bool = False, has_devices: bool = False
    ) -> Placement:
        """Return the placement of one guest, whose own node is *home*.

        Args:
            allow_full: use a storage even if it is too full.
            has_devices: *home* is known to have the host devices that the backup passes through.
        """
        subject, prefix = str(backup.vmid), f"cannot restore guest {backup.vmid}"
        problems = {node: self._node_problem(backup, node) for node in ([self._to] if self._to else backup.nodes)}
        if problems.get(home) and self._has_unknown_storage(backup, home):
            # An unknown state is no reason to move the guest. The operator can still choose a node with --to.
            return Placement("", NO_TARGET.finding(subject, f"{prefix}: {problems[home]}"))
        able = sorted((node for node, problem in problems.items() if not problem), key=lambda node: node != home)
        if not able:
            first, *others = dict.fromkeys(problems.values())
            return Placement("", NO_TARGET.finding(subject, f"{prefix}: {first}", others))
        roomy, finding = [node for node in able if not self._space_problem(backup, node)], None
        if not roomy:
            message = f"{prefix}: {self._space_problem(backup, able[0])}"
            finding = TARGET_STORAGE_FULL.finding(subject, message, node=able[0])
            if not allow_full:
                return Placement("", finding)
        node, start_problem = self._choose(backup, roomy or able, home=home, start=start, has_devices=has_devices)
        tight = []
        for name, full_size in self._sizes(backup, thin=False).items():
            account = self._account(node, name)
            self._promised[account] += full_size
            is_thin = allocates_thinly(self._storages[name], backup.type)
            if is_thin and self._promised[account] > self._free.get((node, name), 0):
                tight.append(name)
                self._overcommitted[account] = node
        for name, needed in self._sizes(backup).items():
            self._taken[self._account(node, name)] += needed
        return Placement(node, finding, start_problem, tuple(tight))

    def overcommit_findings(self, guests: Iterable[Guest]) -> Iterator[Finding]:
        """Yield a finding for each thin storage that the placed guests may fill, if one of *guests* runs on it."""
        in_use = {
            self._account(guest.node, name)
            for guest in guests
            if guest.conf and guest.state is GuestState.RUNNING
            for name in storages_of(guest.conf) & self._storages.keys()
        }
        for account, node in self._overcommitted.items():
            if account in in_use:
                name, free = account[1], size(self._free[node, account[1]])
                message = (
                    f"the restored disks may take up to {size(self._promised[account])} on storage {name}, but "
                    f"{node} has only {free} free, and running guests use that storage"
                )
                yield THIN_STORAGE_MAY_FILL.finding("/".join(filter(None, account)), message, node=node)

    def _choose(
        self, backup: ChosenBackup, nodes: Sequence[str], *, home: str, start: bool, has_devices: bool
    ) -> tuple[str, str]:
        """Return the best of *nodes*. If the guest can start on none, return the first one with the reason."""
        needs = replace(needs_after_restore(backup, self._storages), template=False)
        terms = PlacementTerms(LastWriteBounds(0, 0, 0), None, lambda _guest: start)
        if home in nodes and not start:
            self._nodes[home].reserve(needs, start=False)
            return home, ""
        at_home = replace(needs, devices=()) if has_devices else needs
        for wanted, group in ((at_home, [home] if home in nodes else []), (needs, nodes)):
            if going := place_guests([wanted], [self._nodes[name] for name in group], terms).going:
                return going[0].target, ""
        first = self._nodes[nodes[0]]
        first.reserve(needs, start=False)
        fit = can_start(at_home if first.name == home else needs, first).without(Need.MEDIUM)
        problem = fit.why if fit.obstacles else first.capacity_problem(needs, start=True)
        return first.name, problem if start else ""

    def _has_unknown_storage(self, backup: ChosenBackup, node: str) -> bool:
        is_unread = node in self._nodes and self._nodes[node].storages is None
        return is_unread or any((node, name) in self._unresponsive for name in self._sizes(backup))

    def _node_problem(self, backup: ChosenBackup, node: str) -> str:
        if node not in self._nodes:
            return f"{node} is not a reachable, quorate cluster member"
        if node not in backup.nodes:
            return f"{node} cannot read {backup.volid}, which is on {listed(backup.nodes)}"
        content, active = _CONTENT[backup.type], self._nodes[node].storages
        for name in self._sizes(backup):
            if name not in self._storages:
                return f"storage {name} does not exist in this cluster"
            if self._storages[name].content and content not in self._storages[name].content:
                return f"storage {name} does not allow the content type {content}"
            if active is None:
                return f"pvesm status could not be read on {node}"
            if (node, name) in self._unresponsive:
                return f"storage {name} does not respond on {node}"
            if name not in active:
                return f"storage {name} is not active on {node}"
            if unwritable := self._nodes[node].write_obstacle(name):
                return unwritable.why
            if pools := self._full_pools.get(name):
                return f"storage {name} cannot be written: Ceph pool {listed(sorted(pools))} is full"
        return ""

    def _space_problem(self, backup: ChosenBackup, node: str) -> str:
        for name, needed in self._sizes(backup).items():
            if needed > (remaining := self._remaining(node, name)):
                after = " after the guests before it" if self._taken[self._account(node, name)] else ""
                return f"it needs {size(needed)} on storage {name}, but {node} has only {size(remaining)} free{after}"
        return ""

    def _sizes(self, backup: ChosenBackup, *, thin: bool = True) -> dict[str, int]:
        """Return the bytes that the disks need on each storage: at least, or without *thin* at most."""
        included = sum(disk.size or 0 for disk in backup.config.included)
        sizes: Counter[str] = Counter()
        for disk in backup.disks:
            if not disk.is_allocated:
                continue
            name, needed = target_storage(disk, self._storage), disk.size or 0
            if disk.content is DiskContent.INCLUDED and not included:
                # A container without a size limit.
                needed = backup.size
            elif thin and name in self._storages and allocates_thinly(self._storages[name], backup.type):
                # A backup server reports the full size of a VM's disks, which says nothing about their data.
                has_known_data = disk.content is DiskContent.INCLUDED and (backup.is_file or backup.type != "qemu")
                share = backup.size * needed // included if has_known_data else 0
                needed = min(needed, share)
            sizes[name] += needed
        return dict(sizes)

    def _remaining(self, node: str, storage: str) -> int:
        return max(0, self._free.get((node, storage), 0) - self._taken[self._account(node, storage)])

    def _account(self, node: str, storage: str) -> tuple[str, str]:
        return ("" if is_shared(self._storages[storage]) else node), storage
