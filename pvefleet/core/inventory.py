"""The validated content of hosts.toml: the clusters, their nodes and how to reach them."""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Iterable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Literal

from pvefleet.core.evidence_level import Level
from pvefleet.core.node_name import same_host
from pvefleet.core.objectives import GuestObjectives

POLL_SECONDS = 0.1
"""Seconds between two polls while a change waits, unless the policy sets a longer interval."""
SLOW_NODE_SECONDS = 60.0
"""Default cap for the timeouts of the sources on a busy node."""
MAX_TIMEOUT_SECONDS = 86400
"""The upper limit for any timeout of a connection or command."""
STORAGE_ID = re.compile(r"[A-Za-z][A-Za-z0-9._-]*")
BRIDGE_NAME = re.compile(r"[A-Za-z0-9_][A-Za-z0-9._-]*")


@dataclass(frozen=True, slots=True)
class Endpoint:
    """A server's address: an IP address or a resolvable name, and a TCP port."""

    host: str
    port: int

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"

    @property
    def is_ip(self) -> bool:
        """Whether the host is an IP address rather than a name."""
        try:
            ipaddress.ip_address(self.host)
        except ValueError:
            return False
        return True

    @property
    def is_loopback(self) -> bool:
        """Whether this is a loopback address. If so, a forwarder or tunnel listens there, not the server itself."""
        return ipaddress.ip_address(self.host).is_loopback if self.is_ip else self.host == "localhost"


INTERACTIVE_TRANSPORT = "openssh-interactive"


@dataclass(frozen=True, slots=True)
class SshDestination:
    """``[USER@]HOST[:PORT]``, as it is typed after ``ssh``. An omitted user is empty, and an omitted port is 0.

    With *prompts*, the login may ask the operator for a password or a one-time code.
    """

    host: str
    port: int = 0
    user: str = ""
    prompts: bool = False

    @property
    def transport(self) -> str:
        """The value of ``transport`` in hosts.toml."""
        return INTERACTIVE_TRANSPORT if self.prompts else "openssh"


@dataclass(frozen=True, slots=True)
class GatewayEntry:
    """A jump host. Its host key is pinned under its name. Without an *identity*, ssh-agent is used."""

    name: str
    endpoint: Endpoint
    user: str
    identity: Path | None


@dataclass(frozen=True, slots=True)
class PasswordSource:
    """The source of a password. The password itself is never stored in hosts.toml.

    The value is the variable's name, the file's path, or the program's argv. It is empty for a prompt on the terminal.
    """

    kind: Literal["env", "file", "command", "prompt"] = "prompt"
    value: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class BmcEntry:
    """A node's baseboard management controller. Its endpoint is never the node's own.

    Attributes:
        cafile: Redfish only: the CA that signed the BMC's certificate; None uses the local system's trusted CAs.
        fingerprint: Redfish only: SHA-256 of the BMC's certificate in lower-case hex. No CA is needed if it is set.
        system: Redfish only: the system of the BMC that is this node; empty if the BMC has only one.
        legacy_ciphers: Redfish only: also offer TLS ciphers with RSA key exchange or SHA-1.
        privilege: IPMI only: the privilege level of the session; empty requests Administrator.
        cipher_suite: IPMI only: the ID of the cipher suite; None lets ipmitool choose.
        timeout_seconds: the timeout of one request; None uses the default of the protocol.
    """

    type: Literal["ipmitool", "redfish"]
    endpoint: Endpoint
    user: str
    password: PasswordSource = field(default_factory=PasswordSource)
    cafile: Path | None = None
    fingerprint: str = ""
    system: str = ""
    legacy_ciphers: bool = False
    privilege: str = ""
    cipher_suite: int | None = None
    timeout_seconds: float | None = None


