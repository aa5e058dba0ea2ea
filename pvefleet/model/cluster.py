"""The cluster, as one poll has shown it. Checks, procedures and reports put their questions to this value.

Each answer is computed when it is first asked for, and its module is imported only then.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import fields, replace
from datetime import UTC, datetime, tzinfo
from typing import TYPE_CHECKING, Any, TypeVar, cast

from pvefleet.core.fingerprint import is_in_another_cluster, read_fingerprint
from pvefleet.core.grouping import grouped
from pvefleet.facts.agent.black_box import LastSeen
from pvefleet.facts.base import BASE
from pvefleet.facts.cluster import RawFacts, assemble
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts
from pvefleet.facts.demand import ask
from pvefleet.facts.guests.replication import REPLICATION
from pvefleet.facts.guests.room import HOST_RESOURCES, DeviceMapping
from pvefleet.facts.host.health import HEALTH
from pvefleet.facts.host.machine import Machine
from pvefleet.facts.observation import Seen
from pvefleet.facts.pve.ha import HA, HA_RECOVERIES, HaFailover
from pvefleet.facts.runs.held_run import HeldRun
from pvefleet.facts.section import STANDBYS, Login, OtherCluster
from pvefleet.model import membership as members
from pvefleet.model.authority import nodes_by_authority
from pvefleet.model.cached_per_facts import cached_answer
from pvefleet.model.guests import ownership
from pvefleet.model.maybe import Maybe
from pvefleet.model.names import NodeNames, node_names
from pvefleet.model.node import ClusterNode
from pvefleet.model.nodes.outside_hosts import hosts_outside_cluster
from pvefleet.model.nodes.standing import Standing, node_standing

if TYPE_CHECKING:
    from parsers.ha_resources_cfg import HaResource
    from parsers.storage_cfg import Storage
    from parsers.task_index import Task
    from pvefleet.core.evidence import Proof
    from pvefleet.facts.quorum.corosync import ConfFile
    from pvefleet.facts.quorum.qnetd import QnetdFacts
    from pvefleet.model.guests.guest import Guest, GuestInventory
    from pvefleet.model.ha.state import HaModel
    from pvefleet.model.replicas.jobs import ReplicationView


T = TypeVar("T")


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

    @property
    def subject(self) -> str:
        """The subject of a finding about the whole cluster."""
        return self.name or self.here or "cluster"

    @property
    def polled_at(self) -> int:
        """The time of the poll by the local clock, in seconds since the epoch."""
        return int(datetime.fromisoformat(self.taken_at).timestamp())

    def was_polled(self, question: Callable[[ClusterNode], Seen[Any]]) -> bool:
        """Check that the command has put *question* to the nodes, and that at least one node has responded."""
        return any(question(node).was_polled for node in self.responding_nodes)

    def answers(self, question: Callable[[ClusterNode], Seen[T]]) -> dict[str, T]:
        """Return the answer to *question* of each node that has one, by node name."""
        return {node.name: seen.value for node in self.responding_nodes if (seen := question(node)).is_read}

    def first_answer(self, source: str, question: Callable[[ClusterNode], Seen[T]]) -> Seen[T]:
        """Return the first answer to a *question* about /etc/pve: that of a quorate node, or else of any node."""
        return Seen.first_read(source, map(question, (*self.quorate_nodes, *self.responding_nodes)))

    # The nodes and their membership

    @cached_answer
    def responding_nodes(self) -> tuple[ClusterNode, ...]:
        return tuple(node for node in self.nodes if node.responded)

    def node(self, name: str) -> ClusterNode:
        return self.find_node(name) or _as_node(super().node(name))

    def find_node(self, name: str) -> ClusterNode | None:
        return cast("ClusterNode | None", super().find_node(name))

    def responding_node(self, name: str) -> ClusterNode | None:
        return cast("ClusterNode | None", super().responding_node(name))

    @cached_answer
    def names(self) -> NodeNames:
        """Each node's name in hosts.toml and in the cluster."""
        return node_names(self)

    @cached_answer
    def corosync_conf(self) -> ConfFile | None:
        """The newest copy of corosync.conf; None if no copy was read."""
        return members.newest_corosync_conf(self)

    @cached_answer
    def membership(self) -> members.Membership:
        """The nodelist and the partitions."""
        return members.membership(self)

    @cached_answer
    def quorate_nodes(self) -> tuple[ClusterNode, ...]:
        """The responding nodes of the quorate partition."""
        return cast("tuple[ClusterNode, ...]", members.quorate_nodes(self))

    def is_quorate_member(self, name: str) -> bool:
        """Check that the node is one of the :attr:`quorate_nodes`."""
        return any(node.name == name for node in self.quorate_nodes)

    @cached_answer
    def deciding_nodes(self) -> tuple[ClusterNode, ...]:
        """The nodes on which a change can rest: the quorate nodes, or the only node if it is standalone."""
        return cast("tuple[ClusterNode, ...]", members.cluster_nodes(self))

    @cached_answer
    def confirming_nodes(self) -> tuple[ClusterNode, ...]:
        """The :attr:`deciding_nodes` that must agree on an owner, which may leave out a node without pmxcfs."""
        return cast("tuple[ClusterNode, ...]", ownership.confirming_nodes(self))

    @property
    def is_standalone(self) -> bool:
        """Whether hosts.toml lists a single node, and that node is known to be in no cluster."""
        return members.is_standalone_host(self)

    @cached_answer
    def outside_hosts(self) -> Mapping[str, Standing]:
        """The responding hosts that are outside the cluster, each with its relation to it."""
        return hosts_outside_cluster(self)

    @property
    def inside_nodes(self) -> list[ClusterNode]:
        """All nodes except the hosts outside the cluster, where a VMID denotes another guest."""
        outside = self.outside_hosts if self.membership.peers else {}
        return [node for node in self.nodes if node.name not in outside]

    def standing_of(self, node: str) -> Standing:
        """Return the relation of *node* to the cluster."""
        return node_standing(self, node)

    @property
    def machines(self) -> dict[str, Machine]:
        """The hostname, boot and clock of each node on which they were read."""
        return self.answers(lambda node: node.machine)

    @property
    def corosync_versions(self) -> dict[str, str]:
        """The corosync version of each node on which it was read."""
        return self.answers(lambda node: node[HEALTH].corosync_version)

    @property
    def authkeys(self) -> dict[str, str]:
        """The SHA-256 of corosync's key on each node on which it was read."""
        return self.answers(lambda node: node[HEALTH].authkey)

    @property
    def leases(self) -> dict[str, HeldRun]:
        """The run that holds the lease on each node that is known to have one."""
        return {name: lease for name, lease in self.answers(lambda node: node.lease).items() if lease}

    def black_box_summaries(self, of: ClusterNode) -> list[tuple[str, LastSeen]]:
        """Return what the agents have recorded about a node in this cluster, each with the node that keeps it."""
        return [
            (holder, summary)
            for holder, summaries in self.answers(lambda node: node.black_box).items()
            for summary in summaries
            if summary.node == of.pve_name
            and not is_in_another_cluster(read_fingerprint(summary.fingerprint), self.fingerprint)
        ]

    # What only a probe from here can show

    def evidence_for(self, node: str) -> Proof | None:
        """Return the evidence that an offline node is down or alive; None if the node was not probed."""
        from pvefleet.facts.quorum.memberships import EVIDENCE

        ask(BASE, EVIDENCE)
        return next((proof for proof in self.proofs if proof.node == node), None)

    def is_confirmed_down(self, node: str) -> bool:
        """Check that the evidence about an offline node suffices."""
        return (proof := self.evidence_for(node)) is not None and proof.suffices

    def login_error(self, node: str) -> Seen[str]:
        """Return why a new SSH login to *node* fails; empty if it works."""
        ask(Login(node))
        return Seen.derived(f"a new SSH login to {node}", dict(self.logins).get(node))

    @property
    def qnetd_server(self) -> QnetdFacts | None:
        """The procedure's QNetd server as each node sees it; None if it was not probed."""
        from pvefleet.facts.quorum.qnetd import QNETD

        ask(QNETD)
        return self.qnetd

    def other_cluster(self, name: str) -> Cluster | None:
        """Return another cluster; None if hosts.toml does not list it, or if it was not read."""
        ask(OtherCluster(name))
        return next((other for other in self.other_clusters if other.name == name), None)

    @property
    def declared_standbys(self) -> tuple[str, ...]:
        """The names of the clusters that hosts.toml declares as standbys of this cluster."""
        ask(STANDBYS)
        return self.standbys

    # The guests

    @cached_answer
    def guest_inventory(self) -> GuestInventory:
        """The guests together with the nodes' disputes about them, and whether the list is known at all."""
        from pvefleet.model.guests.inventory import guest_inventory

        return guest_inventory(self)

    @property
    def guests(self) -> tuple[Guest, ...]:
        """Each guest once, with its reported owner, its configuration and its state."""
        return self.guest_inventory.guests

    @cached_answer
    def guests_by_vmid(self) -> Mapping[int, Guest]:
        """The :attr:`guests` by VMID."""
        return {guest.vmid: guest for guest in self.guests}

    def reported_on(self, node: str) -> dict[int, str]:
        """Return the type of each guest that is reported on *node*, by VMID. This is empty if no list was read."""
        return ownership.reported_on(self, node)

    def reported_owner(self, vmid: int) -> str:
        """Return a guest's owner for a report; empty if the guest does not exist, or if no list was read."""
        return ownership.owner_in(ownership.reported_guests(self).or_else({}), vmid)

    def confirmed_owner(self, vmid: int) -> Seen[str]:
        """Return a guest's owner for a change, on which the quorate nodes must agree; empty if it does not exist."""
        # The lists may differ in other guests.
        lists = [ownership.guest_list_of(self, node.name) for node in self.confirming_nodes]
        owners = {ownership.owner_in(seen.value, vmid) if seen.is_read else None for seen in lists}
        return Seen.derived(f"the owner of guest {vmid}", owners.pop() if len(owners) == 1 else None)

    @cached_answer
    def running_vmids(self) -> frozenset[int]:
        """The guests that are known to be running on any node."""
        processes = self.answers(lambda node: node.guest_processes).values()
        return frozenset(vmid for found in processes for vmid in found.running)

    @cached_answer
    def nodes_with_process(self) -> Mapping[int, Sequence[str]]:
        """The nodes on which each guest is known to have a process, by VMID."""
        processes = self.answers(lambda node: node.guest_processes)
        return grouped((vmid, name) for name, found in processes.items() for vmid in found.with_process)

    @cached_answer
    def last_migrations(self) -> Mapping[str, Task]:
        """The last successful migration that a task history shows for each guest, by its VMID as text."""
        histories = self.answers(lambda node: node.task_history).values()
        tasks = (task for history in histories for task in history.tasks if task.upid.type in ("qmigrate", "vzmigrate"))
        return {task.upid.id: task for task in sorted(tasks, key=lambda task: task.upid.starttime) if task.succeeded}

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

    @cached_answer
    def ha(self) -> HaModel:
        """The resources, rules and managers of HA."""
        from pvefleet.model.ha.state import build_ha_model

        return build_ha_model(self)

    @cached_answer
    def ha_resources(self) -> Seen[tuple[HaResource, ...]]:
        """The HA resources of the :attr:`deciding_nodes`. Unlike :attr:`ha`, they are read with the guests."""
        return Seen.first_read("the HA resources", (node.ha_resources for node in self.deciding_nodes))

    @property
    def ha_failovers(self) -> dict[str, tuple[HaFailover, ...]]:
        """The latest recoveries in each CRM journal that was read, by node. Any node may have been the master."""
        return self.answers(lambda node: node[HA].failovers or Seen.derived("the journal of the CRM", None))

    @cached_answer
    def last_ha_recoveries(self) -> Mapping[str, HaFailover]:
        """The newest recovery of each HA resource that a journal of the last 30 days shows."""
        journals = self.answers(lambda node: node[HA_RECOVERIES]).values()
        recoveries = sorted((entry for journal in journals for entry in journal), key=lambda entry: entry.at)
        return {recovery.sid: recovery for recovery in recoveries}

    def was_recovered_from(self, vmid: int, node: str) -> bool:
        """Check that a journal of the last 30 days shows that HA has recovered the guest from the failed *node*."""
        journals = self.answers(lambda member: member[HA_RECOVERIES]).values()
        sources = (entry.source for journal in journals for entry in journal if entry.sid.endswith(f":{vmid}"))
        return node in map(self.names.in_inventory, sources)

    @cached_answer
    def replication(self) -> ReplicationView:
        """The replication jobs, and their states on the owners."""
        from pvefleet.model.replicas.jobs import replication_view

        return replication_view(self)

    @property
    def storages(self) -> Seen[Mapping[str, Storage]]:
        """The storages of storage.cfg, by ID."""
        from pvefleet.model.replicas.jobs import defined_storages

        return defined_storages(self)

    def storages_on(self, node: ClusterNode) -> list[Storage]:
        """Return the storages that are known to be configured for *node*. Guests keep using a disabled storage."""
        storages = self.storages.or_else({}).values()
        return [storage for storage in storages if not storage.nodes or node.pve_name in storage.nodes]

    @cached_answer
    def storages_for_change(self) -> Seen[Mapping[str, Storage]]:
        """The :attr:`storages`, unless only a node outside the main partition has read them. Its copy may be old."""
        viewers = self.membership.main.viewers if self.membership.main else ()
        is_current = self.is_config_only or any(self.node(name).defined_storages.is_read for name in viewers)
        return self.storages if is_current else Seen.derived(self.storages.source, None)

    @cached_answer
    def device_mappings(self) -> Seen[tuple[DeviceMapping, ...]]:
        """The resource mappings. Their nodes have their names in the cluster."""
        return Seen.first_read(
            "the resource mappings", (node[HOST_RESOURCES].mappings for node in nodes_by_authority(self))
        )

    @cached_answer
    def time_zone(self) -> tzinfo:
        """The time zone of the first node that reports one, or else UTC."""
        return next((found.zone for found in self.answers(lambda node: node[REPLICATION].zone).values()), UTC)


def reconcile(raw_facts: RawFacts) -> Cluster:
    """Return the cluster that the answers of a poll show."""
    facts = assemble(raw_facts)
    return replace(Cluster(**_values_of(facts)), nodes=tuple(map(_as_node, facts.nodes)))


def _as_node(node: NodeFacts) -> ClusterNode:
    return ClusterNode(**_values_of(node))


def _values_of(record: ClusterFacts | NodeFacts) -> dict[str, Any]:
    return {field.name: getattr(record, field.name) for field in fields(record)}
