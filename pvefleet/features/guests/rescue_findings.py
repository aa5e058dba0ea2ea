"""What the reports say about a rescue: the pending failback, and the advice of the findings that a rescue causes."""

from __future__ import annotations

__lazy_modules__ = ["pvefleet.features.guests.steps.gates", "pvefleet.features.guests.placement.volume_fit"]

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace

from parsers.replication_cfg import ReplicationJob
from pvefleet.core.advice import Fix, pvefleet_step
from pvefleet.core.finding import Finding
from pvefleet.core.findings.failover import UNREPLICATED_DATA
from pvefleet.core.findings.ha import HA_GUEST_IN_ERROR
from pvefleet.core.findings.node import NODE_DOWN
from pvefleet.core.findings.rescue import (
    DISCARD_FAILBACK,
    FAIL_BACK,
    FAILBACK_PENDING,
    FAILBACK_STILL_OFF,
    RECOVERED_BY_HA,
    RECOVERED_DATA_OVERWRITTEN,
    SALVAGE,
    salvage_command,
)
from pvefleet.core.formatting import listed, selector_for
from pvefleet.core.grouping import grouped
from pvefleet.facts.advice_needs import RECENT_BOOT_SECONDS
from pvefleet.features.guests.copy_advice import recovery_from_copy
from pvefleet.features.guests.rescue import RescuedGuest, Stage, moved_guests, start_command
from pvefleet.features.guests.steps.gates import format_vmids
from pvefleet.model.advice.advice_facts import with_advice_facts
from pvefleet.model.cached_per_facts import cached_per_facts
from pvefleet.model.cluster import Cluster
from pvefleet.model.copies.old_volumes import old_volumes
from pvefleet.model.guests.outages import overwritten_recoveries, vmid_of
from pvefleet.model.guests.owed import suspended_failbacks
from pvefleet.model.ha.failback import failback_commands, failback_enabled
from pvefleet.model.replicas.jobs import effective_target
from pvefleet.model.replicas.target_only import target_only_data
from pvefleet.model.replicas.unreplicated import begins_with_protection, protection_fix

_DAY = 86400


def failback_findings(cluster: Cluster) -> Iterator[Finding]:
    """Yield one finding for each returned node whose guests are still on other nodes."""
    for home, guests in _by_returned_node(cluster).items():
        vmids = [guest.vmid for guest in guests]
        message = f"{format_vmids(vmids)} {'was' if len(vmids) == 1 else 'were'} failed over from {home}, which is back"
        places = f"now on {listed(sorted({guest.node for guest in guests}))}"
        old_data = [line for vmid in vmids for line in old_volumes(cluster, vmid, home).evidence]
        yield FAILBACK_PENDING.finding(home, message, [places, *old_data], fix=_way_back(guests), affected=vmids)
    for guest in (guest for guest in moved_guests(cluster) if guest.stage is Stage.BACK and not guest.fails_back):
        if (old := old_volumes(cluster, guest.vmid, guest.home)).needs_salvage:
            message = f"{guest.home} has old disks of guest {guest.vmid}, with data that the guest lacks"
            fix = (replace(SALVAGE, text="Save them", command=salvage_command(guest.home)),)
            volumes = (*old.to_salvage, *old.unknown)
            yield UNREPLICATED_DATA.finding(str(guest.vmid), message, volumes, fix=fix, affected=(guest.vmid,))
    for home in dict.fromkeys(guest.home for guest in moved_guests(cluster) if guest.is_optional):
        vmids = [guest.vmid for guest in moved_guests(cluster, home) if guest.is_optional]
        machine = cluster.node(home).machine.or_none
        if machine and machine.uptime < RECENT_BOOT_SECONDS:
            message = f"HA has recovered {format_vmids(vmids)} from {home}, which is back"
            yield RECOVERED_BY_HA.finding(home, message, affected=vmids)
    complete = with_advice_facts(cluster)
    by_node = grouped((complete.names.in_inventory(found.source), found) for found in overwritten_recoveries(complete))
    for node, recoveries in by_node.items():
        if (machine := cluster.machines.get(node)) is None or machine.uptime >= RECENT_BOOT_SECONDS:
            continue
        if vmids := sorted({vmid_of(recovery) for recovery in recoveries if machine.clock - recovery.at < _DAY}):
            message = f"replication has overwritten the unreplicated data of {format_vmids(vmids)} on {node}"
            yield RECOVERED_DATA_OVERWRITTEN.finding(node, message, affected=vmids, vmids=selector_for(vmids))


def suspended_failback_findings(cluster: Cluster) -> Iterator[Finding]:
    """Yield a finding for the guests whose rescue has ended, except for the HA failback that it has turned off."""
    cluster = with_advice_facts(cluster)
    suspended = suspended_failbacks(cluster)
    if not (suspended and all(cluster.is_quorate_member(node.name) for node in cluster.nodes)):
        return
    ha, rescued = cluster.ha, {guest.vmid for guest in moved_guests(cluster) if not guest.is_optional}
    resources = (resource for resource in ha.resources.or_else({}).values() if resource.vmid in suspended - rescued)
    if vmids := sorted(
        found.vmid for found in resources if found.state != "ignored" and not failback_enabled(ha, found)
    ):
        turn_on, keep_off = FAILBACK_STILL_OFF.fix
        fix = (
            *(replace(turn_on, command=command) for command in failback_commands(ha, vmids, "yes")),
            *(replace(keep_off, command=command) for command in failback_commands(ha, vmids, "no")),
        )
        message = f"HA failback is still off for {format_vmids(vmids)} after a rescue"
        yield FAILBACK_STILL_OFF.finding(cluster.name or "cluster", message, fix=fix, affected=vmids)


