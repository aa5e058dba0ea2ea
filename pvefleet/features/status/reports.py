"""The reports of ``cluster.status``, ``cluster.nodes`` and ``cluster.links``, as pure functions of the facts."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace

from pvefleet.core.finding import Finding
from pvefleet.core.findings.config import CONF_FAILS_RESTART
from pvefleet.core.findings.guests import IMPORT_PENDING, ONBOOT_START_FAILED, SNAPSHOT_INCOMPLETE, STALE_GUEST_LOCK
from pvefleet.core.findings.ha import HA_DISARMED, HA_FAILOVER_IN_PROGRESS, IN_MAINTENANCE, WATCHDOG_WITHOUT_QUORUM
from pvefleet.core.findings.node import NODE_DOWN
from pvefleet.core.findings.quorum import COROSYNC_NOT_RUNNING, COROSYNC_UNRESPONSIVE, EXPECTED_VOTES_SET_MANUALLY
from pvefleet.core.findings.replication import JOB_DISABLED, ONLY_REPLICAS_REMAIN
from pvefleet.core.findings.runs import RUN_UNFINISHED
from pvefleet.core.grouping import grouped
from pvefleet.core.report import LinkAddress
from pvefleet.facts.observation import ProblemKind, polled
from pvefleet.features.diagnosis.host_health.disk_space import disk_space_findings, storage_usage
from pvefleet.features.diagnosis.host_health.hung_mounts import (
    hung_mount_findings,
    offline_storage_findings,
    suspected_storage_findings,
    suspected_storages,
)
from pvefleet.features.diagnosis.host_health.services import daemon_findings, stalled_daemon_findings
from pvefleet.features.diagnosis.host_health.stalled_tasks import stalled_task_findings
from pvefleet.features.diagnosis.host_health.thin_pools import thin_pool_findings, with_thin_pool_as_cause
from pvefleet.features.diagnosis.host_health.zfs_pools import pool_state_findings
from pvefleet.features.diagnosis.sources.silent_tasks import SILENT_TASKS
from pvefleet.features.guests.backup.restore_tests import leftover_test_findings
from pvefleet.features.guests.owed_findings import owed_guest_findings
from pvefleet.features.guests.real_state import displayed_state
from pvefleet.features.guests.real_state_findings import (
    missed_onboot_findings,
    real_state_findings,
    stopped_ha_guest_findings,
)
from pvefleet.features.guests.rescue_findings import (
    failback_findings,
    suspended_failback_findings,
    with_recovery_from_copy,
    with_start_first,
)
from pvefleet.features.guests.steps.pending_imports import endangered_guest_findings
from pvefleet.features.ha.checks import ha_findings, ha_summary
from pvefleet.features.replication.status import replication_findings, replication_summary
from pvefleet.features.reporting.cluster_findings import cluster_findings
from pvefleet.features.reporting.fields import common_fields
from pvefleet.features.status.crashed_guests import crashed_guest_findings
from pvefleet.features.status.guard_checks import kept_data_findings
from pvefleet.features.status.guest_rows import guest_rows
from pvefleet.features.status.report import (
    LinksReport,
    NodeRow,
    NodesReport,
    NodeState,
    Override,
    OverrideKind,
    StatusReport,
    StorageUsage,
    UsageRow,
)
from pvefleet.features.status.run_findings import run_findings, stopped_runs_by_guest
from pvefleet.features.status.sections import USAGE_SECTIONS
from pvefleet.features.status.sources.memory_usage import MEMORY_USAGE
from pvefleet.features.status.stale_locks import stale_lock_findings
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import GuestState
from pvefleet.model.guests.ownership import guest_list_of, guests_on, reported_guests
from pvefleet.model.membership import Membership, in_no_cluster
from pvefleet.model.network.isolation import isolated_observers
from pvefleet.model.network.links import link_rows
from pvefleet.model.node import ClusterNode
from pvefleet.model.nodes.black_box import agent_findings, last_seen_findings
from pvefleet.model.nodes.health import unread_source_findings
from pvefleet.model.nodes.next_boot import kernel_findings
from pvefleet.model.nodes.overload import is_unread_due_to_load
from pvefleet.model.nodes.write_failures import write_failure_findings
from pvefleet.model.quorum.config_consistency import agreed_config_version, running_config_version
from pvefleet.model.quorum.qdevice import qdevice_row
from pvefleet.model.quorum.state import is_quorum_tool_slow, quorum_row
from pvefleet.model.runs.last_shutdown import pending_start_findings, with_start_as_fix
from pvefleet.model.unread_sources import findings_until_unread

_KINDS = {
    EXPECTED_VOTES_SET_MANUALLY: OverrideKind.EXPECTED_VOTES,
    HA_DISARMED: OverrideKind.HA_DISARMED,
    IN_MAINTENANCE: OverrideKind.MAINTENANCE,
    JOB_DISABLED: OverrideKind.REPLICATION_DISABLED,
}


def overrides(findings: Sequence[Finding]) -> tuple[Override, ...]:
    """Return one override per kind and message. All disabled replication jobs share one override."""
    found: list[Override] = []
    for code, kind in _KINDS.items():
        matching = [finding for finding in findings if finding.code == code]
        if kind is OverrideKind.REPLICATION_DISABLED and len(matching) > 1:
            jobs = tuple(finding.subject for finding in matching)
            found.append(Override(kind, jobs, f"{len(jobs)} replication jobs are disabled: {', '.join(jobs)}"))
        else:
            found += [Override(kind, (finding.subject,), finding.message) for finding in matching]
    return tuple(found)


def urgent_storage_findings(cluster: Cluster) -> list[Finding]:
    """Return the storage faults that are cheap to detect. They name the guests at risk if GUEST_CONFIGS was read."""
    pools = (*pool_state_findings(cluster), *thin_pool_findings(cluster))
    return [*pools, *hung_mount_findings(cluster), *disk_space_findings(cluster)]


def _confirmed_storage_findings(cluster: Cluster) -> Iterator[Finding]:
    """Yield the findings from the sections that ``cluster.status`` reads only if a storage may hang."""
    yield from suspected_storage_findings(cluster)
    yield from offline_storage_findings(cluster)
    explained = {name for nodes in suspected_storages(cluster).values() for name in nodes}
    for node in cluster.responding_nodes:
        storages = () if node.name in explained else (node.probed_storage_states,)
        yield from unread_source_findings(node, polled(*storages, node[SILENT_TASKS]))
    if all(SILENT_TASKS in node.sections for node in cluster.responding_nodes):
        yield from stalled_task_findings(cluster)


def status_findings(
    cluster: Cluster,
    members: Membership,
    *,
    rpo_seconds: float | None = None,
    storage_facts: Cluster | None = None,
) -> list[Finding]:
    """Return the cluster's current problems, causes first. HA and replication are included if they were read.

    *rpo_seconds* is the maximum age of a replica; if it is None, the age is not checked. *storage_facts*
    replace *cluster* for the findings about storages.
    """
    found: list[Finding] = []

    def add(*finders: Callable[[Cluster], Iterable[Finding]], source: Cluster = cluster) -> None:
        for find in finders:
            found.extend(findings_until_unread(find, source))

    add(lambda _: cluster_findings(cluster, members), pending_start_findings, run_findings, write_failure_findings)
    add(urgent_storage_findings, source=storage_facts or cluster)
    if storage_facts:
        add(_confirmed_storage_findings, source=storage_facts)
    add(daemon_findings)
    add(stalled_daemon_findings, source=storage_facts or cluster)
    if cluster.was_polled(lambda node: node.ha_files):
        add(ha_findings, stopped_ha_guest_findings)
    add(failback_findings)
    if cluster.was_polled(lambda node: node.replication_jobs):
        add(lambda _: replication_findings(cluster, rpo_seconds=rpo_seconds))
    add(stale_lock_findings)
    add(lambda _: (with_thin_pool_as_cause(cluster, finding) for finding in real_state_findings(cluster)))
    add(endangered_guest_findings)
    blocked = [_owner(finding) for finding in found if finding.code in _CAUSES[ONBOOT_START_FAILED]]
    add(lambda _: missed_onboot_findings(cluster, [int(vmid) for vmid in blocked if vmid.isdecimal()]))
    add(owed_guest_findings, crashed_guest_findings, suspended_failback_findings)
    add(kept_data_findings, leftover_test_findings, kernel_findings, agent_findings, last_seen_findings)
    found = list(with_start_first(cluster, with_recovery_from_copy(cluster, found)))
    return _merge_consequences(with_start_as_fix(found), stopped_runs_by_guest(cluster))


_CAUSES: Mapping[str, frozenset[str]] = {
    HA_FAILOVER_IN_PROGRESS: frozenset({NODE_DOWN}),
    WATCHDOG_WITHOUT_QUORUM: frozenset({COROSYNC_NOT_RUNNING, COROSYNC_UNRESPONSIVE}),
    ONBOOT_START_FAILED: frozenset({STALE_GUEST_LOCK, SNAPSHOT_INCOMPLETE, ONLY_REPLICAS_REMAIN, IMPORT_PENDING}),
    # What a failed step has left on a guest belongs to its run, whose lease blocks any other fix.
    STALE_GUEST_LOCK: frozenset({RUN_UNFINISHED}),
    SNAPSHOT_INCOMPLETE: frozenset({RUN_UNFINISHED}),
}
"""For a finding about a node or guest, the faults of the same node or guest, or of its run, that cause it."""


def _owner(finding: Finding) -> str:
    """Return the finding's subject, or the VMID if the subject is a snapshot."""
    return finding.subject.partition("/")[0]


