"""The guests that Proxmox VE starts by itself as soon as a node has quorum, and the checks of those starts.

The ``startall`` task of a boot waits until /etc/pve is writable. It then starts the ``onboot`` guests that the node
had before the wait. A node that rejoins is writable a moment before it has the cluster's files, so its own copy counts.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import groupby

from parsers.ha_resources_cfg import HaResource
from pvefleet.core.finding import Finding
from pvefleet.core.findings.output import REQUIRED_SOURCE_UNREAD
from pvefleet.core.findings.quorum import HA_STARTS_SECOND_INSTANCE, NODE_ID_IN_USE, QUORUM_STARTS_SECOND_INSTANCE
from pvefleet.core.formatting import listed
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.facts.guests.machine_states import MACHINE_STATES
from pvefleet.facts.observation import ProblemKind
from pvefleet.facts.pve.ha import HA
from pvefleet.facts.section import Reads
from pvefleet.features.guests.backup import standby
from pvefleet.features.guests.comparison.compare import compare_instances
from pvefleet.features.guests.comparison.model import Difference
from pvefleet.features.guests.steps import gates
from pvefleet.features.guests.steps.pending_imports import blocking_import_findings
from pvefleet.model.cluster import Cluster
from pvefleet.model.cluster_health import is_pmxcfs_writable
from pvefleet.model.ha.state import HaModel, is_wanted_by_ha
from pvefleet.model.membership import unresponsive_members
from pvefleet.model.node import ClusterNode
from pvefleet.model.nodes.standing import Standing
from pvefleet.model.services import ServiceState

READS: Reads = frozenset({GUESTS, HA, MACHINE_STATES})
"""The sections that show which guests start."""


@dataclass(frozen=True, slots=True, order=True)
class _Start:
    """One guest that starts by itself. HA recovers it on another node if *owner* is not among the quorate nodes.

    If it *is_assumed*, the guest's settings could not be read.
    """

    by_ha: bool
    owner: str
    vmid: int
    is_assumed: bool = False


@dataclass(frozen=True, slots=True)
class ReleasedStarts:
    """The value of ``Step.gives_quorum``.

    Attributes:
        nodes: the nodes that have quorum after the step. By default, the members of the main partition.
        prevented: the guests that the step itself keeps from starting.
        prevents_all: the step keeps ``startall`` and HA from starting any guest.
        prevents_ha: the step keeps HA from starting any guest.
        repairs_pmxcfs: the step only starts pmxcfs, so it gives no quorum to a node whose corosync has none.
        assumed: the guests that may start if the node's /etc/pve cannot be read; None if they are unknown.
    """

    nodes: tuple[str, ...] = ()
    prevented: tuple[int, ...] = ()
    prevents_all: bool = False
    prevents_ha: bool = False
    repairs_pmxcfs: bool = False
    assumed: tuple[int, ...] | None = None

    def reads(self, cluster: Cluster) -> Reads:
        """Return what must be polled. Other clusters are read only if a guest starts."""
        if not self._gaining(cluster):
            return Reads()
        if _has_sections(cluster) and self._starts(cluster):
            return READS | standby.READS
        return READS

    def findings(self, cluster: Cluster) -> Iterator[Finding]:
        """Yield why a guest must not start, and the sources without which that is unknown."""
        gaining = self._gaining(cluster)
        if not gaining:
            return
        for name in gaining:
            if _is_member_elsewhere(cluster, name):
                yield NODE_ID_IN_USE.finding(name, f"corosync is not running on {name}, but {name} is a member")
        starts = self._starts(cluster)
        yield from self._unread_findings(cluster, has_starts=bool(starts))
        if not starts:
            return
        yield from _second_instance_findings(cluster, starts, gaining)
        places = ((node, start.vmid) for start in starts for node in _possible_nodes(start, gaining))
        yield from blocking_import_findings(cluster, places)
        yield from standby.unread_findings(cluster)

    def describe(self, cluster: Cluster) -> Iterator[str]:
        """Yield the lines of a plan that name the guests."""
        gaining = self._gaining(cluster)
        if not gaining or not _has_sections(cluster):
            return
        lines = []
        known = (start for start in self._starts(cluster) if not start.is_assumed)
        for (by_ha, owner), starts in groupby(known, key=lambda start: (start.by_ha, start.owner)):
            vmids = ", ".join(str(start.vmid) for start in starts)
            if not by_ha:
                lines.append(f"onboot guests that will start on {owner} as soon as it has quorum: {vmids}")
            elif owner in gaining:
                lines.append(f"HA will start on {owner}: {vmids}")
            else:
                lines.append(f"HA will fence {owner} and recover its guests on a node that their rules allow: {vmids}")
        for name in gaining:
            if (node := cluster.responding_node(name)) is None:
                lines.append(f"unknown which guests will start on {name}: the node was not read")
            elif _waiting_guests(node) is None:
                lines.append(f"unknown which onboot guests will start on {name}: its tasks or guests could not be read")
        if not self.prevents_ha and not cluster.ha.resources.is_read:
            lines.append("unknown which guests HA will start: the HA resources could not be read")
        yield from lines or ["no guest will start by itself when quorum is restored"]

    def _gaining(self, cluster: Cluster) -> tuple[str, ...]:
        """Return those of the nodes that are not known to have quorum already."""
        main = cluster.membership.main
        names = () if self.prevents_all else self.nodes or (main.viewers if main else ())
        return tuple(name for name in names if self._gains_quorum(cluster, name))

    def _gains_quorum(self, cluster: Cluster, name: str) -> bool:
        members, node = cluster.membership, cluster.responding_node(name)
        if node is None:
            return not (members.main and members.main.quorate and name in unresponsive_members(cluster))
        if self.repairs_pmxcfs and node.quorum.or_none and not node.quorum.value.quorate:
            return False
        # A pmxcfs that is too slow for this poll may be working.
        if not node.pmxcfs.is_read and node.is_known_quorate and not self.repairs_pmxcfs:
            return False
        return not is_pmxcfs_writable(cluster, node=name).met

    def _starts(self, cluster: Cluster) -> list[_Start]:
        gaining, ha = self._gaining(cluster), cluster.ha
        has_lrm = not self.prevents_ha and any(_runs_lrm(ha, name) for name in gaining)
        starts = list(_ha_starts(ha, gaining, self.nodes or gaining)) if has_lrm else []
        for node in cluster.responding_nodes:
            if node.name not in gaining:
                continue
            waiting = _waiting_guests(node)
            managed = set() if self.prevents_ha else _left_to_ha(ha, node)
            starts += [_Start(False, node.name, vmid) for vmid in waiting or () if vmid not in managed]
            if waiting is None or (has_lrm and not ha.resources.is_read):
                assumed = set(self.assumed or ()) - managed - set(waiting or ())
                starts += [_Start(waiting is not None, node.name, vmid, is_assumed=True) for vmid in assumed]
        stopped = (start for start in starts if not cluster.has_process(start.vmid, on=start.owner).is_yes)
        return sorted(start for start in stopped if start.vmid not in self.prevented)

    def _unread_findings(self, cluster: Cluster, *, has_starts: bool) -> Iterator[Finding]:
        gaining, nodes = self._gaining(cluster), cluster.responding_nodes
        names = [node.name for node in nodes if node.name in gaining and _waiting_guests(node) is None]
        if names and self.assumed is None:
            message = f"could not determine which onboot guests will start on {listed(names)}"
            yield REQUIRED_SOURCE_UNREAD.finding("machine_states", message)
        if has_starts and (names := [node.name for node in nodes if not node.guest_processes.is_read]):
            message = f"could not determine whether the guests that will start are running on {listed(names)}"
            yield REQUIRED_SOURCE_UNREAD.finding("guest_processes", message)


def _waiting_guests(node: ClusterNode) -> Sequence[int] | None:
    """Return the guests for which the node's ``startall`` waits; None if they are unknown."""
    states = node.guest_states.or_none
    return None if states is None else states.waiting_guests


