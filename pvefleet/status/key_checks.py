"""The check for encryption keys of backup storages that would be lost with the cluster."""

from __future__ import annotations

from collections.abc import Iterator

from pvefleet.core.finding import Finding
from pvefleet.facts.backup_keys import BACKUP_KEYS
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.findings.backups import KEY_NOT_EXPORTED


def unexported_key_findings(facts: ClusterFacts) -> Iterator[Finding]:
    """Yield a finding for each storage whose current key no node has recorded as downloaded."""
    readings = {node.name: keys for node in facts.responding_nodes if (keys := node[BACKUP_KEYS].value) is not None}
    exported = {digest: storage for keys in readings.values() for digest, storage in keys.exported.items()}
    current = {pair for keys in readings.values() for pair in keys.current.items()}
    unread = [node.name for node in facts.nodes if node.name not in readings]
    for storage in sorted({storage for storage, digest in current if digest not in exported}):
        if storage in exported.values():
            problem = "has changed since it was last exported"
        else:
            problem = "has no recorded export" if unread else "has never been exported"
        evidence = [
            f"if the cluster is lost, no backup on {storage} can be restored without priv/storage/{storage}.enc"
        ]
        if unread:
            evidence.append(f"the record of exports could not be read on {', '.join(unread)}")
        yield KEY_NOT_EXPORTED.finding(storage, f"the encryption key of backup storage {storage} {problem}", evidence)
