"""The inventory for a command that runs on a node: hosts.toml if it exists, otherwise the node's corosync.conf."""

from __future__ import annotations

import os
from dataclasses import replace
from pathlib import Path

from parsers import corosync_conf
from parsers.errors import ParseError
from pvefleet.cli.objectives import with_installed_objectives
from pvefleet.core.advice import pvefleet_step
from pvefleet.core.errors import NotUnderstood, UsageError
from pvefleet.core.inventory import ClusterEntry, Endpoint, Inventory, NodeEntry
from pvefleet.core.node import Node
from pvefleet.core.node_name import node_name
from pvefleet.core.task_call import TaskCall
from pvefleet.facts.peers import Contact, read_contacts
from pvefleet.transport.addresses import SSH_PORT
from pvefleet.transport.environment import Environment
from pvefleet.transport.local import LocalNode
from pvefleet.transport.paths import hosts_toml_in_use

_COROSYNC_CONF = "/etc/corosync/corosync.conf"
"""The node's local copy, which can be read without pmxcfs or quorum."""
_READ_TIMEOUT = 5.0


def node_inventory(environment: Environment) -> tuple[Inventory, str]:
    """Return the inventory, with the host keys that the local cluster stores, and the local node's name in it."""
    if os.geteuid():
        raise UsageError(
            "only root can read the cluster configuration and the SSH keys on a node",
            hint="run the command as root or with sudo",
        )
    local_node, file = LocalNode(node_name(environment.hostname())), hosts_toml_in_use(environment)
    if file:
        # Most nodes have no hosts.toml, and the single file takes long to import the library that decodes it.
        from pvefleet.transport.inventory import load_inventory

        inventory = load_inventory(file)
    else:
        inventory = inventory_from_corosync(environment)
    local_entry, peers = _local_entry(inventory, local_node), read_contacts(local_node, environment.nonce())

    def with_contact(entry: NodeEntry) -> NodeEntry:
        contact = peers.get(entry.pve_name, Contact())
        endpoint = Endpoint(contact.address, SSH_PORT) if contact.address and not file else entry.endpoint
        return replace(entry, endpoint=endpoint, host_keys=contact.host_keys)

    clusters = (
        replace(
            cluster,
            default=True,
            nodes=tuple(map(with_contact, cluster.nodes)),
            policy=with_installed_objectives(cluster.policy),
        )
        if cluster.name == local_entry.cluster
        else replace(cluster, default=False)
        for cluster in inventory.clusters
    )
    return replace(inventory, clusters=tuple(clusters)), local_entry.name


def inventory_from_corosync(environment: Environment) -> Inventory:
    """Return an inventory built from the local node's corosync.conf."""
    cluster = read_local_cluster(LocalNode(node_name(environment.hostname())))
    groups = ((cluster.name, tuple(entry.name for entry in cluster.nodes)),)
    return Inventory(
        Path("/etc/pvefleet/hosts.toml"), (cluster,), groups, (), environment.state_directory() / "known_hosts"
    )


def read_local_cluster(node: Node) -> ClusterEntry:
    """Return the cluster of *node* and the nodes in its corosync.conf. Without that file, the name is empty."""
    result = node.run(("cat", _COROSYNC_CONF), timeout=_READ_TIMEOUT)
    try:
        conf = corosync_conf.read(result.text) if result.exit == 0 else None
    except ParseError as error:
        hint = pvefleet_step(
            "check the file with corosync -t. To see this node's status only", TaskCall("--alone cluster.status")
        )
        raise NotUnderstood(f"{_COROSYNC_CONF}: {error}", hint=hint) from error
    cluster = conf.cluster_name or "" if conf else ""
    entries = {
        name: NodeEntry(name, name, cluster, Endpoint(member.addresses[0][1], SSH_PORT), links=member.addresses)
        for member in (conf.nodes if conf else ())
        if (name := node_name(member.name or "")) and member.addresses
    }
    entries.setdefault(node.name, NodeEntry(node.name, node.name, cluster, Endpoint("localhost", SSH_PORT)))
    return ClusterEntry(cluster, True, tuple(entries.values()))


def _local_entry(inventory: Inventory, local_node: Node) -> NodeEntry:
    """Return the local node's entry.

    Commands for this entry run locally, so a node of the same name in another cluster must not match.
    """
    cluster = read_local_cluster(local_node).name
    matches = [
        entry for entry in inventory.nodes if entry.pve_name == local_node.name and cluster in ("", entry.cluster)
    ]
    if len(matches) != 1:
        of_cluster = f" of cluster {cluster}" if cluster else ""
        raise UsageError(
            f"{inventory.path} must list the local node, {local_node.name}{of_cluster}, exactly once",
            hint="correct the file, or remove it to use the node list in corosync.conf",
        )
    return matches[0]
