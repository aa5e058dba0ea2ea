"""What a node says about its hardware, its software and its network."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING

from pvefleet.facts.agent.black_box import BLACK_BOX, LastSeen
from pvefleet.facts.agent.boot_records import BOOT_RECORDS
from pvefleet.facts.cluster_facts import NodeFacts
from pvefleet.facts.demand import ask
from pvefleet.facts.guests.room import HOST_RESOURCES, DeviceMapping, HostResources
from pvefleet.facts.host.firewall import FIREWALL, Firewall
from pvefleet.facts.host.network import NETWORK, NetworkFiles
from pvefleet.facts.host.usage import STATISTICS, Statistics
from pvefleet.facts.observation import Seen
from pvefleet.facts.pve.node_logins import NODE_LOGINS, TRANSFER_NETWORKS, NodeLogin, TransferNetworks

if TYPE_CHECKING:
    from parsers.apt_get_s import Upgrade
    from parsers.ip_addr import Interface
    from pvefleet.facts.guests.prerequisites import LocalFiles, Qemu
    from pvefleet.facts.host.next_boot import NextBoot


class NodeHost(NodeFacts):
    """The part of a :class:`.ClusterNode` that concerns the host itself."""

    __slots__ = ()

    @property
    def hardware(self) -> Seen[HostResources]:
        """The memory, CPUs and bridges."""
        return self[HOST_RESOURCES].machinery

    @property
    def device_mappings(self) -> Seen[tuple[DeviceMapping, ...]]:
        """The resource mappings in the node's copy of /etc/pve. Their nodes have their names in the cluster."""
        return self[HOST_RESOURCES].mappings

    @property
    def qemu_versions(self) -> Seen[Qemu]:
        """The installed QEMU version, and the machine version of each running VM."""
        return self[HOST_RESOURCES].qemu

    @property
    def local_files(self) -> Seen[LocalFiles]:
        """The ISO images and snippets on the local storages."""
        return self[HOST_RESOURCES].files

    @property
    def host_paths(self) -> Seen[Mapping[str, bool]]:
        """Whether each path that a container mounts exists here."""
        return self[HOST_RESOURCES].host_paths

    @property
    def published_usage(self) -> Seen[Statistics]:
        """The usage of the CPUs and storages according to pvestatd."""
        return self[STATISTICS]

    @property
    def agent_version(self) -> str:
        """The version of the node's agent; empty if none was found."""
        ask(BLACK_BOX)
        return self.agent.version if self.agent else ""

    @property
    def black_box(self) -> Seen[tuple[LastSeen, ...]]:
        """The summaries that the node's agent keeps of every node. There are none without the agent."""
        return self[BOOT_RECORDS]

    @property
    def kernels(self) -> Seen[NextBoot]:
        """The running kernel, and the kernel that a reboot would start."""
        from pvefleet.facts.host.next_boot import NEXT_BOOT

        return self[NEXT_BOOT]

    @property
    def pending_upgrade(self) -> Seen[Upgrade]:
        """What an upgrade of all packages would do."""
        from pvefleet.facts.host.upgrade import UPGRADE

        return self[UPGRADE]

    @property
    def interfaces(self) -> Seen[tuple[Interface, ...]]:
        """The network interfaces as they are now."""
        return self[NETWORK].interfaces

    @property
    def network_files(self) -> Seen[NetworkFiles]:
        """The network configuration, and the changes that are pending."""
        return self[NETWORK].files

    @property
    def firewall_state(self) -> Seen[Firewall | None]:
        """The firewall and its rules."""
        return self[FIREWALL]

    @property
    def neighbor_table(self) -> Seen[Mapping[str, str]]:
        """The MAC address of each IP address in the neighbor table."""
        from pvefleet.facts.host.neighbors import NEIGHBORS

        return self[NEIGHBORS]

    @property
    def transfer_networks(self) -> Seen[TransferNetworks]:
        """The networks for migration and replication, and the node's addresses."""
        return self[TRANSFER_NETWORKS]

    @property
    def peer_logins(self) -> Seen[tuple[NodeLogin, ...]]:
        """The results of test logins from this node to the other nodes."""
        return self[NODE_LOGINS]
