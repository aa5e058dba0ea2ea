"""The reports of ``cluster.status``, ``cluster.nodes`` and ``cluster.links``."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from enum import StrEnum

from pvefleet.core.finding import Severity
from pvefleet.core.findings.rescue import RECOVERED_BY_HA, failback_command
from pvefleet.core.report import ClusterReport, LinkAddress, LinkRow, QdeviceRow, QuorumRow
from pvefleet.features.ha.report import HaSummary
from pvefleet.features.replication.report import ReplicationSummary
from pvefleet.model.guests.guest import GuestState
from pvefleet.model.nodes.standing import Standing


class NodeState(StrEnum):
    """The state of a node, according to the node itself and its peers."""

    ONLINE = "online"
    """Reachable, and a member of the main partition."""
    APART = "apart"
    """Reachable, but in another partition or isolated."""
    NO_COROSYNC = "no-corosync"
    """Reachable, but corosync is not running or does not respond."""
    NOT_CLUSTERED = "not-clustered"
    """Reachable, and not in a cluster."""
    UNREACHED = "unreached"
    """Unreachable from here, but its peers see it as a member."""
    OFFLINE = "offline"
    """Unreachable, and no responding node sees it as a member."""
    NOT_SEEN = "not-seen"
    """Not polled from here. What its peers report is shown, if available."""


@dataclass(frozen=True, slots=True)
class NodeRow:
    """A node.

    Attributes:
        name: the name in hosts.toml.
        nodeid: the corosync node ID.
        state: see :class:`NodeState`.
        votes: the node's votes in the nodelist.
        quorate: whether the node reports itself as quorate.
        member_of: the members of the node's partition, as the node reports them.
        addresses: the link numbers and addresses in the nodelist.
        version: the pve-manager version.
        uptime_seconds: the time since boot.
        config_version: the config version that the node's corosync runs.
        clock_offset_seconds: the node's clock minus the local clock.
        writable: whether the node's /etc/pve is writable.
        via: the route by which the node was reached.
        vms, vms_running, containers, containers_running: guest counts; the running counts are None if unknown.
        note: one line that explains missing values.
    """

    name: str
    nodeid: int | None
    state: NodeState
    votes: int | None
    quorate: bool | None
    member_of: tuple[str, ...]
    addresses: tuple[LinkAddress, ...]
    version: str | None
    uptime_seconds: float | None
    config_version: int | None
    clock_offset_seconds: float | None
    writable: bool | None
    via: str
    vms: int | None
    vms_running: int | None
    containers: int | None
    containers_running: int | None
    note: str


@dataclass(frozen=True, slots=True)
class StorageUsage:
    """The size and the used space of an active storage."""

    name: str
    total_bytes: int
    used_bytes: int


@dataclass(frozen=True, slots=True)
class UsageRow:
    """The resource usage of a node that responded. A value that is unknown is None.

    Attributes:
        node: the name in hosts.toml.
        cpus, cpu_percent: the number of CPUs and their usage, as pvestatd has published them in the last two minutes.
        memory_total_bytes, memory_used_bytes: the memory; the ZFS cache counts as used.
        root_total_bytes, root_used_bytes: the root file system, without its reserved blocks.
        storages: the storages whose usage pvestatd has published in the last two minutes.
    """

    node: str
    cpus: int | None
    cpu_percent: float | None
    memory_total_bytes: int | None
    memory_used_bytes: int | None
    root_total_bytes: int | None
    root_used_bytes: int | None
    storages: tuple[StorageUsage, ...]


@dataclass(frozen=True, slots=True)
class GuestRow:
    """A VM or container.

    Attributes:
        vmid: the guest's ID.
        type: ``qemu`` or ``lxc``.
        name: the guest's name; empty if the owner's guest list was not read.
        node: the node that owns the guest's configuration.
        state: see :class:`GuestState`.
        detail: the state as Proxmox VE reports it.
        outside: the node's relation to the cluster if the node is outside it, otherwise null.
    """

    vmid: int
    type: str
    name: str
    node: str
    state: GuestState
    detail: str
    outside: Standing | None = None


class OverrideKind(StrEnum):
    """A kind of temporary setting that has not been reverted."""

    EXPECTED_VOTES = "expected-votes"
    HA_DISARMED = "ha-disarmed"
    MAINTENANCE = "maintenance"
    REPLICATION_DISABLED = "replication-disabled"


@dataclass(frozen=True, slots=True)
class Override:
    """A temporary setting that stays in effect until it is reverted.

    Attributes:
        kind: see :class:`OverrideKind`.
        subjects: the cluster, nodes or jobs to which the setting applies.
        message: a one-line description of the setting.
    """

    kind: OverrideKind
    subjects: tuple[str, ...]
    message: str


@dataclass(frozen=True, slots=True)
class StatusReport(ClusterReport):
    """The report of ``cluster.status``.

    Attributes:
        config_version: the version of corosync.conf that the nodes run; None if they differ or none was read.
        quorum: see :class:`QuorumRow`.
        qdevice: the QDevice; None if none is configured.
        overrides: the temporary settings that are still in effect.
        nodes, links, guests: one row for each node, link and guest.
        ha: a summary of HA; None if it was not requested.
        replication: a summary of replication; None if it was not requested.
        usage: the CPU, memory and storage usage of each node that responded.
    """

    scope = "basic checks"

    config_version: int | None
    quorum: QuorumRow
    qdevice: QdeviceRow | None
    overrides: tuple[Override, ...]
    nodes: tuple[NodeRow, ...]
    links: tuple[LinkRow, ...]
    guests: tuple[GuestRow, ...]
    ha: HaSummary | None
    replication: ReplicationSummary | None
    usage: tuple[UsageRow, ...] = ()

    @property
    def next_command(self) -> str:
        """The failback after a recovery by HA. It is optional, so any problem comes first."""
        if any(finding.severity is not Severity.INFO for finding in self.findings):
            return ""
        homes = (finding.subject for finding in self.findings if finding.code == RECOVERED_BY_HA)
        return next(map(failback_command, homes), "")


@dataclass(frozen=True, slots=True)
class NodesReport(ClusterReport):
    """The report of ``cluster.nodes``: the nodes and the findings about them."""

    scope = "nodes"

    nodes: tuple[NodeRow, ...]

    @property
    def names(self) -> Iterator[str]:
        """The node names, which ``-o name`` prints."""
        return (node.name for node in self.nodes)


@dataclass(frozen=True, slots=True)
class LinksReport(ClusterReport):
    """The report of ``cluster.links``: every link in both directions, and the findings about links."""

    scope = "links"

    node_names: tuple[str, ...]
    links: tuple[LinkRow, ...]
