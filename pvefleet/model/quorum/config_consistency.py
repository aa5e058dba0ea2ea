"""Consistency of the corosync configuration: its copies, the running versions, and hosts.toml against the nodelist."""

from __future__ import annotations

from collections.abc import Collection, Iterator

from pvefleet.core.advice import Fix, manual_step, native_step, pvefleet_step, remark
from pvefleet.core.finding import Finding
from pvefleet.core.findings.config import (
    CONF_COPIES_DIFFER,
    CONF_NOT_LOADED,
    CONF_VERSIONS_DIFFER,
    MEMBER_NOT_IN_INVENTORY,
    NODE_OF_ANOTHER_CLUSTER,
    NOT_IN_NODELIST,
    REMOVE_FROM_INVENTORY,
    REMOVED_NODE_DIRECTORY,
    REMOVED_NODE_RUNNING,
)
from pvefleet.core.fingerprint import is_in_another_cluster
from pvefleet.core.node_name import node_name, same_host
from pvefleet.core.task_call import TaskCall
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts
from pvefleet.model.membership import Membership, in_no_cluster, newest_corosync_conf, own_conf, was_removed
from pvefleet.model.nodes.standing import cluster_name_on


def running_config_version(node: NodeFacts) -> int | None:
    """Return the config_version that the node's corosync runs, or None if it was not read."""
    return node.cmap.value.int("totem.config_version") if node.cmap.or_none else None


def agreed_config_version(facts: ClusterFacts) -> int | None:
    """Return the running config_version if all nodes that reported one agree, otherwise None."""
    versions = {version for node in facts.responding_nodes if (version := running_config_version(node)) is not None}
    return versions.pop() if len(versions) == 1 else None


def config_findings(facts: ClusterFacts, membership: Membership) -> Iterator[Finding]:
    """Yield findings for differences between nodes, between files, and between a file and the running corosync."""
    record = newest_corosync_conf(facts)
    removed = [node.name for node in facts.responding_nodes if was_removed(node, record)]
    for name in removed:
        message = f"{name} was removed from the cluster but is still running with the old cluster configuration"
        yield REMOVED_NODE_RUNNING.finding(name, message)
    versions = {
        node.name: version
        for node in facts.responding_nodes
        if node.name not in removed and (version := running_config_version(node)) is not None
    }
    outdated = [name for name, version in versions.items() if version < max(versions.values())]
    if outdated:
        evidence = [f"{name} runs config version {version}" for name, version in versions.items()]
        message = "the nodes run different versions of corosync.conf"
        file = facts.node(outdated[0]).conf_running_file.or_none
        fix: Fix = ()
        if file is not None and file.conf.config_version == max(versions.values()):
            fix = (
                remark("The file is current but not loaded"),
                native_step("Reload it on {node}", "corosync -t && corosync-cfgtool -R", node="{node}"),
            )
        yield CONF_VERSIONS_DIFFER.finding(facts.cluster or "cluster", message, evidence, fix=fix, node=outdated[0])
    for node in facts.responding_nodes:
        yield from _file_findings(node, outdated_reported=node.name in outdated)
    yield from _leftover_directory_findings(facts, membership)
    yield from _inventory_findings(facts, membership, removed)


def _file_findings(node: NodeFacts, *, outdated_reported: bool) -> Iterator[Finding]:
    """Yield findings for differences between the node's two copies of corosync.conf and its running corosync.

    *outdated_reported* means that another finding already reports that the node runs an older version.
    """
    local_file, cluster_file = node.conf_running_file.or_none, node.conf_cluster_file.or_none
    running = running_config_version(node)
    if local_file and cluster_file and local_file.digest != cluster_file.digest:
        evidence = [
            f"/etc/pve/corosync.conf: version {cluster_file.conf.config_version}",
            f"/etc/corosync/corosync.conf: version {local_file.conf.config_version}",
        ]
        message = f"the local corosync.conf on {node.name} differs from the one in /etc/pve"
        yield CONF_COPIES_DIFFER.finding(node.name, message, evidence)
    if local_file and running is not None and not outdated_reported and local_file.conf.config_version != running:
        written = local_file.conf.config_version
        message = f"corosync on {node.name} runs config version {running}, but corosync.conf has {written}"
        yield CONF_NOT_LOADED.finding(node.name, message)


