"""The facts of a cluster: one record per node, in which each value comes with its source or its problem."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import MISSING, dataclass, field, fields, replace
from functools import cache
from typing import TYPE_CHECKING, Any, Self, TypeVar, cast

from pvefleet.core.errors import NodeError
from pvefleet.core.fingerprint import UNKNOWN_FINGERPRINT, ClusterFingerprint, majority_fingerprint
from pvefleet.facts.demand import ask
from pvefleet.facts.observation import Composite, Problem, ProblemKind, Seen, Unread, describe_unread, observations_in
from pvefleet.facts.section import ParsedSection, PollAnswers, Section

if TYPE_CHECKING:
    from parsers.corosync_cfgtool_n import Reachability
    from parsers.corosync_cfgtool_s import LinkStatus
    from parsers.corosync_cmapctl import CmapDump
    from parsers.corosync_qdevice_tool import QdeviceStatus
    from parsers.corosync_quorumtool import QuorumStatus
    from parsers.pmxcfs_members import Members
    from parsers.pmxcfs_vmlist import VmList
    from parsers.pveversion import PveVersion
    from pvefleet.core.evidence import Proof
    from pvefleet.facts.agent.black_box import Agent
    from pvefleet.facts.host.machine import Machine
    from pvefleet.facts.load import Load
    from pvefleet.facts.pve.pmxcfs import Pmxcfs
    from pvefleet.facts.quorum.corosync import ConfFile
    from pvefleet.facts.quorum.qnetd import QnetdFacts
    from pvefleet.facts.stalls import Stall

T = TypeVar("T")
UNKNOWN_HOST = "localhost"
"""The name of a standalone host whose saved configuration does not name it."""


_NOT_REQUESTED = "not requested by this command"
_PATH_STARTS: Mapping[str, tuple[str, ...]] = {
    "corosync_start": ("corosync-start",),
    "detached": ("tasks",),
    "held_run": ("runs",),
    "guests": ("guest-configs",),
    "marks": ("guest-marks",),
    "guest_tasks": ("guest-tasks",),
    "replication": ("replication", "replication-config"),
    "ceph_stop": ("ceph-stop",),
    "room": ("room", "storages", "host-resources"),
    "machine_states": ("machine-states",),
    "formations": ("evidence",),
    "snapshot_sizes": ("snapshot-sizes",),
    "next_boot": ("next-boot",),
    "last_seen": ("black-box",),
}
"""The names of the sections that the first word of a path such as ``next_boot.kernel`` stands for, if they differ.

