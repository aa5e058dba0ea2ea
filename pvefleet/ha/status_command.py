"""``ha.status``: the state of HA, and the resources that HA could not start on another node."""

from __future__ import annotations

from dataclasses import replace

from pvefleet.cluster.ha_status import HaReport
from pvefleet.cluster.ha_view import ha_view
from pvefleet.cluster.membership import membership
from pvefleet.cluster.report_fields import common
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.guest_configs import GUEST_CONFIGS
from pvefleet.facts.guests import GUESTS
from pvefleet.facts.ha import HA, HA_HISTORY
from pvefleet.facts.replication import REPLICATION_CONFIG
from pvefleet.findings.replication import HA_NODE_WITHOUT_COPY
from pvefleet.fleet.fleet import Fleet
from pvefleet.guests.replication_cover import cover_findings
from pvefleet.guests.snapshot_disks import view
from pvefleet.ha.best_practices import best_practices
from pvefleet.ha.checks import ha_report
from pvefleet.ha.ha_placement import held

_GUESTS = (GUESTS, GUEST_CONFIGS, REPLICATION_CONFIG)
"""Sections that only read files. The status of storages can take seconds to read and is left to ``cluster.check``."""


def ha_status(fleet: Fleet) -> HaReport:
    """Return the report of ``ha.status``."""
    return with_best_practices(fleet.facts(HA, HA_HISTORY, *_GUESTS))


def with_best_practices(facts: ClusterFacts) -> HaReport:
    """Build the report of ``ha.status`` from *facts*, including the best-practice findings."""
    report, members = ha_report(facts), membership(facts)
    ha = ha_view(facts, members)
    cover = cover_findings(view(facts), ha, held(ha), facts.cluster or facts.here or "cluster")
    missing_replicas = [finding for finding in cover if finding.code == HA_NODE_WITHOUT_COPY]
    return replace(report, **common(facts, [*report.findings, *best_practices(facts, members), *missing_replicas]))
