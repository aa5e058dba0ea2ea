"""The cluster as the templates of a runbook see it. docs/runbooks.md lists what they may name: that is promised."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cache, partial
from typing import Any

from pvefleet.cluster import ceph_health
from pvefleet.cluster.black_box import last_seen_guests
from pvefleet.cluster.guest_inventory import Guest
from pvefleet.cluster.ha_view import ha_view
from pvefleet.cluster.membership import conf_of_record, membership
from pvefleet.cluster.report_fields import cluster_name
from pvefleet.cluster.status import GuestState
from pvefleet.cluster.unreplicated import displaced_guests, failback_enabled, failback_group
from pvefleet.core.inventory import NodeEntry
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts
from pvefleet.facts.observation import ProblemKind, Seen
from pvefleet.failover.checks import Wish, decide, sid
from pvefleet.failover.decision import Relocated
from pvefleet.guests.guest_inventory import guest_inventory
from pvefleet.guests.guest_needs import needs
from pvefleet.guests.replication_jobs import copies_to
from pvefleet.guests.snapshot_disks import view
from pvefleet.ha.guest_steps import release
from pvefleet.runbooks.backups import newest_backups
from pvefleet.runbooks.ha_fates import ha_fates
from pvefleet.runbooks.unread import placement_failures

_NETWORK = ("nfs", "cifs", "cephfs", "glusterfs", "pbs")
"""Types of storage that are a share on a server, and that hang while the server is unreachable."""


@dataclass(eq=False, repr=False)
class NodeValue:
    """A node. As a text it is its name in hosts.toml; in a native command *pve*, its own."""

    name: str
    pve: str
    login: str = ""
    links: Mapping[int, str] = field(default_factory=dict)
    bmc: str = ""
    votes: int = 1
    answers: bool = False
    osds: tuple[int, ...] = ()
    others: list[NodeValue] = field(default_factory=list)
    """Those with quorum first, then those that answer."""
    guests: list[GuestValue] = field(default_factory=list)
    jobs: list[JobValue] = field(default_factory=list)
    """Those that copy to it."""
    displaced: list[GuestValue] = field(default_factory=list)
    """The guests that HA or a failover has already moved away from this offline node, using their replicas."""

    def __str__(self) -> str:
        return self.name

    @property
    def peer(self) -> NodeValue:
        """The other node on which commands are best given; itself where it is the only one."""
        return self.others[0] if self.others else self

    @property
    def missing(self) -> list[NodeValue]:
        """The others that do not answer; while all do, all: a page is printed for the day on which it is alone."""
        return [one for one in self.others if not one.answers] or self.others

    @property
    def unreplicated(self) -> list[GuestValue]:
        """The guests that leave unreplicated data on this node when they fail over, including the displaced guests."""
        return [*(guest for guest in self.guests if guest.jobs and (guest.ha or guest.target)), *self.displaced]

    @property
    def address(self) -> str:
        """Where the other nodes reach it."""
        return next(iter(self.links.values()), self.pve)

    @property
    def ssh(self) -> tuple[str, ...]:
        """The words by which another node logs in there, as Proxmox VE itself does."""
        known = f"UserKnownHostsFile=/etc/pve/nodes/{self.pve}/ssh_known_hosts"
        return ("ssh", "-o", "BatchMode=yes", "-o", f"HostKeyAlias={self.pve}", "-o", known, f"root@{self.address}")

    @property
    def link_options(self) -> tuple[str, ...]:
        """Its addresses, as ``pvecm add`` takes them."""
        return tuple(word for link, address in self.links.items() for word in (f"--link{link}", address))


@dataclass(eq=False, repr=False)
class GuestValue:
    """A guest. As a text it is its number."""

    id: str
    node: NodeValue
    container: bool = False
    name: str = ""
    running: bool = False
    onboot: bool = False
    ha: bool = False
    stopped: bool = False
    """Known not to have been running, by its node or by the black box. False if that is unknown."""
    failback: bool = False
    ha_group: str = ""
    lock: str = ""
    storage: str = ""
    datasets: tuple[str, ...] = ()
    half_snapshots: tuple[str, ...] = ()
    backup: str = ""
    backup_node: str = ""
    jobs: list[JobValue] = field(default_factory=list)
    _failover: Callable[[], str] = str
    _by_ha: Callable[[], str] = str

    def __str__(self) -> str:
        return self.id

    @property
    def cli(self) -> str:
        """The native command for it."""
        return "pct" if self.container else "qm"

    @property
    def sid(self) -> str:
        """What HA calls it."""
        return f"{'ct' if self.container else 'vm'}:{self.id}"

    @property
    def file(self) -> str:
        """Its configuration, below a node's directory in /etc/pve/nodes."""
        return f"{'lxc' if self.container else 'qemu-server'}/{self.id}.conf"

    @property
    def migration(self) -> tuple[str, ...]:
        """The options by which it migrates while it runs."""
        return ("--restart",) if self.container else ("--online", "--with-local-disks")

    @property
    def target(self) -> NodeValue | None:
        """Where ``guest.failover`` would have it; None where that would leave it."""
        return next((one for one in self.node.others if one.name == self._failover()), None)

    @property
    def refuge(self) -> NodeValue:
        """Where it is best migrated to: where HA's rules would have it, else a node with its copy, else any."""
        allowed = [one for one in self.node.others if self.ha and one.name == self._by_ha()]
        return (*allowed, *(job.target for job in self.jobs), self.node.peer)[0]


