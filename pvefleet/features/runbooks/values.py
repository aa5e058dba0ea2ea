"""The cluster as runbook templates see it. The names that docs/writing-runbooks.md lists are a stable interface."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cache, partial

from pvefleet.core.inventory import NodeEntry
from pvefleet.core.storage.types import type_of
from pvefleet.features.failover.decide import FailoverOptions, decide_failover
from pvefleet.features.failover.decision import Relocated
from pvefleet.features.failover.starts import DEFAULT_START, StartPolicy, is_wanted_running, known_states
from pvefleet.features.guests.backup.backups import newest_backups
from pvefleet.features.guests.needs import needs_from_config
from pvefleet.features.guests.rescue import guests_moved_by_hand, moved_guests
from pvefleet.features.guests.sources.archive_configs import excluded_disks
from pvefleet.features.guests.startup import DEFAULT_SHUTDOWN_TIMEOUT, start_rank
from pvefleet.features.guests.steps import import_commands
from pvefleet.features.ha.what_if import predict_ha_guests
from pvefleet.features.reporting.fields import cluster_name
from pvefleet.features.runbooks.ha_rule_values import HaRuleValue, rules_using_node
from pvefleet.features.runbooks.unread_sources import placement_failures
from pvefleet.model.ceph import health as ceph_health
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import Guest, GuestState
from pvefleet.model.guests.owed import held_guests, left_volumes
from pvefleet.model.ha.failback import failback_enabled, failback_group
from pvefleet.model.ha.rule_conflicts import kept_together
from pvefleet.model.ha.rules import all_constraints
from pvefleet.model.nodes.releases import pve_release
from pvefleet.model.replicas.jobs import DEFAULT_SCHEDULE, effective_target, schedule_of
from pvefleet.model.replicas.unreplicated import displaced_guests, endangered_by_rejoin

_DISK_KEY = re.compile(r"(?:ide|sata|scsi|virtio)[0-9]+|rootfs")
_GUEST_VOLUME = re.compile(r"(?P<parent>.+)/(?P<name>(?:vm|subvol)-(?P<vmid>[0-9]+)-[^/]+)")


@dataclass(eq=False, repr=False)
class NodeValue:
    """A node. It renders as its name in hosts.toml, or as *pve*, its Proxmox VE name, in a native command."""

    name: str
    pve: str
    login: str = ""
    links: Mapping[int, str] = field(default_factory=dict)
    bmc: str = ""
    votes: int = 1
    answers: bool = False
    osds: tuple[int, ...] = ()
    monitors: tuple[str, ...] = ()
    """The IDs of the node's Ceph monitors; empty if the node does not respond."""
    others: list[NodeValue] = field(default_factory=list)
    """The other nodes: quorate nodes first, then responding nodes."""
    guests: list[GuestValue] = field(default_factory=list)
    jobs: list[JobValue] = field(default_factory=list)
    """The replication jobs whose target is this node."""
    displaced: list[GuestValue] = field(default_factory=list)
    """The guests that HA or a failover has already moved away from this offline node, using their replicas."""
    rescued: list[GuestValue] = field(default_factory=list)
    """The guests that have left this node in a rescue and have not failed back, including those on shared storage."""
    ha_rules: list[HaRuleValue] = field(default_factory=list)
    quorate: bool = False
    """True if the node responds and reports quorum."""
    standalone: bool = False
    """True if hosts.toml lists only this node, and no corosync.conf was found."""
    _partition: tuple[str, ...] = ()

    def __str__(self) -> str:
        return self.name

    @property
    def peer(self) -> NodeValue:
        """The best other node to run commands on, or this node if it is the only one."""
        return self.others[0] if self.others else self

    @property
    def missing(self) -> list[NodeValue]:
        """The other nodes that do not respond. If all respond, all of them: a printout assumes this node is alone."""
        return [node for node in self.others if not node.answers] or self.others

    @property
    def side(self) -> list[NodeValue]:
        """This node and the others in its partition. Without a split, only this node: a printout assumes that."""
        return [self, *(node for node in self.others if node.name in self._partition)]

    @property
    def unreplicated(self) -> list[GuestValue]:
        """The guests that leave unreplicated data on this node when they fail over, including the displaced guests."""
        return [*(guest for guest in self.guests if guest.jobs and (guest.ha or guest.target)), *self.displaced]

    @property
    def failing_back(self) -> list[GuestValue]:
        """The guests whose HA failback would overwrite unreplicated data on this node, their own or a partner's."""
        affected = (partner for guest in self.unreplicated for partner in guest.together)
        return [guest for guest in dict.fromkeys(affected) if guest.failback]

    @property
    def imports(self) -> ImportsValue:
        """The imports that this node may leave behind on other nodes when it fails."""
        return ImportsValue(tuple(guest.id for guest in (*self.guests, *self.displaced)))

    @property
    def destinations(self) -> list[NodeValue]:
        """The nodes to which this node's guests are replicated or would migrate."""
        targets = [node for guest in self.guests for node in (guest.refuge, *(job.target for job in guest.jobs))]
        return [node for node in self.others if node in targets]

    @property
    def address(self) -> str:
        """The address at which the other nodes reach this node."""
        return next(iter(self.links.values()), self.pve)

    @property
    def ssh(self) -> tuple[str, ...]:
        """The ssh command with which another node logs in to this node, as Proxmox VE itself does."""
        known = f"UserKnownHostsFile=/etc/pve/nodes/{self.pve}/ssh_known_hosts"
        return ("ssh", "-o", "BatchMode=yes", "-o", f"HostKeyAlias={self.pve}", "-o", known, f"root@{self.address}")

    @property
    def link_options(self) -> tuple[str, ...]:
        """The node's corosync addresses as options for ``pvecm add``."""
        return tuple(word for link, address in self.links.items() for word in (f"--link{link}", address))


