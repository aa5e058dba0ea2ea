"""Which machines there are and how to reach them: what hosts.toml says, validated."""

from __future__ import annotations

import ipaddress
from collections.abc import Iterable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Literal

from pvefleet.core.evidence import Level
from pvefleet.core.node_name import same_host

POLL_SECONDS = 0.1
"""Between two looks of a change that waits, unless the policy wants more."""
SLOW_NODE_SECONDS = 60.0
"""Default cap for the timeouts of the sources on a busy node."""
MOST_SECONDS = 86400
"""What a node, or a command there, may be waited for at the very most."""


@dataclass(frozen=True, slots=True)
class Endpoint:
    """Where a server listens: an IP address or a resolvable name, and a TCP port."""

    host: str
    port: int

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"

    @property
    def is_loopback(self) -> bool:
        """Is this our very own machine? Then a forwarder or tunnel stands there, not what is meant."""
        if self.host == "localhost":
            return True
        try:
            return ipaddress.ip_address(self.host).is_loopback
        except ValueError:
            return False


@dataclass(frozen=True, slots=True)
class GatewayEntry:
    """A jump host in front of nodes. Its host key is pinned under its name; without an *identity* the agent is used."""

    name: str
    endpoint: Endpoint
    user: str
    identity: Path | None


@dataclass(frozen=True, slots=True)
class PasswordSource:
    """Where a password comes from. The password itself never stands in hosts.toml.

    The value is the variable's name, the file's path, or the program's argv; empty for a question on the terminal.
    """

    kind: Literal["env", "file", "command", "prompt"] = "prompt"
    value: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class BmcEntry:
    """A node's baseboard management controller. Its endpoint is never the node's own.

    Attributes:
        cafile: Redfish: the authority that signed its certificate; None takes those of this machine.
        fingerprint: Redfish: SHA-256 of its certificate in lower-case hex; the certificate then needs no authority.
        system: Redfish: which of its systems the node is; empty where it has one only.
    """

    type: Literal["ipmitool", "redfish"]
    endpoint: Endpoint
    user: str
    password: PasswordSource = field(default_factory=PasswordSource)
    cafile: Path | None = None
    fingerprint: str = ""
    system: str = ""


@dataclass(frozen=True, slots=True)
class NodeEntry:
    """One Proxmox VE node.

    Attributes:
        name: its key in hosts.toml, unique over all clusters; what an operator types after ``-H``.
        pve_name: its name in the cluster, without a domain; the key's unless stated.
        alternatives: further addresses of the same sshd, in order; the link addresses come last, without being listed.
        links: corosync link number to address.
        identity: private key file; None uses the agent.
        host_keys: ``TYPE BASE64`` of each key that its cluster knows it by; only for who stands on another node of it.
    """

    name: str
    pve_name: str
    cluster: str
    endpoint: Endpoint
    alternatives: tuple[Endpoint, ...] = ()
    links: tuple[tuple[int, str], ...] = ()
    user: str = "root"
    identity: Path | None = None
    gateway: str = ""
    bmc: BmcEntry | None = None
    host_keys: tuple[str, ...] = ()


def meant(name: str, nodes: Iterable[NodeEntry]) -> tuple[NodeEntry, ...]:
    """Return the nodes that somebody may mean by *name*: the one with that key, else each that has such a host name.

    So ``pve03.example.net`` and ``PVE03`` find pve03, and its name in the cluster finds a node whose key is another.
    """
    nodes = tuple(nodes)
    exact = tuple(node for node in nodes if node.name == name)
    return exact or tuple(node for node in nodes if _answers_to(name, node))


def _answers_to(name: str, node: NodeEntry) -> bool:
    # The key may have a domain, which tells it from a namesake elsewhere.
    alias = not same_host(node.name, node.pve_name)
    return same_host(name, node.name) or (alias and same_host(name, node.pve_name))


def key_of(name: str, nodes: Iterable[NodeEntry]) -> str:
    """Return the key in hosts.toml of the node that *name* means; *name* as it is where that is none, or not clear."""
    found = meant(name, nodes)
    return found[0].name if len(found) == 1 else name


@dataclass(frozen=True, slots=True)
class SnapshotPolicy:
    """A series of snapshots that is taken again and again: ``[clusters.C.snapshots.LABEL]``.

    Snapshots younger than *older_than*, an age such as ``30d``, are kept in any case.
    """

    label: str
    guests: str = "@all"
    description: str = ""
    ram: bool = False
    only_running: bool = False
    keep_last: int = 0
    keep_hourly: int = 0
    keep_daily: int = 0
    keep_weekly: int = 0
    keep_monthly: int = 0
    older_than: str = ""


@dataclass(frozen=True, slots=True)
class Policy:
    """What an operator wants to be held to.

    Attributes:
        connect_seconds: how long reaching one node may take over all of its addresses.
        command_seconds: limit for a plain command of ``cluster.exec``.
        poll_seconds: a change that waits for a step lets at least so much time pass between two looks at the nodes.
        slow_node_seconds: the timeouts of the sources on a busy node grow with its load, up to this cap.
        parallel: how many nodes are worked on at the same time.
        tasks_per_node: how many guests are worked on at the same time on one node.
        tasks_per_storage: how many, all nodes together, whose disks are on the same shared storage.
        storage_full_percent: no snapshots are taken on a storage that is fuller than this.
        clock_skew_seconds: a node's clock may differ from ours by this much.
        rpo_seconds: a replica may be this old; None: not judged.
        rto_seconds: a guest of a lost node may take so long to run again; None: not judged.
        evidence: how far it has to be proven that a node is down; None: by its BMC where it has one (E4), else by an
            operator's statement (E3).
    """

    connect_seconds: float = 7.0
    command_seconds: float = 60.0
    parallel: int = 32
    tasks_per_node: int = 2
    tasks_per_storage: int = 8
    storage_full_percent: float = 85.0
    clock_skew_seconds: float = 1.0
    rpo_seconds: float | None = None
    evidence: Level | None = None
    snapshots: tuple[SnapshotPolicy, ...] = ()
    poll_seconds: float = POLL_SECONDS
    rto_seconds: float | None = None
    slow_node_seconds: float = SLOW_NODE_SECONDS


@dataclass(frozen=True, slots=True)
class ClusterEntry:
    """One cluster. Its name must equal ``cluster_name`` in its corosync.conf; the default one needs no naming."""

    name: str
    default: bool
    nodes: tuple[NodeEntry, ...]
    policy: Policy = field(default_factory=Policy)


@dataclass(frozen=True, slots=True)
class Inventory:
    """All of hosts.toml. Every cluster's name is a group, too; *known_hosts* pins host keys by the nodes' names."""

    path: Path
    clusters: tuple[ClusterEntry, ...]
    groups: tuple[tuple[str, tuple[str, ...]], ...]
    gateways: tuple[GatewayEntry, ...]
    known_hosts: Path

    @property
    def nodes(self) -> tuple[NodeEntry, ...]:
        """Every node of every cluster."""
        return tuple(node for cluster in self.clusters for node in cluster.nodes)
