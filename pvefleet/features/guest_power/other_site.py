"""Hold guests for another cluster when they are shut down, and check that cluster before they start again."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import partial

from pvefleet.core.advice import suggest
from pvefleet.core.errors import Refused
from pvefleet.core.finding import Finding
from pvefleet.core.task_call import TaskCall
from pvefleet.engine.lanes import Lane
from pvefleet.engine.steps import ActionStep
from pvefleet.features.guest_power import checks
from pvefleet.features.guest_power.premise import PowerGuest, Premise
from pvefleet.features.guests.backup import hold, other_site, standby
from pvefleet.features.guests.backup.other_site import SiteLink
from pvefleet.features.guests.steps import gates
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import Guest, GuestState
from pvefleet.model.guests.owed import held_guests
from pvefleet.model.verdict import MET, Verdict, unmet


def held_link(cluster: Cluster, guest: Guest) -> SiteLink | None:
    """Return the link of a guest that is held for another cluster."""
    return other_site.link_of(cluster, guest) if other_site.site_held_for(cluster, guest.vmid) else None


def start_findings(cluster: Cluster, guests: Sequence[Guest]) -> Iterator[Finding]:
    """Yield why the other clusters forbid the start of *guests*, or have newer data."""
    links = {link: guest for guest in guests if (link := held_link(cluster, guest))}
    yield from other_site.start_findings(cluster, tuple(links))
    own = other_site.SiteGuests(cluster).by_vmid if links else {}
    # A copy that was started in spite of its hold has the newest data itself.
    used = {vmid for vmid, guest in own.items() if guest.is_used_copy}
    data_times = {link: _data_time(cluster, guest) for link, guest in links.items() if guest.vmid not in used}
    yield from other_site.newer_data_findings(cluster, data_times)
    stopped = (guest.vmid for guest in guests if guest.state is not GuestState.RUNNING)
    unheld = [vmid for vmid in stopped if not other_site.site_held_for(cluster, vmid)]
    yield from standby.start_findings(cluster, unheld, unread_is_note=True)


def _data_time(cluster: Cluster, guest: Guest) -> int:
    """Return the time of a held guest's data. An original is outdated once a standby has run the guest."""
    held = held_guests(cluster).value[guest.vmid]
    return held.data_time if held.from_backup or other_site.takeover_of(cluster, guest) else 0


def with_release(start: ActionStep, guest: PowerGuest) -> tuple[ActionStep, ...]:
    """Return the steps that start a guest that is held for another cluster, and then release it."""
    if guest.link is None:
        return (start,)
    check = partial(other_site.other_site_cannot_run, link=guest.link)
    release = hold.release_step(
        guest.node,
        (guest.vmid,),
        id=f"release/{guest.vmid}",
        gate=(check,),
        gate_timeout=start.gate_timeout,
        data_checks=(partial(hold.release_loses_no_data, node=guest.node, vmid=guest.vmid),),
    )
    return start.with_gate(check), release


def with_holds(cluster: Cluster, premise: Premise, stopped: Sequence[PowerGuest], site: str) -> Premise:
    """Return the premise that also holds its guests for *site*, and each *stopped* guest that lacks such a hold."""
    held = held_guests(cluster).or_none
    nodes = [node.name for node in cluster.responding_nodes if checks.can_start_guests(cluster, node=node.name).met]
    if held is None or not nodes:
        hint = suggest(TaskCall("-H", f"@{cluster.name}", "cluster.status"))
        raise Refused("cannot hold guests: no node is quorate and can read and write /etc/pve", hint=hint)
    active = {vmid for vmid, guest in other_site.SiteGuests(cluster).by_vmid.items() if guest.is_active}
    complete = {vmid for vmid, guest in held.items() if guest.site == site and guest.complete and guest.data_time}
    needs_hold = tuple(sorted(guest.vmid for guest in stopped if guest.vmid not in complete - active))
    # A blocked guest is held too, so that it does not start when its node returns.
    may_run = [guest.vmid for guest in premise.guests] + [blocked.guest.vmid for blocked in premise.blocked]
    # HA ignores a held guest, so qm and pct act on it directly.
    guests = tuple(replace(guest, ha_state="") for guest in premise.guests)
    to_hold = tuple(sorted((*may_run, *needs_hold)))
    return replace(premise, guests=guests, ha_node="", to_hold=to_hold, stopped=needs_hold, hold_node=nodes[0])


def hold_lane(premise: Premise, *, by: str, site: str) -> Lane:
    """Return the lane that holds the guests for the cluster *site*."""

    def hold_step(id_: str, vmids: Sequence[int], *, is_stopped: bool) -> ActionStep:
        return hold.hold_step(
            premise.hold_node,
            vmids,
            id=id_,
            title=f"hold {gates.format_vmids(vmids)} for {site}: disable HA, onboot, replication and backups",
            by=by,
            site=hold.HeldFor(site, is_stopped=is_stopped),
            # An earlier hold of a stopped guest does not count if the guest has got onboot or HA again.
            done=(partial(_are_inactive, vmids=vmids),) if is_stopped else (),
        )

    steps = []
    if may_run := [vmid for vmid in premise.to_hold if vmid not in premise.stopped]:
        steps.append(hold_step("hold", may_run, is_stopped=False))
    if premise.stopped:
        steps.append(hold_step("hold-stopped", premise.stopped, is_stopped=True))
    return Lane(tuple(steps))


def record_stop_step(vmid: int, *, node: str, by: str, site: str) -> ActionStep:
    """Return the step that records through *node* when a guest that is held for the cluster *site* was off."""
    return hold.hold_step(
        node,
        (vmid,),
        id=f"stopped/{vmid}",
        title=f"record when guest {vmid} was off",
        by=by,
        site=hold.HeldFor(site, is_stopped=True),
        is_renewal=True,
    )


def _are_inactive(cluster: Cluster, *, vmids: Sequence[int]) -> Verdict:
    guests = other_site.SiteGuests(cluster).by_vmid
    active = [vmid for vmid in vmids if vmid in guests and guests[vmid].starts_itself]
    return unmet(f"onboot or HA is still enabled for {gates.format_vmids(active)}") if active else MET
