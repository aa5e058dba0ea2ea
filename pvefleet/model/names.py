"""The two names of a node. Commands and reports use its name in hosts.toml; Proxmox VE uses its name in the cluster."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.model.cached_per_facts import cached_per_facts


@dataclass(frozen=True, slots=True)
class NodeNames:
    """Translates node names. A node that hosts.toml does not list has only its name in the cluster.

    Attributes:
        cluster_names: each listed node's name in the cluster, by its name in hosts.toml.
        inventory_names: the reverse.
    """

    cluster_names: Mapping[str, str]
    inventory_names: Mapping[str, str]

    def in_cluster(self, name: str) -> str:
        """Return what Proxmox VE calls the node that hosts.toml calls *name*."""
        return self.cluster_names.get(name, name)

    def in_inventory(self, pve_name: str) -> str:
        """Return what hosts.toml calls the node that Proxmox VE calls *pve_name*."""
        return self.inventory_names.get(pve_name, pve_name)

    def is_listed(self, pve_name: str) -> bool:
        """Return whether hosts.toml lists the node that Proxmox VE calls *pve_name*."""
        return pve_name in self.inventory_names


@cached_per_facts
def node_names(facts: ClusterFacts) -> NodeNames:
    """Return the names of the polled nodes."""
    return NodeNames(
        {node.name: node.pve_name for node in facts.nodes}, {node.pve_name: node.name for node in facts.nodes}
    )
