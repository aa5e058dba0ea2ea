"""What is true now, as far as anybody saw it: one record per node, each value with its source or its problem."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING

from pvefleet.core.fingerprint import UNSAID, ClusterFingerprint, of_nodes

if TYPE_CHECKING:
    from parsers.apt_get_s import Upgrade
    from parsers.corosync_cfgtool_n import Reachability
    from parsers.corosync_cfgtool_s import LinkStatus
    from parsers.corosync_cmapctl import CmapDump
    from parsers.corosync_conf import CorosyncConf
    from parsers.corosync_qdevice_tool import QdeviceStatus
    from parsers.corosync_quorumtool import QuorumStatus
    from parsers.pmxcfs_members import Members
    from parsers.pmxcfs_vmlist import VmList
    from parsers.pveversion import PveVersion
    from pvefleet.core.errors import NodeError
    from pvefleet.core.evidence import Proof
    from pvefleet.facts.acme import AcmeFacts
    from pvefleet.facts.backups import Backups
    from pvefleet.facts.black_box import Agent, LastSeen
    from pvefleet.facts.ceph import CephFacts, CephStop
    from pvefleet.facts.certificates import CertificateFacts
    from pvefleet.facts.corosync import CorosyncFacts, CorosyncStart
    from pvefleet.facts.database import Database
    from pvefleet.facts.departure import Formation
    from pvefleet.facts.detached import DetachedTask
    from pvefleet.facts.fallback import FallbackFacts
    from pvefleet.facts.guest_configs import GuestFacts
    from pvefleet.facts.guest_marks import GuestMarks
    from pvefleet.facts.guest_tasks import GuestTasks
    from pvefleet.facts.ha import HaFacts
    from pvefleet.facts.health import HealthFacts
    from pvefleet.facts.held_run import HeldRun
    from pvefleet.facts.load import Load
    from pvefleet.facts.machine import Machine
    from pvefleet.facts.mentions import Mentions
    from pvefleet.facts.next_boot import NextBoot
    from pvefleet.facts.observation import Seen
    from pvefleet.facts.packages import PackageState
    from pvefleet.facts.pmxcfs import Pmxcfs
    from pvefleet.facts.preflight import PreflightFacts
    from pvefleet.facts.qnetd import QnetdFacts
    from pvefleet.facts.replication import ReplicationFacts
    from pvefleet.facts.room import RoomFacts
    from pvefleet.facts.volumes import StorageVolumes
    from pvefleet.facts.zfs import ZfsFacts


@dataclass(frozen=True, slots=True)
class ConfFile:
    """One copy of corosync.conf, with the SHA-256 of its bytes in hex."""

    digest: str
    conf: CorosyncConf


@dataclass(frozen=True, slots=True)
class LocalGuest:
    """One guest whose configuration a node has, ``running`` or ``stopped``; its name may be empty."""

    vmid: int
    name: str
    status: str


@dataclass(frozen=True, slots=True)
class LocalGuests:
    """The guests whose configuration one node has, by number."""

    vms: tuple[LocalGuest, ...]
    containers: tuple[LocalGuest, ...]


@dataclass(frozen=True, slots=True)
class GuestProcesses:
    """Numbers of the guests that run on one node, whoever has their configuration."""

    vms: frozenset[int]
    containers: frozenset[int]

    def of(self, kind: str) -> frozenset[int]:
        """Return those of a type, ``qemu`` or ``lxc``."""
        return self.vms if kind == "qemu" else self.containers


@dataclass(frozen=True, slots=True)
class NodeFacts:
    """What one node said of itself and of the cluster. A section that was not asked for, or not read, is None."""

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
    """``/etc/pve/corosync.conf``: the file of record."""
    pmxcfs: Seen[Pmxcfs]
    members: Seen[Members]
    guests_owned: Seen[VmList]
    folders: Seen[tuple[str, ...]] | None = None
    """Whose directories there are in ``/etc/pve/nodes``."""
    reach: Seen[Reachability] | None = None
    """What corosync reaches of the others, with the links' MTU."""
    qdevice: Seen[QdeviceStatus] | None = None
    """The node's QDevice; None where its corosync.conf has none."""
    guests_here: Seen[LocalGuests] | None = None
    guest_processes: Seen[GuestProcesses] | None = None
    corosync: CorosyncFacts | None = None
    corosync_start: CorosyncStart | None = None
    fallback: Seen[FallbackFacts] | None = None
    detached: Seen[tuple[DetachedTask, ...]] | None = None
    held_run: Seen[HeldRun | None] | None = None
    health: HealthFacts | None = None
    certificates: CertificateFacts | None = None
    acme: Seen[AcmeFacts] | None = None
    guests: GuestFacts | None = None
    marks: GuestMarks | None = None
    guest_tasks: Seen[GuestTasks] | None = None
    ha: HaFacts | None = None
    replication: ReplicationFacts | None = None
    mentions: Seen[Mentions] | None = None
    ceph_services: Seen[tuple[str, ...]] | None = None
    ceph: CephFacts | None = None
    ceph_stop: CephStop | None = None
    zfs: ZfsFacts | None = None
    volumes: Seen[tuple[StorageVolumes, ...]] | None = None
    """What its storages hold, but for those on ZFS and those that never hold a snapshot."""
    backups: Seen[Backups] | None = None
    room: RoomFacts | None = None
    machine_states: Seen[Mapping[int, str]] | None = None
    """What QEMU calls the state of each machine here, by number: ``running``, ``paused``, ``io-error`` …"""
    formations: Seen[tuple[Formation, ...]] | None = None
    """The memberships that its corosync has formed since it was started, the oldest first."""
    snapshot_sizes: Seen[Mapping[str, int]] | None = None
    """Bytes by the full name of each snapshot of a guest's volume, and of each saved memory."""
    database: Seen[Database] | None = None
    preflight: PreflightFacts | None = None
    next_boot: Seen[NextBoot] | None = None
    packages: Seen[PackageState] | None = None
    upgrade: Seen[Upgrade] | None = None
    """What an upgrade of all its packages would do."""
    agent: Agent | None = None
    agent_lookup: Seen[str] | None = None
    """The source of *agent*. If it has a problem, it is unknown whether the node has the agent."""
    last_seen: Seen[tuple[LastSeen, ...]] | None = None
    """What its black box has of the nodes that cannot tell of their guests."""
    host_key_known: Seen[bool] | None = None
    """Do the others know the machine by a host key that it has?"""
    fingerprint: ClusterFingerprint = UNSAID
    """Which cluster it is in."""
    load: Load | None = None
    """The highest load that was sampled during the poll; None if it is unknown, as in an older recording."""

    @property
    def responded(self) -> bool:
        """Did the node answer at all?"""
        return self.error is None


@dataclass(frozen=True, slots=True)
class ClusterFacts:
    """Every node of one cluster, in the order of hosts.toml.

    Attributes:
        cluster: its name in hosts.toml; empty for a node that looks at itself.
        taken_at: when, as UTC ISO 8601 text.
        clock_limit: seconds by which a node's clock may differ from ours.
        here: the node that is looking at itself alone, or empty for a look from outside.
        proofs: what is proven of the nodes that are away; only where the EVIDENCE section was asked for.
        logins: whether a new login works now, node by node, and why not; only where that was asked for.
        qnetd: the QNetd server and each node's side of it; only where the QNETD section was asked for.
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

    @property
    def responding_nodes(self) -> tuple[NodeFacts, ...]:
        """The nodes that answered."""
        return tuple(node for node in self.nodes if node.responded)

    @property
    def fingerprint(self) -> ClusterFingerprint:
        """Which cluster it is, by most of its nodes; where they are at odds, by those that have quorum."""
        quorate_first = sorted(
            self.responding_nodes, key=lambda one: not (one.quorum.value and one.quorum.value.quorate)
        )
        return of_nodes([node.fingerprint for node in quorate_first])
