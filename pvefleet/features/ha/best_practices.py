"""Best-practice checks of HA: whether HA could recover its resources if any one node failed now.

Each started HA resource needs its disks and devices on every node that its rules allow, and enough memory on the node
that HA would choose. HA itself checks none of that. Votes, links and daemons are covered by other findings.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from pvefleet.core.advice import Fix, manual_step, native_step, pvefleet_step, remark
from pvefleet.core.finding import Finding
from pvefleet.core.findings.ha import GUEST_BOUND_TO_ITS_NODE, HARDWARE_WATCHDOG_UNUSED, NODE_WOULD_RUN_OUT_OF_MEMORY
from pvefleet.core.findings.kind import PlaceholderValue
from pvefleet.core.formatting import count, listed, size
from pvefleet.core.storage.types import is_shared
from pvefleet.core.task_call import TaskCall
from pvefleet.facts.observation import polled
from pvefleet.features.guests.needs import Needs, needs_from_config
from pvefleet.features.guests.placement.fit import Doubt, Need, Obstacle, doubt_findings, unmet_needs
from pvefleet.features.guests.placement.node_fit import can_start
from pvefleet.features.guests.placement.remedies import with_remedy
from pvefleet.features.guests.placement.storage_fit import node_storages
from pvefleet.features.guests.placement.target_node import target_node
from pvefleet.features.guests.replicas.coverage import steps_before_move
from pvefleet.features.ha.estimate import check_target_fit, estimate_placement, guest_size
from pvefleet.features.ha.forecast import PredictedOutcome
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import Guest, GuestState
from pvefleet.model.ha.rule_conflicts import abbreviate_names
from pvefleet.model.ha.rules import allowed_nodes_by_sid
from pvefleet.model.ha.state import HaModel, is_wanted_by_ha
from pvefleet.model.nodes.health import unread_source_findings
from pvefleet.model.quorum.state import quorum_row
from pvefleet.model.replicas.volumes import local_disks

_MAX_EVIDENCE_LINES = 40
"""The maximum number of guests in the evidence of one finding."""
SOFTDOG_NAME = "Software Watchdog"
"""The kernel's name for softdog."""


@dataclass(frozen=True, slots=True)
class _StartedResource:
    """An HA resource whose requested state is ``started``.

    Attributes:
        other_nodes: the other nodes on which its rules allow HA to start it.
        is_replicated: whether it has a replication job that is not being removed.
    """

    sid: str
    guest: Guest
    needs: Needs
    other_nodes: frozenset[str]
    is_replicated: bool

    @property
    def blockers(self) -> tuple[str, ...]:
        """Why the guest cannot leave its node. A replica that only some nodes lack is a replication finding."""
        unreplicated = (
            [] if self.is_replicated else [f"disk {disk.key} is local and not replicated" for disk in self.needs.disks]
        )
        return *self.needs.node_bound, *unreplicated, *self.needs.devices


def best_practice_findings(cluster: Cluster, *, reported: Collection[int] = ()) -> Iterator[Finding]:
    """Yield findings for anything that would prevent a recovery after a node failure.

    Requires HA, GUESTS, GUEST_CONFIGS, REPLICATION_CONFIG and ROOM; data that was not read is not judged. Guests are
    checked only if HA keeps them running. *reported* contains the IDs of guests that the caller has already reported
    as unable to leave their node.
    """
    yield from watchdog_findings(cluster.ha)
    protected = tuple(_started_resources(cluster))
    if protected:
        yield from _memory_findings(cluster, protected)
        yield from _pinned_guest_findings(
            cluster, [resource for resource in protected if resource.guest.vmid not in reported]
        )
        yield from _unmet_need_findings(cluster, protected)
        for node in cluster.responding_nodes:
            yield from unread_source_findings(node, polled(node.hardware, node.storage_states, node.device_mappings))


def _started_resources(cluster: Cluster) -> Iterator[_StartedResource]:
    ha, storages = cluster.ha, cluster.storages.or_none
    if not ha.resources.or_none or storages is None:
        return
    nodes = frozenset(node for node in ha.nodes if ha.node_states.get(node) != "gone")
    allowed = allowed_nodes_by_sid(ha)
    for guest in cluster.guests:
        resource = ha.resources.value.get(guest.sid)
        if resource is None or not is_wanted_by_ha(resource) or guest.conf is None or guest.outside:
            continue
        requirements = needs_from_config(guest.vmid, guest.type, guest.conf, storages)
        other_nodes = (allowed.get(guest.sid, nodes) & nodes) - {guest.node}
        is_replicated = any(job.remove_job is None for job in cluster.replication.jobs_of(guest.vmid))
        yield _StartedResource(guest.sid, guest, requirements, other_nodes, is_replicated)


