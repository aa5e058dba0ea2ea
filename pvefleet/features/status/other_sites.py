"""What ``cluster.status`` reports about guests that also exist in another cluster."""

from __future__ import annotations

__lazy_modules__ = [
    "pvefleet.features.guests.steps.gates",
    "pvefleet.features.guests.backup",
    "pvefleet.features.guests.backup.standby",
]

from collections.abc import Iterable, Iterator, Sequence

from pvefleet.core.advice import pvefleet_step, remark
from pvefleet.core.finding import Finding
from pvefleet.core.findings.kind import Kind
from pvefleet.core.findings.standby import (
    GUESTS_RUN_AT_NO_SITE,
    GUESTS_TAKEN_OVER,
    HELD_FOR_OTHER_SITE,
    HELD_GUESTS_RUN,
    SITE_NOT_CHECKED,
    STANDBY_CAN_TAKE_OVER,
)
from pvefleet.core.formatting import listed, selector_for
from pvefleet.core.grouping import grouped
from pvefleet.core.task_call import TaskCall
from pvefleet.features.guests.backup import other_site, standby
from pvefleet.features.guests.backup.other_site import SiteGuest, SiteGuests, SiteLink
from pvefleet.features.guests.backup.standby import InstancePair
from pvefleet.features.guests.steps.gates import format_vmids
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.owed import held_guests
from pvefleet.model.guests.ownership import reported_guests
from pvefleet.model.nodes.unreachable import has_answered_login, is_unpinned
from pvefleet.model.runs.last_shutdown import is_start_pending

_MESSAGES = {
    GUESTS_RUN_AT_NO_SITE: "held here, and not known to run on {site}: {guests}",
    GUESTS_TAKEN_OVER: "taken over from {site}: {guests}",
    HELD_FOR_OTHER_SITE: "held for {site}: {guests}",
    HELD_GUESTS_RUN: "running in spite of the hold for {site}, and in no backup job: {guests}",
}
_AFTER_TAKEOVER = (
    remark("Keep {subject} off the network, because it would start its outdated instances of these guests"),
    remark("The runbook site-lost restores guests that are still missing, and site-return brings {subject} back"),
    pvefleet_step("Check the guests on {standby}", TaskCall("-H @{standby} cluster.status")),
)


def linked_sites(cluster: Cluster) -> tuple[str, ...]:
    """Return the clusters that existing guests are held for, or may have been taken over from."""
    existing = reported_guests(cluster).or_else({})
    sources = {vmid: record.source for vmid, record in other_site.takeover_records(cluster).or_else({}).items()}
    holds = {vmid: guest.site for vmid, guest in held_guests(cluster).or_else({}).items() if guest.site}
    return tuple(sorted({site for vmid, site in (*sources.items(), *holds.items()) if vmid in existing}))


def is_silent(cluster: Cluster) -> bool:
    """Check that no node of the cluster has answered a login."""
    return not any(map(has_answered_login, cluster.nodes))


def standby_findings(
    cluster: Cluster, standbys: Iterable[str], standby_facts: Iterable[Cluster] = ()
) -> Iterator[Finding]:
    """Yield a finding for each of a silent cluster's *standbys*. After a takeover, only for those that took over."""
    if not is_silent(cluster):
        return
    taken_over = {site.cluster: vmids for site in standby_facts if (vmids := taken_over_guests(site, cluster.name))}
    for name in taken_over or standbys:
        if name in taken_over:
            guests = format_vmids(taken_over[name])
            message = f"no node of {cluster.name} responds; its standby {name} has taken over {guests}"
            yield STANDBY_CAN_TAKE_OVER.finding(cluster.name, message, fix=_AFTER_TAKEOVER, standby=name)
        else:
            message = f"no node of {cluster.name} responds; its standby is {name}"
            yield STANDBY_CAN_TAKE_OVER.finding(cluster.name, message, standby=name)


