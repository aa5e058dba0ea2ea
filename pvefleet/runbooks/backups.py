"""The newest backup of each guest, and a node that can restore it."""

from __future__ import annotations

from pvefleet.facts.backups import Backup
from pvefleet.facts.cluster_facts import ClusterFacts


def newest_backups(facts: ClusterFacts, *, excluded_node: str = "") -> dict[int, tuple[str, Backup]]:
    """Return the node and the newest backup by VMID. Backups that only the node *excluded_node* lists are ignored."""
    newest: dict[int, tuple[str, Backup]] = {}
    for node in facts.responding_nodes:
        listing = node.backups.value if node.backups and node.name != excluded_node else None
        for backup in listing.found if listing else ():
            if backup.vmid not in newest or backup.taken > newest[backup.vmid][1].taken:
                newest[backup.vmid] = node.name, backup
    return newest
