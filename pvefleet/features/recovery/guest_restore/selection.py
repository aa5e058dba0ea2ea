"""Select the guests to restore, from this cluster or from another cluster's list of guests."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from pvefleet.core.advice import suggest
from pvefleet.core.errors import Refused
from pvefleet.core.finding import Finding
from pvefleet.core.findings.guest_restore import DELETED_GUESTS_SKIPPED
from pvefleet.core.findings.standby import SOURCE_BACKUPS_MISSING, SOURCE_GUESTS_UNKNOWN
from pvefleet.core.formatting import listed, selector_for
from pvefleet.core.inventory import Standby
from pvefleet.core.task_call import TaskCall
from pvefleet.features.guests.backup.other_site import SiteGuests, link_of
from pvefleet.features.guests.listing import selector_scope
from pvefleet.features.guests.selector import Candidate, SelectorScope, TermKind, parse, select
from pvefleet.features.recovery.guest_restore.choice import points_of
from pvefleet.features.recovery.guest_restore.options import RestoreOptions
from pvefleet.model.cluster import Cluster
from pvefleet.model.copies.restore_points import node_listings, restore_points
from pvefleet.model.guests.owed import held_guests


def selected_vmids(cluster: Cluster, options: RestoreOptions, source_guests: Cluster | None = None) -> tuple[int, ...]:
    """Return the guests that the options select. A deleted guest counts if it is named by its VMID, or is held.

    With ``--from``, the selector refers to *source_guests*. If these are unknown, each guest with a backup counts.
    """
    inventory, selector, held = cluster.guest_inventory, parse(options.guests), held_guests(cluster).or_none
    if not inventory.known or (options.held and held is None):
        raise Refused("no node returned the list of guests and their holds", hint=suggest(TaskCall("cluster.status")))
    ranges = [term for term in selector.terms if term.kind is TermKind.RANGE]
    backed_up = _backed_up(cluster, options)
    named = {vmid for vmid in backed_up if any(term.first <= vmid <= term.last for term in ranges)}
    named |= {term.first for term in ranges if term.first == term.last and not term.excludes}
    if options.source is None:
        scope, named = selector_scope(cluster, inventory), {*named, *(held or ())}
    elif source_guests is None:
        scope, named = SelectorScope((), (), None), named | backed_up
    else:
        scope = selector_scope(source_guests, source_guests.guest_inventory)
    nodes = {guest.vmid: guest.node for guest in scope.guests}
    deleted = [Candidate(vmid, "", "", False, frozenset(), "") for vmid in named - nodes.keys()]
    vmids = select(selector, replace(scope, guests=(*scope.guests, *deleted))).vmids
    awaited = _awaiting_restore(cluster, options, source_guests) if options.held else set(vmids)
    return tuple(
        vmid for vmid in vmids if vmid in awaited and (not options.on or nodes.get(vmid) in (*options.on, None))
    )


def _backed_up(cluster: Cluster, options: RestoreOptions) -> set[int]:
    return {vmid for vmid in restore_points(cluster).by_vmid if points_of(cluster, options, vmid)}


def _awaiting_restore(cluster: Cluster, options: RestoreOptions, source_guests: Cluster | None) -> set[int]:
    """Return the guests that are held for the source, by their VMIDs there, or else those held because of their disks.

    A restore may keep part of a hold, which does not count.
    """
    site, holds = options.source.source if options.source else "", held_guests(cluster).or_else({})
    held = {vmid for vmid, guest in holds.items() if guest.site == site and not guest.released}
    known = SiteGuests(source_guests) if source_guests else None
    renumbered = {}
    for guest in cluster.guests:
        if known and guest.vmid in held and (link := link_of(cluster, guest)):
            vmids = [other.vmid for other in known.counterparts(link)]
            renumbered[guest.vmid] = guest.vmid if guest.vmid in vmids else next(iter(vmids), guest.vmid)
    return {renumbered.get(vmid, vmid) for vmid in held}


def source_storage_finding(cluster: Cluster, source: Standby) -> Finding | None:
    """Return a finding if the storage with the other cluster's backups is not named, or not an enabled one."""
    listings = node_listings(cluster)
    names = sorted({listing.storage for value in listings for listing in value.listings})
    if source.backups in names or (source.backups and not listings):
        return None
    message = f"no responding node of {cluster.name} has an enabled backup storage {source.backups}"
    if not source.backups:
        message = f"hosts.toml does not say which storage of {cluster.name} has the backups of {source.source}"
    evidence = [f"backup storages: {listed(names) or 'none'}", *(gap.reason for gap in restore_points(cluster).gaps)]
    return SOURCE_BACKUPS_MISSING.finding(source.source, message, evidence)


def source_findings(
    cluster: Cluster, options: RestoreOptions, vmids: Sequence[int], source_guests: Cluster | None
) -> Iterator[Finding]:
    """Yield what ``@all`` has left out, or could not know."""
    source = options.source
    if (options.held and source) or not parse(options.guests).has_term(TermKind.ALL):
        return
    if source and source_guests is None:
        message = f"{source.source} could not be read, so each guest with a backup on {source.backups} is selected"
        yield SOURCE_GUESTS_UNKNOWN.finding(source.source, message)
        return
    existing = {guest.vmid for guest in (source_guests or cluster).guests}
    foreign = () if source else {table.backups for table in options.standby_tables}
    deleted = sorted(_backed_up(cluster, options) - {*vmids, *existing})
    if skipped := [vmid for vmid in deleted if points_of(cluster, options, vmid)[0].storage not in foreign]:
        message = f"deleted guests have backups, but are restored only if you name their VMIDs: {listed(skipped)}"
        guests = (selector_for(skipped), *options.source_arguments)
        yield DELETED_GUESTS_SKIPPED.finding(cluster.name or "cluster", message, guests=guests)