@dataclass(frozen=True, slots=True)
class NodeEntry:
    """One Proxmox VE node.

    Attributes:
        name: the node's key in hosts.toml, unique across all clusters. The operator types it after ``-H``.
        pve_name: the node's name in the cluster, without a domain. By default it is derived from the key.
        alternatives: further addresses of the same sshd, in order. The link addresses are implied, and tried last.
        links: the address for each corosync link number.
        identity: private key file; None uses ssh-agent.
        host_keys: the node's host keys as its cluster knows them, each as ``TYPE BASE64``. Set only if pvefleet runs on
            another node of that cluster.
        openssh: with ``transport = "openssh"``, the destination to pass to ``ssh``; None with Fabric. *endpoint* and
            *user* are provisional until ``ssh -G`` has been asked.
        proxy: the ProxyJump hosts that the user's ssh configuration sets for *openssh*, or ``ProxyCommand``. It is
            empty if there is no proxy, and None until ``ssh -G`` has answered.
        direct: False if the node's addresses are valid only behind a port forward. On this side, they could belong to
            any host, so the node is reached only through other nodes.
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
    openssh: SshDestination | None = None
    proxy: str | None = None
    direct: bool = True

    @property
    def may_use_proxy(self) -> bool:
        """Whether ``ssh`` may reach the node through a proxy, so that probes from this host take another route."""
        return self.openssh is not None and self.proxy != ""

    @property
    def is_probed_from_here(self) -> bool:
        """Whether the node's addresses are valid in this host's network, so that probes reach the same host."""
        return self.direct and not (self.gateway or self.may_use_proxy)


def matching_nodes(name: str, nodes: Iterable[NodeEntry]) -> tuple[NodeEntry, ...]:
    """Return the node whose key is *name*, or else all nodes whose host name matches *name*.

    ``pve03.example.net`` and ``PVE03`` both match pve03. A node with a different key matches its name in the cluster.
    """
    nodes = tuple(nodes)
    exact = tuple(node for node in nodes if node.name == name)
    return exact or tuple(node for node in nodes if _matches_host_name(name, node))


def _matches_host_name(name: str, node: NodeEntry) -> bool:
    # The key may include a domain, which distinguishes the node from one with the same name elsewhere.
    alias = not same_host(node.name, node.pve_name)
    return same_host(name, node.name) or (alias and same_host(name, node.pve_name))


def node_key(name: str, nodes: Iterable[NodeEntry]) -> str:
    """Return the hosts.toml key of the node that matches *name*, or *name* itself if no node or several match."""
    matches = matching_nodes(name, nodes)
    return matches[0].name if len(matches) == 1 else name


@dataclass(frozen=True, slots=True)
class SnapshotPolicy:
    """A recurring series of snapshots: ``[clusters.C.snapshots.LABEL]``.

    Snapshots younger than *older_than*, an age such as ``30d``, are always kept.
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
    """The operator's limits and objectives for a cluster.

    Attributes:
        connect_seconds: timeout for connecting to one node, across all of its addresses.
        command_seconds: timeout for a plain command of ``cluster.exec``.
        poll_seconds: the minimum interval between two polls while a change waits for a step.
        slow_node_seconds: the timeouts of the sources on a busy node grow with its load, up to this cap.
        parallel: the maximum number of nodes that are worked on at the same time.
        tasks_per_node: the maximum number of guests that are worked on at the same time on one node.
        tasks_per_storage: the same limit, across all nodes, for guests with disks on the same shared storage.
        storage_full_percent: no snapshots are taken on a storage that is fuller than this.
        clock_skew_seconds: the tolerated difference between a node's clock and the local clock.
        rpo_seconds: the maximum age of a replica; None disables the check.
        rto_seconds: the maximum time until a guest of a failed node runs again; None disables the check.
        evidence: the evidence level required to confirm that a node is down. None requires E4 (BMC) for a node that
            has a BMC, and E3 (operator statement) otherwise. With None, a statement can replace an unreachable BMC.
        backup_rpo_seconds, backup_exempt, max_snapshots, max_snapshots_exempt: see :class:`GuestObjectives`.
        guard: whether the agent protects unreplicated data after a node failure. ``node.install`` applies it.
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
    backup_rpo_seconds: float | None = None
    backup_exempt: str = ""
    max_snapshots: int | None = None
    max_snapshots_exempt: str = ""
    guard: bool = True

    @property
    def guest_objectives(self) -> GuestObjectives:
        """The objectives for backups and snapshots."""
        return GuestObjectives(
            self.backup_rpo_seconds, self.backup_exempt, self.max_snapshots, self.max_snapshots_exempt
        )


@dataclass(frozen=True, slots=True)
class Standby:
    """How a cluster restores the guests of the cluster *source*. Run journals store these fields.

    Attributes:
        backups: the storage that has the source's backups.
        storages, bridges: each name at the source that differs here, with its replacement.
        config_backup: the path of a file or directory from ``cluster.backup``, which lists the source's guests.
    """

    source: str
    backups: str = ""
    storages: tuple[tuple[str, str], ...] = ()
    bridges: tuple[tuple[str, str], ...] = ()
    config_backup: str = ""


@dataclass(frozen=True, slots=True)
class ClusterEntry:
    """One cluster. Its name must equal ``cluster_name`` in corosync.conf. The default cluster need not be named."""

    name: str
    default: bool
    nodes: tuple[NodeEntry, ...]
    policy: Policy = field(default_factory=Policy)
    standby: tuple[Standby, ...] = ()
    read_only: bool = False


@dataclass(frozen=True, slots=True)
class Inventory:
    """The content of hosts.toml. Each cluster's name is also a group. *known_hosts* pins host keys by node name."""

    path: Path
    clusters: tuple[ClusterEntry, ...]
    groups: tuple[tuple[str, tuple[str, ...]], ...]
    gateways: tuple[GatewayEntry, ...]
    known_hosts: Path

    @property
    def nodes(self) -> tuple[NodeEntry, ...]:
        """Every node of every cluster."""
        return tuple(node for cluster in self.clusters for node in cluster.nodes)

    def standbys_of(self, source: str) -> tuple[str, ...]:
        """Return the names of the clusters that are declared as a standby of *source*."""
        return tuple(
            cluster.name for cluster in self.clusters if any(table.source == source for table in cluster.standby)
        )
