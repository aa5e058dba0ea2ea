"""Findings for ``cluster.remove``: its blockers, and the settings that still refer to the removed nodes."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from pvefleet.core.advice import Fix, manual_step, pvefleet_step, remark
from pvefleet.core.finding import Finding
from pvefleet.core.findings.expected import OFFLINE_NODE_NOT_CHECKED
from pvefleet.core.findings.guests import GUESTS_OF_FORMER_NODE
from pvefleet.core.findings.joining import NODE_SEPARATED
from pvefleet.core.findings.removal import (
    CEPH_MAY_NEED_NODE,
    CEPH_ON_LEAVING_NODE,
    CONFIG_REFERS_TO_LEAVING_NODE,
    DEAD_NODE_HAS_LAST_DATA,
    GUESTS_REMAIN_ON_REMOVED_NODE,
    LEAVING_NODE_HAS_GUESTS,
    LEAVING_NODE_IS_REPLICA_TARGET,
    LEAVING_NODE_UNREACHABLE,
    MUST_NOT_BOOT_AGAIN,
    NO_MEMBER_WOULD_REMAIN,
    NODE_NOT_DEAD,
    NODE_NOT_IN_CLUSTER,
    NODE_WOULD_MISS_CHANGE,
    POWER_OFF_UNVERIFIABLE,
    QDEVICE_REMOVED_WITH_NODE,
    REMAINING_NODE_WOULD_SELF_FENCE,
)
from pvefleet.core.findings.rescue import failover_command
from pvefleet.core.formatting import count
from pvefleet.core.task_call import TaskCall
from pvefleet.features.guests.replicas import last_copy
from pvefleet.features.membership import removal
from pvefleet.features.membership.remove_drain import incoming_jobs
from pvefleet.model import cluster_health
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import resource_id
from pvefleet.model.membership import is_in_nodelist
from pvefleet.model.node import ClusterNode
from pvefleet.model.nodes import references as node_references
from pvefleet.model.nodes.separated import separated_nodes
from pvefleet.model.nodes.standing import Standing
from pvefleet.model.quorum import expected_votes as expected
from pvefleet.model.replicas.jobs import effective_target

_DRAIN = (
    pvefleet_step(
        "Let the removal migrate the node's guests and remove the replication jobs to it",
        TaskCall("cluster.remove {subject} --drain"),
    ),
)
_REPAIR_FIRST = (
    remark("{subject} is still running"),
    manual_step("Repair the node before you remove it"),
    pvefleet_step("Show its state", TaskCall("cluster.status")),
)


def removal_findings(cluster: Cluster, names: Sequence[str], *, dead: bool, provable: bool) -> Iterator[Finding]:
    """Yield the findings for removing the nodes *names*. See ``RemoveNode`` for *dead* and *provable*."""
    staying = tuple(name for name in expected.online_nodes(cluster) if name not in names)
    if not staying:
        yield NO_MEMBER_WOULD_REMAIN.finding(
            names[0], f"removing {', '.join(names)} would leave no online cluster member"
        )
        return
    for node in (node for node in cluster.nodes if node.name in names):
        if dead:
            yield from _dead_node_findings(cluster, node, provable=provable)
            yield from _ceph_findings(cluster, node, staying)
            yield from _last_copy_findings(cluster, node, names)
        else:
            yield from _running_node_findings(cluster, node, provable=provable)
            # An unreachable node already blocks the removal, and its volumes cannot be compared.
            replicas = last_copy.replicas_on_nodes(cluster, (node.name,)) if node.responded else ()
            yield from last_copy.findings(cluster, replicas)
        yield from _reference_findings(cluster, node, staying, dead=dead, provable=provable)
    yield from _offline_node_findings(cluster, names, staying, dead=dead)
    runs = removal.needs_shutdown(cluster, names, dead=dead)
    device = removal.qdevice_to_remove(cluster, names, leaving_node_runs=runs)
    if device:
        offline = ", ".join(name for name in expected.offline_nodes(cluster) if name not in names)
        timing = f"must be removed after {offline} is back online" if offline and not runs else "will also be removed"
        yield QDEVICE_REMOVED_WITH_NODE.finding(cluster.name, f"the QDevice on {device} {timing}", server=device)


def _dead_node_findings(cluster: Cluster, node: ClusterNode, *, provable: bool) -> Iterator[Finding]:
    if cluster.standing_of(node.name) in (Standing.MEMBER, Standing.HALF_JOINED):
        finding = NODE_NOT_DEAD.finding(node.name, f"cannot remove {node.name} with --dead: the node is still running")
        # Omitting --dead helps only if nothing blocks the removal of the running node.
        if blocker := next(_running_node_findings(cluster, node, provable=provable), None):
            finding = replace(finding, evidence=(blocker.message, *blocker.evidence)).with_advice(blocker.advice)
        yield finding
    guests = cluster.reported_on(node.name)
    if guests:
        numbers = ", ".join(map(str, guests))
        message = f"removing {node.name} would leave {count(len(guests), 'guest')} without a node: {numbers}"
        # A failover is possible only while the node is in the nodelist.
        fix = () if is_in_nodelist(cluster, node.name) else GUESTS_OF_FORMER_NODE.fix
        evidence, vmids = tuple(_recovery_lines(cluster, tuple(guests.items()))), ",".join(map(str, guests))
        yield GUESTS_REMAIN_ON_REMOVED_NODE.finding(node.name, message, evidence, fix=fix, guests=vmids)


def _last_copy_findings(cluster: Cluster, node: ClusterNode, names: Sequence[str]) -> Iterator[Finding]:
    """Yield a finding if the dead *node* may hold the only data of guests that belong to other nodes."""
    view = cluster.replication
    copied = {job.guest for job in view.jobs if effective_target(view, job) == node.name}
    dropped = [replica for replica in last_copy.replicas_on_nodes(cluster, names) if replica[0] in copied]
    lost = [f"{finding.subject}: {', '.join(finding.evidence)}" for finding in last_copy.findings(cluster, dropped)]
    if lost:
        yield DEAD_NODE_HAS_LAST_DATA.finding(
            node.name, f"{node.name} may hold the only remaining data of {count(len(lost), 'guest')}", lost
        )


def _running_node_findings(cluster: Cluster, node: ClusterNode, *, provable: bool) -> Iterator[Finding]:
    state = cluster.standing_of(node.name)
    if state is Standing.AWAY or (state is Standing.MEMBER and not node.responded):
        problem = "offline in corosync" if node.responded else "unreachable"
        # --dead is refused for a node that shows a sign of life.
        fix: Fix = ()
        if node.responded or state is Standing.MEMBER:
            fix = _REPAIR_FIRST
        elif cluster.reported_on(node.name):
            text = "Fail over its guests first, which is no longer possible after the removal"
            fix = (pvefleet_step(text, failover_command(node.name)), *LEAVING_NODE_UNREACHABLE.fix)
        message = f"cannot shut down {node.name} for removal: the node is {problem}"
        yield LEAVING_NODE_UNREACHABLE.finding(node.name, message, fix=fix)
        return
    empty = removal.has_no_guests(cluster, node=node.name, pve_name=node.pve_name)
    if not empty.met and node.name in separated_nodes(cluster):
        evidence = [f"{node.name} was separated from the cluster, so its guests cannot migrate until it joins again"]
        yield LEAVING_NODE_HAS_GUESTS.finding(node.name, empty.why, evidence, fix=NODE_SEPARATED.fix)
    elif not empty.met:
        yield LEAVING_NODE_HAS_GUESTS.finding(node.name, empty.why, fix=_DRAIN if provable else ())
    services = node.ceph_services.or_none
    if services:
        message = f"{node.name} runs Ceph services: {', '.join(services)}"
        yield CEPH_ON_LEAVING_NODE.finding(node.name, message, name=node.pve_name)
    if state is Standing.MEMBER and not provable:
        message = f"no BMC is configured to confirm that {node.name} is powered off after its shutdown"
        yield POWER_OFF_UNVERIFIABLE.finding(node.name, message)


def _recovery_lines(cluster: Cluster, guests: Sequence[tuple[int, str]]) -> Iterator[str]:
    """Yield lines that list which of a dead node's guests HA recovers and which need manual recovery."""
    managed = cluster.ha.resources.or_none
    if managed is None:
        yield "could not determine which of these guests are HA resources"
        return
    recovered = {sid for sid, resource in managed.items() if resource.state not in ("disabled", "ignored")}
    by_ha = [str(vmid) for vmid, kind in guests if resource_id(kind, vmid) in recovered]
    others = [str(vmid) for vmid, kind in guests if resource_id(kind, vmid) not in recovered]
    if by_ha:
        yield f"guests that HA recovers: {', '.join(by_ha)}"
    if others:
        yield f"guests that need manual recovery: {', '.join(others)}"


