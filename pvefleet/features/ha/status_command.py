"""``ha.status``: the state of HA, and the resources that HA could not start on another node."""

from __future__ import annotations

from dataclasses import replace

from pvefleet.cli.fleet import Fleet
from pvefleet.core.findings.replication import HA_NODE_WITHOUT_REPLICA
from pvefleet.core.findings.storage import SHARING_NOT_CHECKED
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.facts.guests.replication import REPLICATION_CONFIG
from pvefleet.facts.host.services import UNIT_JOURNALS
from pvefleet.facts.host.usage import ROOT_DISK
from pvefleet.facts.isolation import ISOLATION
from pvefleet.facts.pve.database_error import DATABASE_ERROR
from pvefleet.facts.pve.ha import HA, HA_HISTORY
from pvefleet.features.guests.real_state_findings import stopped_ha_guest_findings
from pvefleet.features.guests.replicas.coverage import coverage_findings
from pvefleet.features.guests.selector import ALL_GUESTS, parse
from pvefleet.features.ha.best_practices import best_practice_findings
from pvefleet.features.ha.checks import ha_report
from pvefleet.features.ha.report import HaReport
from pvefleet.features.ha.status_selection import limit_to_guests
from pvefleet.features.reporting.fields import common_fields
from pvefleet.model.cluster import Cluster
from pvefleet.model.ha.rules import allowed_nodes_by_sid

_GUEST_SECTIONS = (GUESTS, GUEST_CONFIGS, REPLICATION_CONFIG)
"""Sections that only read files. The status of storages can take seconds to read and is left to ``cluster.check``."""


def ha_status(fleet: Fleet, text: str = ALL_GUESTS) -> HaReport:
    """Return the report of ``ha.status`` for the guests that the selector *text* selects."""
    selector = parse(text)
    cluster = fleet.facts(HA, HA_HISTORY, UNIT_JOURNALS, ISOLATION, ROOT_DISK, DATABASE_ERROR, *_GUEST_SECTIONS)
    report = ha_status_report(cluster)
    return report if selector.text == ALL_GUESTS else limit_to_guests(report, cluster, selector)


def ha_status_report(cluster: Cluster) -> HaReport:
    """Build the report of ``ha.status`` from *cluster*, including the best-practice findings."""
    report, ha = ha_report(cluster), cluster.ha
    cover = coverage_findings(cluster.replication, ha, allowed_nodes_by_sid(ha), cluster.subject)
    about_disks = [finding for finding in cover if finding.code in (HA_NODE_WITHOUT_REPLICA, SHARING_NOT_CHECKED)]
    findings = [*report.findings, *stopped_ha_guest_findings(cluster), *best_practice_findings(cluster)]
    return replace(report, **common_fields(cluster, [*findings, *about_disks]))