@dataclass(eq=False, repr=False)
class JobValue:
    """A replication job. As a text it is its id."""

    id: str
    guest: GuestValue
    target: NodeValue
    schedule: str = "*/15"
    enabled: bool = True

    def __str__(self) -> str:
        return self.id


def pool_failures(node: NodeFacts) -> tuple[Seen[Any], ...]:
    """Return what was not read of a node's pools. One without ZFS is known to have no copy."""
    asked = (node.zfs.datasets, node.zfs.snapshots) if node.zfs else ()
    return tuple(one for one in asked if one.problem and one.problem.kind is not ProblemKind.ABSENT)


def pools_unread(facts: ClusterFacts) -> tuple[str, ...]:
    """Return the nodes of which nobody knows what copies they have."""
    return tuple(one.name for one in facts.nodes if not one.zfs or pool_failures(one))


def files_unread(facts: ClusterFacts) -> tuple[str, ...]:
    """Return the files of /etc/pve that no node gave, and without which values are empty that should not be."""
    seen, ha = view(facts), ha_view(facts, membership(facts))
    shared = {"storage.cfg": seen.storages, "replication.cfg": seen.file, "ha/resources.cfg": ha.resources}
    guests = (one for one in guest_inventory(facts).guests if one.outside is None)
    files = shared | {f"{one.vmid}.conf": one.conf for one in guests}
    return tuple(name for name, read in files.items() if read is None)


def cluster_values(facts: ClusterFacts, entries: Sequence[NodeEntry]) -> dict[str, object]:
    """Return what templates may name, by the facts as far as anybody has seen them, else by hosts.toml."""
    members, record = membership(facts), conf_of_record(facts)
    nodes = {entry.name: _node(facts, entry) for entry in entries}
    sides = [name for side in members.partitions for name in side.viewers]
    ranked = sorted(nodes.values(), key=lambda one: ([*sides, one.name].index(one.name), not one.answers))
    for node in nodes.values():
        node.others = [one for one in ranked if one is not node]
    guests = _guests(facts, nodes)
    replication = view(facts)
    jobs = [
        JobValue(job.id, guests[job.guest], nodes[target], job.schedule or "*/15", not job.disabled)
        for job in replication.jobs
        if job.guest in guests and (target := copies_to(replication, job)) in nodes
    ]
    for job in jobs:
        job.guest.jobs.append(job)
        job.target.jobs.append(job)
    for offline in (node for node in facts.nodes if not node.responded and node.name in nodes):
        vmids = (guest.job.guest for guest in displaced_guests(facts, offline.name) if not guest.new_job)
        nodes[offline.name].displaced = [guests[vmid] for vmid in dict.fromkeys(vmids) if vmid in guests]
    releases = [found[:2] for node in facts.responding_nodes if (found := release(node))]
    return {
        "cluster": cluster_name(facts),
        "nodes": list(nodes.values()),
        "through": ranked[0],
        "guests": list(guests.values()),
        "jobs": jobs,
        "other_storages": [
            name for name, storage in (replication.storages or {}).items() if storage.type not in _NETWORK
        ],
        "links": sorted({link for node in nodes.values() for link in node.links}),
        "qdevice": (record.conf.qdevice.host or "") if record and record.conf.qdevice else "",
        "ceph": any(node.osds for node in nodes.values()),
        "release": min(releases, default=(0, 0)),
        "votes": sum(node.votes for node in nodes.values()),
    }


