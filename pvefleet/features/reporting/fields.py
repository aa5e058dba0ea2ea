"""The fields that all cluster reports share: cluster name, node counts, findings and exit code."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import TypedDict

from pvefleet.core.errors import ExitCode, worst_exit
from pvefleet.core.finding import Finding, Severity
from pvefleet.core.findings.backups import BACKUP_AGE_UNKNOWN
from pvefleet.core.findings.config import CONF_FAILS_RESTART
from pvefleet.core.findings.guests import STORAGE_SNAPSHOTS_UNREAD
from pvefleet.core.findings.output import OUTPUT_UNPARSABLE, SOURCE_NOT_RECORDED
from pvefleet.core.findings.replication import REPLICATION_STATE_UNKNOWN
from pvefleet.facts.demand import if_polled
from pvefleet.features.reporting.unknown_causes import with_fallback
from pvefleet.model.advice.advice_facts import with_advice_facts
from pvefleet.model.advice.fixes import advise
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.ownership import reported_guests
from pvefleet.model.nodes.health import invalid_conf_files
from pvefleet.model.nodes.overload import adjust_for_overload
from pvefleet.model.nodes.unit_failures import explain_stopped_services
from pvefleet.model.unread_sources import merge_timeouts, timeout_findings

_SEVERITY_ORDER = {Severity.CRITICAL: 0, Severity.WARNING: 1, Severity.INFO: 2}
_UNREAD_STATE = (SOURCE_NOT_RECORDED, BACKUP_AGE_UNKNOWN, REPLICATION_STATE_UNKNOWN, STORAGE_SNAPSHOTS_UNREAD)
"""Findings that only say that live state was not read. For a saved configuration, one finding replaces them all."""


class CommonFields(TypedDict):
    """The fields of :class:`pvefleet.core.report.ClusterReport`, as keyword arguments for a report."""

    cluster: str
    taken_at: str
    here: str
    nodes_total: int
    nodes_read: int
    findings: tuple[Finding, ...]
    exit_code: ExitCode
    is_config_only: bool
    guests_known: bool


@if_polled()
def common_fields(
    cluster: Cluster,
    findings: Iterable[Finding],
    *,
    nodes_read: int | None = None,
    unparsable: bool = False,
    timeouts_reported: bool = False,
) -> CommonFields:
    """Return the fields that every report about *cluster* has.

    Args:
        nodes_read: the number of nodes that delivered the report's data; by default, all responding nodes.
        unparsable: whether some output could not be parsed, although no finding reports that.
        timeouts_reported: whether *findings* already cover the sources that timed out, as far as the operator requested
            them.
    """
    ordered = sort_by_severity(advise(cluster, _consolidated(cluster, findings, timeouts_reported)))
    nodes_read = len(cluster.responding_nodes) if nodes_read is None else nodes_read
    codes = {(finding.code, finding.subject) for finding in ordered}
    unparsable |= any(
        (CONF_FAILS_RESTART, node.name) in codes and invalid_conf_files(node) for node in cluster.responding_nodes
    )
    return {
        "cluster": cluster_name(cluster),
        "taken_at": cluster.taken_at,
        "here": cluster.here,
        # Include the members that hosts.toml does not list.
        "nodes_total": len({node.name for node in cluster.nodes} | {peer.name for peer in cluster.membership.peers}),
        "nodes_read": nodes_read,
        "findings": ordered,
        "exit_code": _exit_code(
            ordered, nodes_read, unparsable or any(finding.code == OUTPUT_UNPARSABLE for finding in ordered)
        ),
        "is_config_only": cluster.is_config_only,
        "guests_known": reported_guests(cluster).is_read,
    }


def _consolidated(cluster: Cluster, findings: Iterable[Finding], timeouts_reported: bool) -> Sequence[Finding]:
    """Return what the report has found: one finding for each cause, and for what could not be read."""
    # Sections can share a source, and services a cause, so several checks can yield the same finding.
    found = list(dict.fromkeys(findings))
    found += () if timeouts_reported else tuple(timeout_findings(cluster, found))
    complete = with_advice_facts(cluster)
    explained = explain_stopped_services(complete, tuple(merge_timeouts(found)))
    found = with_fallback(complete, tuple(adjust_for_overload(cluster, explained)))
    lacks_live_state = cluster.is_config_only and any(finding.code in _UNREAD_STATE for finding in found)
    if lacks_live_state or cluster.saved_copy.caveats:
        found = [*(finding for finding in found if finding.code not in _UNREAD_STATE), live_state_finding(cluster)]
    if cluster.not_recorded:
        message = "the recording does not contain all the data that this report needs"
        evidence = [f"sections not recorded: {', '.join(cluster.not_recorded)}"]
        found.insert(0, SOURCE_NOT_RECORDED.finding("file", message, evidence))
    return _merge_missing_data(found)


def live_state_finding(cluster: Cluster) -> Finding:
    """Return the finding that says what a backup or a copy of /etc/pve cannot show."""
    unknown = (
        "quorum, links, services, versions, certificates and the firewall",
        "which guests and tasks are running",
        "the disks, storages, memory, CPUs and bridges of the nodes",
        "whether replicas and backups exist, and how old they are",
    )
    message = "only the configuration was checked; the live state is unknown"
    evidence = [*cluster.saved_copy.caveats, *(f"not checked: {subject}" for subject in unknown)]
    if not reported_guests(cluster).is_read:
        message = "the guests are unknown, because the copy has no nodes directory"
        evidence.insert(0, "not checked: guests and HA; copy all of /etc/pve with tar or cp -r")
    return SOURCE_NOT_RECORDED.finding("file", message, evidence)


def _merge_missing_data(findings: Sequence[Finding]) -> Sequence[Finding]:
    """Merge the findings about data that is missing from a black box or backup into one, and put it last."""
    missing = [finding for finding in findings if finding.code == SOURCE_NOT_RECORDED]
    sources = tuple(dict.fromkeys(source for finding in missing for source in finding.evidence))
    others = [finding for finding in findings if finding.code != SOURCE_NOT_RECORDED]
    return [*others, *(replace(finding, evidence=sources) for finding in missing[:1])]


def sort_by_severity(findings: Iterable[Finding]) -> tuple[Finding, ...]:
    """Sort the findings by decreasing severity. Findings of equal severity keep their order."""
    return tuple(sorted(findings, key=lambda finding: _SEVERITY_ORDER[finding.severity]))


def cluster_name(cluster: Cluster) -> str:
    """Return the cluster's name from hosts.toml, or else from corosync.conf."""
    record = cluster.corosync_conf
    return cluster.name or (record.conf.cluster_name if record else "") or ""


def _exit_code(findings: tuple[Finding, ...], nodes_read: int, unparsable: bool) -> ExitCode:
    """Return 11 if no node was read, 13 if output could not be parsed, otherwise the code for the worst finding."""
    severities = {finding.severity for finding in findings}
    codes = {
        ExitCode.NO_NODE_READ: nodes_read == 0,
        ExitCode.NOT_UNDERSTOOD: unparsable,
        ExitCode.CRITICAL: Severity.CRITICAL in severities,
        ExitCode.WARNING: Severity.WARNING in severities,
    }
    return worst_exit([code for code, applies in codes.items() if applies])
