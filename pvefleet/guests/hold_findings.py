"""Which guests are held, and the finding that reports them. :mod:`pvefleet.guests.hold` holds and releases them."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from pvefleet.cluster.cached_per_facts import cached_per_facts
from pvefleet.core.finding import Finding
from pvefleet.core.formatting import listed
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.held_guests import HELD_GUESTS, RECORD, HeldGuest
from pvefleet.findings.held_guests import GUESTS_HELD
from pvefleet.guests.gates import format_vmids, quorate_nodes


@cached_per_facts
def held_guests(facts: ClusterFacts) -> Mapping[int, HeldGuest] | None:
    """Return the held guests by VMID, or None if unknown. Without quorum, any node's record is used."""
    # A host that is not a member yet has an empty record of its own.
    members = [node for node in facts.responding_nodes if node.conf_cluster_file.value]
    for node in quorate_nodes(facts) or members or facts.responding_nodes:
        if (seen := node.get(HELD_GUESTS)) and seen.value is not None:
            return seen.value
    return None


def held_guest_findings(facts: ClusterFacts) -> Iterator[Finding]:
    """Yield one finding for each node that owns held guests."""
    if not (held := held_guests(facts)):
        return
    names = {node.pve_name: node.name for node in facts.nodes}
    lists = (node.guests_owned.value for node in reversed(quorate_nodes(facts) or facts.responding_nodes))
    owners = {guest.vmid: names.get(guest.node, guest.node) for owned in lists if owned for guest in owned.guests}
    by_owner: dict[str, list[HeldGuest]] = {}
    for vmid, guest in sorted(held.items()):
        by_owner.setdefault(owners.get(vmid, ""), []).append(guest)
    for owner, guests in by_owner.items():
        vmids = [guest.vmid for guest in guests]
        jobs = sorted({job for guest in guests for job in guest.disabled_backup_jobs})
        what = (
            "HA, onboot, replication and backups are disabled"
            if all(guest.complete for guest in guests)
            else "some of HA, onboot, replication and backups are still disabled"
        )
        evidence = [f"held by {listed(sorted({guest.by for guest in guests}))}; the previous values are in {RECORD}"]
        if jobs:
            evidence.append(f"backup jobs that are disabled for all their guests: {listed(jobs)}")
        yield GUESTS_HELD.finding(
            owner or facts.cluster or "cluster",
            f"{what} for {format_vmids(vmids)} after a restore",
            evidence,
            affected=vmids,
            guests=",".join(map(str, vmids)),
            node=owner or "NODE",
        )