def _left_to_ha(ha: HaModel, node: ClusterNode) -> set[int]:
    """Return the guests that ``startall`` skips, whether it reads the node's own HA resources or the cluster's."""
    files = node.ha_files.or_none
    cluster = tuple(ha.resources.or_else({}).values())
    own = cluster if files is None or not files.resources.is_read else files.resources.value
    return _managed(cluster) & _managed(own)


def _managed(resources: Sequence[HaResource]) -> set[int]:
    return {resource.vmid for resource in resources if resource.state != "ignored" and resource.vmid is not None}


def _has_sections(cluster: Cluster) -> bool:
    return all(node.sections >= READS for node in cluster.responding_nodes)


def _ha_starts(ha: HaModel, gaining: Sequence[str], present: Sequence[str]) -> Iterator[_Start]:
    """Yield the HA guests of the *gaining* nodes. A partition that becomes quorate also recovers those of the rest."""
    if ha.manager and ha.manager.disarm:
        return
    for sid, resource in ha.resources.or_else({}).items():
        service, owner = ha.services.get(sid), ha.owner(resource.vmid)
        if owner is None or not is_wanted_by_ha(resource) or (service and service.state == "error"):
            continue
        # A frozen resource waits for its own node.
        is_recovered = not ha.quorate and owner[0] not in present and not (service and service.state == "freeze")
        if owner[0] in gaining or is_recovered:
            yield _Start(True, owner[0], resource.vmid)