def _ceph_findings(cluster: Cluster, node: ClusterNode, staying: Sequence[str]) -> Iterator[Finding]:
    """Yield a finding if the cluster uses Ceph. The dead node cannot report its services, and Ceph is not queried."""
    name = node.pve_name
    if not any(peer.ceph_services.or_none for peer in cluster.responding_nodes if peer.name in staying):
        return
    commands = [
        f"ceph osd out $(ceph osd ls-tree {name})  # then wait for HEALTH_OK",
        f"for id in $(ceph osd ls-tree {name}); do ceph osd safe-to-destroy $id; done  # purge only the safe OSDs",
        f"ceph osd crush remove {name}",
    ]
    if node_references.has_ceph_monitor(node_references.find_node_references(cluster, name, staying), name):
        commands.insert(0, f"ceph mon remove {name}  # then delete its section from /etc/pve/ceph.conf")
    message = f"Ceph may still have OSDs or a monitor registered on {node.name}"
    yield CEPH_MAY_NEED_NODE.finding(node.name, message, commands, node=staying[0])


def _reference_findings(
    cluster: Cluster, node: ClusterNode, staying: Sequence[str], *, dead: bool, provable: bool
) -> Iterator[Finding]:
    """Yield the settings that refer to *node*, and the consequences of its former membership."""
    lines = node_references.find_node_references(cluster, node.pve_name, staying)
    jobs = node_references.jobs_replicating_to(lines, node.pve_name)
    if jobs and not dead:
        commands = tuple(TaskCall("replication.delete", job) for job in jobs)
        message = f"{node.name} is the target of {count(len(jobs), 'replication job')}"
        fix: Fix = _DRAIN if provable and incoming_jobs(cluster, node.name) else ()
        fix = NODE_SEPARATED.fix if node.name in separated_nodes(cluster) else fix
        yield LEAVING_NODE_IS_REPLICA_TARGET.finding(node.name, message, commands, fix=fix, job=jobs[0])
    if not dead:
        lines = tuple(
            line for line in lines if line.file != node_references.REPLICATION_CFG or line.text.startswith("source ")
        )
    other = cluster.node(staying[0]).pve_name
    settings = [
        node_references.removal_advice(line, node.pve_name, other, cluster.ha, dead=dead)
        for line in lines
        if not node_references.is_ssh_key_of(line, node.pve_name)
    ]
    if settings:
        message = f"{node.name} is referenced by {count(len(settings), 'setting')} in /etc/pve"
        yield CONFIG_REFERS_TO_LEAVING_NODE.finding(node.name, message, settings, node=staying[0], name=node.pve_name)
    if cluster.standing_of(node.name) in (Standing.MEMBER, Standing.AWAY):
        message = f"after its removal, {node.name} must never boot on this network with its current installation"
        yield MUST_NOT_BOOT_AGAIN.finding(node.name, message)
    if (
        not is_in_nodelist(cluster, node.name)
        and not cluster.reported_on(node.name)
        and removal.is_node_cleaned_up(cluster, pve_name=node.pve_name, staying=staying).met
    ):
        message = f"{node.name} is not in the cluster and has no leftover files in /etc/pve"
        yield NODE_NOT_IN_CLUSTER.finding(node.name, message)


