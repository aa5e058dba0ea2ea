"""The builder of each read-only report, a cluster model for the reports, and a helper that prints them."""

from __future__ import annotations

import io
from collections.abc import Callable
from typing import Any

from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.features.guests.listing import guest_list
from pvefleet.features.guests.selector import parse
from pvefleet.features.ha.checks import ha_groups_report, ha_report, ha_rules_report
from pvefleet.features.replication.job_list import replication_list
from pvefleet.features.replication.job_log import replication_log
from pvefleet.features.replication.status import replication_report
from pvefleet.features.snapshots.listing import snapshot_list
from pvefleet.features.status.check import check_report
from pvefleet.features.status.reports import links_report, nodes_report, status_report
from tests.support.report_output import present

REPORTS: dict[str, Callable[[ClusterFacts], Any]] = {
    "cluster.status": status_report,
    "cluster.nodes": nodes_report,
    "cluster.links": links_report,
    "cluster.check": check_report,
    "ha.status": ha_report,
    "ha.rules": ha_rules_report,
    "ha.groups": ha_groups_report,
    "replication.status": replication_report,
    "replication.list": replication_list,
    "replication.log": replication_log,
    "guest.list": lambda facts: guest_list(facts, parse("@all")),
    "snapshot.list": lambda facts: snapshot_list(facts, parse("@all")),
}


def render_text_and_json(report: Any) -> tuple[str, str]:
    texts = []
    for as_json in (False, True):
        out = io.StringIO()
        present(report, as_json=as_json, out=out, width=120)
        texts.append(out.getvalue())
    return texts[0], texts[1]
