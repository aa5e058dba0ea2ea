"""Findings and gates for reconnecting partitions, which replaces all copies of /etc/pve by one of them."""

from __future__ import annotations

from collections.abc import Collection, Iterator

from pvefleet.core.advice import Fix, manual_step, native_step, pvefleet_step, remark
from pvefleet.core.finding import Finding
from pvefleet.core.findings.changes import LINK_CHANGE_WATCHDOG_ARMED, RECONNECTION_DISCARDS_CHANGES
from pvefleet.core.formatting import listed
from pvefleet.core.task_call import TaskCall
from pvefleet.features.corosync.compare import compare_report
from pvefleet.features.corosync.sources.database import DATABASE
from pvefleet.model import cluster_health
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.ownership import guest_list_of, owners_in
from pvefleet.model.node import ClusterNode
from pvefleet.model.quorum.config_consistency import running_config_version
from pvefleet.model.quorum.expected_votes import configured_votes
from pvefleet.model.verdict import MET, Verdict, unmet

_AWAIT_RESET = (
    remark("HA cannot be disarmed without quorum, and an armed watchdog resets {subject} within 60 seconds"),
    manual_step("Repeat the command after the reset, or accept the risk for {subject}"),
    pvefleet_step("Show the watchdogs", TaskCall("ha.status")),
)


def risk_findings(cluster: Cluster) -> Iterator[Finding]:
    """Yield the nodes that are about to reset, and the partitions that would lose changes or guests."""
    armed = cluster_health.armed_nodes(cluster)
    for node in cluster.responding_nodes:
        if node.name in armed and not node.is_known_quorate:
            message = cluster_health.describe_watchdog(cluster, node.name)
            yield LINK_CHANGE_WATCHDOG_ARMED.finding(node.name, message, fix=_AWAIT_RESET)
    sides = compare_report(cluster).sides
    for side in sides[1:]:
        before, after = (owners_in(guest_list_of(cluster, part.nodes[0]).or_else({})) for part in (side, sides[0]))
        losses = {
            "changes that are lost": [change.path for change in side.undone],
            "guests that get another owner": [
                str(vmid) for vmid in before if after.get(vmid) not in (None, before[vmid])
            ],
        }
        if evidence := [f"{label}: {listed(items)}" for label, items in losses.items() if items]:
            message = f"/etc/pve of {listed(sides[0].nodes)} would replace the diverged copy of {listed(side.nodes)}"
            yield RECONNECTION_DISCARDS_CHANGES.finding(side.nodes[0], message, evidence)


def risks_are_accepted(cluster: Cluster, *, accepted: Collection[str]) -> Verdict:
    """Check that every copy of /etc/pve was read, and that all of :func:`risk_findings` are *accepted*."""
    for node in cluster.responding_nodes:
        if not node[DATABASE].is_read or not node.known_guests.is_read:
            return unmet(f"the copy of /etc/pve on {node.name} could not be read, and may have diverged")
    for finding in risk_findings(cluster):
        if (key := f"{finding.code}:{finding.subject}") not in accepted:
            return unmet(f"{finding.message} ({key})")
    return MET


def guests_run_on_their_owners(cluster: Cluster) -> Verdict:
    """Check that the prevailing /etc/pve assigns each running guest to its node. Otherwise, it could start twice."""
    sides = compare_report(cluster).sides
    if len(sides) == 1:
        return MET
    if not sides:
        return unmet("could not determine which copy of /etc/pve prevails")
    owners = owners_in(guest_list_of(cluster, sides[0].nodes[0]).value)
    for node in cluster.responding_nodes:
        for vmid in sorted(node.guest_processes.value.with_process):
            if (owner := owners.get(vmid, "no node")) != node.name:
                return unmet(
                    f"guest {vmid} runs on {node.name}, but would belong to {owner} after the "
                    f"nodes reconnect; first shut down the instance on {node.name} from inside the guest"
                )
    return MET


def quorum_is_not_forced(cluster: Cluster) -> Verdict:
    """Check that no minority can write to /etc/pve. A reload would also end its forced quorum."""
    for node in cluster.responding_nodes:
        is_quorate, is_writable = node.quorum.value.quorate, node.pmxcfs.value.writable
        if _has_forced_quorum(cluster, node):
            return unmet(f"quorum is forced on {node.name}")
        if is_writable and not is_quorate:
            return unmet(f"/etc/pve on {node.name} is writable without quorum; pmxcfs may be in local mode")
    return MET


def _has_forced_quorum(cluster: Cluster, node: ClusterNode) -> bool:
    status, votes = node.quorum.or_none, configured_votes(cluster) or 0
    return bool(status and status.quorate and status.expected_votes < votes and 2 * status.total_votes <= votes)


def forced_quorum_fix(cluster: Cluster) -> Fix:
    """Return how to end a forced quorum, if that is all that keeps a new link from reconnecting the nodes."""
    forced = [node.name for node in cluster.responding_nodes if _has_forced_quorum(cluster, node)]
    if not forced or len(cluster.membership.partitions) < 2 or not cluster_health.all_nodes_responded(cluster).met:
        return ()
    text = f"End the forced quorum, which leaves guests running, and then add the link. Run on {forced[0]}"
    reload = native_step(text, "corosync-cfgtool -R", node=forced[0])
    if armed := [name for name in cluster_health.armed_nodes(cluster) if name in forced]:
        stop = f"Stop pve-ha-lrm and then pve-ha-crm on {listed(armed)} until the link works, to avoid a watchdog reset"
        return manual_step(stop), reload
    return (reload,)


def no_node_is_quorate(cluster: Cluster) -> Verdict:
    """Check that every node reports that it has no quorum to lose."""
    for node in cluster.nodes:
        if node.quorum.value.quorate:
            return unmet(f"{node.name} could lose quorum without the new link; resume the run instead")
    return MET


def local_files_match(cluster: Cluster, *, digests: Collection[str], loaded: bool = False) -> Verdict:
    """Check that each node's own corosync.conf has one of the SHA-256 *digests*, and with *loaded*, is running."""
    for node in cluster.nodes:
        file = node.conf_running_file.value
        version = file.conf.config_version
        if file.digest not in digests:
            return unmet(f"/etc/corosync/corosync.conf on {node.name} has unexpected content (version {version})")
        if loaded and running_config_version(node) != version:
            return unmet(f"corosync on {node.name} is not running config version {version}")
    return MET