@dataclass(eq=False, repr=False)
class GuestValue:
    """A guest. It renders as its VMID."""

    id: str
    node: NodeValue
    container: bool = False
    name: str = ""
    running: bool = False
    onboot: bool = False
    ha: bool = False
    stopped: bool = False
    """True if its node or the black box shows that the guest was not running, or if it is held or hibernated."""
    was_running: bool = False
    """True if the guest's node or the black box shows that the guest was running. If neither knows, ``onboot``."""
    rescue_stage: str = ""
    """For a guest in the ``rescued`` list of a node: moved, running, back or saved, as in ``rescue.Stage``."""
    failed_over: bool = False
    """True if ``guest.failover`` has rescued the guest, so that its former node was confirmed down."""
    left_volumes: tuple[str, ...] = ()
    """The local volumes that a rescued guest had on its former node, if it was restored from a backup."""
    failback: bool = False
    startup_rank: tuple[bool, int] = (True, 0)
    """A sort key for the startup order, in which guests without an order come last."""
    shutdown_timeout: int = DEFAULT_SHUTDOWN_TIMEOUT
    ha_group: str = ""
    exists: bool = True
    """False for a guest that has a backup but no configuration. Its type and HA state are unknown."""
    volumes: list[VolumeValue] = field(default_factory=list)
    """The guest's ZFS volumes and replicas on all responding nodes, whether or not its configuration uses them."""
    lock: str = ""
    storage: str = ""
    datasets: tuple[str, ...] = ()
    unsaved: tuple[str, ...] = ()
    """The options of the disks and mount points that backups leave out."""
    half_snapshots: tuple[str, ...] = ()
    backup: str = ""
    backup_node: str = ""
    jobs: list[JobValue] = field(default_factory=list)
    together: list[GuestValue] = field(default_factory=list)
    """The HA guests that always move with this guest, including the guest itself."""
    _policy: StartPolicy = DEFAULT_START
    _failover: Callable[[StartPolicy], tuple[str, bool]] = field(default=lambda _: ("", False))
    """Returns the target of a failover, and whether the failover may start the guest there."""
    _by_ha: Callable[[], str] = str

    def __str__(self) -> str:
        return self.id

    @property
    def cli(self) -> str:
        """The Proxmox VE program that manages the guest."""
        return "pct" if self.container else "qm"

    @property
    def sid(self) -> str:
        """The guest's HA resource ID."""
        return f"{'ct' if self.container else 'vm'}:{self.id}"

    @property
    def file(self) -> str:
        """The path of the guest's configuration, relative to a node's directory in /etc/pve/nodes."""
        return f"{'lxc' if self.container else 'qemu-server'}/{self.id}.conf"

    @property
    def imports(self) -> ImportsValue:
        """The imports into the guest's volumes."""
        return ImportsValue((self.id,))

    @property
    def parents(self) -> tuple[str, ...]:
        """The root datasets of the guest's ZFS storages. A listing that lacks one says nothing about its volumes."""
        return tuple(dict.fromkeys(dataset.rsplit("/", 1)[0] for dataset in self.datasets))

    @property
    def migration(self) -> tuple[str, ...]:
        """The options that migrate the guest while it is running."""
        return ("--restart",) if self.container else ("--online", "--with-local-disks")

    @property
    def target(self) -> NodeValue | None:
        """The node to which ``guest.failover`` would move the guest; None if it would not move the guest."""
        return next((node for node in self.node.others if node.name == self._failover(self._policy)[0]), None)

    @property
    def failover_starts(self) -> bool:
        """Whether a failover starts the guest. A printout also knows the states that no black box has recorded."""
        is_selected = {
            StartPolicy.ALL: True,
            StartPolicy.UNLESS_STOPPED: not self.stopped,
            StartPolicy.WAS_RUNNING: self.was_running,
            StartPolicy.ONBOOT: self.onboot,
            StartPolicy.NONE: False,
        }
        return is_selected[self._policy] and self.target is not None and self._failover(self._policy)[1]

    @property
    def refuge(self) -> NodeValue:
        """The best migration target: the node that HA rules select, else a node with a replica, else any node."""
        allowed = [node for node in self.node.others if self.ha and node.name == self._by_ha()]
        return (*allowed, *(job.target for job in self.jobs), self.node.peer)[0]


