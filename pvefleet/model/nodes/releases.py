"""The differences between the releases of Proxmox VE. Unless stated otherwise, a version is that of pve-manager."""

from __future__ import annotations

from collections.abc import Iterator

from pvefleet.core.finding import Finding
from pvefleet.core.findings.health import RELEASE_OUT_OF_SUPPORT, RELEASE_UNTESTED
from pvefleet.core.formatting import listed
from pvefleet.core.grouping import grouped
from pvefleet.core.versions import version_numbers
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts

NEWEST_TESTED = (9, 3)
OLDEST_SUPPORTED = (9,)
"""Proxmox ended the support for version 8 in August 2026."""

OVERRULE_SHUTDOWN_SINCE = (8, 2)
"""A stop can end a shutdown task that is still running."""
COMMANDS_WAKE_CRM_SINCE = (8, 3)
"""A queued command activates an idle CRM (pve-ha-manager 4.0.6)."""
FIRST_VERSION_WITH_RULES = 9
"""The first major version that has HA rules instead of HA groups."""
ENCRYPTED_SEND_SINCE = (9, 1, 3)
"""The version of libpve-storage-perl that replicates encrypted ZFS volumes."""
CRM_COUNTS_ALL_GUESTS_SINCE = (9, 1, 7)
"""The CRM also counts non-HA guests when it compares nodes."""
CONNTRACK_SINCE = (9, 1, 14)
"""A live migration can carry the firewall's connection states. 9.0 has the option too, but only this release requires
a qemu-server that does not mix up the states of parallel migrations."""
RULE_CHANGES_NEED_RESOURCES_IN = (9, 1)
"""``ha-manager rules set`` fails without ``--resources`` in pve-ha-manager 5.1.2 and 5.1.3."""
DISARM_SINCE = (9, 2)
"""The CRM supports ``disarm-ha`` (pve-ha-manager 5.1.3)."""
NEGATIVE_RULES_SINCE = (9, 2, 11)
"""A node affinity rule can name nodes to avoid."""
GUEST_IDENTITIES_SINCE = (9, 2, 33)
"""A guest gets a ``uid`` at the next write of its configuration, and then cannot migrate to an older node."""


def pve_release(node: NodeFacts) -> tuple[int, ...]:
    """Return the node's Proxmox VE version as a tuple of numbers; empty if it was not read."""
    return version_numbers(node.version.value.version) if node.version.or_none else ()


def release_of(facts: ClusterFacts, name: str) -> tuple[int, ...]:
    """Return :func:`pve_release` for the node *name*."""
    return next((pve_release(node) for node in facts.responding_nodes if node.name == name), ())


def lacks_disarm_command(version: str) -> bool:
    """Return whether this version of Proxmox VE is too old to support ``disarm-ha``."""
    return version_numbers(version) < DISARM_SINCE


def dotted(version: tuple[int, ...]) -> str:
    """Return a version as text."""
    return ".".join(map(str, version))


def release_findings(facts: ClusterFacts) -> Iterator[Finding]:
    """Yield a note for each release that is out of support, or newer than the tested ones."""
    nodes = grouped((release, node.name) for node in facts.responding_nodes if (release := pve_release(node)[:2]))
    for release, names in sorted(nodes.items()):
        name = f"Proxmox VE {dotted(release)} on {listed(names)}"
        if release < OLDEST_SUPPORTED:
            yield RELEASE_OUT_OF_SUPPORT.finding(dotted(release), f"{name} is out of support")
        elif release > NEWEST_TESTED:
            message = f"{name} is newer than {dotted(NEWEST_TESTED)}, the last release that pvefleet was tested for"
            yield RELEASE_UNTESTED.finding(dotted(release), message)
