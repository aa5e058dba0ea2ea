"""Sections of facts: what a command may ask the nodes for."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum


class Section(StrEnum):
    """One group of sources that are read together."""

    BASE = "base"
    """Machine, corosync, its configuration, pmxcfs, the guest list: read by every command."""
    QUORUM = "quorum"
    """In the place of BASE, what changes of guests need of it: all but corosync's links and its map."""
    SETTINGS = "settings"
    """Every setting that corosync runs with. BASE has those of totem, and what corosync made of them."""
    REACH = "reach"
    """The MTU of corosync's links: for reports. EVIDENCE takes it along, as one more place for a sign of life."""
    COROSYNC = "corosync"
    """Which start of corosync runs."""
    COROSYNC_START = "corosync-start"
    """Whether corosync would start again: with the file, the key and the room that it has."""
    FALLBACK = "fallback"
    """What is staged and armed to put an old corosync.conf back by itself."""
    TASKS = "tasks"
    """Native commands that were started detached on the node, and how they ended."""
    RUNS = "runs"
    """The change of this tool that holds the node's lease."""
    BLACK_BOX = "black-box"
    """The agent; and, by a second look, what its box has of nodes that cannot tell of their guests now."""
    GUESTS = "guests"
    """The node's own guests with their state, and every guest that runs there."""
    GUEST_CONFIGS = "guest-configs"
    """Every guest's configuration file in the cluster, snapshots included, also of nodes that are down."""
    GUEST_MARKS = "guest-marks"
    """Locks and snapshots of the node's own guests, and who works on them: for those who wait for hundreds of guests.

    Alone, or with TASKS alone, it comes without BASE, which costs more than both.
    """
    GUEST_TASKS = "guest-tasks"
    """The node's recent tasks that start, stop or move guests, with the error lines of those that failed."""
    HA = "ha"
    """HA resources, rules and groups, the manager's and every LRM's state, the watchdog's markers."""
    HA_HISTORY = "ha-history"
    """The last failovers, by the journal of every HA manager; only together with HA."""
    REPLICATION_CONFIG = "replication-config"
    """Replication jobs and storages as they are configured: a part of REPLICATION that costs little."""
    REPLICATION = "replication"
    """Replication jobs, and the state that the node keeps of those it runs."""
    MENTIONS = "mentions"
    """Every line of the cluster's configuration that names a node, and Ceph's services on the nodes."""
    CEPH = "ceph"
    """Ceph's state as a whole: monitors, OSDs, placement groups, flags. Asked only where a node runs a part of it."""
    CEPH_STOP = "ceph-stop"
    """Whether Ceph can do without each node's OSDs and monitors right now, by its own word."""
    ZFS = "zfs"
    """The datasets of the node's pools, and the snapshots of guests' volumes."""
    VOLUMES = "volumes"
    """What the node's other storages hold, and the snapshots there: much to read, for who looks for lost ones."""
    BACKUPS = "backups"
    """The guests' backups on every storage that the node has for them."""
    ROOM = "room"
    """What a node has left to run guests with: memory, processors, bridges, storages that work there."""
    STORAGES = "storages"
    """The last of these alone: the storages that work there, and how full they are."""
    MACHINE_STATES = "machine-states"
    """What QEMU says of each machine that runs: one that cannot write to its disk is stopped, and its process lives."""
    SNAPSHOT_SIZES = "snapshot-sizes"
    """What the snapshots of the guests' volumes take, where the storage tells: ZFS."""
    DATABASE = "database"
    """The node's own copy of /etc/pve on its disk: its version, and when each file was last written."""
    EVIDENCE = "evidence"
    """Proofs that the nodes that are away are down, gathered from every vantage point; and since when they are away."""
    PREFLIGHT = "preflight"
    """What a node brings into a cluster, or has to take one in by: names, addresses, keys, storages, leftovers."""
    QNETD = "qnetd"
    """The QNetd server that a procedure is about, as every node finds it; not by the facts script."""
    CERTIFICATES = "certificates"
    """The node's certificates, the cluster's authority, and what pveproxy serves."""
    ACME = "acme"
    """ACME accounts and plugins, and what the node orders with them."""
    HOST_KEY = "host-key"
    """Whether the others know the node by a host key that it has: copies and guests come to it by that alone."""
    NEXT_BOOT = "next-boot"
    """The kernel that runs and those that could be booted, and whether whoever looks stands on the node."""
    PACKAGES = "packages"
    """How far the node's packages are: what was upgraded by us, what is half done, which files were kept."""
    UPGRADE = "upgrade"
    """What an upgrade of all packages would do. It costs a second of a processor."""
    HEALTH = "health"
    """What the checks look at beyond that: keys, time, names, services, sshd."""


@dataclass(frozen=True, slots=True)
class Login:
    """Whether we could log in anew on a node right now: asked for by itself, and not by the facts script."""

    node: str


Reads = frozenset[Section | Login]
"""All that a look at the cluster is for."""
