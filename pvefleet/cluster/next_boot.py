"""What a reboot would bring, and whether whoever looks would go down with a node."""

from __future__ import annotations

from collections.abc import Iterator

from pvefleet.cluster.verdict import MET, Verdict, failed_permanently, unmet
from pvefleet.core.finding import Finding
from pvefleet.core.node import LOCALLY
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.next_boot import age
from pvefleet.findings.reboots import KERNEL_WAITS


def kernel_findings(facts: ClusterFacts) -> Iterator[Finding]:
    """Yield the nodes that would boot a newer kernel than the one that they run. An older one was pinned on purpose."""
    seen = {
        node.name: node.next_boot.value for node in facts.responding_nodes if node.next_boot and node.next_boot.value
    }
    waits = {name: boot for name, boot in seen.items() if age(boot.kernel) > age(boot.running)}
    for name, boot in waits.items():
        evidence = [f"running kernel {boot.running}, installed kernel {boot.kernel}"]
        message = f"{name} needs a reboot to use its newly installed kernel"
        yield KERNEL_WAITS.finding(name, message, evidence, nodes=tuple(waits))


def asked_from(facts: ClusterFacts, node: str) -> bool:
    """Do we stand on the node, or come through it?"""
    return any(
        one.via == LOCALLY or (one.next_boot and one.next_boot.value and one.next_boot.value.asked_from_here)
        for one in facts.responding_nodes
        if one.name == node
    )


def watched(facts: ClusterFacts, *, node: str) -> Verdict:
    """Would we still be there to see the node come back?"""
    seen = next((one.next_boot for one in facts.responding_nodes if one.name == node), None)
    if seen is None or seen.value is None:
        return unmet(f"could not determine whether this command runs on {node} or connects through it")
    if asked_from(facts, node):
        return failed_permanently(
            f"this command runs on {node} and would stop with it: continue from another node or a workstation"
        )
    return MET