def taken_over_guests(site: Cluster, source: str) -> list[int]:
    """Return the guests that *site* has restored from *source*, without those that are stopped and held for it.

    A held guest was restored in advance or has been returned, so its data may be older than the newest backup.
    """
    guests = SiteGuests(site).by_vmid.values()
    restored = (guest for guest in guests if guest.takeover and guest.takeover.source == source)
    return sorted(guest.vmid for guest in restored if guest.running_on or not guest.held_for)


def other_site_findings(cluster: Cluster) -> Iterator[Finding]:
    """Yield the state of the guests that exist at two sites."""
    own = SiteGuests(cluster).by_vmid
    by_site: dict[str, dict[SiteGuest, SiteLink]] = {}
    for guest in cluster.guests:
        if guest.vmid in own and (link := other_site.link_of(cluster, guest)):
            by_site.setdefault(link.site, {})[own[guest.vmid]] = link
    unlinked = [
        pair
        for pair in standby.second_instances(cluster)
        if pair.original.identity and pair.original not in by_site.get(pair.standby.cluster, ())
    ]
    yield from _unlinked_findings(cluster, unlinked)
    for site, links in by_site.items():
        yield from _site_findings(cluster, site, links)
    yield from (finding for finding in standby.unread_findings(cluster, as_note=True) if finding.subject not in by_site)


def _unlinked_findings(cluster: Cluster, pairs: Sequence[InstancePair]) -> Iterator[Finding]:
    """Yield the findings about originals that nothing in this cluster keeps from starting."""
    twice, newer = [], []
    for pair in pairs:
        # A pending cluster.start may start a guest that has neither onboot nor HA.
        if pair.copy.is_active and (pair.original.is_active or is_start_pending(cluster)):
            twice.append(pair)
        elif pair.copy_is_newer and pair.outdated is not pair.copy:
            newer.append(pair)
    yield from standby.both_sites_findings(cluster, twice)
    yield from standby.newer_copy_findings(newer)


def _site_findings(cluster: Cluster, site: str, links: dict[SiteGuest, SiteLink]) -> Iterator[Finding]:
    active = {
        guest: [other for other in other_site.counterparts(cluster, link) if other.is_active]
        for guest, link in links.items()
    }
    if other_facts := cluster.other_cluster(site):
        twice = ((guest, other) for guest, others in active.items() if guest.is_active for other in others)
        yield from standby.both_sites_findings(
            cluster, (standby.pair_of(cluster, guest, other_facts, other) for guest, other in twice)
        )
    state, problem = _site_state(cluster, site)
    if problem and any(guest.is_active for guest in links):
        yield SITE_NOT_CHECKED.finding(site, f"it is unknown whether {site} also runs the guests: {problem}")
    groups = grouped((_kind(guest, is_active_there=bool(active[guest])), guest.vmid) for guest in links)
    for kind, vmids in groups.items():
        message = _MESSAGES[kind].format(site=site, guests=format_vmids(vmids))
        yield kind.finding(site, message, [state], affected=vmids, guests=selector_for(vmids), here=cluster.name)


def _kind(guest: SiteGuest, *, is_active_there: bool) -> Kind:
    if not guest.held_for:
        return GUESTS_TAKEN_OVER
    if is_active_there:
        return HELD_FOR_OTHER_SITE
    if guest.running_on:
        return HELD_GUESTS_RUN
    return GUESTS_RUN_AT_NO_SITE if guest.should_run else HELD_FOR_OTHER_SITE


def _site_state(cluster: Cluster, site: str) -> tuple[str, str]:
    """Return a line about the other cluster, and why its guests are unknown although it is not silent."""
    other = cluster.other_cluster(site)
    if other is None:
        return f"{site} was not checked, because it is not in hosts.toml", ""
    if all(map(is_unpinned, other.nodes)):
        return f"{site} was not checked, because its host keys are not pinned; run cluster.trust when it is back", ""
    unread = [node.name for node in other.nodes if not node.responded and has_answered_login(node)]
    problem = f"{listed(unread)} answered, but could not be read" if unread else other_site.site_problem(cluster, site)
    silent = [node.name for node in other.nodes if not has_answered_login(node)]
    return f"no response from {listed(silent)}" if silent else f"all nodes of {site} respond", problem
