"""A cluster-wide model of HA: one authoritative copy of the HA files, and the state of each node's LRM."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import TypeVar

from parsers.ha_groups_cfg import HaGroup
from parsers.ha_resources_cfg import HaResource
from parsers.ha_rules_cfg import HaRule
from parsers.lrm_status import LrmStatus
from parsers.manager_status import Disarm, ManagerStatus, ServiceStatus
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts
from pvefleet.facts.host.services import HA_DAEMONS
from pvefleet.facts.observation import ProblemKind, Seen
from pvefleet.facts.pve.ha import HA, CrmCommands, HaFiles, Watchdog
from pvefleet.model.authority import nodes_by_authority
from pvefleet.model.cached_per_facts import cached_per_facts
from pvefleet.model.guests.ownership import GuestList, reported_guests
from pvefleet.model.membership import in_no_cluster, membership
from pvefleet.model.names import NodeNames, node_names
from pvefleet.model.nodes.releases import FIRST_VERSION_WITH_RULES, RULE_CHANGES_NEED_RESOURCES_IN, pve_release
from pvefleet.model.services import ServiceState, service_state

HA_STATUS_MAX_AGE = 30.0
"""A CRM or LRM whose status is older than this is presumed dead, as in ``ha-manager status``."""
DRIFT_SECONDS = 2.0
"""A timestamp further in the future than this indicates a wrong clock, as in ``ha-manager status``."""

GroupOrRule = TypeVar("GroupOrRule", HaGroup, HaRule)
SAVED_STATES_FILE = "pvefleet-states"
"""The file in /etc/pve/ha that saves the requested state of each HA resource while it is temporarily ignored."""


@dataclass(frozen=True, slots=True)
class HaUnits:
    """The states of one node's HA services."""

    watchdog_mux: ServiceState
    crm: ServiceState
    lrm: ServiceState


@dataclass(frozen=True, slots=True)
class HaNode:
    """The HA state of one node: its LRM, watchdog and services. A value that was not read is None.

    Attributes:
        member: whether the node is in the main partition.
        quorate: whether the node reports itself as quorate.
        age: seconds since the LRM's last status update, by the node's own clock if the node was read, otherwise by
            the clock of the node from which the HA files were read.
    """

    name: str
    member: bool | None
    quorate: bool | None
    status: LrmStatus | None
    age: float | None
    watchdog: Watchdog | None
    units: HaUnits | None

    @property
    def is_fresh(self) -> bool:
        """Whether the LRM status is recent enough to be trusted."""
        return self.age is not None and self.age <= HA_STATUS_MAX_AGE


