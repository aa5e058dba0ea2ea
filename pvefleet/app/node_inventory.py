"""The inventory of whoever stands on a node: a hosts.toml if there is one, else what the node knows of its cluster."""

from __future__ import annotations

import os
from dataclasses import replace
from pathlib import Path

from parsers import corosync_conf
from parsers.errors import ParseError
from pvefleet.core.errors import NotUnderstood, UsageError
from pvefleet.core.inventory import ClusterEntry, Endpoint, Inventory, NodeEntry
from pvefleet.core.node import Node
from pvefleet.core.node_name import node_name
from pvefleet.core.program import PROGRAM
from pvefleet.facts.peers import Contact, contacts
from pvefleet.fleet.addresses import SSH_PORT
from pvefleet.fleet.environment import Environment
from pvefleet.fleet.inventory import load
from pvefleet.fleet.local import LocalNode
from pvefleet.fleet.places import hosts_toml_in_use

_CONF = "/etc/corosync/corosync.conf"
"""The node's own copy, which needs neither pmxcfs nor quorum."""
_SECONDS = 5.0


def node_inventory(environment: Environment) -> tuple[Inventory, str]:
    """Return the inventory, with the host keys that this node's cluster has; and what it calls this node."""
    if os.geteuid():
        raise UsageError(
            "only root can read the cluster configuration and the SSH keys on a node",
            hint="run the command as root or with sudo",
        )
    here, file = LocalNode(node_name(environment.hostname())), hosts_toml_in_use(environment)
    inventory = load(file) if file else by_corosync(environment)
    me, known = _myself(inventory, here), contacts(here, environment.nonce())

    def vouched_for(entry: NodeEntry) -> NodeEntry:
        contact = known.get(entry.pve_name, Contact())
        endpoint = Endpoint(contact.address, SSH_PORT) if contact.address and not file else entry.endpoint
        return replace(entry, endpoint=endpoint, host_keys=contact.host_keys)

    clusters = (
        replace(one, default=True, nodes=tuple(map(vouched_for, one.nodes)))
        if one.name == me.cluster
        else replace(one, default=False)
        for one in inventory.clusters
    )
    return replace(inventory, clusters=tuple(clusters)), me.name


def by_corosync(environment: Environment) -> Inventory:
    """Return the inventory that this node's corosync.conf amounts to."""
    cluster = own_cluster(LocalNode(node_name(environment.hostname())))
    groups = ((cluster.name, tuple(entry.name for entry in cluster.nodes)),)
    return Inventory(
        Path("/etc/pvefleet/hosts.toml"), (cluster,), groups, (), environment.state_folder() / "known_hosts"
    )


def own_cluster(node: Node) -> ClusterEntry:
    """Return *node* and those that its corosync.conf lists; a cluster without a name where it has none."""
    said = node.run(("cat", _CONF), timeout=_SECONDS)
    try:
        conf = corosync_conf.read(said.text) if said.exit == 0 else None
    except ParseError as error:
        hint = f"check the file with corosync -t. To see this node's status only: {PROGRAM} --alone cluster.status"
        raise NotUnderstood(f"{_CONF}: {error}", hint=hint) from error
    cluster = conf.cluster_name or "" if conf else ""
    entries = {
        name: NodeEntry(name, name, cluster, Endpoint(one.addresses[0][1], SSH_PORT), links=one.addresses)
        for one in (conf.nodes if conf else ())
        if (name := node_name(one.name or "")) and one.addresses
    }
    entries.setdefault(node.name, NodeEntry(node.name, node.name, cluster, Endpoint("localhost", SSH_PORT)))
    return ClusterEntry(cluster, True, tuple(entries.values()))


def _myself(inventory: Inventory, here: Node) -> NodeEntry:
    """Return this node's entry. Its commands run here: a namesake of another cluster must not be taken for it."""
    cluster = own_cluster(here).name
    found = [one for one in inventory.nodes if one.pve_name == here.name and cluster in ("", one.cluster)]
    if len(found) != 1:
        whose = f" of cluster {cluster}" if cluster else ""
        raise UsageError(
            f"{inventory.path} must list the local node, {here.name}{whose}, exactly once",
            hint="correct the file, or remove it to use the node list in corosync.conf",
        )
    return found[0]
