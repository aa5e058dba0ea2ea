"""Build the ``cluster.preflight`` report: the members, the joining nodes, and all findings."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from pvefleet.core.finding import Finding
from pvefleet.core.findings.preflight import ACCEPTANCE_TEST_FAILS
from pvefleet.core.report import LinkAddress, SuiteOutcome, SuiteTest
from pvefleet.facts.quorum.corosync import ConfFile
from pvefleet.features.membership import join_checks as joining
from pvefleet.features.membership import preflight, preflight_network
from pvefleet.features.membership.preflight_records import Candidate, Pairs, PreflightReport, PreflightRow
from pvefleet.features.membership.removal import restrict_to_nodes
from pvefleet.features.reporting.fields import common_fields
from pvefleet.model.cluster import Cluster
from pvefleet.model.node import ClusterNode
from pvefleet.model.nodes.identity import identity_findings
from pvefleet.model.nodes.ssh_trust import host_key_findings
from pvefleet.model.nodes.standing import Standing, cluster_conf, restrict_to_nodelist


def preflight_report(
    cluster: Cluster, candidates: Sequence[Candidate], pairs: Pairs, suite: Sequence[SuiteTest] = ()
) -> PreflightReport:
    """Build the report. *cluster* has all of its nodes in hosts.toml."""
    record = cluster_conf(cluster)
    chosen = {candidate.name: candidate.links for candidate in candidates}
    rows = [_row(cluster, node, chosen, record) for node in cluster.nodes]
    if record is None and candidates:
        join_findings = list(preflight.new_cluster_findings(cluster, candidates=candidates, pairs=pairs))
    else:
        join_findings = list(preflight.preflight_findings(cluster, joiners=candidates, pairs=pairs))
        if all(row.standing is Standing.MEMBER for row in rows if row.name in chosen):
            # No node is joining, so check the network between the members instead.
            join_findings += preflight_network.network_findings(cluster, pairs, [row.name for row in rows])
    pending = [row.name for row in rows if row.comes]
    if len(pending) > (record is None):
        members = restrict_to_nodelist(cluster) if record else restrict_to_nodes(cluster, pending[:1])
        join_findings += joining.sole_member_watchdog_findings(members)
    key_findings = [
        finding for node in restrict_to_nodelist(cluster).responding_nodes for finding in host_key_findings(node)
    ]
    findings = [*identity_findings(cluster), *join_findings, *key_findings, *_suite_findings(cluster, suite)]
    return PreflightReport(
        **common_fields(cluster, findings),
        founder="" if record or not candidates else candidates[0].name,
        nodes=tuple(row for row in rows if row.comes or row.standing in (Standing.MEMBER, Standing.AWAY)),
        pairs=pairs.all,
        suite=tuple(suite),
    )


def _suite_findings(cluster: Cluster, suite: Sequence[SuiteTest]) -> Iterator[Finding]:
    for test in suite:
        if test.outcome is SuiteOutcome.FAILED:
            where = test.node or f"cluster {cluster.name}"
            message = f"acceptance test {test.name!r} failed on {where}"
            yield ACCEPTANCE_TEST_FAILS.finding(test.node or f"@{cluster.name}", message, [test.why])


def _row(
    cluster: Cluster, node: ClusterNode, chosen: Mapping[str, tuple[tuple[int, str], ...]], record: ConfFile | None
) -> PreflightRow:
    state = cluster.standing_of(node.name)
    listed = {entry.name: entry.addresses for entry in record.conf.nodes} if record else {}
    owned, machine = node.known_guests.or_none, node.machine.or_none
    return PreflightRow(
        name=node.name,
        standing=state,
        comes=node.name in chosen and state not in (Standing.MEMBER, Standing.AWAY),
        version=node.version.value.version if node.version.or_none else None,
        clock_offset_seconds=machine.clock_offset if machine else None,
        addresses=tuple(
            LinkAddress(link, address) for link, address in listed.get(node.pve_name, chosen.get(node.name, ()))
        ),
        guests=None if owned is None or state is Standing.MEMBER else len(owned),
    )