def _merge_consequences(findings: Sequence[Finding], runs: Mapping[str, str]) -> list[Finding]:
    """Merge each consequence into the evidence of its cause. *runs* has the stopped run of each guest, by VMID."""
    parts: dict[Finding, list[str]] = {}
    independent = []
    by_owner: dict[str | None, list[Finding]] = grouped((_owner(finding), finding) for finding in findings)
    for finding in findings:
        owners = (_owner(finding), runs.get(_owner(finding))) if finding.code in _CAUSES else ()
        candidates = (other for owner in owners for other in by_owner.get(owner, ()))
        cause = next((other for other in candidates if other.code in _CAUSES[finding.code]), None)
        if cause is None:
            independent.append(finding)
        else:
            parts.setdefault(cause, []).append(finding.message)
    return [
        replace(finding, evidence=(*finding.evidence, *parts[finding])) if finding in parts else finding
        for finding in independent
    ]


def status_report(
    cluster: Cluster,
    *,
    rpo_seconds: float | None = None,
    storage_facts: Cluster | None = None,
    confirmed: Sequence[Finding] = (),
) -> StatusReport:
    """Return the report of ``cluster.status``. See :func:`status_findings` for the other options.

    *confirmed* are findings that needed two polls. They come first, because they cannot wait for another repair.
    """
    members = cluster.membership
    findings = [*confirmed, *status_findings(cluster, members, rpo_seconds=rpo_seconds, storage_facts=storage_facts)]
    return StatusReport(
        **common_fields(cluster, findings),
        config_version=agreed_config_version(cluster),
        quorum=quorum_row(cluster, members),
        qdevice=qdevice_row(cluster, members),
        overrides=overrides(findings),
        nodes=node_rows(cluster),
        links=link_rows(cluster, members),
        guests=guest_rows(cluster),
        ha=ha_summary(cluster) if cluster.was_polled(lambda node: node.ha_files) else None,
        replication=replication_summary(cluster) if cluster.was_polled(lambda node: node.replication_jobs) else None,
        usage=usage_rows(cluster),
    )


