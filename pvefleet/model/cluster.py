"""The cluster, as one poll has shown it. Checks, procedures and reports put their questions to this value.

Each answer is computed when it is first asked for, and its module is imported only then.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import fields, replace
from datetime import UTC, tzinfo
from functools import cached_property
from typing import TYPE_CHECKING, Any, cast

from pvefleet.facts.cluster import RawFacts, assemble
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.replication import REPLICATION
from pvefleet.facts.guests.room import ROOM, DeviceMapping
from pvefleet.facts.observation import Seen
from pvefleet.facts.section import ParsedSection
from pvefleet.model import membership as members
from pvefleet.model.authority import nodes_by_authority
from pvefleet.model.guests import ownership
from pvefleet.model.maybe import Maybe
from pvefleet.model.names import NodeNames, node_names
from pvefleet.model.node import ClusterNode
from pvefleet.model.nodes.outside_hosts import hosts_outside_cluster
from pvefleet.model.nodes.standing import Standing, node_standing

if TYPE_CHECKING:
    from parsers.ha_resources_cfg import HaResource
    from parsers.storage_cfg import Storage
    from pvefleet.facts.quorum.corosync import ConfFile
    from pvefleet.model.guests.guest import Guest, GuestInventory
    from pvefleet.model.ha.state import HaModel
    from pvefleet.model.replicas.jobs import ReplicationView


class Cluster(ClusterFacts):
    """The nodes, the membership, the guests, the storages, replication and HA.

    Nodes have their names in hosts.toml. Where their copies of /etc/pve differ, the most reliable member decides.
    """

    nodes: tuple[ClusterNode, ...]
    other_clusters: tuple[Cluster, ...]

    @property
    def name(self) -> str:
        """The cluster's name in hosts.toml; empty if a node polls only itself."""
        return self.cluster

    def has(self, section: ParsedSection[Any]) -> bool:
        """Check that *section* was requested, and that at least one node has responded."""
        return any(node.has(section) for node in self.nodes)

    # The nodes and their membership

    @cached_property
    def responding_nodes(self) -> tuple[ClusterNode, ...]:
        return tuple(node for node in self.nodes if node.responded)

    def node(self, name: str) -> ClusterNode:
        return self.find_node(name) or _as_node(super().node(name))

    def find_node(self, name: str) -> ClusterNode | None:
        return cast("ClusterNode | None", super().find_node(name))

    def responding_node(self, name: str) -> ClusterNode | None:
        return cast("ClusterNode | None", super().responding_node(name))

    @cached_property
    def names(self) -> NodeNames:
        """Each node's name in hosts.toml and in the cluster."""
        return node_names(self)

    @cached_property
    def corosync_conf(self) -> ConfFile | None:
        """The newest copy of corosync.conf; None if no copy was read."""
        return members.newest_corosync_conf(self)

    @cached_property
    def membership(self) -> members.Membership:
        """The nodelist and the partitions."""
        return members.membership(self)

    @cached_property
    def quorate_nodes(self) -> tuple[ClusterNode, ...]:
        """The responding nodes of the quorate partition."""
        return cast("tuple[ClusterNode, ...]", members.quorate_nodes(self))

    @cached_property
    def deciding_nodes(self) -> tuple[ClusterNode, ...]:
        """The nodes on which a change can rest: the quorate nodes, or the only node if it is standalone."""
        return cast("tuple[ClusterNode, ...]", members.cluster_nodes(self))

    @cached_property
    def confirming_nodes(self) -> tuple[ClusterNode, ...]:
        """The :attr:`deciding_nodes` that must agree on an owner, which may leave out a node without pmxcfs."""
        return cast("tuple[ClusterNode, ...]", ownership.confirming_nodes(self))

    @property
    def is_standalone(self) -> bool:
        """Whether hosts.toml lists a single node, and that node is known to be in no cluster."""
        return members.is_standalone_host(self)

    @cached_property
    def outside_hosts(self) -> Mapping[str, Standing]:
        """The responding hosts that are outside the cluster, each with its relation to it."""
        return hosts_outside_cluster(self)

    def standing_of(self, node: str) -> Standing:
        """Return the relation of *node* to the cluster."""
        return node_standing(self, node)

    # The guests

    @cached_property
    def guest_inventory(self) -> GuestInventory:
        """The guests together with the nodes' disputes about them, and whether the list is known at all."""
        from pvefleet.model.guests.inventory import guest_inventory

        return guest_inventory(self)

    @property
    def guests(self) -> tuple[Guest, ...]:
        """Each guest once, with its reported owner, its configuration and its state."""
        return self.guest_inventory.guests

    @cached_property
    def guests_by_vmid(self) -> Mapping[int, Guest]:
        """The :attr:`guests` by VMID."""
        return {guest.vmid: guest for guest in self.guests}

    def reported_on(self, node: str) -> dict[int, str]:
        """Return the type of each guest that is reported on *node*, by VMID. This is empty if no list was read."""
        return ownership.reported_on(self, node)

    def reported_owner(self, vmid: int) -> str:
        """Return a guest's owner for a report; empty if the guest does not exist, or if no list was read."""
        return ownership.reported_owner(self, vmid)

    def confirmed_owner(self, vmid: int) -> Seen[str]:
        """Return a guest's owner for a change, on which the quorate nodes must agree; empty if it does not exist."""
        return ownership.confirmed_owner(self, vmid)

    def is_running(self, vmid: int, *, on: str) -> Maybe:
        """Return whether the guest has been started on a node."""
        processes = self.node(on).guest_processes.or_none
        return Maybe.UNKNOWN if processes is None or vmid in processes.unconfirmed else Maybe(vmid in processes.running)

    def has_process(self, vmid: int, *, on: str) -> Maybe:
        """Return whether a process on a node uses the guest's disks.

        This differs from :meth:`is_running` while vzdump backs up a stopped VM, for which it starts a paused QEMU.
        """
        processes = self.node(on).guest_processes.or_none
        return Maybe.UNKNOWN if processes is None else Maybe(vmid in processes.with_process)

    # What /etc/pve defines for the whole cluster

    @cached_property
    def ha(self) -> HaModel:
        """The resources, rules and managers of HA."""
        from pvefleet.model.ha.state import build_ha_model

        return build_ha_model(self)

    @cached_property
    def ha_resources(self) -> Seen[tuple[HaResource, ...]]:
        """The HA resources of the :attr:`deciding_nodes`. Unlike :attr:`ha`, they are read with the guests."""
        lists = (node[GUEST_CONFIGS].ha for node in self.deciding_nodes if node.has(GUEST_CONFIGS))
        return Seen.first_read("the HA resources", lists)

    @cached_property
    def replication(self) -> ReplicationView:
        """The replication jobs, and their states on the owners."""
        from pvefleet.model.replicas.jobs import replication_view

        return replication_view(self)

    @property
    def storages(self) -> Seen[Mapping[str, Storage]]:
        """The storages of storage.cfg, by ID."""
        return self.replication.storages

    @cached_property
    def storages_for_change(self) -> Seen[Mapping[str, Storage]]:
        """The :attr:`storages`, unless only a node outside the main partition has read them. Its copy may be old."""
        viewers = self.membership.main.viewers if self.membership.main else ()
        is_current = self.is_config_only or any(self.node(name)[REPLICATION].storages.is_read for name in viewers)
        return self.storages if is_current else Seen.derived(self.storages.source, None)

    @cached_property
    def device_mappings(self) -> Seen[tuple[DeviceMapping, ...]]:
        """The resource mappings. Their nodes have their names in the cluster."""
        return Seen.first_read("the resource mappings", (node[ROOM].mappings for node in nodes_by_authority(self)))

    @cached_property
    def time_zone(self) -> tzinfo:
        """The time zone of the first node that reports one, or else UTC."""
        zones = (node[REPLICATION].zone for node in self.responding_nodes if node.has(REPLICATION))
        return next((zone.value.zone for zone in zones if zone.is_read), UTC)


def reconcile(raw_facts: RawFacts) -> Cluster:
    """Return the cluster that the answers of a poll show."""
    facts = assemble(raw_facts)
    return replace(Cluster(**_values_of(facts)), nodes=tuple(map(_as_node, facts.nodes)))


def _as_node(node: NodeFacts) -> ClusterNode:
    return ClusterNode(**_values_of(node))


def _values_of(record: ClusterFacts | NodeFacts) -> dict[str, Any]:
    return {field.name: getattr(record, field.name) for field in fields(record)}