Such paths are subjects of findings, and operators pass them to ``--accept``.
"""
_PATH_ALIASES = {
    "guests_here": ("guests", "listed"),
    "guest_processes": ("guests", "processes"),
    "pending_imports": ("guests", "imports"),
    "mentions": ("mentions", "references"),
    "ceph_services": ("mentions", "ceph_services"),
}
"""The section and the field of the paths that name a part of a section."""


@dataclass(frozen=True, slots=True)
class NodeFacts(Composite):
    """What one node reported about itself and the cluster.

    The fields hold the facts of the base section. Read any other section with ``node[SECTION]``. Code that also runs
    without the section asks ``node.has(SECTION)``, or uses the fallback ``node.get(SECTION)``.
    """

    name: str
    pve_name: str
    via: str
    error: NodeError | None
    seconds: float
    machine: Seen[Machine]
    version: Seen[PveVersion]
    quorum: Seen[QuorumStatus]
    links: Seen[LinkStatus]
    cmap: Seen[CmapDump]
    conf_running_file: Seen[ConfFile]
    """``/etc/corosync/corosync.conf``: what corosync reads at its next start or reload."""
    conf_cluster_file: Seen[ConfFile]
    """``/etc/pve/corosync.conf``: the authoritative copy."""
    pmxcfs: Seen[Pmxcfs]
    members: Seen[Members]
    guests_owned: Seen[VmList]
    folders: Seen[tuple[str, ...]] | None = None
    """The names of the directories in ``/etc/pve/nodes``."""
    reach: Seen[Reachability] | None = None
    """The nodes that corosync can reach, with the MTU of each link."""
    qdevice: Seen[QdeviceStatus] | None = None
    """The node's QDevice; None if its corosync.conf has none."""
    agent: Agent | None = None
    agent_lookup: Seen[str] | None = None
    """The source of *agent*. If it has a problem, it is unknown whether the node has the agent."""
    host_key_known: Seen[bool] | None = None
    """Whether the other nodes know one of this node's host keys."""
    fingerprint: ClusterFingerprint = UNKNOWN_FINGERPRINT
    """Identifies the cluster that the node is in."""
    load: Load | None = None
    """The highest load that was sampled during the poll; None if it is unknown, as in an older recording."""
    stalls: tuple[Stall, ...] = ()
    """The threads of pmxcfs and corosync that did not run during the poll. Only busy nodes are sampled."""
    misnamed_as: str = ""
    """The wrong name that hosts.toml gives this cluster member. *pve_name* is then the member's actual name."""
    sections: frozenset[Section] = frozenset()
    """The sections that the poll requested."""
    values: Mapping[str, Any] = field(default_factory=dict, hash=False)
    """The parsed value of each requested section, by section name. Empty if the node did not respond."""
    for_advice: Mapping[Section, Any] | None = field(default=None, hash=False, compare=False)
    """The values of the sections that were read only for advice; None if the poll was not made for a report."""

    @property
    def responded(self) -> bool:
        """Whether the node responded to the poll."""
        return self.error is None

    @property
    def is_known_quorate(self) -> bool:
        """Whether the node reports that it has quorum. False if its quorum state is unknown."""
        return bool(self.quorum.or_none and self.quorum.value.quorate)

    @property
    def expected_name(self) -> str:
        """The hostname that hosts.toml expects, without a domain."""
        return self.misnamed_as or self.pve_name

    def __getitem__(self, section: ParsedSection[T]) -> T:
        """Return the value of *section*. Without that section, all of its observations are unread."""
        ask(section)
        for name in section.names:
            if name in self.values:
                return cast("T", self.values[name])
        return cast("T", _unread(section, str(self.error or _NOT_REQUESTED)))

    def has(self, section: ParsedSection[Any]) -> bool:
        """Return whether *section* was requested, and the node has responded with a value for it."""
        ask(section)
        return any(self.values.get(name) is not None for name in section.names)

    def get(self, section: ParsedSection[T]) -> T | None:
        """Return the value of *section*, or None if it was not requested or the node did not respond."""
        return self[section] if self.has(section) else None

    def with_value(self, section: ParsedSection[T], value: T) -> Self:
        """Return a copy in which *section* has *value*."""
        return replace(self, sections=self.sections | {section}, values={**self.values, section.name: value})

    def without(self, *sections: Section) -> Self:
        """Return a copy in which *sections* were not requested."""
        removed = {section.name for section in sections}
        values = {name: value for name, value in self.values.items() if name not in removed}
        return replace(self, sections=self.sections.difference(sections), values=values)

    def part(self, name: str) -> object:
        """Return the field or the section with which a path such as ``ha.files`` starts; None if it was not read."""
        if name in _PATH_ALIASES:
            section, attribute = _PATH_ALIASES[name]
            return getattr(self.values[section], attribute) if section in self.values else None
        if name in self.__dataclass_fields__:
            return getattr(self, name)
        return next((self.values[key] for key in _PATH_STARTS.get(name, (name,)) if key in self.values), None)

    def parts(self) -> Iterator[object]:
        """Yield the value of every field and every section; a section's tuple is yielded item by item."""
        yield from (getattr(self, attribute.name) for attribute in fields(self))
        for value in self.values.values():
            yield from value if isinstance(value, tuple) else (value,)