@dataclass(eq=False, repr=False)
class JobValue:
    """A replication job. It renders as its ID."""

    id: str
    guest: GuestValue
    target: NodeValue
    schedule: str = DEFAULT_SCHEDULE
    enabled: bool = True

    def __str__(self) -> str:
        return self.id


@dataclass(eq=False, repr=False)
class VolumeValue:
    """A guest's ZFS volume on one node. It renders as its dataset."""

    node: NodeValue
    parent: str
    name: str

    def __str__(self) -> str:
        return f"{self.parent}/{self.name}"


def unread_config_files(cluster: Cluster) -> tuple[str, ...]:
    """Return the files in /etc/pve that no node provided, and without which template values are wrongly empty."""
    replication, ha = cluster.replication, cluster.ha
    shared = {
        "storage.cfg": replication.storages.or_none,
        "replication.cfg": replication.file,
        "ha/resources.cfg": ha.resources.or_none,
    }
    guests = (guest for guest in cluster.guests if guest.outside is None)
    files = shared | {f"{guest.vmid}.conf": guest.conf for guest in guests}
    return tuple(name for name, read in files.items() if read is None)


def cluster_values(cluster: Cluster, entries: Sequence[NodeEntry]) -> dict[str, object]:
    """Return the template values. They come from the facts where available, and otherwise from hosts.toml."""
    members, record = cluster.membership, cluster.corosync_conf
    nodes = {entry.name: _node(cluster, entry) for entry in entries}
    by_partition = [name for partition in members.partitions for name in partition.viewers]
    ranked = sorted(nodes.values(), key=lambda node: ([*by_partition, node.name].index(node.name), not node.answers))
    for node in nodes.values():
        node.others = [other for other in ranked if other is not node]
    guests = _guests(cluster, nodes)
    replication = cluster.replication
    jobs = [
        JobValue(job.id, guests[job.guest], nodes[target], schedule_of(job), not job.disabled)
        for job in replication.jobs
        if job.guest in guests and (target := effective_target(replication, job)) in nodes
    ]
    for job in jobs:
        job.guest.jobs.append(job)
        job.target.jobs.append(job)
    absent = (node for node in cluster.nodes if not node.responded or node.name in endangered_by_rejoin(cluster))
    for offline in (node for node in absent if node.name in nodes):
        vmids = (guest.job.guest for guest in displaced_guests(cluster, offline.name) if not guest.new_job)
        nodes[offline.name].displaced = [guests[vmid] for vmid in dict.fromkeys(vmids) if vmid in guests]
    for moved in (*moved_guests(cluster), *guests_moved_by_hand(cluster)):
        if moved.home in nodes and moved.vmid in guests:
            rescued = guests[moved.vmid]
            rescued.rescue_stage, rescued.failed_over = moved.stage.name.lower(), moved.by_failover
            rescued.left_volumes = left_volumes(cluster, moved.vmid, moved.home)
            nodes[moved.home].rescued.append(rescued)
    _add_ha_rules(cluster, nodes, guests)
    backups = newest_backups(cluster)
    gone = sorted(backups.keys() - cluster.guests_by_vmid.keys())
    deleted = {vmid: _deleted_guest(cluster, nodes, vmid, backups[vmid][0]) for vmid in gone}
    for vmid, guest in (guests | deleted).items():
        if vmid in backups:
            reader, point = backups[vmid]
            guest.backup, guest.backup_node = point.volid, guest.node.name if guest.node.name in point.nodes else reader
    _add_volumes(cluster, nodes, guests | deleted)
    releases = [version[:2] for node in cluster.responding_nodes if (version := pve_release(node))]
    return {
        "cluster": cluster_name(cluster),
        "nodes": list(nodes.values()),
        "through": ranked[0],
        "guests": list(guests.values()),
        "deleted_guests": list(deleted.values()),
        "jobs": jobs,
        "other_sites": [],
        "all_imports": ALL_IMPORTS,
        "other_storages": [
            name for name, storage in replication.storages.or_else({}).items() if not type_of(storage).is_share
        ],
        "links": sorted({link for node in nodes.values() for link in node.links}),
        "qdevice": (record.conf.qdevice.host or "") if record and record.conf.qdevice else "",
        "ceph": any(node.osds for node in nodes.values()),
        "release": min(releases, default=(0, 0)),
        "votes": sum(node.votes for node in nodes.values()),
    }


