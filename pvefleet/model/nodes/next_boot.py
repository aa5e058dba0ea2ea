"""The effects of a reboot: a change of kernel, and whether pvefleet itself would go down with the node."""

from __future__ import annotations

from collections.abc import Iterator

from pvefleet.core.finding import Finding
from pvefleet.core.findings.reboots import NEWER_KERNEL_INSTALLED
from pvefleet.core.node import VIA_LOCAL
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.host.next_boot import NEXT_BOOT, kernel_sort_key
from pvefleet.model.verdict import MET, Verdict, failed_permanently, unmet


def kernel_findings(facts: ClusterFacts) -> Iterator[Finding]:
    """Yield a finding for each node that would boot a newer kernel. An older kernel is assumed to be pinned."""
    boots = {node.name: node[NEXT_BOOT].value for node in facts.responding_nodes if node[NEXT_BOOT].or_none}
    pending = {
        name: boot for name, boot in boots.items() if kernel_sort_key(boot.kernel) > kernel_sort_key(boot.running)
    }
    for name, boot in pending.items():
        evidence = [f"running kernel {boot.running}, installed kernel {boot.kernel}"]
        message = f"{name} needs a reboot to use its newly installed kernel"
        yield NEWER_KERNEL_INSTALLED.finding(name, message, evidence, nodes=tuple(pending))


def runs_on_or_through(facts: ClusterFacts, node: str) -> bool:
    """Return whether this process runs on *node* or connects through it."""
    member = facts.node(node)
    boot = member[NEXT_BOOT].or_none
    return member.responded and (member.via == VIA_LOCAL or (boot is not None and boot.client_is_on_node))


def can_observe_reboot(facts: ClusterFacts, *, node: str) -> Verdict:
    """Check that this process would survive a reboot of *node* and could observe its return."""
    if not facts.node(node)[NEXT_BOOT].is_read:
        return unmet(f"could not determine whether this command runs on {node} or connects through it")
    if runs_on_or_through(facts, node):
        return failed_permanently(
            f"this command runs on {node} and would stop with it: continue from another node or a workstation"
        )
    return MET
