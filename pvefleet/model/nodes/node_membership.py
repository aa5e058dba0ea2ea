"""What a node says about its fitness as a cluster member."""

from __future__ import annotations

from typing import TYPE_CHECKING

from parsers.corosync_cmapctl import KnetLink
from pvefleet.facts.cluster_facts import NodeFacts
from pvefleet.facts.host.health import HEALTH, ConfigTest, LinkTrouble, ResolvedName
from pvefleet.facts.observation import Seen
from pvefleet.facts.quorum.preflight import PREFLIGHT, ClusterFiles, SshKeys

if TYPE_CHECKING:
    from parsers.ip_addr import Interface
    from parsers.storage_cfg import Storage
    from parsers.task_index import Task
    from pvefleet.facts.pve.mentions import Mentions


class NodeMembership(NodeFacts):
    """The part of a :class:`.ClusterNode` that concerns corosync and joins."""

    __slots__ = ()

    # The health of a member

    @property
    def corosync_conf_test(self) -> Seen[ConfigTest]:
        """Whether corosync would accept the node's corosync.conf at its next start."""
        return self[HEALTH].conf_test

    @property
    def link_trouble(self) -> Seen[LinkTrouble]:
        """The link failures and retransmits that corosync has logged in the last hour."""
        return self[HEALTH].trouble

    @property
    def knet_links(self) -> Seen[tuple[KnetLink, ...]]:
        """The latency and the MTU of each corosync link."""
        return self[HEALTH].knet

    @property
    def member_lookups(self) -> Seen[tuple[ResolvedName, ...]]:
        """How the node resolves its own name, followed by the names in its nodelist."""
        return self[HEALTH].names

    @property
    def authorized_key_files(self) -> Seen[tuple[str, ...]]:
        """The files in which sshd looks for root's keys, in order."""
        return self[HEALTH].key_files

    @property
    def is_member_synchronized(self) -> Seen[bool]:
        """Whether NTP synchronizes the clock."""
        return self[HEALTH].synchronised

    # What a join depends on. This is read whether or not the node is in a cluster.

    @property
    def authkey(self) -> Seen[str]:
        """The SHA-256 of corosync's key. It is ``ABSENT`` on a node that was never in a cluster."""
        return self[PREFLIGHT].authkey

    @property
    def corosync_version(self) -> Seen[str]:
        """The installed version of corosync."""
        return self[PREFLIGHT].corosync_version

    @property
    def is_synchronized(self) -> Seen[bool]:
        """Whether NTP synchronizes the clock."""
        return self[PREFLIGHT].synchronised

    @property
    def ssh_keys(self) -> Seen[SshKeys]:
        """Root's public key, the host keys, and the keys that the node trusts."""
        return self[PREFLIGHT].keys

    @property
    def api_fingerprint(self) -> Seen[str]:
        """The fingerprint of pveproxy's certificate, as ``pvecm add`` expects it."""
        return self[PREFLIGHT].fingerprint

    @property
    def cluster_files(self) -> Seen[ClusterFiles]:
        """The node directories, settings and locks in the node's /etc/pve."""
        return self[PREFLIGHT].files

    @property
    def own_storages(self) -> Seen[tuple[Storage, ...]]:
        """The storages in the node's /etc/pve, which a join replaces."""
        return self[PREFLIGHT].storages

    @property
    def free_database_bytes(self) -> Seen[int]:
        """The free space on the disk of the pmxcfs database."""
        return self[PREFLIGHT].free

    @property
    def tasks_blocking_a_join(self) -> Seen[list[Task]]:
        """The running tasks other than a join."""
        return self[PREFLIGHT].tasks.map(lambda tasks: [task for task in tasks if task.upid.type != "clusterjoin"])

    @property
    def name_lookups(self) -> Seen[tuple[ResolvedName, ...]]:
        """How the node resolves its own name, followed by the names in its nodelist."""
        return self[PREFLIGHT].names

    @property
    def link_interfaces(self) -> Seen[tuple[Interface, ...]]:
        """The network interfaces that a corosync link could use."""
        return self[PREFLIGHT].interfaces

    # What a removal depends on

    @property
    def node_references(self) -> Seen[Mentions]:
        """The directories and lines in the node's copy of /etc/pve that name any node."""
        from pvefleet.facts.pve.mentions import MENTIONS

        return self[MENTIONS].references

    @property
    def ceph_services(self) -> Seen[tuple[str, ...]]:
        """The Ceph services that are set up here, such as ``osd/ceph-3``."""
        from pvefleet.facts.pve.mentions import MENTIONS

        return self[MENTIONS].ceph_services
