"""The reports that a selector of guests narrows: what to read for them, and of which nodes."""

from __future__ import annotations

from typing import TYPE_CHECKING

from pvefleet.cluster.outside import with_the_clusters_disks
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.section import Section
from pvefleet.fleet.fleet import Fleet
from pvefleet.guests.guest_list import guest_list
from pvefleet.guests.report import GuestListReport
from pvefleet.guests.selector import Selector, TermKind, parse
from pvefleet.snapshots.checks import snapshot_list
from pvefleet.snapshots.orphans import orphans
from pvefleet.snapshots.report import OrphansReport, SnapshotListReport

if TYPE_CHECKING:
    from pvefleet.cluster.replication import ReplicationReport


def list_guests(fleet: Fleet, text: str) -> GuestListReport:
    """Return the guests that the selector *text* means; ``-H`` narrows them to its nodes."""
    selector = parse(text)
    facts = fleet.facts(Section.GUESTS, Section.GUEST_CONFIGS, Section.BLACK_BOX)
    return guest_list(facts, selector, fleet.nodes_named)


def list_snapshots(fleet: Fleet, text: str) -> SnapshotListReport:
    """Return the snapshots of the guests that *text* means."""
    selector = parse(text)
    facts = _facts(fleet, selector, Section.GUEST_CONFIGS, Section.SNAPSHOT_SIZES)
    return snapshot_list(facts, selector, fleet.nodes_named)


def list_orphans(fleet: Fleet, text: str) -> OrphansReport:
    """Return the snapshots that a disk or a configuration has alone."""
    selector = parse(text)
    disks = (Section.ZFS, Section.SNAPSHOT_SIZES, Section.VOLUMES)
    facts = _facts(fleet, selector, Section.GUEST_CONFIGS, Section.REPLICATION, *disks)
    return orphans(with_the_clusters_disks(facts, fleet.nodes_named), selector, fleet.nodes_named)


def list_copies(fleet: Fleet, text: str, *, problems: bool) -> ReplicationReport:
    """Return the replication jobs of the guests that *text* means; with *problems* only those that are not well."""
    from pvefleet.replication.checks import replication_report

    selector = parse(text)
    facts = _facts(fleet, selector, Section.REPLICATION, Section.GUEST_CONFIGS, Section.HA, Section.BLACK_BOX)
    rpo_seconds = fleet.policy.rpo_seconds
    return replication_report(facts, selector, fleet.nodes_named, rpo_seconds=rpo_seconds, problems=problems)


def _facts(fleet: Fleet, selector: Selector, *sections: Section) -> ClusterFacts:
    """Read the cluster; what runs only where the selector goes by that: nothing else depends on it."""
    states = [Section.GUESTS] if selector.asks_for(TermKind.RUNNING, TermKind.STOPPED) else []
    return fleet.facts(*sections, *states)
