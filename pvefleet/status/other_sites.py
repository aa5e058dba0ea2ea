"""What ``cluster.status`` reports about guests that also exist in another cluster."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from pvefleet.cluster.nodes.unreachable import has_answered_login, is_unpinned
from pvefleet.core.finding import Finding
from pvefleet.core.formatting import listed
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.findings.kind import Kind
from pvefleet.findings.standby import (
    ACTIVE_AT_BOTH_SITES,
    GUESTS_RUN_AT_NO_SITE,
    GUESTS_TAKEN_OVER,
    HELD_FOR_OTHER_SITE,
    SITE_NOT_CHECKED,
    STANDBY_CAN_TAKE_OVER,
)
from pvefleet.guests.backup import other_site
from pvefleet.guests.backup.hold_findings import held_guests
from pvefleet.guests.backup.other_site import SiteGuest, SiteGuests, SiteLink
from pvefleet.guests.inventory import guest_inventory
from pvefleet.guests.steps.gates import format_vmids

_MESSAGES = {
    GUESTS_RUN_AT_NO_SITE: "held here, and not known to run on {site}: {guests}",
    GUESTS_TAKEN_OVER: "taken over from {site}: {guests}",
    HELD_FOR_OTHER_SITE: "held for {site}: {guests}",
}


def linked_sites(facts: ClusterFacts) -> tuple[str, ...]:
    """Return the clusters that existing guests are held for, or may have been taken over from."""
    lists = (node.guests_owned.value for node in facts.responding_nodes)
    existing = {guest.vmid for owned in lists if owned for guest in owned.guests}
    sources = {vmid: record.source for vmid, record in (other_site.takeover_records(facts) or {}).items()}
    holds = {vmid: guest.site for vmid, guest in (held_guests(facts) or {}).items() if guest.site}
    return tuple(sorted({site for vmid, site in (*sources.items(), *holds.items()) if vmid in existing}))


def standby_findings(facts: ClusterFacts, standbys: Iterable[str]) -> Iterator[Finding]:
    """Yield a finding for each of the cluster's *standbys* if no node has answered."""
    for standby in () if any(map(has_answered_login, facts.nodes)) else standbys:
        message = f"no node of {facts.cluster} responds; its standby is {standby}"
        yield STANDBY_CAN_TAKE_OVER.finding(facts.cluster, message, standby=standby)


def other_site_findings(facts: ClusterFacts) -> Iterator[Finding]:
    """Yield the state of the linked guests. *facts* must hold their configurations and their other clusters."""
    own = SiteGuests(facts).by_vmid
    by_site: dict[str, dict[SiteGuest, SiteLink]] = {}
    for guest in guest_inventory(facts).guests:
        if guest.vmid in own and (link := other_site.link_of(facts, guest)):
            by_site.setdefault(link.site, {})[own[guest.vmid]] = link
    for site, links in by_site.items():
        yield from _site_findings(facts, site, links)


def _site_findings(facts: ClusterFacts, site: str, links: dict[SiteGuest, SiteLink]) -> Iterator[Finding]:
    active = {
        guest: [other for other in other_site.counterparts(facts, link) if other.is_active]
        for guest, link in links.items()
    }
    twice = {guest: others for guest, others in active.items() if guest.is_active and others}
    # A guest that runs here in spite of its hold is the one to stop.
    if strays := {guest: others for guest, others in twice.items() if _was_shut_down(guest)}:
        yield _both_sites_finding(facts.cluster, site, strays, stop=(facts.cluster, site, list(strays)))
    if twice := {guest: others for guest, others in twice.items() if guest not in strays}:
        to_stop = [other for others in twice.values() for other in others]
        yield _both_sites_finding(facts.cluster, site, twice, stop=(site, facts.cluster, to_stop))
    state, problem = _site_state(facts, site)
    if problem and any(guest.is_active for guest in links):
        yield SITE_NOT_CHECKED.finding(site, f"it is unknown whether {site} also runs the guests: {problem}")
    groups: dict[Kind, list[int]] = {}
    for guest in links:
        groups.setdefault(_kind(guest, is_active_there=bool(active[guest])), []).append(guest.vmid)
    for kind, vmids in groups.items():
        message = _MESSAGES[kind].format(site=site, guests=format_vmids(vmids))
        yield kind.finding(site, message, [state], affected=vmids, guests=_selector(vmids), here=facts.cluster)


def _was_shut_down(guest: SiteGuest) -> bool:
    return guest.held is not None and bool(guest.held.site)


def _kind(guest: SiteGuest, *, is_active_there: bool) -> Kind:
    if not _was_shut_down(guest):
        return GUESTS_TAKEN_OVER
    is_down = guest.should_run and not (guest.running_on or is_active_there)
    return GUESTS_RUN_AT_NO_SITE if is_down else HELD_FOR_OTHER_SITE


def _site_state(facts: ClusterFacts, site: str) -> tuple[str, str]:
    """Return a line about the other cluster, and why its guests are unknown although it is not silent."""
    other = other_site.site_facts(facts, site)
    if other is None:
        return f"{site} was not checked, because it is not in hosts.toml", ""
    if all(map(is_unpinned, other.nodes)):
        return f"{site} was not checked, because its host keys are not pinned; run cluster.trust when it is back", ""
    unread = [node.name for node in other.nodes if not node.responded and has_answered_login(node)]
    problem = f"{listed(unread)} answered, but could not be read" if unread else other_site.site_problem(facts, site)
    silent = [node.name for node in other.nodes if not has_answered_login(node)]
    return f"no response from {listed(silent)}" if silent else f"all nodes of {site} respond", problem


def _both_sites_finding(
    here: str, site: str, guests: dict[SiteGuest, list[SiteGuest]], *, stop: tuple[str, str, list[SiteGuest]]
) -> Finding:
    """Return the critical finding. *stop* is the cluster that must stop its guests, the other one, and the guests."""
    stopping, continuing, to_stop = stop
    evidence = [
        f"guest {guest.vmid} {_activity(guest, here)}; guest {other.vmid} {_activity(other, site)}"
        for guest, others in guests.items()
        for other in others
    ]
    vmids = [guest.vmid for guest in guests]
    return ACTIVE_AT_BOTH_SITES.finding(
        stopping,
        f"running or set to start on both {here} and {site}: {format_vmids(vmids)}",
        evidence,
        affected=vmids,
        guests=_selector(guest.vmid for guest in to_stop),
        here=continuing,
    )


def _activity(guest: SiteGuest, cluster: str) -> str:
    return f"runs on {guest.running_on[0]}" if guest.running_on else f"starts at boot or through HA on {cluster}"


def _selector(vmids: Iterable[int]) -> str:
    return ",".join(map(str, sorted(set(vmids))))
