"""Read what runbooks need to know about the other clusters in hosts.toml: their state, guests and backups."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace
from functools import cache, partial
from typing import Any

from pvefleet.cli import other_clusters
from pvefleet.cli.fleet import Fleet
from pvefleet.core.errors import UsageError
from pvefleet.core.finding import Finding
from pvefleet.core.findings.standby import GUESTS_TAKEN_OVER
from pvefleet.core.inventory import Standby
from pvefleet.facts.storage.zfs import ZFS
from pvefleet.features.guests.backup.other_site import SiteGuests
from pvefleet.features.recovery.guest_restore.archive_command import read_archive_configs
from pvefleet.features.recovery.guest_restore.choice import READS, Choice, choose_backups, points_to_read
from pvefleet.features.recovery.guest_restore.listing_command import read_restore_points
from pvefleet.features.recovery.guest_restore.options import RestoreOptions
from pvefleet.features.recovery.guest_restore.selection import selected_vmids, source_findings, source_storage_finding
from pvefleet.features.recovery.guest_restore.takeover_command import parse_source, read_source_guests
from pvefleet.features.runbooks import site_values
from pvefleet.features.runbooks.site_values import SiteQuery, SiteRestores
from pvefleet.features.runbooks.values import GuestValue, cluster_values, unread_config_files
from pvefleet.features.status.check import checked_sections
from pvefleet.features.status.other_sites import (
    is_silent,
    linked_sites,
    other_site_findings,
    standby_findings,
    taken_over_guests,
)
from pvefleet.model.cluster import Cluster


def values_with_sites(fleet: Fleet, facts: Cluster) -> dict[str, Any]:
    """Return the template values. Another cluster and its backups are read only if a template asks for its guests."""
    values: dict[str, Any] = cluster_values(facts, fleet.entries)
    tables = {table.source: table for table in fleet.standby_tables}
    for cluster in fleet.inventory.clusters if fleet.inventory else ():
        if cluster.name != fleet.cluster:
            site = site_values.site_value(facts, tables.get(cluster.name, Standby(cluster.name)), cluster.nodes)
            reverse = next((table.backups for table in cluster.standby if table.source == fleet.cluster), "")
            read = partial(_read_restores, fleet, facts, values, cluster.name)
            values["other_sites"].append(replace(site, return_backups=reverse, _read=read))
    return values


def site_findings(fleet: Fleet, cluster: Cluster) -> Iterator[Finding]:
    """Yield the findings about a site that does not respond, and about the guests that were taken over from one."""
    is_live = not (fleet.replay or fleet.offline)
    standbys = other_clusters.read_standbys(fleet) if is_live and is_silent(cluster) else ()
    if not any(taken_over_guests(standby, cluster.name) for standby in standbys):
        yield from standby_findings(cluster, fleet.standby_names)
    if not (is_live and cluster.responding_nodes):
        return
    sources, linked = [table.source for table in fleet.standby_tables], linked_sites(cluster)
    others = other_clusters.read_other_clusters(fleet, sorted({*sources, *linked}))
    findings = list(other_site_findings(replace(cluster, other_clusters=others))) if linked else []
    taken_over = {finding.subject for finding in findings if finding.code == GUESTS_TAKEN_OVER}
    # The old site reports guests that run at both sites too, but only the standby can return them.
    yield from findings if taken_over else ()
    for other in others:
        if other.cluster in sources and other.cluster not in taken_over:
            yield from standby_findings(other, (fleet.cluster,))


def _read_restores(
    fleet: Fleet, cluster: Cluster, values: Mapping[str, Any], site: str, query: SiteQuery
) -> SiteRestores:
    source = parse_source(
        fleet,
        site,
        backups=query.backups,
        storages=query.storages,
        bridges=query.bridges,
        config_backup=query.config_backup,
    )
    assert source is not None
    choice, recorded = _choose_backups(fleet, cluster, source, query), site_values.recorded_guests(cluster, site)
    nodes, own = {node.name: node for node in values["nodes"]}, {guest.id: guest for guest in values["guests"]}
    guests = {}
    for backup in choice.backups:
        vmid = query.vmids.get(backup.vmid, backup.vmid)
        node = own[str(vmid)].node if str(vmid) in own else nodes[backup.nodes[0]]
        guests[backup.vmid] = site_values.guest_of_backup(backup, source, vmid, node)
    for old, new in query.vmids.items() if query.only_named else ():
        if old in recorded and recorded[old].vmid == new:
            guest = site_values.guest_of_record(recorded[old], own[str(new)], old)
            guests[old] = replace(guests.get(old, guest), mark=guest.mark)
        elif old not in guests:
            message = f"guest {new} has no record of a takeover from {site}"
            hint = f"check the VMIDs, and that storage {source.backups} is online"
            raise UsageError(f"{message}, and {source.backups} has no readable backup of guest {old}", hint=hint)
    problems = [] if query.only_named else [finding.message for finding in (*choice.remarks, *choice.unusable)]
    if not guests:
        return site_values.placeholder_restores(problems or [f"no backup of {site} was found on {source.backups}"])
    originals = cache(partial(_read_originals, fleet, site))
    ordered = sorted(guests.values(), key=lambda guest: (guest.startup_rank, int(guest.id)))
    return SiteRestores([replace(guest, _originals=originals) for guest in ordered], problems)


def _choose_backups(fleet: Fleet, cluster: Cluster, source: Standby, query: SiteQuery) -> Choice:
    """Return the backups that ``guest.restore --from`` would choose now, without the mappings."""
    if fleet.replay or fleet.offline or not cluster.responding_nodes:
        return Choice()
    named = sorted(query.vmids) if query.only_named else []
    options = RestoreOptions(",".join(map(str, named)) or "@all", source=source)
    listed = read_restore_points(fleet, named, *READS)
    if unavailable := source_storage_finding(listed, source):
        return Choice(remarks=(unavailable,))
    source_guests = read_source_guests(fleet, source)
    vmids = selected_vmids(listed, options, source_guests)
    choice = choose_backups(listed, options, vmids, read_archive_configs(fleet, points_to_read(listed, vmids, options)))
    known = SiteGuests(source_guests).by_vmid if source_guests else {}
    should_run = {vmid for vmid, guest in known.items() if guest.should_run}
    return replace(
        choice,
        backups=tuple(replace(backup, should_run=backup.vmid in should_run) for backup in choice.backups),
        remarks=(*choice.remarks, *source_findings(listed, options, vmids, source_guests)),
    )


def _read_originals(fleet: Fleet, site: str) -> dict[str, GuestValue]:
    """Return the guests of *site* by VMID, or none unless the volumes and jobs of all its nodes are known."""
    if (other := fleet.other_cluster(site)) is None:
        return {}
    cluster = other.facts(*checked_sections(), ZFS)
    if unread_config_files(cluster) or any(node.has_unknown_replicas for node in cluster.nodes):
        return {}
    values: dict[str, Any] = cluster_values(cluster, other.entries)
    return {guest.id: guest for guest in values["guests"]}
