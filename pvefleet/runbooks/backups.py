"""The newest backup of each guest, and who can restore it."""

from __future__ import annotations

from pvefleet.facts.backups import Backup
from pvefleet.facts.cluster_facts import ClusterFacts


def newest_backups(facts: ClusterFacts, *, without: str = "") -> dict[int, tuple[str, Backup]]:
    """Return a node and the backup, by the guest's number; what the node *without* alone has does not count."""
    newest: dict[int, tuple[str, Backup]] = {}
    for node in facts.responding_nodes:
        seen = node.backups.value if node.backups and node.name != without else None
        for one in seen.found if seen else ():
            if one.vmid not in newest or one.taken > newest[one.vmid][1].taken:
                newest[one.vmid] = node.name, one
    return newest
