"""HA as one picture: the copy of the files that speaks for the cluster, and every node's agent by its own clock."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import TypeVar

from parsers.ha_groups_cfg import HaGroup
from parsers.ha_resources_cfg import HaResource
from parsers.ha_rules_cfg import HaRule
from parsers.lrm_status import LrmStatus
from parsers.manager_status import ManagerStatus, ServiceStatus
from pvefleet.cluster.cached_per_facts import cached_per_facts
from pvefleet.cluster.membership import Membership, in_no_cluster
from pvefleet.cluster.stopped_agents import as_disarmed
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts
from pvefleet.facts.ha import HaFiles, HaUnits, Watchdog
from pvefleet.facts.observation import ProblemKind

SILENT_SECONDS = 30.0
"""A manager or an agent that has not reported for longer is taken for dead, as ``ha-manager status`` does."""
DRIFT_SECONDS = 2.0
"""A report further in the future than this is the work of a wrong clock, as ``ha-manager status`` has it."""
RULES_SINCE = 9
"""The first major version of Proxmox VE whose HA manager has rules in place of groups."""

GroupOrRule = TypeVar("GroupOrRule", HaGroup, HaRule)


@dataclass(frozen=True, slots=True)
class Agent:
    """One node as far as HA is concerned. What was not read is None.

    Attributes:
        member: is it in the partition that speaks for the cluster?
        quorate: does the node itself see quorum?
        age: seconds since its last round, by its own clock where it was read, else by the speaker's.
    """

    name: str
    member: bool | None
    quorate: bool | None
    status: LrmStatus | None
    age: float | None
    watchdog: Watchdog | None
    units: HaUnits | None

    @property
    def fresh(self) -> bool:
        """Is its report new enough to be believed?"""
        return self.age is not None and self.age <= SILENT_SECONDS


@dataclass(frozen=True, slots=True)
class HaView:
    """HA as the speaking node's copy of the files has it. What was not read is None.

    Attributes:
        speaker: the node whose copy it is, or empty. It and all others have their names in hosts.toml.
        quorate: has the speaker's partition quorum?
        manager_age: seconds since the manager's last round, by its own clock where its node was read.
        resources: the configured guests, by sid.
        services: the guests the manager deals with, by sid.
        node_states: the manager's word for each node.
        guests: number to node and type, by the guest list of the speaker.
        majors: the major version of Proxmox VE on each node that was read.
    """

    speaker: str
    quorate: bool | None
    files: HaFiles | None
    manager: ManagerStatus | None
    manager_age: float | None
    resources: Mapping[str, HaResource] | None
    services: Mapping[str, ServiceStatus]
    groups: Mapping[str, HaGroup] | None
    rules: tuple[HaRule, ...] | None
    node_states: Mapping[str, str]
    guests: Mapping[int, tuple[str, str]] | None
    agents: tuple[Agent, ...]
    majors: Mapping[str, int]

    @property
    def nodes(self) -> frozenset[str]:
        """The nodes of the cluster: those that the manager knows, else all that were named."""
        return frozenset(self.node_states) or frozenset(agent.name for agent in self.agents)

    @property
    def used(self) -> bool:
        """Is any guest under HA, by the files that were read?"""
        return bool(self.resources) or bool(self.services)

    @property
    def managed(self) -> bool:
        """Does a manager report?"""
        return self.manager_age is not None and self.manager_age <= SILENT_SECONDS

    @property
    def available(self) -> frozenset[str] | None:
        """The nodes that HA would start a guest on: those it calls online, else the members; None: nobody could say."""
        if self.managed and self.node_states:
            return frozenset(node for node, state in self.node_states.items() if state == "online")
        if all(agent.member is None for agent in self.agents):
            return None
        return frozenset(agent.name for agent in self.agents if agent.member)

    @property
    def all_know_rules(self) -> bool | None:
        """Has every node that was read a release with rules? None where none says its version."""
        return min(self.majors.values()) >= RULES_SINCE if self.majors else None

    @property
    def reads_rules(self) -> bool | None:
        """Does the manager follow rules? By the version of its node, else by that of all nodes if it is one."""
        major = self.majors.get(self.manager.master_node or "") if self.manager else None
        if major is None and len(set(self.majors.values())) == 1:
            major = next(iter(self.majors.values()))
        return None if major is None else major >= RULES_SINCE

    def owner(self, vmid: int | None) -> tuple[str, str] | None:
        """Return node and type of a guest; None where it does not exist, or that was not read."""
        return None if vmid is None or self.guests is None else self.guests.get(vmid)


def ha_view(facts: ClusterFacts, members: Membership) -> HaView:
    """Return HA as one picture; empty where no copy of the files was read."""
    known = _known(facts)
    if members not in known:
        known[members] = _ha_view(facts, members)
    return known[members]


@cached_per_facts
def _known(_facts: ClusterFacts) -> dict[Membership, HaView]:
    """Return the views that were built from these facts. The gate of every guest's lane asks for one."""
    return {}


