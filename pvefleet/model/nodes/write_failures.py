"""Nodes that can no longer write to /etc/pve. HA cannot renew its locks there, so an armed watchdog resets them."""

from __future__ import annotations

from collections.abc import Iterator

from pvefleet.core.finding import Finding
from pvefleet.core.findings.pmxcfs import PMXCFS_REJECTS_WRITES
from pvefleet.core.findings.storage import FULL_DISK_RESETS_NODE
from pvefleet.core.formatting import size
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts
from pvefleet.facts.host.usage import ROOT_DISK
from pvefleet.facts.pve.database_error import DATABASE_ERROR
from pvefleet.facts.pve.ha import HA

_EXHAUSTED_BYTES = 2**20
"""With less free space, the next writes fill the disk. ZFS and Btrfs may never report exactly 0."""


def write_failure_findings(facts: ClusterFacts) -> Iterator[Finding]:
    """Yield a finding for each node whose pmxcfs rejects writes, or whose full root disk is about to cause a reset."""
    for node in facts.responding_nodes:
        if is_reset_by_full_disk(node):
            message = f"{node.name}: the root disk has {_exhaustion(node)}{reset_warning(node)}"
            yield FULL_DISK_RESETS_NODE.finding(node.name, message, _logged_error(node))
        else:
            yield from database_error_findings(node)


def database_error_findings(node: NodeFacts) -> Iterator[Finding]:
    """Yield a finding if the node's pmxcfs is known to reject writes."""
    if logged := _logged_error(node):
        message = f"pmxcfs on {node.name} rejects all writes to /etc/pve{reset_warning(node)}"
        yield PMXCFS_REJECTS_WRITES.finding(node.name, message, logged)


def is_reset_by_full_disk(node: NodeFacts) -> bool:
    """Check that the node's root disk is completely full while its watchdog is armed."""
    return bool(_exhaustion(node) and reset_warning(node))


def reset_warning(node: NodeFacts) -> str:
    """Return the end of a message about a node that cannot write; empty unless its watchdog is known to be armed."""
    watchdog = node[HA].watchdog.or_none
    return "; the HA watchdog is armed, so a reset is imminent" if watchdog and watchdog.armed else ""


def _logged_error(node: NodeFacts) -> list[str]:
    error = node[DATABASE_ERROR].or_none
    return [f"pmxcfs logged: {error}"] if error else []


def _exhaustion(node: NodeFacts) -> str:
    disk = node[ROOT_DISK].or_none
    if disk and disk.space.total and disk.space.free < _EXHAUSTED_BYTES:
        return f"{size(disk.space.free)} free"
    return "no free inodes" if disk and disk.inodes.total and not disk.inodes.free else ""
