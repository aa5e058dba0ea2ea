"""Refuse a restore to a VMID that Proxmox VE would refuse.

A restore moves the original's configuration aside first, so even a guest that still exists counts as a new one.
"""

from __future__ import annotations

from pvefleet.core.finding import Finding
from pvefleet.core.findings.guest_restore import VMID_NOT_ALLOWED
from pvefleet.features.recovery.sources.vmid_rules import VMID_RULES, VmidRules
from pvefleet.model.cluster import Cluster


def vmid_rules(cluster: Cluster) -> VmidRules | None:
    """Return the cluster's rules; None if no node could read them."""
    return next((rules for node in cluster.deciding_nodes if (rules := node[VMID_RULES].or_none)), None)


def unknown_rules_notes(cluster: Cluster) -> tuple[str, ...]:
    """Return a note if the rules are unknown. That blocks no restore, because the native command enforces them."""
    note = "no node could read datacenter.cfg, so it is unknown whether its next-id option allows the VMIDs"
    return () if vmid_rules(cluster) else (note,)


def refused_vmid_finding(cluster: Cluster, original: int, vmid: int) -> Finding | None:
    """Return a finding if the guest *original* cannot be restored with the VMID *vmid*."""
    rules = vmid_rules(cluster)
    if rules is None or not (why := rules.refusal(vmid)):
        return None
    relaxed = ",".join("enforce=0" if part.startswith("enforce=") else part for part in rules.option)
    return VMID_NOT_ALLOWED.finding(
        str(original),
        f"cannot restore guest {original}{'' if vmid == original else f' as {vmid}'}: {why}",
        [f"datacenter.cfg: next-id: {','.join(rules.option)}"],
        node=next(iter(cluster.deciding_nodes)).name,
        option=relaxed,
    )