def _deleted_guest(cluster: Cluster, nodes: Mapping[str, NodeValue], vmid: int, reader: str) -> GuestValue:
    """Return a guest that has only a backup, which the node *reader* lists. Its replication jobs may still exist."""
    jobs = [job for job in cluster.replication.jobs_of(vmid) if job.target in nodes]
    last_nodes = (*(job.source or "" for job in jobs), reader, *nodes)
    guest = GuestValue(str(vmid), next(nodes[name] for name in last_nodes if name in nodes), exists=False)
    guest.jobs = [JobValue(job.id, guest, nodes[job.target], schedule_of(job), not job.disabled) for job in jobs]
    return guest


def _add_volumes(cluster: Cluster, nodes: Mapping[str, NodeValue], guests: Mapping[int, GuestValue]) -> None:
    """Add each guest's ZFS volumes, except base images, which clones refer to."""
    for name, datasets in cluster.answers(lambda node: node.zfs_datasets).items():
        for match in filter(None, (_GUEST_VOLUME.fullmatch(dataset.name) for dataset in datasets)):
            if name in nodes and (guest := guests.get(int(match["vmid"]))):
                guest.volumes.append(VolumeValue(nodes[name], match["parent"], match["name"]))


def _add_ha_rules(cluster: Cluster, nodes: Mapping[str, NodeValue], guests: Mapping[int, GuestValue]) -> None:
    ha, pve_names = cluster.ha, {name: node.pve for name, node in nodes.items()}
    for node in nodes.values():
        node.ha_rules = list(rules_using_node(ha, node.name, pve_names))
    managed = {guest.sid: guest for guest in guests.values() if guest.ha}
    together = kept_together(rule for rule in all_constraints(ha) if not rule.disabled)
    for sid, guest in managed.items():
        guest.together = [managed[other] for other in sorted(together.get(sid, {sid})) if other in managed]


def _node(cluster: Cluster, entry: NodeEntry) -> NodeValue:
    node, members = cluster.node(entry.name), cluster.membership
    peer = members.by_name(entry.name)
    partition = next((partition for partition in members.partitions if entry.name in partition.viewers), None)
    return NodeValue(
        name=entry.name,
        pve=entry.pve_name,
        login=f"{entry.user}@{entry.endpoint}" if entry.endpoint.host else "",
        links=dict(peer.addresses if peer else entry.links),
        bmc=str(entry.bmc.endpoint) if entry.bmc else "",
        votes=peer.votes if peer else 1,
        answers=node.responded,
        osds=tuple(sorted(osd for osd, host in ceph_health.osd_hosts(cluster).items() if host == entry.name)),
        monitors=node.ceph.daemons.map(lambda daemons: daemons.monitors).or_else(()),
        quorate=partition is not None and partition.quorate,
        standalone=len(cluster.nodes) == 1 and not members.peers,
        _partition=tuple(map(members.name_of, partition.members)) if partition and members.partitions[1:] else (),
    )


