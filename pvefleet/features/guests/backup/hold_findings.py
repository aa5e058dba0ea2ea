"""The findings about held guests. :mod:`pvefleet.features.guests.backup.hold` holds and releases them."""

from __future__ import annotations

__lazy_modules__ = ["pvefleet.features.guests.steps.gates"]

from collections.abc import Iterator, Sequence

from pvefleet.core.advice import Fix, pvefleet_step, remark
from pvefleet.core.finding import Finding
from pvefleet.core.findings.held_guests import DISCARD_HOLD, GUESTS_HELD, HOLD_OF_DELETED_GUEST
from pvefleet.core.formatting import listed, selector_for
from pvefleet.core.task_call import TaskCall
from pvefleet.facts.guests.held import RECORD, HeldGuest
from pvefleet.features.guests.comparison.unconfigured import recorded_data_findings
from pvefleet.features.guests.steps.gates import format_vmids
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.identity import REPLACING_HOLDER
from pvefleet.model.guests.owed import ended_holds, held_guests

_PARTLY_HELD = (
    pvefleet_step(
        "release the guests", TaskCall("node.restore {node}"), condition="When all replication targets are online"
    ),
    DISCARD_HOLD,
)
_UNFINISHED_RESTORE = (
    remark("Their restore has not finished"),
    pvefleet_step("Restore them", TaskCall("guest.restore {guests}")),
    DISCARD_HOLD,
)


def _is_released_by_hand(cluster: Cluster, guest: HeldGuest) -> bool:
    """Check that the operator has enabled everything that a partial release had left disabled."""
    node = next(iter(cluster.quorate_nodes or cluster.responding_nodes))
    files, jobs = node.ha_files.or_none, node.replication_jobs.or_none
    resources = files.resources.or_none if files else None
    if not guest.released or guest.onboot or guest.backup_jobs or resources is None or jobs is None:
        return False
    is_ignored = any(resource.vmid == guest.vmid and resource.state == "ignored" for resource in resources)
    is_disabled = any(job.disabled and job.id in guest.replication_jobs for job in jobs.jobs)
    return not (is_disabled or (is_ignored and guest.ha_state))


def held_guest_findings(cluster: Cluster) -> Iterator[Finding]:
    """Yield the findings about what a restore has left undone. The held guests of a node are grouped by their fix."""
    yield from recorded_data_findings(cluster)
    yield from _ended_hold_findings(cluster)
    if not (held := held_guests(cluster).or_none):
        return
    yield from _stopped_backup_findings(cluster, [guest for guest in held.values() if guest.site])
    groups: dict[tuple[str, str, Fix], list[HeldGuest]] = {}
    for vmid, guest in sorted(held.items()):
        owner = cluster.reported_owner(vmid)
        # A guest that exists and is held for another cluster is reported together with that cluster's state.
        if not (_is_released_by_hand(cluster, guest) or (guest.site and owner)):
            groups.setdefault((owner, guest.site, _fix(guest, exists=bool(owner))), []).append(guest)
    for (owner, site, fix), guests in groups.items():
        vmids = [guest.vmid for guest in guests]
        is_partial = fix is _PARTLY_HELD
        what = "HA or other automatic actions are still" if is_partial else "HA, onboot, replication and backups are"
        yield GUESTS_HELD.finding(
            owner or cluster.name or "cluster",
            f"{what} disabled for {format_vmids(vmids)} after a restore",
            _evidence(guests),
            fix=fix,
            affected=vmids,
            guests=(selector_for(vmids), *(("--from", site) if site else ())),
            vmids=selector_for(vmids),
            node=owner,
        )


def _fix(guest: HeldGuest, *, exists: bool) -> Fix:
    """Return the fix for a hold. ``node.restore`` verifies the disks, and advises a restore if one is lost."""
    if not exists or (guest.by == REPLACING_HOLDER and not guest.released):
        return _UNFINISHED_RESTORE
    return _PARTLY_HELD if guest.released else GUESTS_HELD.fix


def _ended_hold_findings(cluster: Cluster) -> Iterator[Finding]:
    """Yield a finding if a backup job is still changed because of guests that are gone."""
    guests = [guest for _, guest in sorted(ended_holds(cluster).items()) if guest.backup_jobs]
    if vmids := [guest.vmid for guest in guests]:
        jobs = sorted({job for guest in guests for job in guest.backup_jobs})
        yield HOLD_OF_DELETED_GUEST.finding(
            cluster.name or "cluster",
            f"the hold of the deleted {format_vmids(vmids)} has left changes in backup jobs: {listed(jobs)}",
            _evidence(guests),
            affected=vmids,
            vmids=selector_for(vmids),
        )


def _stopped_backup_findings(cluster: Cluster, guests: Sequence[HeldGuest]) -> Iterator[Finding]:
    """Yield a finding if these holds stop the backups of other guests. A hold for a site may last for months."""
    if guests := [guest for guest in guests if guest.lacks_stand_ins]:
        vmids = sorted(guest.vmid for guest in guests)
        yield GUESTS_HELD.finding(
            cluster.name or "cluster",
            f"the hold of {format_vmids(vmids)} has disabled backup jobs for all their guests",
            _evidence(guests),
            fix=(pvefleet_step("Add backup jobs for the other guests", TaskCall("node.restore {node}")),),
            affected=vmids,
            node=(cluster.quorate_nodes or cluster.responding_nodes)[0].name,
        )


def _evidence(guests: Sequence[HeldGuest]) -> list[str]:
    evidence = [f"held by {listed(sorted({guest.by for guest in guests}))}; the previous values are in {RECORD}"]
    if jobs := sorted({job for guest in guests for job in guest.disabled_backup_jobs}):
        evidence.append(f"backup jobs that the hold has disabled: {listed(jobs)}")
    return evidence