def _leftover_directory_findings(facts: ClusterFacts, membership: Membership) -> Iterator[Finding]:
    """Yield a finding for each directory in /etc/pve/nodes that belongs to a former node. Reads a quorate node."""
    record, viewers = newest_corosync_conf(facts), membership.main.viewers if membership.main else ()
    quorate_nodes = [
        node
        for node in facts.responding_nodes
        if facts.is_config_only or (node.name in viewers and node.is_known_quorate)
    ]
    source = next((node for node in quorate_nodes if node.folders and node.folders.or_none), None)
    if record is None or source is None or source.folders is None:
        return
    # A renamed node creates a directory for its new name. The fix for that is to restore the hostname first.
    live = {node_name(node.machine.value.hostname) for node in facts.responding_nodes if node.machine.or_none}
    for name in sorted(set(source.folders.value) - live - {node.name for node in record.conf.nodes}):
        owned = source.guests_owned.value.guests if source.guests_owned.or_none else ()
        guests = ", ".join(str(guest.vmid) for guest in owned if guest.node == name)
        message = f"/etc/pve/nodes/{name} exists, but {name} is not a node of the cluster"
        evidence = [f"guest configurations in this directory: {guests}"] if guests else []
        fix = (
            pvefleet_step("Preview the cleanup of the failed node", TaskCall("cluster.remove {subject} --dead --plan")),
        )
        yield REMOVED_NODE_DIRECTORY.finding(name, message, evidence, fix=fix if guests else ())


def foreign_node_findings(facts: ClusterFacts) -> Iterator[Finding]:
    """Yield a finding for each node that belongs to another cluster than the one under which hosts.toml lists it."""
    for node in facts.responding_nodes:
        name = cluster_name_on(node)
        if name and facts.cluster and name != facts.cluster:
            message = f"{node.name} belongs to cluster {name}, but hosts.toml lists it under {facts.cluster}"
            yield NODE_OF_ANOTHER_CLUSTER.finding(node.name, message)
        elif name and is_in_another_cluster(node.fingerprint, facts.fingerprint):
            message = f"{node.name} belongs to a different cluster that is also named {facts.cluster}"
            evidence = [f"cluster fingerprint: {node.fingerprint} on {node.name}, {facts.fingerprint} on other nodes"]
            yield NODE_OF_ANOTHER_CLUSTER.finding(node.name, message, evidence)


def _inventory_findings(facts: ClusterFacts, membership: Membership, removed: Collection[str]) -> Iterator[Finding]:
    if facts.here:
        return
    yield from foreign_node_findings(facts)
    if not membership.peers:
        return
    surplus = {
        node.name: node
        for node in facts.nodes
        if membership.by_name(node.name) is None
        and node.name not in removed
        and not (node.responded and in_no_cluster(node))
    }
    for peer in membership.peers:
        if peer.listed:
            continue
        if entry := next((name for name, node in surplus.items() if same_host(node.pve_name, peer.name)), ""):
            message = f"cluster member {peer.name} is spelled {surplus.pop(entry).pve_name} in hosts.toml"
            fix = (
                manual_step('Set pve_name = "{subject}" for {node} in hosts.toml'),
                pvefleet_step("Then check again", TaskCall("cluster.nodes")),
            )
            yield MEMBER_NOT_IN_INVENTORY.finding(peer.name, message, fix=fix, node=entry)
        else:
            yield MEMBER_NOT_IN_INVENTORY.finding(peer.name, f"cluster member {peer.name} is not listed in hosts.toml")
    for name, node in surplus.items():
        message = f"{name} is in hosts.toml but not in the corosync nodelist"
        yield NOT_IN_NODELIST.finding(name, message, fix=_surplus_node_fix(node))


def _surplus_node_fix(node: NodeFacts) -> Fix:
    """Return the fix for a node outside the nodelist, if a join would be refused in the node's state."""
    if not node.responded:
        return REMOVE_FROM_INVENTORY
    if own_conf(node):
        return (
            manual_step("Remove {subject} from hosts.toml"),
            pvefleet_step(
                "first remove its own cluster configuration",
                TaskCall("-H {subject} cluster.reset --plan"),
                condition="To join it instead",
            ),
        )
    return ()
