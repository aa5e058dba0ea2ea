"""The effects of a reboot: a change of kernel, and whether pvefleet itself would go down with the node."""

from __future__ import annotations

from collections.abc import Iterator

from pvefleet.cluster.verdict import MET, Verdict, failed_permanently, unmet
from pvefleet.core.finding import Finding
from pvefleet.core.node import LOCALLY
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.next_boot import age
from pvefleet.findings.reboots import KERNEL_WAITS


def kernel_findings(facts: ClusterFacts) -> Iterator[Finding]:
    """Yield a finding for each node that would boot a newer kernel. An older kernel is assumed to be pinned."""
    boots = {
        node.name: node.next_boot.value for node in facts.responding_nodes if node.next_boot and node.next_boot.value
    }
    pending = {name: boot for name, boot in boots.items() if age(boot.kernel) > age(boot.running)}
    for name, boot in pending.items():
        evidence = [f"running kernel {boot.running}, installed kernel {boot.kernel}"]
        message = f"{name} needs a reboot to use its newly installed kernel"
        yield KERNEL_WAITS.finding(name, message, evidence, nodes=tuple(pending))


def asked_from(facts: ClusterFacts, node: str) -> bool:
    """Return whether this process runs on *node* or connects through it."""
    return any(
        node_facts.via == LOCALLY
        or (node_facts.next_boot and node_facts.next_boot.value and node_facts.next_boot.value.asked_from_here)
        for node_facts in facts.responding_nodes
        if node_facts.name == node
    )


def watched(facts: ClusterFacts, *, node: str) -> Verdict:
    """Check that this process would survive a reboot of *node* and could observe its return."""
    seen = next((node_facts.next_boot for node_facts in facts.responding_nodes if node_facts.name == node), None)
    if seen is None or seen.value is None:
        return unmet(f"could not determine whether this command runs on {node} or connects through it")
    if asked_from(facts, node):
        return failed_permanently(
            f"this command runs on {node} and would stop with it: continue from another node or a workstation"
        )
    return MET
