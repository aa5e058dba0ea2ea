"""A combined view of replication: the authoritative copy of the jobs, and each owner's job state and clock."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Any

from parsers.guest_conf import GuestConf
from parsers.replication_cfg import ReplicationJob
from parsers.replication_state import ReplicationState
from parsers.storage_cfg import Storage
from pvefleet.core.grouping import grouped
from pvefleet.core.storage.types import known_types, with_reported_sharing
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts
from pvefleet.facts.demand import if_polled
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.replication import REPLICATION, REPLICATION_CONFIG, HeldSnapshot, JobsFile, NodeZone
from pvefleet.facts.guests.room import ROOM, STORAGES
from pvefleet.facts.observation import ProblemKind, Seen
from pvefleet.facts.storage.plugin_sharing import PLUGIN_SHARING
from pvefleet.model.authority import nodes_by_authority
from pvefleet.model.cached_per_facts import cached_per_facts
from pvefleet.model.guests.ownership import GuestList, reported_guests
from pvefleet.model.membership import Membership, membership, quorate_nodes
from pvefleet.model.names import NodeNames, node_names

DEFAULT_SCHEDULE = "*/15"


def schedule_of(job: ReplicationJob) -> str:
    """Return the job's calendar event, or the default if it has none."""
    return job.schedule or DEFAULT_SCHEDULE


@dataclass(frozen=True, slots=True)
class JobPlace:
    """A job and its nodes: *owner* has the guest and runs the job, and *target* has the replica."""

    job: str
    owner: str
    target: str

    @property
    def guest(self) -> int:
        """The guest's VMID."""
        return int(self.job.partition("-")[0])

    @property
    def key(self) -> tuple[int, str]:
        """The key of the job's state on the owner: the VMID and the target."""
        return self.guest, self.target


@dataclass(frozen=True)
class Owner:
    """A node that runs jobs, with its local replication state. None means that a value was not read.

    Attributes:
        clock: the node's Unix time.
        zone: the time zone of its scheduler.
        states, running: the state of its jobs, and the runs in progress, by guest and target.
        logs: the last lines of each job's latest log.
        members: the nodes in its corosync membership.
        replication_snapshots: the replication snapshots in its pools, by dataset.
        disks: the names of its pools and of the guest disks in them.
        pool_states: the state of each imported pool.
    """

    name: str
    clock: float
    zone: NodeZone | None
    states: Mapping[tuple[int, str], ReplicationState] | None
    running: frozenset[tuple[int, str]] | None
    logs: Mapping[str, tuple[str, ...]] | None
    quorate: bool | None
    members: frozenset[str] | None
    replication_snapshots: Mapping[str, frozenset[str]] | None
    disks: frozenset[str] | None = None
    pool_states: Mapping[str, str] | None = None

    @cached_property
    def total_duration(self) -> float:
        """The seconds that the last runs of all its jobs took together."""
        return sum(state.duration or 0.0 for state in (self.states or {}).values())


@dataclass(frozen=True)
class ReplicationView:
    """Replication according to one node's copy of replication.cfg. All node names are those of hosts.toml.

    Attributes:
        read_from: the node whose copy is used; empty if no copy was read.
        clock: that node's Unix time.
        file: that copy; None if no copy was read.
        jobs: its jobs, sorted by guest and job number.
        guests: the owner and type of each VMID.
        names, configs: by VMID, for the guests whose configuration was read.
        storages: the storages of storage.cfg, by ID.
        owners: the nodes that were read, by name.
        nodes: all known cluster nodes; None if no nodelist was read.
        listed: the nodes in hosts.toml; all nodes if pvefleet runs locally on a node without hosts.toml.
        is_config_only: whether only a saved configuration was read, so that the state of no node is known.
    """

    read_from: str
    clock: float
    file: JobsFile | None
    jobs: tuple[ReplicationJob, ...]
    guests: Seen[GuestList]
    names: Mapping[int, str]
    configs: Mapping[int, GuestConf]
    storages: Seen[Mapping[str, Storage]]
    owners: Mapping[str, Owner]
    nodes: frozenset[str] | None
    listed: frozenset[str]
    is_config_only: bool = False

    @cached_property
    def jobs_by_id(self) -> Mapping[str, ReplicationJob]:
        """The jobs by their ID."""
        return {job.id: job for job in reversed(self.jobs)}

    @cached_property
    def targets(self) -> frozenset[str]:
        """The nodes that any job has as its target."""
        return frozenset(job.target for job in self.jobs)

    @cached_property
    def _jobs_by_guest(self) -> Mapping[int, Sequence[ReplicationJob]]:
        return grouped((job.guest, job) for job in self.jobs)

    def jobs_of(self, guest: int) -> Sequence[ReplicationJob]:
        """Return the guest's jobs, including the jobs marked for removal."""
        return self._jobs_by_guest.get(guest, ())

    def node_of(self, guest: int) -> str:
        """Return the guest's node, or an empty string if it is unknown."""
        return self.guests.or_else({}).get(guest, ("", ""))[0]