def _guests(cluster: Cluster, nodes: Mapping[str, NodeValue]) -> dict[int, GuestValue]:
    @cache
    def going(node: str, policy: StartPolicy) -> Mapping[int, Relocated]:
        decision = decide_failover(cluster, FailoverOptions(node, start=policy), hypothetical=True)
        return {guest.vmid: guest for guest in decision.going}

    def failover(guest: Guest, policy: StartPolicy) -> tuple[str, bool]:
        if moved := going(guest.node, policy).get(guest.vmid):
            return moved.target, moved.start
        # A node that was not fully read may still take the guest: assume a replica on the target of every job.
        value = values[guest.vmid]
        likely = [job.target for job in value.jobs if job.enabled] if value.datasets else value.node.others
        usable = (node.name for node in likely if node.name in uncertain and (value.datasets or node.name in failed))
        return "" if value.ha or guest.vmid not in movable else next(usable, ""), True

    movable: set[int] = set()
    failed = {node for node, _ in placement_failures(cluster)}
    uncertain = failed | {node.name for node in cluster.responding_nodes if node.has_unknown_replicas}

    predictions = cache(partial(predict_ha_guests, cluster))

    def by_ha(guest: Guest) -> str:
        # A drain leaves a stopped guest in place, but a recovery also selects a node for it.
        prediction = predictions(guest.node, drained=guest.state is not GuestState.STOPPED).get(guest.vmid)
        return (prediction.target or "") if prediction else ""

    ha, storages, held = cluster.ha, cluster.storages.or_else({}), held_guests(cluster).or_else({})
    values: dict[int, GuestValue] = {}
    for guest in (guest for guest in cluster.guests if guest.node in nodes and guest.outside is None):
        resource, conf = ha.resources.or_else({}).get(guest.sid), guest.conf
        group = failback_group(ha, resource) if resource else None
        was_running = {GuestState.RUNNING: True, GuestState.STOPPED: False}.get(guest.state)
        if not nodes[guest.node].answers:
            was_running = known_states(cluster, guest.node).get(guest.vmid, was_running)
        value = GuestValue(
            id=str(guest.vmid),
            node=nodes[guest.node],
            container=guest.type == "lxc",
            name=guest.known_name,
            running=guest.state is GuestState.RUNNING,
            ha=resource is not None and resource.state != "ignored",
            stopped=was_running is False or guest.is_template,
            failback=resource is not None and failback_enabled(ha, resource),
            ha_group=group.name if group else "",
            lock=guest.known_lock,
            _failover=partial(failover, guest),
            _by_ha=partial(by_ha, guest),
        )
        if conf is not None:
            needs = needs_from_config(guest.vmid, guest.type, conf, storages)
            is_wanted = partial(is_wanted_running, guest=needs, was_running=was_running, may_be_held=guest.vmid in held)
            value.stopped |= not (value.running or is_wanted(StartPolicy.UNLESS_STOPPED))
            value.was_running = not value.stopped and is_wanted(StartPolicy.WAS_RUNNING)
            value.onboot, value.datasets = needs.onboot, tuple(disk.dataset for disk in needs.disks)
            value.startup_rank, value.shutdown_timeout = start_rank(needs.startup.order), needs.startup.shutdown_timeout
            if not needs.node_bound:
                movable.add(guest.vmid)
            value.half_snapshots = tuple(snapshot.name for snapshot in conf.snapshots if snapshot.snapstate)
            disks = (text for key, text in conf.options if _DISK_KEY.fullmatch(key) and "media=cdrom" not in text)
            value.storage = next((name for text in disks if (name := text.partition(":")[0]) in storages), "")
            value.unsaved = excluded_disks(guest.type, conf)
        value.node.guests.append(value)
        values[guest.vmid] = value
    return values


@dataclass(frozen=True, slots=True)
class ImportsValue:
    """The imports of some guests. It renders as the ``pgrep -f`` pattern of all their processes."""

    _vmids: tuple[str, ...]

    def __str__(self) -> str:
        return f"^{import_commands.any_process_pattern(self._vmids)}"

    @property
    def for_xargs(self) -> ImportsValue:
        """The imports of the guest whose VMID ``xargs -I %`` inserts. Guests may move after a page is printed."""
        return ImportsValue(("%",))

    @property
    def grep(self) -> tuple[str, ...]:
        """The command that keeps the lines with the guests' volumes. It is easier to type than the pattern."""
        return "grep", *(argument for vmid in self._vmids for argument in ("-e", f"-{vmid}-"))

    @property
    def pause_pvesm(self) -> tuple[str, ...]:
        """The command that pauses ``pvesm import``. It exits with 1 if there is none."""
        return import_commands.kill_command(import_commands.import_pattern(self._vmids), "STOP")

    @property
    def kill_pvesm(self) -> tuple[str, ...]:
        """The command that kills ``pvesm import``. It comes last."""
        return import_commands.kill_command(import_commands.import_pattern(self._vmids))

    @property
    def kill_zfs(self) -> tuple[str, ...]:
        """The command that kills ``zfs recv``. It triggers the rollback unless :attr:`pause_pvesm` has succeeded."""
        return import_commands.kill_command(import_commands.receive_pattern(self._vmids))


ALL_IMPORTS = ImportsValue(("[0-9]+",))
