"""The guest inventory: each guest once, with its owner, its configuration and its run state.

The owner comes from ``.vmlist`` on a cluster member, preferably one of the quorate partition. Such a node also has the
configuration. The owner's copy is preferred to other copies, and a parsable copy to an unparsable one. The run state
comes only from the owner.

A node outside the cluster has its own inventory: see :mod:`pvefleet.model.guests.outside`.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from parsers.guest_conf import GuestConf
from pvefleet.core.grouping import grouped
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts
from pvefleet.facts.guests.configs import GUEST_CONFIGS, ConfigFile
from pvefleet.facts.guests.listing import GUESTS, LocalGuests
from pvefleet.facts.guests.machine_states import MACHINE_STATES
from pvefleet.facts.guests.tasks import CONSOLE_TASKS
from pvefleet.facts.observation import Seen
from pvefleet.model.cached_per_facts import cached_per_facts
from pvefleet.model.guests.guest import Dispute, Guest, GuestInventory, GuestState
from pvefleet.model.guests.outside import merge_standalone_nodes, with_outside_nodes
from pvefleet.model.guests.ownership import Place, guest_list_of
from pvefleet.model.maybe import Maybe
from pvefleet.model.membership import Membership, membership
from pvefleet.model.names import node_names
from pvefleet.model.nodes.outside_hosts import hosts_outside_cluster
from pvefleet.model.nodes.standing import Standing

_STATES = {"running": GuestState.RUNNING, "stopped": GuestState.STOPPED}
CLONE_TASKS = frozenset({"qmclone", "vzclone"})
CLONE_LOCKS = frozenset({"clone", "create"})
"""Locks that a clone task may hold. That task carries the VMID of the source guest."""


@dataclass(frozen=True, slots=True)
class _ConfigCopy:
    """A configuration file as the node *reader* has it. It is in the directory of the node *owner*."""

    reader: str
    owner: str
    file: ConfigFile

    @property
    def own(self) -> bool:
        return self.reader == self.owner

    @property
    def place(self) -> Place:
        return Place(self.owner, self.file.type)

    @property
    def is_fully_parsed(self) -> bool:
        """Whether every line was parsed. A truncated copy may end in a partial line."""
        return self.file.conf is not None and not self.file.conf.odd


@cached_per_facts
def guest_inventory(facts: ClusterFacts) -> GuestInventory:
    """Return each guest once, and the disputes between the nodes."""
    members, strangers = membership(facts), hosts_outside_cluster(facts)
    inside = [node for node in facts.responding_nodes if node.name not in strangers]
    cluster = _Resolver(facts, inside, members).inventory()
    if not strangers:
        return cluster
    found = {name: _standalone_inventory(facts, facts.node(name), standing) for name, standing in strangers.items()}
    if not members.peers:
        return merge_standalone_nodes(found, strangers)
    running = {node.name: _vmids_with_process(node) for node in facts.responding_nodes}
    return with_outside_nodes(cluster, found, strangers, running)


def _standalone_inventory(facts: ClusterFacts, node: NodeFacts, standing: Standing) -> GuestInventory:
    """Return the own guests of a node outside the cluster. Its data about other nodes is outdated and ignored."""
    found = _Resolver(facts, [node], Membership((), ())).inventory()
    own_guests = tuple(replace(guest, outside=standing) for guest in found.guests if guest.node == node.name)
    return replace(found, guests=own_guests, owner_disputes=(), config_disputes=())


def _vmids_with_process(node: NodeFacts) -> frozenset[int]:
    found = node[GUESTS].processes.or_none
    return found.with_process if found else frozenset()


def held_by_backup(conf: GuestConf) -> bool:
    """Return whether a backup may hold the lock. A container backup also sets locks for its own snapshot."""
    lock = conf.get("lock")
    for_backup_snapshot = lock in ("snapshot", "snapshot-delete") and any(
        snapshot.name == "vzdump" for snapshot in conf.snapshots
    )
    return lock == "backup" or for_backup_snapshot


class RunningTasks:
    """The running tasks of each node as pairs of type and ID; None for a node whose tasks were not read."""

    def __init__(self, by_node: Mapping[str, Sequence[tuple[str, str]] | None]) -> None:
        self.read_nodes = frozenset(node for node, tasks in by_node.items() if tasks is not None)
        tasks = [
            (node, kind, task_id)
            for node, node_tasks in by_node.items()
            for kind, task_id in node_tasks or ()
            if kind not in CONSOLE_TASKS
        ]
        self.vmids = frozenset(int(task_id) for _, _, task_id in tasks if task_id.isdigit())
        self._backing_up = {node for node, kind, task_id in tasks if kind == "vzdump" and not task_id.isdigit()}
        self._cloning = any(kind in CLONE_TASKS for _, kind, _ in tasks)

    def has_task(self, vmid: int, node: str, conf: GuestConf | None) -> Maybe:
        """Return whether a task works on a guest of *node*."""
        if vmid in self.vmids:
            return Maybe.YES
        # One backup task can cover many guests, and a clone task carries the VMID of its source guest.
        if conf and node in self._backing_up and held_by_backup(conf):
            return Maybe.YES
        if conf and self._cloning and conf.get("lock") in CLONE_LOCKS:
            return Maybe.YES
        return Maybe.NO if node in self.read_nodes else Maybe.UNKNOWN


def running_tasks(node: NodeFacts) -> Sequence[tuple[str, str]] | None:
    """Return the type and ID of a node's running tasks, from GUEST_CONFIGS or else MACHINE_STATES; None if unknown."""
    if node.has(GUEST_CONFIGS):
        tasks = node[GUEST_CONFIGS].tasks.or_none
        return None if tasks is None else [(task.upid.type, task.upid.id) for task in tasks]
    seen = node.get(MACHINE_STATES)
    return seen.value.running_tasks if seen and seen.or_none else None