def _offline_node_findings(
    cluster: Cluster, names: Sequence[str], staying: Sequence[str], *, dead: bool
) -> Iterator[Finding]:
    """Yield the findings for offline nodes, and for a temporary loss of quorum during the removal."""
    lowered_votes = removal.expected_votes_for_removal(
        cluster, names, with_qdevice=not removal.needs_shutdown(cluster, names, dead=dead)
    )
    for name in expected.offline_nodes(cluster):
        if name not in names and not lowered_votes:
            yield NODE_WOULD_MISS_CHANGE.finding(
                name, f"{name} is offline and would not rejoin the cluster automatically after the nodelist changes"
            )
        elif not removal.are_down_or_unconfigured(cluster, names=(name,)).met and (dead or name not in names):
            if proof := cluster.evidence_for(name):
                yield from proof.findings
            else:
                message = f"{name} is offline and has not been checked for signs of life"
                yield OFFLINE_NODE_NOT_CHECKED.finding(name, message)
    status = expected.main_quorum_status(cluster)
    if lowered_votes and not dead and status is not None and status.quorate:
        for name in cluster_health.armed_nodes(removal.restrict_to_nodes(cluster, staying)):
            message = f"{name} would temporarily lose quorum while its HA watchdog is armed"
            yield REMAINING_NODE_WOULD_SELF_FENCE.finding(name, message)