def _node(facts: ClusterFacts, entry: NodeEntry) -> NodeValue:
    peer, daemons = membership(facts).by_name(entry.name), ceph_health.daemons(facts, entry.name)
    return NodeValue(
        name=entry.name,
        pve=entry.pve_name,
        login=f"{entry.user}@{entry.endpoint}" if entry.endpoint.host else "",
        links=dict(peer.addresses if peer else entry.links),
        bmc=str(entry.bmc.endpoint) if entry.bmc else "",
        votes=peer.votes if peer else 1,
        answers=any(one.name == entry.name for one in facts.responding_nodes),
        osds=daemons.osds if daemons else (),
    )


def _guests(facts: ClusterFacts, nodes: Mapping[str, NodeValue]) -> dict[int, GuestValue]:
    @cache
    def going(node: str) -> Mapping[int, Relocated]:
        return {one.vmid: one for one in decide(facts, Wish(node), supposed=True).going}

    def failover(guest: Guest) -> str:
        if moved := going(guest.node).get(guest.vmid):
            return moved.target
        # A node that was not fully read may still take the guest: assume a replica wherever a job leads.
        value = found[guest.vmid]
        likely = [job.target for job in value.jobs if job.enabled] if value.datasets else value.node.others
        usable = (node.name for node in likely if node.name in uncertain and (value.datasets or node.name in failed))
        return "" if value.ha or guest.vmid not in movable else next(usable, "")

    movable: set[int] = set()
    failed = {node for node, _ in placement_failures(facts)}
    uncertain = failed | {name for name in pools_unread(facts) if name in nodes and nodes[name].answers}

    fates = cache(partial(ha_fates, facts, drained=True))

    def by_ha(guest: Guest) -> str:
        fate = fates(guest.node).get(guest.vmid)
        return (fate.target or "") if fate else ""

    ha = ha_view(facts, membership(facts))
    resources = ha.resources or {}
    remembered = {node.name: last_seen_guests(facts, node.name) for node in facts.nodes if not node.responded}
    storages, backups = view(facts).storages or {}, newest_backups(facts)
    found: dict[int, GuestValue] = {}
    for guest in (one for one in guest_inventory(facts).guests if one.node in nodes and one.outside is None):
        resource, conf = resources.get(sid(guest)), guest.conf
        last = remembered.get(guest.node, {}).get(guest.vmid)
        group = failback_group(ha, resource) if resource else None
        value = GuestValue(
            id=str(guest.vmid),
            node=nodes[guest.node],
            container=guest.type == "lxc",
            name=guest.name or "",
            running=guest.state is GuestState.RUNNING,
            ha=resource is not None and resource.state != "ignored",
            stopped=guest.state is GuestState.STOPPED or (last is not None and last.state == "stopped"),
            failback=resource is not None and failback_enabled(ha, resource),
            ha_group=group.name if group else "",
            lock=guest.lock or "",
            _failover=partial(failover, guest),
            _by_ha=partial(by_ha, guest),
        )
        if conf is not None:
            wants = needs(guest.vmid, guest.type, conf, storages)
            value.onboot, value.datasets = wants.onboot, tuple(disk.dataset for disk in wants.disks)
            value.stopped |= wants.template
            if not wants.bound:
                movable.add(guest.vmid)
            value.half_snapshots = tuple(one.name for one in conf.snapshots if one.snapstate)
            named = (text.partition(":")[0] for _, text in conf.options if "media=cdrom" not in text)
            value.storage = next((name for name in named if name in storages), "")
        if guest.vmid in backups:
            value.backup_node, value.backup = backups[guest.vmid][0], backups[guest.vmid][1].volid
        value.node.guests.append(value)
        found[guest.vmid] = value
    return found