def _ha_view(facts: ClusterFacts, members: Membership) -> HaView:
    aliases = {node.pve_name: node.name for node in facts.nodes if node.pve_name != node.name}
    speaking = _speaking_node(facts, members)
    files = _files(speaking)
    manager = _manager(files, aliases)
    resources = files.resources.value if files else None
    agents = _agents(facts, members, files, manager, aliases)
    manager = as_disarmed(manager, agents, files.present if files else ())
    groups = files.groups.value if files else None
    rules = files.rules.value if files else None
    return HaView(
        speaker=speaking.name if speaking else "",
        quorate=members.main.quorate if members.main else None,
        files=files,
        manager=manager,
        manager_age=_manager_age(facts, files, manager),
        resources=None if resources is None else {one.sid: one for one in resources},
        services={one.sid: one for one in manager.services} if manager else {},
        groups=None if groups is None else {one.name: _renamed(one, aliases) for one in groups},
        rules=None if rules is None else tuple(_renamed(one, aliases) for one in rules),
        node_states=dict(manager.node_status) if manager else {},
        guests=_guests(facts, speaking, aliases),
        agents=agents,
        majors={node.name: major for node in facts.responding_nodes if (major := _major(node)) is not None},
    )


def _speaking_node(facts: ClusterFacts, members: Membership) -> NodeFacts | None:
    """Return the first node that has the HA files: of the quorate partition if there is one."""
    ranked = [name for part in members.partitions for name in part.viewers]
    by_name = {node.name: node for node in facts.responding_nodes}
    ordered = [by_name[name] for name in ranked] + [
        node for node in facts.responding_nodes if node.name not in set(ranked)
    ]
    return next((node for node in ordered if _files(node) is not None), None)


def _files(node: NodeFacts | None) -> HaFiles | None:
    return node.ha.files.value if node and node.ha else None


def _manager(files: HaFiles | None, aliases: Mapping[str, str]) -> ManagerStatus | None:
    manager = files.manager.value if files else None
    if manager is None or not aliases:
        return manager
    return replace(
        manager,
        master_node=aliases.get(manager.master_node, manager.master_node) if manager.master_node else None,
        node_status=tuple((aliases.get(node, node), state) for node, state in manager.node_status),
        maintenance_requested=tuple(aliases.get(node, node) for node in manager.maintenance_requested),
        services=tuple(
            replace(
                one,
                node=aliases.get(one.node, one.node),
                target=aliases.get(one.target, one.target) if one.target else None,
                maintenance_node=aliases.get(one.maintenance_node or "", one.maintenance_node),
            )
            for one in manager.services
        ),
    )


def _renamed(one: GroupOrRule, aliases: Mapping[str, str]) -> GroupOrRule:
    return replace(one, nodes=tuple((aliases.get(node, node), priority) for node, priority in one.nodes))


def _guests(
    facts: ClusterFacts, speaking: NodeFacts | None, aliases: Mapping[str, str]
) -> Mapping[int, tuple[str, str]] | None:
    candidates = [speaking, *facts.responding_nodes] if speaking else list(facts.responding_nodes)
    owned = next((node.guests_owned.value for node in candidates if node and node.guests_owned.value), None)
    if owned is None:
        return None
    return {guest.vmid: (aliases.get(guest.node, guest.node), guest.type) for guest in owned.guests}


def _agents(
    facts: ClusterFacts,
    members: Membership,
    files: HaFiles | None,
    manager: ManagerStatus | None,
    aliases: Mapping[str, str],
) -> tuple[Agent, ...]:
    by_name = {node.name: node for node in facts.nodes}
    known = manager.node_status if manager else ()
    names = (*by_name, *(peer.name for peer in members.peers), *(node for node, _ in known))
    theirs = {aliases.get(node, node): seen.value for node, seen in files.agents} if files else {}
    ids = {peer.name: peer.nodeid for peer in members.peers}
    agents = []
    for name in dict.fromkeys(names):
        node = by_name.get(name)
        own = _files(node)
        status, clock = theirs.get(name), files.clock if files else 0.0
        if node and own:
            written = next((seen.value for pve_name, seen in own.agents if pve_name == node.pve_name), None)
            status, clock = written or status, own.clock
        agents.append(
            Agent(
                name=name,
                member=ids.get(name) in members.main.members if members.main else None,
                quorate=_quorate(node) if node and node.responded else None,
                status=status,
                age=clock - status.timestamp if status else None,
                watchdog=node.ha.watchdog.value if node and node.ha else None,
                units=node.ha.units.value if node and node.ha else None,
            )
        )
    return tuple(agents)


def _quorate(node: NodeFacts) -> bool | None:
    """Say whether a node sees quorum; one whose corosync is down has none, one whose corosync hangs does not say."""
    if node.quorum.value:
        return node.quorum.value.quorate
    return False if node.quorum.kind in (ProblemKind.FAILED, ProblemKind.ABSENT) and not in_no_cluster(node) else None


def _manager_age(facts: ClusterFacts, files: HaFiles | None, manager: ManagerStatus | None) -> float | None:
    """Return the age of the manager's last round, by the clock that stamped it where that node was read."""
    if files is None or manager is None or manager.timestamp is None:
        return None
    for node in facts.responding_nodes:
        own = _files(node)
        if node.name == manager.master_node and own and own.manager.value and own.manager.value.timestamp is not None:
            return own.clock - own.manager.value.timestamp
    return files.clock - manager.timestamp


def _major(node: NodeFacts) -> int | None:
    version = node.version.value
    first = version.version.partition(".")[0] if version else ""
    return int(first) if first.isdigit() else None