@dataclass(frozen=True, slots=True)
class SavedCopy:
    """The circumstances of a report on a saved configuration.

    Attributes:
        path: the value of ``--offline``; empty for any other report.
        has_inventory: whether commands that connect to the nodes can run, because there is a hosts.toml.
        caveats: why the saved configuration may be incomplete.
    """

    path: str = ""
    has_inventory: bool = True
    caveats: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class ClusterFacts:
    """The facts of every node of one cluster, in the order of hosts.toml.

    Attributes:
        cluster: the cluster's name in hosts.toml; empty if a node polls only itself.
        taken_at: the time of the poll, as UTC ISO 8601 text.
        clock_limit: seconds by which a node's clock may differ from the local clock.
        here: the name of the node that polls only itself; empty for a poll from outside.
        proofs: the evidence about offline nodes; only if EVIDENCE was requested.
        logins: for each node with a requested login test, its name and why the login failed (empty on success).
        qnetd: the QNetd server and each node's view of it; only if QNETD was requested.
    """

    cluster: str
    taken_at: str
    nodes: tuple[NodeFacts, ...]
    clock_limit: float = 1.0
    here: str = ""
    proofs: tuple[Proof, ...] = ()
    logins: tuple[tuple[str, str], ...] = ()
    qnetd: QnetdFacts | None = None
    not_recorded: tuple[str, ...] = ()
    """Names of the sections that a replayed report reads and that its recording does not contain."""
    other_clusters: tuple[ClusterFacts, ...] = ()
    """The requested other clusters that hosts.toml lists."""
    standbys: tuple[str, ...] = ()
    """The names of the declared standbys, if they were requested. Their facts are among *other_clusters*."""
    is_config_only: bool = False
    """Whether the facts come from a backup or a copy of /etc/pve, which has the state of no node."""
    saved_copy: SavedCopy = field(default_factory=SavedCopy)

    @property
    def responding_nodes(self) -> tuple[NodeFacts, ...]:
        """The nodes that responded to the poll."""
        return tuple(node for node in self.nodes if node.responded)

    def node(self, name: str) -> NodeFacts:
        """Return the node *name*. If it was not polled, it counts as a node that has not responded."""
        return self.find_node(name) or _unlisted_node(name)

    def find_node(self, name: str) -> NodeFacts | None:
        """Return the node *name*, or None if it was not polled."""
        return next((node for node in self.nodes if node.name == name), None)

    def responding_node(self, name: str) -> NodeFacts | None:
        """Return the node *name*, or None if it did not respond."""
        return next((node for node in self.nodes if node.name == name and node.responded), None)

    def node_of(self, seen: Seen[Any]) -> NodeFacts | None:
        """Return the node that has supplied the observation *seen*, or the one that it is derived from, if any."""
        origin = seen.problem or seen
        return next(
            (node for node in self.nodes if any((own.problem or own) is origin for own in observations_in(node))), None
        )

    def explain(self, error: Unread) -> str:
        """Return the message of *error* with the name of the node whose source is unread."""
        node = self.node_of(error.seen)
        return describe_unread(error.seen, node.name if node else "")

    @property
    def fingerprint(self) -> ClusterFingerprint:
        """The cluster's identity according to most nodes. If the nodes disagree, quorate nodes take precedence."""
        quorate_first = sorted(self.responding_nodes, key=lambda node: not node.is_known_quorate)
        return majority_fingerprint([node.fingerprint for node in quorate_first])


AnyFacts = TypeVar("AnyFacts", bound=ClusterFacts)
"""For a function that derives other facts, and keeps their type."""


@cache
def _unread(section: ParsedSection[Any], reason: str) -> Any:
    """Return the value of *section* in which every observation has the problem *reason*."""
    return section.parse(PollAnswers({}, 0.0, 0.0, missing=reason, sections=frozenset({section})))


def _unlisted_node(name: str) -> NodeFacts:
    error = NodeError(name, f"{name} is not listed in hosts.toml")
    unread: Seen[Any] = Seen("the node's state", problem=Problem(ProblemKind.NOT_READ, str(error)))
    base = {item.name: unread for item in fields(NodeFacts) if item.default is MISSING and "Seen" in str(item.type)}
    return NodeFacts(name=name, pve_name=name, via="", error=error, seconds=0.0, **cast("Any", base))
