"""``ha.status``: what HA does, and which guests it could start nowhere else."""

from __future__ import annotations

from dataclasses import replace

from pvefleet.cluster.ha_status import HaReport
from pvefleet.cluster.ha_view import ha_view
from pvefleet.cluster.membership import membership
from pvefleet.cluster.report_fields import common
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.section import Section
from pvefleet.findings.replication import HA_NODE_WITHOUT_COPY
from pvefleet.fleet.fleet import Fleet
from pvefleet.guests.replication_cover import cover_findings
from pvefleet.guests.snapshot_disks import view
from pvefleet.ha.best_practices import best_practices
from pvefleet.ha.checks import ha_report
from pvefleet.ha.ha_placement import held

_GUESTS = (Section.GUESTS, Section.GUEST_CONFIGS, Section.REPLICATION_CONFIG)
"""All of it files: what storages say of themselves can take seconds, and is left to ``cluster.check``."""


def ha_status(fleet: Fleet) -> HaReport:
    """Return the report of ``ha.status``."""
    return with_best_practices(fleet.facts(Section.HA, Section.HA_HISTORY, *_GUESTS))


def with_best_practices(facts: ClusterFacts) -> HaReport:
    """Return the same of facts that were read."""
    report, members = ha_report(facts), membership(facts)
    ha = ha_view(facts, members)
    cover = cover_findings(view(facts), ha, held(ha), facts.cluster or facts.here or "cluster")
    copies = [one for one in cover if one.code == HA_NODE_WITHOUT_COPY]
    return replace(report, **common(facts, [*report.findings, *best_practices(facts, members), *copies]))