def _by_returned_node(cluster: Cluster) -> Mapping[str, Sequence[RescuedGuest]]:
    returned = (guest for guest in moved_guests(cluster) if guest.stage in (Stage.BACK, Stage.SAVED))
    return grouped((guest.home, guest) for guest in returned if guest.fails_back and not guest.is_optional)


def _way_back(guests: Sequence[RescuedGuest]) -> Fix:
    if any(guest.stage is Stage.BACK for guest in guests):
        return SALVAGE, FAIL_BACK
    return (FAIL_BACK, DISCARD_FAILBACK) if any(guest.by_failover for guest in guests) else (FAIL_BACK,)


def advice_for_jobs(cluster: Cluster) -> Mapping[str, Fix]:
    """Return the way back for each job that replicates a rescued guest to its returned node, by job ID."""
    view, found = cluster.replication, _advice_for_unrelated_replicas(cluster)
    for finding in (found for found in failback_findings(cluster) if found.code != RECOVERED_DATA_OVERWRITTEN):
        for job in (job for vmid in finding.affected for job in view.jobs_of(int(vmid))):
            if effective_target(view, job) == finding.subject:
                found[job.id] = tuple(step for step in finding.advice if not step.condition)
    return found


def _advice_for_unrelated_replicas(cluster: Cluster) -> dict[str, Fix]:
    """Return the salvage for each disabled job whose replica is from before its guest's restore or rollback."""
    cluster, by_target = with_advice_facts(cluster), dict[str, list[ReplicationJob]]()
    view = cluster.replication
    for job in (job for job in view.jobs if job.disabled and _were_copies_read(cluster)):
        target = effective_target(view, job)
        data = target_only_data(cluster, job.id, source=view.node_of(job.guest), target=target) or ()
        snapshots = (name for volume in data if volume.unrelated and volume.is_on_source for name in volume.snapshots)
        if any(name.startswith(f"__replicate_{job.guest}-") for name in snapshots):
            by_target.setdefault(target, []).append(job)
    found: dict[str, Fix] = {}
    for target, jobs in by_target.items():
        salvage = salvage_command(target).plus("--guests", selector_for([job.guest for job in jobs]))
        fix = (pvefleet_step(f"Set the replica on {target} aside, because the job cannot continue it", salvage),)
        found |= dict.fromkeys((job.id for job in jobs), fix)
    return found


@cached_per_facts
def _to_salvage(cluster: Cluster) -> frozenset[tuple[int, str]]:
    return frozenset((guest.vmid, guest.home) for guest in moved_guests(cluster) if guest.stage is Stage.BACK)


def with_way_back(cluster: Cluster, finding: Finding, *, vmid: int, node: str) -> Finding:
    """Return the finding about the guest's unreplicated data on *node*, with the salvage of all rescued guests."""
    if (vmid, node) in _to_salvage(cluster) and [step.task for step in finding.advice] == ["guest.salvage"]:
        return finding.with_advice(replace(step, command=salvage_command(node)) for step in finding.advice)
    return finding


def with_recovery_from_copy(cluster: Cluster, findings: Iterable[Finding]) -> Iterator[Finding]:
    """Give an HA resource in error its disks first. HA may have recovered it on a node that has none."""
    cluster = with_advice_facts(cluster)
    for finding in findings:
        vmid = finding.subject.partition(":")[2] if finding.code == HA_GUEST_IN_ERROR else ""
        guest = cluster.guests_by_vmid.get(int(vmid)) if vmid.isdecimal() and _were_copies_read(cluster) else None
        fix = recovery_from_copy(cluster, guest) if guest else ()
        yield finding.with_advice((*fix, *finding.advice[-1:])) if fix else finding


def _were_copies_read(cluster: Cluster) -> bool:
    return cluster.was_polled(lambda node: node.zfs_datasets)


def with_start_first(cluster: Cluster, findings: Iterable[Finding]) -> Iterator[Finding]:
    """Add the start of the guests that have left a dead node to its advice. Only the protection of data comes first."""
    for finding in findings:
        guests = moved_guests(cluster, finding.subject) if finding.code == NODE_DOWN else []
        if waiting := [guest.vmid for guest in guests if guest.stage is Stage.MOVED]:
            condition = "Unless they should stay off"
            start = pvefleet_step("start the guests that were moved", start_command(waiting), condition=condition)
            position = len(protection_fix(cluster, finding.subject)) if begins_with_protection(finding.advice) else 0
            yield finding.with_advice((*finding.advice[:position], start, *finding.advice[position:]))
        else:
            yield finding