@dataclass(frozen=True, slots=True)
class HaModel:
    """The state of HA according to one node's copy of the HA files. A value that was not read is None.

    All node names are the names in hosts.toml.

    Attributes:
        source_node: the node from which the files were read; empty if they were not read.
        quorate: whether that node's partition is quorate.
        manager_age: seconds since the CRM's last status update, by the master's own clock if that node was read.
        resources: the configured HA resources, by resource ID.
        services: the resources in the manager status, by resource ID.
        node_states: each node's state in the manager status.
        guests: each guest's node and type by VMID, as the most reliable member reports them.
        major_versions: the major version of Proxmox VE on each responding node.
        rule_changes_need_resources: whether a node may reject a change of a rule that omits its resources.
    """

    source_node: str
    quorate: bool | None
    files: HaFiles | None
    manager: ManagerStatus | None
    manager_age: float | None
    resources: Seen[Mapping[str, HaResource]]
    services: Mapping[str, ServiceStatus]
    groups: Seen[Mapping[str, HaGroup]]
    rules: Seen[tuple[HaRule, ...]]
    node_states: Mapping[str, str]
    guests: Seen[GuestList]
    lrms: tuple[HaNode, ...]
    major_versions: Mapping[str, int]
    rule_changes_need_resources: bool = False

    @property
    def crm_status(self) -> Seen[ManagerStatus]:
        """The :attr:`manager` for a pre-check, which must not pass without it. It is empty if no CRM has run."""
        return Seen.derived("the status of the CRM", self.manager)

    @property
    def master(self) -> str | None:
        """The node of the current or most recent CRM master; None if there has been none, or if that is unknown."""
        return self.manager.master_node if self.manager else None

    @property
    def known_disarm(self) -> Disarm | None:
        """The mode and progress of a disarm; None unless HA is known to be disarmed or disarming."""
        return self.manager.disarm if self.manager else None

    @property
    def command_queue(self) -> CrmCommands | None:
        """The commands that the CRM has not processed yet; None if the queue was not read."""
        return self.files.commands.or_none if self.files else None

    @property
    def nodes(self) -> frozenset[str]:
        """The cluster's nodes: those in the manager status or, if it lists none, all known nodes."""
        return frozenset(self.node_states) or frozenset(lrm.name for lrm in self.lrms)

    @property
    def has_resources(self) -> bool:
        """Whether the files that were read contain any HA resource."""
        return bool(self.resources.or_none) or bool(self.services)

    @property
    def has_active_master(self) -> bool:
        """Whether a CRM master is updating its status."""
        return self.manager_age is not None and self.manager_age <= HA_STATUS_MAX_AGE

    def crm_state_of(self, node: str) -> str:
        """Return the CRM's state for *node*. An idle CRM leaves old states, of which only ``maintenance`` counts."""
        state = self.node_states.get(node, "online")
        return state if self.has_active_master or state == "maintenance" else "online"

    @property
    def available_nodes(self) -> Seen[frozenset[str]]:
        """The nodes on which HA could start a guest.

        These are the nodes that the CRM reports as online or, without an active CRM, the corosync members.
        """
        nodes: frozenset[str] | None = None
        if self.has_active_master and self.node_states:
            nodes = frozenset(node for node, state in self.node_states.items() if state == "online")
        elif any(lrm.member is not None for lrm in self.lrms):
            nodes = frozenset(lrm.name for lrm in self.lrms if lrm.member)
        return Seen.derived("the cluster membership", nodes)

    @property
    def all_support_rules(self) -> bool | None:
        """Whether every responding node runs a version that has HA rules; None if no version was read."""
        return min(self.major_versions.values()) >= FIRST_VERSION_WITH_RULES if self.major_versions else None

    @property
    def master_uses_rules(self) -> bool | None:
        """Whether the CRM applies rules, judged by the master's version or else by the version that all nodes share."""
        major = self.major_versions.get(self.master or "")
        if major is None and len(set(self.major_versions.values())) == 1:
            major = next(iter(self.major_versions.values()))
        return None if major is None else major >= FIRST_VERSION_WITH_RULES

    def resources_option(self, name: str) -> tuple[str, ...]:
        """Return the option that repeats the resources of the rule *name*, if ``ha-manager rules set`` may need it.

        The command rejects a list with a guest that is not an HA resource, so such a rule gets no option.
        """
        if not self.rule_changes_need_resources:
            return ()
        sids = next((rule.resources for rule in self.rules.or_else(()) if rule.id == name), ())
        are_managed = sids and all(sid in self.resources.or_else(()) for sid in sids)
        return (f"--resources={','.join(sorted(sids))}",) if are_managed else ()

    def owner(self, vmid: int | None) -> tuple[str, str] | None:
        """Return the node and type of a guest, or None if it does not exist or the guest list was not read."""
        return None if vmid is None or not self.guests.is_read else self.guests.value.get(vmid)