class _Resolver:
    """Indexes the facts so that building the inventory takes one pass over the guests and nodes."""

    def __init__(self, facts: ClusterFacts, readers: Sequence[NodeFacts], members: Membership) -> None:
        self._members = members
        names = node_names(facts)
        main = frozenset(members.main.viewers) if members.main else frozenset[str]()
        self._side = {viewer: number for number, part in enumerate(members.partitions) for viewer in part.viewers}
        self._nodes = sorted(readers, key=lambda node: node.name not in main)
        self._lists = {
            node.name: seen.value for node in self._nodes if (seen := guest_list_of(facts, node.name)).is_read
        }
        self._copies: dict[int, list[_ConfigCopy]] = {}
        self._everything = False
        self._looked: set[str] = set()
        for node in self._nodes:
            if (files := node[GUEST_CONFIGS].files.or_none) is not None:
                self._looked.add(node.name)
                self._everything |= files.everything
                for file in files.files:
                    copy = _ConfigCopy(node.name, names.in_inventory(file.node), file)
                    self._copies.setdefault(file.vmid, []).append(copy)
        self._states = {node.name: _listed(here) for node in self._nodes if (here := node[GUESTS].listed.or_none)}
        self._processes = {node.name: found for node in self._nodes if (found := node[GUESTS].processes.or_none)}
        self._tasks = RunningTasks({node.name: running_tasks(node) for node in self._nodes if node.has(GUEST_CONFIGS)})
        guest_facts = [node[GUEST_CONFIGS] for node in self._nodes if node.has(GUEST_CONFIGS)]
        self._pools = next((node_guests.pools.value for node_guests in guest_facts if node_guests.pools.is_read), None)
        self._pool_of = {vmid: pool.name for pool in reversed(self._pools or ()) for vmid in pool.vmids}
        managed = next((node_guests.ha.value for node_guests in guest_facts if node_guests.ha.is_read), None)
        self._ha = None if managed is None else {resource.vmid for resource in managed}

    def inventory(self) -> GuestInventory:
        places = self._places()
        owners = {owner for owner, _ in places.values()}
        self._down = {owner for owner in owners if self._is_down(owner)}
        return GuestInventory(
            guests=tuple(self._guest(vmid, *places[vmid]) for vmid in sorted(places)),
            known=bool(self._lists) or self._everything,
            pools=None if self._pools is None else tuple(pool.name for pool in self._pools),
            owner_disputes=tuple(self._disputed_owners()),
            config_disputes=tuple(self._disputed_copies(places)),
            running_twice=tuple((vmid, names) for vmid, names in self._running() if len(names) > 1),
            running_unowned=tuple(
                (vmid, names[0]) for vmid, names in self._running() if self._runs_without_config(vmid, names)
            ),
        )

    def _places(self) -> dict[int, Place]:
        """Return each guest's owner and type: from the guest lists, else the files, else the nodes' own listings."""
        places: dict[int, Place] = {}
        for listed in reversed(self._lists.values()):
            places.update(listed)
        for vmid, copies in self._copies.items():
            places.setdefault(vmid, copies[0].place)
        for name, states in self._states.items():
            for vmid, (kind, _, _) in states.items():
                places.setdefault(vmid, Place(name, kind))
        return places

    def _guest(self, vmid: int, node: str, kind: str) -> Guest:
        copy = self._copy(vmid, node, kind)
        conf = copy.file.conf if copy else None
        _, status, listed_name = self._states.get(node, {}).get(vmid, ("", "", None))
        if not status and node in self._processes and node not in self._states:
            status = self._processes[node].status(vmid, kind)
        name = listed_name if conf is None else conf.get("name" if kind == "qemu" else "hostname") or ""
        return Guest(
            vmid=vmid,
            type=kind,
            node=node,
            name=Seen.derived("the names of the guests", name),
            state=_STATES.get(status, GuestState.OTHER) if status else GuestState.UNKNOWN,
            detail=status,
            conf=conf,
            problem=copy.file.problem if copy else "",
            config_from=copy.reader if copy else "",
            config_missing=copy is None and (self._everything or node in self._looked),
            pool=Seen.derived("the resource pools", None if self._pools is None else self._pool_of.get(vmid, "")),
            ha_managed=Maybe.UNKNOWN if self._ha is None else Maybe(vmid in self._ha),
            has_running_task=self._tasks.has_task(vmid, node, conf),
            owner_down=node in self._down,
            config_changed_at=copy.file.changed_at if copy else 0,
        )

    def _copy(self, vmid: int, node: str, kind: str) -> _ConfigCopy | None:
        """Return the most reliable copy of a configuration. The copies are already sorted by their node's priority."""
        copies = self._copies.get(vmid)
        if not copies:
            return None
        first = copies[0]
        if len(copies) == 1 or (first.own and first.is_fully_parsed and first.place == (node, kind)):
            return first
        main = self._side.get(first.reader)
        return min(
            copies,
            key=lambda copy: (
                copy.file.conf is None,
                not copy.is_fully_parsed,
                copy.place != (node, kind),
                self._side.get(copy.reader) != main,
                not copy.own,
            ),
        )

    def _is_down(self, node: str) -> bool:
        if not self._members.partitions:
            return False
        peer = self._members.by_name(node)
        return peer is None or not any(peer.nodeid in part.members for part in self._members.partitions)

    def _disputed_owners(self) -> Iterable[Dispute]:
        names = list(self._lists)
        if not names or all(self._lists[name] == self._lists[names[0]] for name in names[1:]):
            return
        for vmid in sorted({vmid for listed in self._lists.values() for vmid in listed}):
            views = {name: self._lists[name].get(vmid) for name in names}
            if len(set(views.values())) > 1:
                lines = tuple(f"{name}: {self._describe_place(place)}" for name, place in views.items())
                yield Dispute(vmid, self._partitions_disagree(views), lines)

    def _disputed_copies(self, places: Mapping[int, Place]) -> Iterable[Dispute]:
        for vmid in sorted(self._copies):
            # Compare only copies of the same file. Files on different nodes are a dispute about the owner.
            copies = [copy for copy in self._copies[vmid] if copy.place == places[vmid] and copy.file.conf is not None]
            # A truncated copy is ignored if there are complete ones.
            views = {
                copy.reader: copy.file.conf
                for copy in [candidate for candidate in copies if candidate.is_fully_parsed] or copies
            }
            first = next(iter(views.values()), None)
            if any(conf is not first and conf != first for conf in views.values()):
                differ = [name for name, conf in views.items() if conf != first]
                same = [name for name, conf in views.items() if conf == first]
                line = f"guest {vmid}: the configuration on {', '.join(differ)} differs from that on {', '.join(same)}"
                yield Dispute(vmid, self._partitions_disagree(views), (line,))

    def _partitions_disagree(self, views: Mapping[str, object]) -> bool:
        """Return whether the partitions disagree with each other, judging by the first node of each."""
        by_side = grouped((self._side.get(name), view) for name, view in views.items())
        firsts = [side_views[0] for side_views in by_side.values()]
        return any(first != firsts[0] for first in firsts[1:])

    def _describe_place(self, place: Place | None) -> str:
        return f"{place.type} guest owned by {place.owner}" if place else "no such guest"

    def _running(self) -> Iterator[tuple[int, tuple[str, ...]]]:
        """Yield each running guest with its nodes. Skip guests with a task, as a migrating guest runs on two nodes."""
        running = grouped((vmid, name) for name, found in self._processes.items() for vmid in found.with_process)
        return ((vmid, tuple(names)) for vmid, names in sorted(running.items()) if vmid not in self._tasks.vmids)

    def _runs_without_config(self, vmid: int, names: tuple[str, ...]) -> bool:
        return len(names) == 1 and names[0] in self._states and vmid not in self._states[names[0]]


def _listed(here: LocalGuests) -> dict[int, tuple[str, str, str]]:
    """Return the type, state and name of each guest whose configuration is on the node."""
    rows = {vm.vmid: ("qemu", vm.status, vm.name) for vm in here.vms}
    return rows | {ct.vmid: ("lxc", ct.status, ct.name) for ct in here.containers}
