"""Compare the guest configurations with the volumes, backups and processes that exist.

A configuration that comes from a backup, or from a node that was away, lacks what happened since. Every change that
releases, starts or replicates guests after such a gap calls :func:`compare_with_config`. It includes the backups and
the declared standbys if the poll has read them.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace

from pvefleet.core.grouping import grouped
from pvefleet.facts.backup.backups import BACKUP_LIST, RestorePoint
from pvefleet.facts.demand import ask, if_polled
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.held import HELD_GUESTS
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.facts.guests.replication import REPLICATION_CONFIG
from pvefleet.facts.observation import polled
from pvefleet.facts.section import Section
from pvefleet.features.guests.backup import standby
from pvefleet.features.guests.comparison import disks
from pvefleet.features.guests.comparison.model import Archives, Comparison, Difference, Discrepancy, Doubt
from pvefleet.features.guests.comparison.staleness import (
    awaits_verification,
    is_from_rebuild,
    listed_backups,
    newer_backup,
)
from pvefleet.features.guests.comparison.volumes import VolumeListing, list_volumes
from pvefleet.features.guests.sources.guest_volumes import GUEST_VOLUMES
from pvefleet.features.guests.sources.rebuild import REBUILD
from pvefleet.model.cached_per_facts import cached_per_facts
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.owed import held_guests
from pvefleet.model.nodes.outside_hosts import STANDING_DESCRIPTIONS

INSTANCE_READS: frozenset[Section] = frozenset({GUESTS, GUEST_CONFIGS, HELD_GUESTS})
"""The sections with which the running instances are compared."""
VOLUME_READS = INSTANCE_READS | {REPLICATION_CONFIG, GUEST_VOLUMES, REBUILD}
"""The sections with which the volumes are compared too."""
READS = VOLUME_READS | {BACKUP_LIST}
"""The sections for the whole comparison. Listing the backups is too slow for a gate."""


def compare_with_config(cluster: Cluster, *, archives: Archives | None = None) -> Comparison:
    """Return what the guest configurations do not explain, and what could not be read.

    Args:
        archives: the configurations inside :func:`backups_to_read`, if the caller has read them.
    """
    ask(*VOLUME_READS)
    found = _without_archives(cluster)
    if archives is None:
        return found
    by_vmid = _by_vmid([*found.discrepancies, *_compare_archives(cluster, archives)])
    return replace(found, by_vmid=by_vmid, archives=archives)


def compare_instances(cluster: Cluster) -> Comparison:
    """Compare the running guests with the configuration. The volumes count only if they were read anyway."""
    ask(*INSTANCE_READS)
    with if_polled():
        return _without_archives(cluster)


def backups_to_read(cluster: Cluster) -> list[RestorePoint]:
    """Return the backups whose configuration is newer than that in /etc/pve. The facts must hold READS."""
    guests = cluster.guests_by_vmid
    vmids = (vmid for vmid in listed_backups(cluster).by_vmid if vmid not in guests or is_from_rebuild(cluster, vmid))
    return [point for vmid in vmids if (point := newer_backup(cluster, vmid))]


@cached_per_facts
def _without_archives(cluster: Cluster) -> Comparison:
    has_volumes = all(GUEST_VOLUMES in node.sections for node in cluster.nodes)
    listing = list_volumes(cluster) if has_volumes else VolumeListing({}, ())
    doubts = [*_unread_nodes(cluster), *_unread_configs(cluster), *listing.doubts]
    with if_polled():
        unread_standbys = standby.unread_standbys(cluster)
    for name, reason in unread_standbys.items():
        doubts.append(Doubt(name, f"the standby {name} was not compared: {reason}", cluster=name))
    unread = {doubt.subject for doubt in doubts}
    gaps = (Doubt(gap.storage or gap.node, gap.reason, gap.node) for gap in listed_backups(cluster).gaps)
    doubts += (gap for gap in gaps if gap.subject not in unread)
    discrepancies = [*_second_instances(cluster), *(_compare_data(cluster, listing) if has_volumes else ())]
    return Comparison(_by_vmid(discrepancies), tuple(doubts), listing.by_vmid)


def _by_vmid(discrepancies: list[Discrepancy]) -> Mapping[int, tuple[Discrepancy, ...]]:
    by_vmid = grouped((discrepancy.vmid, discrepancy) for discrepancy in discrepancies)
    return {vmid: tuple(by_vmid[vmid]) for vmid in sorted(by_vmid)}


def _compare_data(cluster: Cluster, listing: VolumeListing) -> Iterator[Discrepancy]:
    if not cluster.guest_inventory.known:
        return
    guests, held = cluster.guests_by_vmid, held_guests(cluster).or_else({})
    for vmid in {*listing.by_vmid, *listed_backups(cluster).by_vmid}:
        guest, volumes = guests.get(vmid), listing.by_vmid.get(vmid, ())
        if vmid in held and not (held[vmid].released or held[vmid].site or awaits_verification(cluster, vmid)):
            continue  # An unfinished restore of the guest reports its own volumes.
        if guest is None:
            yield from disks.data_without_config(cluster, vmid, volumes)
        # A task creates volumes before it records them.
        elif (
            guest.conf
            and not guest.outside
            and (not guest.has_running_task.is_yes or awaits_verification(cluster, vmid))
        ):
            yield from disks.unexplained_volumes(cluster, guest, volumes)


def _compare_archives(cluster: Cluster, archives: Archives) -> Iterator[Discrepancy]:
    for point in backups_to_read(cluster):
        guest, seen = cluster.guests_by_vmid.get(point.vmid), archives.get(point.volid)
        if guest is None or guest.conf is None:
            continue
        if seen and seen.or_none:
            yield from disks.newer_config(cluster, guest, guest.conf, point, seen.value)
        else:
            cause = f": {seen.problem.message}" if seen and seen.problem else ""
            reason = f"the configuration in the newer backup {point.volid} could not be read{cause}"
            yield Discrepancy(point.vmid, Difference.NEWER_CONFIG, reason, point.nodes[0], volume=point.volid)


def _second_instances(cluster: Cluster) -> Iterator[Discrepancy]:
    inventory, guests = cluster.guest_inventory, cluster.guests_by_vmid
    running = {(vmid, node) for vmid, nodes in inventory.running_twice for node in nodes}
    for vmid, node in sorted(running.union(inventory.running_unowned)):
        if vmid not in guests or guests[vmid].node != node:
            yield Discrepancy(vmid, Difference.SECOND_INSTANCE, f"guest {vmid} is running on {node}", node)
    for pair in standby.second_instances(cluster) if cluster.standbys else ():
        kind = Difference.SECOND_INSTANCE if pair.copy.is_active else Difference.NEWER_DISK
        yield Discrepancy(pair.original.vmid, kind, pair.description, cluster=pair.standby.cluster)


def _unread_nodes(cluster: Cluster) -> Iterator[Doubt]:
    """Yield the nodes that may have a guest's volumes or run it, although no listing shows that."""
    outside, peers = cluster.outside_hosts, {peer.name for peer in cluster.membership.peers}
    for name in sorted(peers.difference(node.name for node in cluster.nodes)):
        yield Doubt(name, f"{name} was not read, because it is not in hosts.toml", name)
    for node in cluster.nodes:
        if not node.responded:
            if node.name in peers or not peers:
                yield Doubt(node.name, f"{node.name} is unreachable", node.name)
        elif node.name in outside and node.name in peers:
            yield Doubt(node.name, f"{node.name} {STANDING_DESCRIPTIONS[outside[node.name]]}", node.name)
        elif node.guest_processes.was_polled and not node.guest_processes.is_read:
            yield Doubt(node.name, f"the running guests on {node.name} could not be read", node.name)


def _unread_configs(cluster: Cluster) -> Iterator[Doubt]:
    if not cluster.guest_inventory.known:
        yield Doubt("/etc/pve", "the guests could not be listed")
    seen = polled(*(node[REBUILD] for node in cluster.responding_nodes))
    if seen and all(found.problem for found in seen):
        yield Doubt("/etc/pve", f"{seen[0].source} could not be read")