@cached_per_facts
def build_ha_model(facts: ClusterFacts) -> HaModel:
    """Return the cluster-wide HA model. It is empty if the HA files could not be read on any node."""
    names = node_names(facts)
    members = membership(facts)
    source = next((node for node in nodes_by_authority(facts) if _ha_files(node) is not None), None)
    files = _ha_files(source)
    manager = _manager_status(files, names)
    resources = files.resources.or_none if files else None
    agents = _ha_nodes(facts, files, manager)
    manager = with_inferred_disarm(manager, agents, files.present if files else ())
    groups = files.groups.or_none if files else None
    rules = files.rules.or_none if files else None
    releases = {node.name: pve_release(node) for node in facts.responding_nodes}
    return HaModel(
        source_node=source.name if source else "",
        quorate=members.main.quorate if members.main else None,
        files=files,
        manager=manager,
        manager_age=_manager_age(facts, files, manager),
        resources=Seen.derived(
            "the HA resources", None if resources is None else {resource.sid: resource for resource in resources}
        ),
        services={service.sid: service for service in manager.services} if manager else {},
        groups=Seen.derived(
            "the HA groups",
            None if groups is None else {group.name: _with_inventory_names(group, names) for group in groups},
        ),
        rules=Seen.derived(
            "the HA rules", None if rules is None else tuple(_with_inventory_names(rule, names) for rule in rules)
        ),
        node_states=dict(manager.node_status) if manager else {},
        guests=reported_guests(facts),
        lrms=agents,
        major_versions={name: release[0] for name, release in releases.items() if release},
        rule_changes_need_resources=any(release[:2] == RULE_CHANGES_NEED_RESOURCES_IN for release in releases.values()),
    )


@cached_per_facts
def ha_model_for_forecast(facts: ClusterFacts) -> HaModel:
    """Return the HA model. For a saved configuration, assume an active CRM, and online nodes unless it knew better."""
    ha, peers = build_ha_model(facts), membership(facts).peers
    if not (facts.is_config_only and peers):
        return ha
    # A CRM without resources stops updating its status.
    states = ha.node_states if ha.services else {}
    return replace(ha, manager_age=0.0, node_states={peer.name: states.get(peer.name, "online") for peer in peers})


def _ha_files(node: NodeFacts | None) -> HaFiles | None:
    return node[HA].files.or_none if node else None


def _manager_status(files: HaFiles | None, names: NodeNames) -> ManagerStatus | None:
    manager = files.manager.or_none if files else None
    if manager is None or all(name == pve_name for name, pve_name in names.cluster_names.items()):
        return manager
    return replace(
        manager,
        master_node=names.in_inventory(manager.master_node) if manager.master_node else None,
        node_status=tuple((names.in_inventory(node), state) for node, state in manager.node_status),
        maintenance_requested=tuple(names.in_inventory(node) for node in manager.maintenance_requested),
        services=tuple(
            replace(
                service,
                node=names.in_inventory(service.node),
                target=names.in_inventory(service.target) if service.target else None,
                maintenance_node=names.in_inventory(service.maintenance_node) if service.maintenance_node else None,
            )
            for service in manager.services
        ),
    )


def _with_inventory_names(group_or_rule: GroupOrRule, names: NodeNames) -> GroupOrRule:
    return replace(
        group_or_rule, nodes=tuple((names.in_inventory(node), priority) for node, priority in group_or_rule.nodes)
    )


def _ha_nodes(facts: ClusterFacts, files: HaFiles | None, manager: ManagerStatus | None) -> tuple[HaNode, ...]:
    members, names = membership(facts), node_names(facts)
    by_name = {node.name: node for node in facts.nodes}
    known = manager.node_status if manager else ()
    all_nodes = (*by_name, *(peer.name for peer in members.peers), *(node for node, _ in known))
    lrm_statuses = {names.in_inventory(node): seen.or_none for node, seen in files.lrms} if files else {}
    ids = {peer.name: peer.nodeid for peer in members.peers}
    agents = []
    for name in dict.fromkeys(all_nodes):
        node = by_name.get(name)
        own_files = _ha_files(node)
        status, clock = lrm_statuses.get(name), files.clock if files else 0.0
        if node and own_files:
            written = next((seen.or_none for pve_name, seen in own_files.lrms if pve_name == node.pve_name), None)
            status, clock = written or status, own_files.clock
        agents.append(
            HaNode(
                name=name,
                member=ids.get(name) in members.main.members if members.main else None,
                quorate=_is_quorate(node) if node and node.responded else None,
                status=status,
                age=clock - status.timestamp if status else None,
                watchdog=node[HA].watchdog.or_none if node else None,
                units=_ha_units(node) if node else None,
            )
        )
    return tuple(agents)