@cached_per_facts
def replication_view(facts: ClusterFacts) -> ReplicationView:
    """Return the view of replication. It has no jobs if no copy of replication.cfg was read."""
    names = node_names(facts)
    members = membership(facts)
    ordered = nodes_by_authority(facts)
    authority = next((node for node in ordered if node[REPLICATION].jobs.or_none), None)
    file = authority[REPLICATION].jobs.or_none if authority else None
    jobs = tuple(_renamed(job, names) for job in file.jobs) if file else ()
    configs = _configs(ordered)
    peers = frozenset(peer.name for peer in members.peers)
    return ReplicationView(
        read_from=authority.name if authority else "",
        clock=authority[REPLICATION].clock if authority and authority.has(REPLICATION) else 0.0,
        file=file,
        jobs=tuple(sorted(jobs, key=lambda job: (job.guest, job.number))),
        guests=reported_guests(facts),
        names={vmid: conf.get("name") or conf.get("hostname") or "" for vmid, conf in configs.items()},
        configs=configs,
        storages=defined_storages(facts),
        owners={
            node.name: owner for node in facts.responding_nodes if (owner := _owner(node, members, names)) is not None
        },
        nodes=peers or None,
        listed=frozenset(node.name for node in facts.nodes) | (peers if facts.here else frozenset()),
        is_config_only=facts.is_config_only,
    )


def effective_target(view: ReplicationView, job: ReplicationJob) -> str:
    """Return the node that the job's next run writes to.

    After a guest was moved to its replica by hand, the scheduler reverses the job within a minute. Until then,
    replication.cfg names the guest's current node as the target, and not the node that will be overwritten.
    """
    return job.source if job.source and job.target == view.node_of(job.guest) else job.target


def _renamed(job: ReplicationJob, names: NodeNames) -> ReplicationJob:
    source = names.in_inventory(job.source) if job.source else None
    target = names.in_inventory(job.target)
    return job if (source, target) == (job.source, job.target) else replace(job, source=source, target=target)


def _configs(ordered: tuple[NodeFacts, ...]) -> Mapping[int, GuestConf]:
    """Return the configurations from the first node that read all, preceded by nodes that read only their own."""
    found: dict[int, GuestConf] = {}
    for node in ordered:
        files = node[GUEST_CONFIGS].files.or_none
        if files is None:
            continue
        for file in files.files:
            if file.conf is not None:
                found.setdefault(file.vmid, file.conf)
        if files.everything:
            break
    return found


def storages_by_id(facts: ClusterFacts, storages: Sequence[Storage]) -> Mapping[str, Storage]:
    """Return *storages* by ID. ROOM or PLUGIN_SHARING also shows whether a third-party storage is shared."""
    with if_polled():
        answers: list[Mapping[str, bool] | None] = [
            node[ROOM].sharing for node in facts.responding_nodes if node.sections & {ROOM, STORAGES}
        ]
    if not any(answers) and any(storage.type not in known_types() for storage in storages):
        answers = [node[PLUGIN_SHARING].or_none for node in facts.responding_nodes]
    sharing: Mapping[str, bool] = next(filter(None, answers), {})
    return {storage.id: with_reported_sharing(storage, sharing) for storage in storages}


@cached_per_facts
def defined_storages(facts: ClusterFacts) -> Seen[Mapping[str, Storage]]:
    """Return the storages in the most reliable copy of storage.cfg, by ID."""
    copies = (node[REPLICATION_CONFIG].storages for node in nodes_by_authority(facts))
    return Seen.first_read("/etc/pve/storage.cfg", copies).map(lambda storages: storages_by_id(facts, storages))


def _owner(node: NodeFacts, members: Membership, names: NodeNames) -> Owner | None:
    own = node.get(REPLICATION)
    if own is None:
        return None
    states = None
    running = None
    if own.states.is_read:
        states = {(state.guest, names.in_inventory(state.target)): state for state in own.states.value}
        if own.running.is_read:
            alive = {(process.pid, process.started) for process in own.running.value}
            running = frozenset(key for key, state in states.items() if (state.pid, state.ptime) in alive)
    quorum = node.quorum.or_none
    return Owner(
        name=node.name,
        clock=own.clock,
        zone=own.zone.or_none,
        states=states,
        running=running,
        logs={log.job: log.lines for log in own.logs.value} if own.logs.is_read else None,
        quorate=quorum.quorate if quorum else None,
        members=frozenset(members.name_of(member.nodeid) for member in quorum.members) if quorum else None,
        replication_snapshots=_by_dataset(own.held.value) if own.held.is_read else None,
        disks=frozenset() if has_no_zfs(own.disks) else own.disks.or_none,
        pool_states=own.pool_states,
    )


def has_no_zfs(seen: Seen[Any]) -> bool:
    """Return whether a node reports that it has no ZFS, and thus no ZFS disks. A missing program proves nothing."""
    problem = seen.problem
    if problem is None or problem.kind is not ProblemKind.ABSENT or problem.is_program_missing:
        return False
    # modprobe says so if the running kernel lacks the module. The node may then have pools that it cannot import.
    return "not found" not in problem.message


def _by_dataset(held: tuple[HeldSnapshot, ...]) -> Mapping[str, frozenset[str]]:
    found = grouped((snapshot.dataset, snapshot.name) for snapshot in held)
    return {dataset: frozenset(names) for dataset, names in found.items()}


def template_vmids(facts: ClusterFacts) -> frozenset[int]:
    """Return the guests that are known to be templates. Neither a failover nor HA moves them."""
    return frozenset(vmid for vmid, conf in replication_view(facts).configs.items() if conf.get("template") == "1")


def cluster_time(facts: ClusterFacts) -> float:
    """Return the Unix time of a quorate node, or 0 if none was read."""
    return next((node[REPLICATION].clock for node in quorate_nodes(facts) if node.has(REPLICATION)), 0.0)