def _possible_nodes(start: _Start, gaining: Sequence[str]) -> Sequence[str]:
    return (start.owner,) if start.owner in gaining else gaining


def _runs_lrm(ha: HaModel, node: str) -> bool:
    """Return whether the node's LRM may be running or about to run. Only an LRM starts HA guests."""
    return not any(lrm.name == node and lrm.units and lrm.units.lrm is ServiceState.STOPPED for lrm in ha.lrms)


def _is_member_elsewhere(cluster: Cluster, name: str) -> bool:
    """Check that corosync is not running on the host, although a quorate node sees a member with its node ID."""
    node = cluster.responding_node(name)
    is_stopped = node is not None and node.quorum.kind is ProblemKind.FAILED
    return is_stopped and any(map(cluster.is_quorate_member, cluster.membership.seen_by(name)))


def _second_instance_findings(cluster: Cluster, starts: list[_Start], gaining: Sequence[str]) -> Iterator[Finding]:
    """Yield a finding for each node on which a guest would start that exists elsewhere.

    Without quorum, a guest can be neither held nor reconfigured. The fixes therefore stop what would start the guest.
    """
    elsewhere, ha = _instances_elsewhere(cluster, starts), cluster.ha
    conflicts: dict[tuple[bool, str], dict[int, str]] = {}
    for start in starts:
        if conflict := elsewhere.get(start.vmid) or _other_owner(cluster, start):
            nodes = [node for node in gaining if _runs_lrm(ha, node)] if start.by_ha else [start.owner]
            for node in nodes:
                conflicts.setdefault((start.by_ha, node), {})[start.vmid] = conflict
    for (by_ha, node), reasons in conflicts.items():
        kind = HA_STARTS_SECOND_INSTANCE if by_ha else QUORUM_STARTS_SECOND_INSTANCE
        message = f"with quorum, {node} could start a second instance of {gates.format_vmids(list(reasons))}"
        yield kind.finding(node, message, list(reasons.values()), affected=reasons)


def _instances_elsewhere(cluster: Cluster, starts: Sequence[_Start]) -> dict[int, str]:
    """Return a clause for each guest that runs or would start on another node, or that a standby has taken over."""
    comparison = compare_instances(cluster)
    found = {pair.original.vmid: pair.description for pair in standby.second_instances(cluster)}
    first_owners: dict[int, str] = {}
    for start in starts:
        if (first := first_owners.setdefault(start.vmid, start.owner)) != start.owner:
            found[start.vmid] = f"guest {start.vmid} would start on both {first} and {start.owner}"
        nodes = cluster.nodes_with_process.get(start.vmid, ())
        running = [node for node in nodes if _has_cluster_vmid(cluster, start.vmid, node)]
        running += [other.node for other in comparison.of(start.vmid) if other.kind is Difference.SECOND_INSTANCE]
        if running:
            found[start.vmid] = f"guest {start.vmid} is running on {running[0]}"
    return found


def _has_cluster_vmid(cluster: Cluster, vmid: int, node: str) -> bool:
    """Check that the VMID alone identifies the process. A host outside the cluster may have unrelated guests."""
    if node not in cluster.outside_hosts:
        return True
    # A separated member moves its configurations away before it rejoins, while its guests keep running.
    has_config = any(guest.vmid == vmid for guest in cluster.node(node).known_guests.or_else(()))
    return cluster.outside_hosts[node] is Standing.HALF_JOINED and not has_config


def _other_owner(cluster: Cluster, start: _Start) -> str:
    """Return a clause if the quorate partition does not assign the guest to the member that would start it."""
    ha = cluster.ha
    is_authoritative = cluster.is_quorate_member(ha.source_node)
    if not ha.guests.is_read or not is_authoritative or start.owner in cluster.outside_hosts:
        return ""
    if (owner := ha.owner(start.vmid)) is None:
        return f"guest {start.vmid} no longer exists in the cluster"
    return "" if owner[0] == start.owner else f"guest {start.vmid} now belongs to {owner[0]}"