def _memory_findings(cluster: Cluster, protected: Sequence[_StartedResource]) -> Iterator[Finding]:
    """Yield a finding for each node that lacks the memory for what HA would recover there, as ``ha.what-if`` does.

    The check is skipped if a node is offline or in maintenance, or if HA is disarmed. These have their own findings.
    """
    ha, members = cluster.ha, cluster.membership
    all_online = all(lrm.member and ha.node_states.get(lrm.name, "online") == "online" for lrm in ha.lrms)
    free = {node.name: node.hardware.value.free for node in cluster.responding_nodes if node.hardware.or_none}
    if not all_online or not free or ha.known_disarm:
        return
    nodes, quorum = ha.available_nodes.or_else(frozenset()), quorum_row(cluster, members)
    votes = {peer.name: peer.votes for peer in members.peers}
    failing: dict[str, list[str]] = defaultdict(list)
    peak: Counter[str] = Counter()
    for lost in sorted(nodes):
        if quorum.total is None or quorum.needed is None or quorum.total - votes.get(lost, 0) < quorum.needed:
            continue  # Without quorum HA would start nothing. The vote count has its own finding.
        survivors = nodes - {lost}
        displaced_memory = sum(
            guest_size(resource.guest).memory for resource in protected if resource.guest.node == lost
        )
        if displaced_memory <= min((free.get(node, 0) for node in survivors), default=0):
            continue  # Every other node has enough memory for all of these guests.
        demand = _additional_memory(
            cluster, estimate_placement(cluster, ha, lost=frozenset({lost})).outcomes, protected
        )
        for node in sorted(survivors & free.keys()):
            if demand[node] > free[node]:
                failing[node].append(lost)
                peak[node] = max(peak[node], demand[node])
    for node, lost_nodes in failing.items():
        cause = lost_nodes[0] if len(lost_nodes) == 1 else f"one of {listed(lost_nodes)}"
        effect = f"HA would move guests with {size(peak[node])} of memory to {node}, which has {size(free[node])} free"
        fix = (
            manual_step("Free memory on {subject}, or make some guests prefer another node"),
            pvefleet_step("Simulate the failure", TaskCall("ha.what-if --lost {lost}")),
        )
        yield NODE_WOULD_RUN_OUT_OF_MEMORY.finding(node, f"if {cause} failed, {effect}", fix=fix, lost=lost_nodes[0])


def _additional_memory(
    cluster: Cluster, outcomes: Mapping[str, PredictedOutcome], protected: Sequence[_StartedResource]
) -> Counter[str]:
    """Return the additional memory that each node would have to provide."""
    demand: Counter[str] = Counter()
    for resource in protected:
        outcome = outcomes.get(resource.sid)
        if outcome is None or not outcome.runs or outcome.target in ("", outcome.source):
            continue
        if not check_target_fit(cluster, resource.guest, outcome).obstacles:
            demand[outcome.target] += guest_size(resource.guest).memory
            if resource.guest.state is GuestState.RUNNING:
                demand[outcome.source] -= guest_size(resource.guest).memory
    return demand


def _pinned_guest_findings(cluster: Cluster, protected: Sequence[_StartedResource]) -> Iterator[Finding]:
    """Yield a finding for the guests that can start only on their current node although their rules allow others."""
    pinned = [resource for resource in protected if resource.other_nodes and resource.blockers]
    if pinned:
        fix, names = next(filter(None, (_fix_for_pinned_guest(cluster, resource) for resource in pinned)), ((), {}))
        message = f"{count(len(pinned), 'HA resource')} cannot start on another node: {_names(pinned)}"
        evidence = [
            f"{resource.sid} {resource.guest.known_name}".rstrip() + f": {'; '.join(resource.blockers)}"
            for resource in pinned
        ]
        vmids = [resource.guest.vmid for resource in pinned]
        yield GUEST_BOUND_TO_ITS_NODE.finding(
            cluster.subject, message, _truncate(evidence), fix=fix, affected=vmids, **names
        )


def _fix_for_pinned_guest(
    cluster: Cluster, resource: _StartedResource
) -> tuple[Fix, dict[str, PlaceholderValue]] | None:
    """Return a fix for one guest and the values for its placeholders, or None if no fix is known."""
    vmid, node, conf = resource.guest.vmid, resource.guest.node, resource.guest.conf
    if resource.needs.devices:
        fix: Fix = (
            remark("HA waits for the node after a failure if the guest is restricted to it"),
            pvefleet_step(
                "restrict it to that node",
                TaskCall("ha.add-rule {name} --guests {guest} --prefer {node} --strict"),
                condition="If the guest needs a device that only {node} has",
            ),
        )
        return fix, {"name": f"home-{vmid}", "guest": vmid, "node": node}
    storages, working = cluster.storages.or_else({}), _active_storages(cluster)
    disks = list(local_disks(conf, storages)) if conf else []
    if not resource.needs.node_bound:
        used = {disk.name.partition(":")[0] for disk in disks}
        target = next((other for other in sorted(resource.other_nodes) if used <= working.get(other, frozenset())), "")
        fix = (
            pvefleet_step(
                "Move the disks to shared storage, or replicate them to every node on which HA may start the guest",
                TaskCall("replication.create {guest} {node}"),
            ),
        )
        return (fix, {"guest": vmid, "node": target}) if target else None
    is_vm = resource.guest.type == "qemu"
    content = "images" if is_vm else "rootdir"
    shared = (
        storage.id
        for storage in storages.values()
        if is_shared(storage) and content in (storage.content or ("images",))
    )
    shared_storage = next(
        (name for name in shared if all(name in working.get(member, ()) for member in (node, *resource.other_nodes))),
        "",
    )
    disk = next((disk for disk in disks if not disk.name.startswith("/")), None)
    if not shared_storage or not disk:
        return None
    move = ("qm", "disk", "move") if is_vm else ("pct", "move-volume")
    fix = (
        *steps_before_move(cluster.replication, vmid, disk),
        native_step("Move the disks to shared storage, on {node}", "{change}", node="{node}"),
    )
    return fix, {"node": node, "change": (*move, str(vmid), disk.key, shared_storage, "--delete", "1")}