def nodes_report(cluster: Cluster) -> NodesReport:
    """Return the report of ``cluster.nodes``: the nodes and what is wrong with them."""
    report = status_report(cluster)
    findings = [finding for finding in report.findings if not finding.code.startswith("LNK")]
    return NodesReport(**common_fields(cluster, findings), nodes=report.nodes)


def links_report(cluster: Cluster) -> LinksReport:
    """Return the report of ``cluster.links``: the link matrix and what is wrong with links and membership."""
    report = status_report(cluster)
    prefixes = ("LNK", "NOD", "COR", "QUO", "OUT", CONF_FAILS_RESTART)
    findings = [finding for finding in report.findings if finding.code.startswith(prefixes)]
    names = tuple(node.name for node in report.nodes)
    return LinksReport(**common_fields(cluster, findings), node_names=names, links=report.links)


def node_rows(cluster: Cluster) -> tuple[NodeRow, ...]:
    """Return one row per node of hosts.toml, then one per member that hosts.toml does not list."""
    rows = [_row(cluster, node) for node in cluster.nodes]
    rows += [_unlisted(cluster, peer.name) for peer in cluster.membership.peers if not cluster.find_node(peer.name)]
    return tuple(sorted(rows, key=lambda row: row.nodeid or 0)) if cluster.here else tuple(rows)


def _row(cluster: Cluster, node: ClusterNode) -> NodeRow:
    members = cluster.membership
    peer = members.by_name(node.name)
    quorum = node.quorum.or_none
    machine = node.machine.or_none
    vms, vms_running, containers, containers_running = _guest_counts(cluster, node)
    return NodeRow(
        name=node.name,
        nodeid=peer.nodeid if peer else (quorum.nodeid if quorum else None),
        state=_state(cluster, node, members),
        votes=peer.votes if peer else None,
        quorate=quorum.quorate if quorum else None,
        member_of=tuple(members.name_of(member.nodeid) for member in quorum.members) if quorum else (),
        addresses=tuple(LinkAddress(number, address) for number, address in peer.addresses) if peer else (),
        version=node.version.value.version if node.version.or_none else None,
        uptime_seconds=machine.uptime if machine else None,
        config_version=running_config_version(node),
        clock_offset_seconds=round(machine.clock_offset, 3) if machine else None,
        writable=node.pmxcfs.value.writable if node.pmxcfs.or_none else None,
        via=node.via,
        vms=vms,
        vms_running=vms_running,
        containers=containers,
        containers_running=containers_running,
        note=_note(node),
    )


