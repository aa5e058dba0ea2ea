"""Which guests are held, and their finding. :mod:`pvefleet.guests.backup.hold` holds and releases them."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from pvefleet.cluster.cached_per_facts import cached_per_facts
from pvefleet.core.advice import pvefleet_step, remark
from pvefleet.core.finding import Finding
from pvefleet.core.formatting import listed, selector_for
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.guests.held import HELD_GUESTS, RECORD, HeldGuest
from pvefleet.facts.guests.replication import REPLICATION
from pvefleet.facts.pve.ha import HA
from pvefleet.findings.held_guests import GUESTS_HELD
from pvefleet.guests.steps.gates import format_vmids, quorate_nodes

_PARTLY_HELD = (
    pvefleet_step(
        "release the guests", "pvefleet node.restore {node}", condition="When all replication targets are online"
    ),
)
_DELETED = (
    remark("The guests have no configuration"),
    pvefleet_step("Restore them", "pvefleet guest.restore {guests}"),
)


@cached_per_facts
def held_guests(facts: ClusterFacts) -> Mapping[int, HeldGuest] | None:
    """Return the held guests by VMID, or None if unknown. Without quorum, any node's record is used."""
    # A host that is not a member yet has an empty record of its own.
    members = [node for node in facts.responding_nodes if node.conf_cluster_file.value]
    for node in quorate_nodes(facts) or members or facts.responding_nodes:
        if (seen := node.get(HELD_GUESTS)) and seen.value is not None:
            return seen.value
    return None


def _is_released_by_hand(facts: ClusterFacts, guest: HeldGuest) -> bool:
    """Check that the operator has enabled everything that a partial release had left disabled."""
    node = next(iter(quorate_nodes(facts) or facts.responding_nodes))
    ha, replication = node.get(HA), node.get(REPLICATION)
    resources = ha.files.value.resources.value if ha and ha.files.value else None
    jobs = replication.jobs.value if replication else None
    if not guest.released or guest.onboot or guest.backup_jobs or resources is None or jobs is None:
        return False
    is_ignored = any(resource.vmid == guest.vmid and resource.state == "ignored" for resource in resources)
    is_disabled = any(job.disabled and job.id in guest.replication_jobs for job in jobs.jobs)
    return not (is_disabled or (is_ignored and guest.ha_state))


def held_guest_findings(facts: ClusterFacts) -> Iterator[Finding]:
    """Yield a finding for the held guests of each node, and another for its partly held guests."""
    if not (held := held_guests(facts)):
        return
    names = {node.pve_name: node.name for node in facts.nodes}
    lists = (node.guests_owned.value for node in reversed(quorate_nodes(facts) or facts.responding_nodes))
    owners = {guest.vmid: names.get(guest.node, guest.node) for owned in lists if owned for guest in owned.guests}
    groups: dict[tuple[str, bool], list[HeldGuest]] = {}
    for vmid, guest in sorted(held.items()):
        # A guest that exists and is held for another cluster is reported together with that cluster's state.
        if not (_is_released_by_hand(facts, guest) or (guest.site and vmid in owners)):
            groups.setdefault((owners.get(vmid, ""), not guest.released), []).append(guest)
    for (owner, awaits_disks), guests in groups.items():
        vmids = [guest.vmid for guest in guests]
        evidence = [f"held by {listed(sorted({guest.by for guest in guests}))}; the previous values are in {RECORD}"]
        if jobs := sorted({job for guest in guests for job in guest.disabled_backup_jobs}):
            evidence.append(f"backup jobs that are disabled for all their guests: {listed(jobs)}")
        what = "HA, onboot, replication and backups are" if awaits_disks else "HA or other automatic actions are still"
        yield GUESTS_HELD.finding(
            owner or facts.cluster or "cluster",
            f"{what} disabled for {format_vmids(vmids)} after a restore",
            evidence,
            fix=_DELETED if not owner else () if awaits_disks else _PARTLY_HELD,
            affected=vmids,
            guests=(selector_for(vmids), *(("--from", guests[0].site) if guests[0].site else ())),
            node=owner,
        )
