"""Findings and gates that all changes of corosync.conf share."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence

from pvefleet.core.finding import Finding
from pvefleet.core.findings.changes import OTHER_ROLLBACK_PENDING
from pvefleet.core.findings.kind import Kind
from pvefleet.core.findings.totem import RELOAD_ACROSS_VERSIONS
from pvefleet.core.versions import node_with_oldest_version, version_numbers
from pvefleet.features.corosync.sources.fallback import FALLBACK
from pvefleet.model import cluster_health
from pvefleet.model.cluster import Cluster
from pvefleet.model.network.links import link_rows
from pvefleet.model.verdict import MET, Verdict, unmet

_LINK_TIMER_FIX_VERSION = (3, 1, 10)
"""The first corosync version that adjusts the link timers to a new token timeout in the same reload."""


def leftover_findings(cluster: Cluster) -> Iterator[Finding]:
    """Yield a finding for each node on which the rollback of another change is still armed or running."""
    for name, state in cluster.answers(lambda node: node[FALLBACK]).items():
        if state.armed or state.is_running:
            when = (
                f"its timer fires in {state.seconds_left:.0f} s"
                if state.seconds_left is not None
                else "the rollback is running"
            )
            message = f"{name} has a pending automatic rollback of corosync.conf version {state.version}: {when}"
            yield OTHER_ROLLBACK_PENDING.finding(name, message)


def needs_second_reload(by_node: Mapping[str, str]) -> bool:
    """Return whether any node's corosync version adjusts the link timers one reload late. True if none is known."""
    return not by_node or any(version_numbers(version) < _LINK_TIMER_FIX_VERSION for version in by_node.values())


def version_findings(cluster: str, by_node: Mapping[str, str]) -> Iterator[Finding]:
    """Yield a finding if the nodes run different corosync versions, which makes a cluster-wide reload unsupported."""
    if len(set(by_node.values())) > 1:
        evidence = [f"{name} {version}" for name, version in by_node.items()]
        message = "the nodes run different versions of corosync"
        yield RELOAD_ACROSS_VERSIONS.finding(cluster, message, evidence, node=node_with_oldest_version(by_node))


def watchdog_findings(cluster: Cluster, kind: Kind) -> Iterator[Finding]:
    """Yield a finding for each node whose watchdog is armed or unknown."""
    for name in cluster_health.armed_nodes(cluster):
        yield kind.finding(name, cluster_health.describe_watchdog(cluster, name))


def conf_is_staged(cluster: Cluster, *, digest: str) -> Verdict:
    """Check that every node has staged the corosync.conf with this SHA-256 *digest*."""
    for node in cluster.nodes:
        if node[FALLBACK].value.new != digest:
            return unmet(f"the new corosync.conf is not staged on {node.name}")
    return MET


def staged_conf_is_valid(cluster: Cluster) -> Verdict:
    """Check that corosync on every node has validated the staged configuration."""
    for node in cluster.nodes:
        result = node[FALLBACK].value.test
        if not result:
            return unmet(f"the new corosync.conf has not been validated on {node.name}")
        if result != "ok":
            return unmet(f"corosync on {node.name} would reject the new configuration: {result}")
    return MET


def rollback_is_armed(cluster: Cluster, *, version: int, seconds: float) -> Verdict:
    """Check that the rollback timer for *version* is armed on every node, with at least *seconds* remaining."""
    for node in cluster.nodes:
        name, state = node.name, node[FALLBACK].value
        if state.version != version or not state.armed:
            return unmet(f"the corosync.conf rollback timer is not armed on {name}")
        if state.seconds_left is None or state.seconds_left < seconds:
            return unmet(
                f"the corosync.conf rollback timer on {name} would fire in {state.seconds_left or 0:.0f} s, "
                "before the change can be verified"
            )
    return MET


def no_rollback_running(cluster: Cluster) -> Verdict:
    """Check that no rollback is running on any node."""
    for node in cluster.nodes:
        if node[FALLBACK].value.is_running:
            return unmet(f"an automatic rollback of corosync.conf is running on {node.name}")
    return MET


def rollback_is_removed(cluster: Cluster) -> Verdict:
    """Check that every node confirms that the rollback timer and its files are removed."""
    for node in cluster.nodes:
        state = node[FALLBACK].value
        if not state.is_removed:
            leftovers = ", ".join(state.files) or f"timer {state.timer}, service {state.service}"
            return unmet(f"the corosync.conf rollback timer is still installed on {node.name}: {leftovers}")
    return MET


def conf_is_written(cluster: Cluster, *, digests: Collection[str], rollback_digest: str = "") -> Verdict:
    """Check that /etc/pve/corosync.conf has one of the SHA-256 *digests* on every responding node.

    *rollback_digest* is the digest of the file that the automatic rollback writes, or empty to treat it like any other.
    """
    for node in cluster.responding_nodes:
        record = node.conf_cluster_file.value
        version = record.conf.config_version
        if record.digest == rollback_digest and rollback_digest not in digests:
            return unmet(
                f"the automatic rollback restored the previous corosync.conf as version {version}; "
                "undo this run, then start the change again"
            )
        if record.digest not in digests:
            return unmet(
                f"/etc/pve/corosync.conf on {node.name} does not have the expected content (version {version})"
            )
    return MET if cluster.responding_nodes else unmet("no node could be read")


def all_run_version(cluster: Cluster, *, version: int) -> Verdict:
    """Check that all nodes have the same configuration, run *version*, and see every member running *version*."""
    consistent = cluster_health.all_run_same_config(cluster)
    if not consistent.met:
        return consistent
    for node in cluster.nodes:
        cmap = node.cmap.value
        if cmap.int("totem.config_version") != version:
            return unmet(f"corosync on {node.name} is not running config version {version}")
        for entry in cmap.under("runtime.members."):
            if entry.key.endswith(".status") and entry.value == "joined":
                key = entry.key.removesuffix(".status") + ".config_version"
                if cmap.int(key) != version:
                    return unmet(f"{node.name} reports a member with config version {cmap.get(key)}, not {version}")
    return MET


def links_are_connected(cluster: Cluster, *, links: Collection[int]) -> Verdict:
    """Check that *links* are connected between all nodes, as seen from both ends."""
    rows = [row for row in link_rows(cluster, cluster.membership) if row.link in links]
    if not rows or {row.link for row in rows} != set(links):
        wanted = ", ".join(f"link {link}" for link in sorted(links))
        return unmet(f"not all nodes have corosync {wanted}" if wanted else "no other corosync link would remain")
    return cluster_health.are_links_connected(rows)


def pmxcfs_writable_on_all(cluster: Cluster) -> Verdict:
    """Check that pmxcfs is writable on every node."""
    verdicts = (cluster_health.is_pmxcfs_writable(cluster, node=node.name) for node in cluster.nodes)
    return next((verdict for verdict in verdicts if not verdict.met), MET)


def disk_space_on_all(cluster: Cluster) -> Verdict:
    """Check that every node has free disk space. A node with a full disk would keep the old corosync.conf."""
    verdicts = (cluster_health.has_space_for_corosync(cluster, node=node.name) for node in cluster.nodes)
    return next((verdict for verdict in verdicts if not verdict.met), MET)


def watchdogs_allow_change(cluster: Cluster, *, code: str, accepted: Sequence[str], node: str = "") -> Verdict:
    """Check that *code* is accepted for each node whose watchdog is armed or unknown (only *node*, if given)."""
    for name in cluster_health.armed_nodes(cluster):
        if node in ("", name) and f"{code}:{name}" not in accepted:
            return unmet(cluster_health.describe_watchdog(cluster, name))
    return MET