def _unlisted(cluster: Cluster, name: str) -> NodeRow:
    members = cluster.membership
    note = "not queried from this node" if cluster.here else "not listed in hosts.toml"
    if witnesses := members.seen_by(name):
        note += f"; in the corosync membership of {', '.join(witnesses)}"
    elif viewers := [viewer for part in members.partitions for viewer in part.viewers]:
        note += f"; not in the corosync membership of {', '.join(viewers)}"
    return replace(_row(cluster, cluster.node(name)), state=NodeState.NOT_SEEN, note=note)


def _state(cluster: Cluster, node: ClusterNode, members: Membership) -> NodeState:
    if not node.responded:
        if members.seen_by(node.name):
            return NodeState.UNREACHED
        has_witness = members.partitions and not isolated_observers(cluster)
        return NodeState.OFFLINE if has_witness else NodeState.NOT_SEEN
    if node.quorum.kind is ProblemKind.NOT_READ or is_unread_due_to_load(node, node.quorum):
        return NodeState.NOT_SEEN
    if is_quorum_tool_slow(cluster, node):
        is_member = members.main and members.main.viewers[0] in members.seen_by(node.name)
        return NodeState.ONLINE if is_member else NodeState.NOT_SEEN
    if not node.quorum.is_read:
        return NodeState.NOT_CLUSTERED if in_no_cluster(node) else NodeState.NO_COROSYNC
    return NodeState.ONLINE if members.main and node.name in members.main.viewers else NodeState.APART


def _note(node: ClusterNode) -> str:
    if node.error is not None:
        return node.error.message
    if is_unread_due_to_load(node, node.quorum) or is_unread_due_to_load(node, node.pmxcfs):
        return "overloaded"
    if node.quorum.problem is not None:
        return "" if in_no_cluster(node) else node.quorum.problem.message
    if node.pmxcfs.problem is not None:
        return "/etc/pve could not be read"
    if node.pmxcfs.or_none and not node.pmxcfs.value.mounted:
        return "/etc/pve is not mounted"
    return ""


def _guest_counts(cluster: Cluster, node: ClusterNode) -> tuple[int | None, int | None, int | None, int | None]:
    """Return the numbers of VMs, running VMs, containers and running containers on a node.

    The node's own lists are used, or else any copy of the guest list. If the node's /etc/pve does not respond, its
    processes still show which guests are running.
    """

    def count_running(vmids: Iterable[int]) -> int:
        states = (displayed_state(cluster, node.name, vmid, GuestState.RUNNING) for vmid in vmids)
        return sum(state is GuestState.RUNNING for state, _ in states)

    if (here := node.local_guests.or_none) is not None:
        running_vms = count_running(guest.vmid for guest in here.vms if guest.status == "running")
        running_ct = Counter(guest.status for guest in here.containers)["running"]
        return len(here.vms), running_vms, len(here.containers), running_ct
    processes = node.guest_processes.or_none
    guests = guest_list_of(cluster, node.name) if node.known_guests.is_read else reported_guests(cluster)
    if guests.is_read:
        own_guests = guests_on(guests.value, cluster.names.in_inventory(node.pve_name))
        kinds = Counter(own_guests.values())
        running = [(vmid, kind) for vmid, kind in own_guests.items() if processes and vmid in processes.running]
        vms = count_running(vmid for vmid, kind in running if kind == "qemu") if processes else None
        containers = sum(kind == "lxc" for _, kind in running) if processes else None
        return kinds["qemu"], vms, kinds["lxc"], containers
    return None, None, None, None


def usage_rows(cluster: Cluster) -> tuple[UsageRow, ...]:
    """Return one row for each responding node; none if the usage was not read, as in an older recording."""
    return tuple(
        _usage_row(cluster, node) for node in cluster.responding_nodes if node.sections.issuperset(USAGE_SECTIONS)
    )


def _usage_row(cluster: Cluster, node: ClusterNode) -> UsageRow:
    root, memory, statistics = node.root_disk.or_none, node[MEMORY_USAGE].or_none, node.published_usage.or_none
    cpu_share = statistics.cpu_share if statistics else None
    return UsageRow(
        node=node.name,
        cpus=statistics.cpus if statistics else None,
        cpu_percent=None if cpu_share is None else round(100 * cpu_share, 1),
        memory_total_bytes=memory.total if memory else None,
        memory_used_bytes=memory.used if memory else None,
        root_total_bytes=root.space.total if root else None,
        root_used_bytes=root.space.used if root else None,
        storages=tuple(
            StorageUsage(name, usage.total, usage.used) for name, usage in storage_usage(cluster, node).items()
        ),
    )