def _ha_units(node: NodeFacts) -> HaUnits | None:
    states = [service_state(node, unit) for unit in HA_DAEMONS]
    return HaUnits(*(state.value for state in states)) if all(state.is_read for state in states) else None


def _is_quorate(node: NodeFacts) -> bool | None:
    """Return whether the node is quorate: False if its corosync is not running, None if its corosync hangs."""
    if node.quorum.or_none:
        return node.quorum.value.quorate
    return False if node.quorum.kind in (ProblemKind.FAILED, ProblemKind.ABSENT) and not in_no_cluster(node) else None


def _manager_age(facts: ClusterFacts, files: HaFiles | None, manager: ManagerStatus | None) -> float | None:
    """Return the age of the CRM's last status update, by the master's own clock if that node was read."""
    if files is None or manager is None or manager.timestamp is None:
        return None
    own_files = _ha_files(facts.responding_node(manager.master_node or ""))
    if own_files and (own := own_files.manager.or_none) and own.timestamp is not None:
        return own_files.clock - own.timestamp
    return files.clock - manager.timestamp


def is_lrm_cleanly_stopped(lrm: HaNode) -> bool:
    """Return whether a node's LRM was stopped cleanly, which leaves ``restart`` as the mode in its last status.

    An LRM in maintenance mode keeps that mode. If an LRM has crashed, its unit is ``failed``, its last status is
    active, or its node has gone down with it.
    """
    is_inactive = lrm.units is not None and lrm.units.lrm is ServiceState.STOPPED
    return is_inactive and lrm.status is not None and lrm.status.mode in ("restart", "maintenance")


def with_inferred_disarm(
    manager: ManagerStatus | None, lrms: Sequence[HaNode], file_names: Sequence[str] = ()
) -> ManagerStatus | None:
    """Return the manager status, marked as disarmed if all HA services were stopped cleanly.

    It is marked as disarming if all LRMs were stopped but a CRM still runs or a watchdog is still armed.

    Args:
        manager: the manager status as it was read.
        lrms: the HA state of all nodes.
        file_names: the names of the files in /etc/pve/ha.
    """
    observed = [lrm for lrm in lrms if lrm.units]
    if manager is None or manager.disarm or not observed or not all(is_lrm_cleanly_stopped(lrm) for lrm in observed):
        return manager
    crms_stopped = all(lrm.units and lrm.units.crm is ServiceState.STOPPED for lrm in observed)
    disarmed = crms_stopped and not any(lrm.watchdog and lrm.watchdog.armed for lrm in observed)
    mode = "ignore" if SAVED_STATES_FILE in file_names else "freeze"
    return replace(manager, disarm=Disarm(mode, "disarmed" if disarmed else "disarming"))


def is_natively_disarmed(view: HaModel) -> bool:
    """Return whether the CRM itself was asked to disarm HA, so that HA is disarmed or disarming."""
    manager = view.files.manager.or_none if view.files else None
    return manager is not None and manager.disarm is not None


def is_disarmed_by_stopping(view: HaModel) -> bool:
    """Return whether HA was disarmed by stopping its services. Their outdated status is then not a fault."""
    disarm = view.known_disarm
    return disarm is not None and disarm.state == "disarmed" and not is_natively_disarmed(view)


def requested_state_of(resource: HaResource) -> str:
    """Return the requested state. The default is ``started``, for which ``enabled`` is an old alias."""
    return "started" if resource.state in (None, "enabled") else str(resource.state)


def is_wanted_by_ha(resource: HaResource) -> bool:
    """Return whether HA would run the guest. HA starts its guests regardless of ``onboot``."""
    return requested_state_of(resource) == "started"