def _active_storages(cluster: Cluster) -> Mapping[str, frozenset[str]]:
    """Return the active storages of each node that reported its storage status."""
    return cluster.answers(lambda node: node.free_space.map(frozenset))


def _unmet_need_findings(cluster: Cluster, protected: Sequence[_StartedResource]) -> Iterator[Finding]:
    """Yield what other nodes lack for a guest that HA may start there, by storage, by resource mapping or by node."""
    nodes = {name: target_node(cluster, name) for name in {name for user in protected for name in user.other_nodes}}
    doubts: dict[int, list[Doubt]] = defaultdict(list)
    unmet: dict[str, list[tuple[_StartedResource, str, Obstacle]]] = defaultdict(list)
    for resource in protected:
        # A host device has the finding of a bound guest, and the caller reports unread storages and mappings.
        needs = replace(resource.needs, devices=())
        others = replace(needs, storages=frozenset(), mapped=())
        for name in sorted(resource.other_nodes):
            storages = node_storages(cluster, name)
            not_enabled = (storages.obstacle("a disk", storage) for storage in sorted(needs.storages) if storages)
            obstacles = unmet_needs((*filter(None, not_enabled), *can_start(needs, nodes[name]).obstacles))
            for obstacle in obstacles:
                unmet[_shared_object(needs, obstacle) or name].append((resource, name, obstacle))
            if not obstacles and nodes[name].machinery:
                doubts[needs.vmid] += can_start(others, nodes[name]).doubts
    yield from (_unmet_need_finding(cluster, subject, found) for subject, found in sorted(unmet.items()))
    yield from doubt_findings(doubts, report=True)


def _shared_object(needs: Needs, obstacle: Obstacle) -> str:
    """Return the storage or the resource mapping that *obstacle* is about, if any."""
    if obstacle.need is Need.STORAGE and obstacle.names:
        return obstacle.names[0]
    return next((device.name for device in needs.mapped if device.key in obstacle.names), "")


def _unmet_need_finding(
    cluster: Cluster, subject: str, found: Sequence[tuple[_StartedResource, str, Obstacle]]
) -> Finding:
    first, node, cause = found[0]
    users = list({resource.sid: resource for resource, _, _ in found}.values())
    places = listed(sorted({name for _, name, _ in found}))
    message = f"HA may start {_names(users)} on {places}, where the start would fail: {cause.why}"
    evidence = _truncate([f"{resource.sid}: {obstacle.why}" for resource, _, obstacle in found])
    exclude = manual_step("exclude it with a strict node affinity rule", condition=f"If {node} must not run the guests")
    rules = pvefleet_step("List the rules", TaskCall("ha.rules"))
    fix = (exclude, *(with_remedy(cluster, first.guest, node, cause).fix or (rules,)))
    vmids = [resource.guest.vmid for resource in users]
    return GUEST_BOUND_TO_ITS_NODE.finding(subject, message, evidence, fix=fix, affected=vmids)


def _names(guests: Sequence[_StartedResource]) -> str:
    return abbreviate_names([resource.sid for resource in guests])


def _truncate(lines: Sequence[str]) -> list[str]:
    omitted = len(lines) - _MAX_EVIDENCE_LINES
    return [*lines[:_MAX_EVIDENCE_LINES], *([f"and {omitted} more"] if omitted > 0 else [])]


def watchdog_findings(ha: HaModel) -> Iterator[Finding]:
    """Yield a finding for each node with HA resources that uses softdog although another module is configured."""
    nodes_with_resources = {service.node for service in ha.services.values()}
    for lrm in ha.lrms:
        module = lrm.watchdog.module if lrm.watchdog and lrm.watchdog.driver == SOFTDOG_NAME else ""
        if lrm.name in nodes_with_resources and module not in ("", "softdog"):
            message = f"{lrm.name} is configured for the hardware watchdog {module}, but uses softdog"
            evidence = [f"WATCHDOG_MODULE={module} in /etc/default/pve-ha-manager", f"watchdog0 is {SOFTDOG_NAME}"]
            yield HARDWARE_WATCHDOG_UNUSED.finding(lrm.name, message, evidence)
